//! The tables of HTTP endpoints and gateway paths for the compatibility page. Must not know: how
//! requests are handled.

use engram_server::{GATEWAY_PATHS, ProbeCheck};

use super::support::{Counts, SAME, SupportClaim, better, missing, noted, partly};

/// An HTTP endpoint and its level of support.
struct HttpPage {
    path: &'static str,
    methods: &'static str,
    /// Whether metrics listeners also serve the endpoint.
    on_metrics: bool,
    support: SupportClaim,
}

const fn page(
    path: &'static str,
    methods: &'static str,
    on_metrics: bool,
    support: SupportClaim,
) -> HttpPage {
    HttpPage { path, methods, on_metrics, support }
}

#[rustfmt::skip]
const ENDPOINTS: &[HttpPage] = &[
    page("/health", "GET", true,
        noted("`?serializable=true`, `?exclude=NOSPACE`; 503 with a reason")),
    page("/livez", "GET", true, noted("`?verbose`, `?exclude=`")),
    page("/readyz", "GET", true, noted("`?verbose`, `?exclude=`")),
    page("/metrics", "any", true, noted("text format 0.0.4")),
    page("/version", "GET", false,
        better("etcd's fields, and `engram` with Engram's version")),
    page("/debug/vars", "any", false,
        partly("command line and Raft's state; no Go memory statistics")),
    page("/debug/pprof/, /debug/pprof/cmdline", "any", false,
        partly("with `--enable-pprof`; the index lists the available pages")),
    page("/debug/pprof/{profile, symbol, trace, heap, goroutine, threadcreate, block, mutex, allocs}",
        "any", false, missing("there is no Go runtime; returns 501")),
    page("/debug/requests", "GET", false,
        missing("with `--log-level=debug`, Go's traces of requests")),
    page("/v3/…", "POST", false,
        noted("the JSON gateway, unless `--enable-grpc-gateway=false`")),
    page("/v2/…", "any", false,
        noted("404, as any other path; `OPTIONS` returns 200 on every path")),
    page("/engram/state", "GET", false,
        better("Engram only: applied index, revision and digest of the state")),
    page("/console/", "GET", false, better("the web console; `/` redirects browsers to it")),
    page("/raft/…, /members, /leases…, /downgrade/enabled", "any", false,
        missing("on peer ports: Engram members use their own protocol")),
];

/// Returns the sub-paths of `/livez` and `/readyz`, one per check.
fn checks() -> Vec<String> {
    let group = |name: &'static str, checks: &'static [ProbeCheck]| {
        checks.iter().map(move |check| format!("/{name}/{}", check.name()))
    };
    group("livez", ProbeCheck::LIVE).chain(group("readyz", ProbeCheck::READY)).collect()
}

/// Counts the HTTP endpoints and the gateway paths by level of support.
pub(crate) fn counts() -> (Counts, Counts) {
    let (mut pages, mut paths) = (Counts::default(), Counts::default());
    ENDPOINTS.iter().for_each(|endpoint| pages.add(endpoint.support.state));
    checks().iter().for_each(|_| pages.add(SAME.state));
    GATEWAY_PATHS.iter().for_each(|_| paths.add(SAME.state));
    (pages, paths)
}

/// Renders the HTTP section of `docs/compatibility/etcd.md`.
pub(crate) fn tables() -> String {
    let mut page = String::from(
        "\n## HTTP pages\n\n\
         *metrics*: whether listeners of `--listen-metrics-urls` have the page too.\n\n\
         | path | methods | metrics | state | note |\n|---|---|---|---|---|\n",
    );
    for endpoint in ENDPOINTS {
        let everywhere = if endpoint.on_metrics { "yes" } else { "no" };
        let (path, methods) = (endpoint.path, endpoint.methods);
        let path = path.split(", /").collect::<Vec<_>>().join("`, `/");
        let cells = endpoint.support.cells();
        page.push_str(&format!("| `{path}` | {methods} | {everywhere} | {cells}\n"));
    }
    for path in checks() {
        page.push_str(&format!("| `{path}` | GET | yes | {}\n", SAME.cells()));
    }
    page.push_str(
        "\n## JSON gateway\n\n\
         All by POST; `/v3beta/` is the same as `/v3/`. Calls go through the same services as\n\
         gRPC's, so fields are as above. Streams are lines of `{\"result\":…}`, the last one\n\
         `{\"error\":…}` when they fail; each path also takes a WebSocket, one message per line.\n\
         The token is the header `Authorization`. All are the *same*.\n\n\
         | path | RPC |\n|---|---|\n",
    );
    for path in GATEWAY_PATHS {
        page.push_str(&format!("| `{}` | {}/{} |\n", path.path, path.service, path.method));
    }
    page
}
