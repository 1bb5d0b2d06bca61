//! Generates `docs/compatibility/etcd.md`, which lists every RPC, field, HTTP endpoint, gateway
//! path and metric of etcd 3.7, with Engram's level of support and the tests that show it.
//!
//! `cargo xtask generate` runs this program. RPCs are listed in `rpcs`, endpoints in `http_pages`,
//! and metrics in `metrics`. Fields come from the protobuf descriptors, and `fields` lists the
//! fields that need a note.
//!
//! Invariants: the page lists every field of every request and response message. A test is cited as
//! `suite NAME` (a harness suite) or `folder/file::test`; `cargo xtask tidy` rejects a page that
//! cites a test that does not exist.
//!
//! Must not know: how anything is served.
#![expect(clippy::print_stdout, reason = "`cargo xtask generate` reads the page from stdout")]

mod fields;
mod http_pages;
mod messages;
mod metrics;
mod rpcs;
mod support;
#[cfg(test)]
mod tests;

use engram_server::config::{FLAGS, Treatment};

use rpcs::RPCS;
use support::{Counts, SupportLevel};

fn main() {
    print!("{}", etcd_page());
}

const HEAD: &str = "# etcd 3.7 in Engram

Engram serves every RPC of etcd's v3 API, so clients and etcdctl work unchanged. You may notice
that transactions nest at most 32 levels deep, that `Downgrade` changes no version, and that Go's
profiles and the metrics of etcd's internals are missing. See [Differences](differences.md).

The tables below list every RPC, field, HTTP path and metric of etcd, and the tests of the API.
The [flags](flags.md) have their own page. `cargo xtask generate` writes both pages.

- **same** means that Engram behaves as etcd does. For **better** and **partly**, the note
  describes the difference.
- *Shown by*: `suite NAME` is a suite of `jepsen-like-tests/store/harness` (`engram-harness NAME`):
  `diff`, `auth`, `gateway`, `bad-input` and `etcdctl` send the same requests to etcd 3.7.3
  and compare the complete responses. `folder/file::test` is a test of `cargo test`. `cargo xtask
  tidy` rejects a name that does not exist. *as X* means the tests of the RPC X.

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
