//! Checks the compatibility page against etcd: every listed gateway path exists on both servers,
//! and every metric that etcd exports is listed.
//!
//! Must not know: which paths and metrics exist; the page lists them.

use anyhow::{Result, ensure};

use super::{GatewayOutcome, UrlPair, send_to_both};
use crate::http_client;

const PAGE: &str = include_str!("../../../../../../docs/compatibility/etcd.md");

/// The path that is not sent an invalid body. Compat: etcd never responds to a watch whose first
/// line it cannot parse. The stream tests cover this path.
const SILENT: &str = "/v3/watch";

/// Requests every listed path from both servers, and checks etcd's metrics against the page.
pub(super) async fn run(pair: UrlPair<'_>, outcome: &mut GatewayOutcome) -> Result<()> {
    for path in paths() {
        // Send an invalid body, so that a server that has the path rejects the request without
        // acting on it.
        if path != SILENT {
            let name = format!("POST {path} x");
            outcome.add(send_to_both(pair, "POST", path, "", b"x", &name).await?.0);
        }
        outcome.add(send_to_both(pair, "GET", path, "", b"", &format!("GET {path}")).await?.0);
    }
    for path in
        listed_names().filter(|word| word.starts_with("/livez") || word.starts_with("/readyz"))
    {
        let path = format!("{path}?verbose");
        outcome.add(send_to_both(pair, "GET", &path, "", b"", &format!("GET {path}")).await?.0);
    }
    let exported = http_client::send_request(pair[0], "GET", "/metrics", "", b"").await?;
    ensure!(exported.body.contains("# TYPE "), "etcd exports no metrics: {}", exported.code);
    let exported = exported.body.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    for series in exported.filter_map(|line| line.split(' ').next()) {
        let missing = (!is_listed(series)).then(|| format!("{series} is not on the page"));
        outcome.add(missing);
    }
    Ok(())
}

/// Returns the backticked names in the first column of the page's tables.
fn listed_names() -> impl Iterator<Item = &'static str> {
    let rows = PAGE.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.flat_map(|row| row.split(" | ").next().unwrap_or_default().split("`, `"))
        .map(|word| word.trim_end_matches('`'))
}

fn paths() -> impl Iterator<Item = &'static str> {
    listed_names().filter(|word| word.starts_with("/v3/") && word.is_ascii())
}

/// Returns whether the page lists a metric, either by name or by a wildcard group.
fn is_listed(series: &str) -> bool {
    listed_names().any(|word| match word.strip_suffix('*') {
        Some(group) => series.starts_with(group),
        None => series == word,
    })
}

#[cfg(test)]
mod tests {
    use super::{is_listed, paths};

    #[test]
    fn paths_and_metrics_are_extracted_from_the_compatibility_page() {
        assert!(paths().count() > 50, "{}", paths().count());
        assert!(is_listed("etcd_server_has_leader") && is_listed("go_goroutines"));
        assert!(!is_listed("etcd_server_has_leaders"));
    }
}
