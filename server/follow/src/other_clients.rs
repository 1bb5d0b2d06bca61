//! Finds out from the source's metrics whether clients still use it directly.

use std::collections::BTreeMap;

use crate::error::{Result, reject};
use crate::follower::Follower;
use crate::link::CLIENT_LABEL;

const METRICS: [(&str, &str); 3] = [
    ("etcd_server_client_requests_total", "client_api_version"),
    ("grpc_server_started_total", "grpc_method"),
    ("grpc_server_handled_total", "grpc_method"),
];
/// The calls that a client keeps open, and how many of them this cluster has.
const LONG_CALLS: [(&str, f64); 5] =
    [("Watch", 1.0), ("LeaseKeepAlive", 0.0), ("Lock", 0.0), ("Campaign", 0.0), ("Observe", 0.0)];
/// The number of samples. A forwarded renewal is a short stream, so the lowest count is used.
const SAMPLES: u32 = 10;

impl Follower {
    /// Watches the source for two election timeouts.
    pub(crate) async fn check_no_other_clients(&self) -> Result {
        let found = match self.find_other_clients().await {
            Ok(found) if found.is_empty() => return Ok(()),
            Ok(found) => format!("other clients use the source ({})", found.join(", ")),
            Err(error) => format!("cannot tell whether other clients use the source: {error}"),
        };
        reject(format!(
            "{found}. After a switch they would read old data and lose their leases. Move them \
             to this cluster, or add --force"
        ))
    }

    async fn find_other_clients(&self) -> Result<Vec<String>> {
        let source = self.source()?;
        let endpoints = Vec::from_iter(source.dial_members().await?.iter().map(|it| it.endpoint));
        let (mut calls, mut fewest_open) = (BTreeMap::new(), [f64::MAX; LONG_CALLS.len()]);
        for _ in 0..SAMPLES {
            let mut open = LONG_CALLS.map(|(_, own)| -own);
            for endpoint in &endpoints {
                let [mut requests, started, handled] =
                    source.dialer.metrics(endpoint, METRICS).await?;
                if requests.remove(CLIENT_LABEL).is_none() {
                    return reject(format!("{endpoint} lacks the metric {}", METRICS[0].0));
                }
                let count: f64 = requests.values().sum();
                calls.entry(endpoint).or_insert((count, count)).1 = count;
                for (open, (method, _)) in open.iter_mut().zip(LONG_CALLS) {
                    *open +=
                        started.get(method).unwrap_or(&0.0) - handled.get(method).unwrap_or(&0.0);
                }
            }
            fewest_open = std::array::from_fn(|at| fewest_open[at].min(open[at]));
            tokio::time::sleep(2 * self.settings.election_timeout / SAMPLES).await;
        }
        let calls = calls
            .into_iter()
            .map(|(url, (first, last))| (format!("new calls to {url}"), last - first));
        let open =
            LONG_CALLS.iter().map(|(method, _)| format!("open {method} calls")).zip(fewest_open);
        Ok(calls
            .chain(open)
            .filter(|(_, count)| *count > 0.0)
            .map(|(what, count)| format!("{what}: {count}"))
            .collect())
    }
}
