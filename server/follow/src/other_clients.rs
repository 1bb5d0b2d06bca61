//! Finds what a switch would leave behind: clients that use the source directly, and v2 keys.

use std::collections::BTreeMap;

use proto::admin::FollowSource;

use crate::error::{Result, reject};
use crate::follower::Follower;
use crate::link::{CLIENT_LABEL, StoreLink};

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
    /// Returns the reasons against a switch that an operator may overrule.
    pub(crate) async fn find_obstacles(&self, link: &StoreLink) -> Result<Vec<String>> {
        let source = self.source()?;
        let endpoints =
            Vec::from_iter(self.dial_members().await?.into_iter().map(|it| it.endpoint));
        let mut obstacles = Vec::new();
        let consequence = "after a switch they would read old data and lose their leases";
        match self.find_other_clients(&source, &endpoints).await {
            Ok(found) if found.is_empty() => {}
            Ok(found) => obstacles.push(format!(
                "other clients use the source ({}); {consequence}",
                found.join(", ")
            )),
            Err(error) => obstacles.push(format!(
                "cannot tell whether other clients use the source: {error}; {consequence}"
            )),
        }
        // Each member has its own --enable-v2.
        for endpoint in &endpoints {
            obstacles.push(match self.dialer()?.has_v2_keys(&source, endpoint).await {
                Ok(false) => continue,
                Ok(true) => "the source has keys in etcd's v2 API, which are not copied".to_owned(),
                Err(error) => format!("cannot tell whether the source has v2 keys: {error}"),
            });
            break;
        }
        if self.fence_disables_auth(link).await? {
            obstacles.push(
                "while etcd 3.4 or 3.5 is fenced, anyone who reaches it can change its users, so \
                 close its client port for all but this cluster"
                    .to_owned(),
            );
        }
        Ok(obstacles)
    }

    /// Watches the source's metrics for two election timeouts.
    async fn find_other_clients(
        &self,
        source: &FollowSource,
        endpoints: &[String],
    ) -> Result<Vec<String>> {
        let (mut calls, mut fewest_open) = (BTreeMap::new(), [f64::MAX; LONG_CALLS.len()]);
        for _ in 0..SAMPLES {
            let mut open = LONG_CALLS.map(|(_, own)| -own);
            for endpoint in endpoints {
                let [mut requests, started, handled] =
                    self.dialer()?.metrics(source, endpoint, METRICS).await?;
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
