//! Generates `docs/compatibility/etcd.md`, which lists every RPC, field, HTTP endpoint, gateway
//! path and metric of etcd 3.7, with Engram's level of support.
//!
//! RPCs are listed in `rpcs`, endpoints in `http_pages`, and metrics in `metrics`. Fields come from
//! the protobuf descriptors, and `fields` lists the fields that need a note. `flags` generates a
//! page of its own.
//!
//! Must not know: how anything is served.

mod fields;
mod flags;
mod http_pages;
mod messages;
mod metrics;
mod rpcs;
mod support;
mod tests;

use engram_server::config::{FLAGS, Treatment};

use rpcs::RPCS;
use support::{Counts, SupportLevel};

const HEAD: &str = "# etcd 3.7 in Engram

Engram serves every RPC of etcd's v3 API, so clients and etcdctl work unchanged. You may notice
that transactions nest at most 32 levels deep, that `Downgrade` changes no version, and that Go's
profiles and the metrics of etcd's internals are missing. See [Differences](differences.md).

The tables below list every RPC, field, HTTP path and metric of etcd. The [flags](flags.md) have
their own page. `make fix` generates both pages from `server/tests/services/pages`.

*Same* means that Engram behaves as etcd does. For *better* and *partly*, the note describes the
difference. The testing pages say [what is compared with etcd](../testing/etcd.md), and what is not.

";

/// Returns the Markdown source of the etcd compatibility page.
fn etcd_page() -> String {
    let (body, [requests, responses]) = messages::services();
    let mut rpcs = Counts::default();
    RPCS.iter().for_each(|method| rpcs.add(method.support.state));
    let (pages, paths) = http_pages::counts();
    let mut flags = Counts::default();
    for flag in FLAGS {
        flags.add(match flag.treatment {
            Treatment::Honoured(_) => SupportLevel::Same,
            Treatment::Ignored(_) => SupportLevel::Ignored,
            Treatment::Rejected(_) => SupportLevel::Rejected,
        });
    }
    let mut page = HEAD.to_owned();
    let states = SupportLevel::ALL.map(SupportLevel::label).join(" | ");
    page.push_str(&format!("| how many | {states} |\n|---|---|---|---|---|---|---|\n"));
    for (name, counts) in [
        ("RPCs", rpcs),
        ("fields of requests", requests),
        ("fields of responses", responses),
        ("HTTP pages", pages),
        ("paths of the JSON gateway", paths),
        ("series of metrics, some in groups", metrics::counts()),
        ("[flags](flags.md)", flags),
    ] {
        page.push_str(&counts.row(name));
    }
    page.push_str(&body);
    page.push_str(&http_pages::tables());
    page.push_str(&metrics::tables());
    page
}
