//! The API servers that a node knows, and the file in which it remembers them.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use controllers::joining::{ClusterApi, ClusterEndpoint, JoinError, NodeSummary};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};

use super::balancer::host_and_port;
use crate::certificates::kubelet_user;
use crate::host::NodeHost;

const FILE: &str = "servers.json";
/// The name that the certificates of all API servers have, and that no node may get.
const SHARED_NAME: &str = "kubernetes.default.svc";
/// How many servers are remembered after they have left the `kubernetes` Service. That Service does
/// not show whether a server was removed, or is only down.
const ABSENT_SERVERS_MAX: usize = 4;
const CONTACT_TIMEOUT: Duration = Duration::from_secs(10);

/// The addresses at which the node looks for an API server.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct KnownServers {
    /// The URL from `--join`, which may be that of a load balancer.
    pub(crate) joined: String,
    learned: Vec<SocketAddr>,
}

impl KnownServers {
    /// Reads the file. A `join` URL that is not in it replaces all servers, because the cluster has
    /// moved. Without a usable file, as after an upgrade, the node knows only `fallback`.
    pub(crate) fn load(host: &NodeHost, join: Option<&str>, fallback: &str) -> Self {
        let file = std::fs::read(host.path(FILE)).unwrap_or_default();
        let file: Value = serde_json::from_slice(&file).unwrap_or_default();
        let mut known = Self {
            joined: file["joined"].as_str().unwrap_or(fallback).to_owned(),
            learned: serde_json::from_value(file["servers"].clone()).unwrap_or_default(),
        };
        if let Some(join) = join.map(str::to_owned) {
            if !known.urls().contains(&join) {
                known.learned.clear();
            }
            known.joined = join;
        }
        known
    }

    pub(super) fn save(&self, host: &NodeHost) -> Result<()> {
        let file = json!({"version": 1, "joined": self.joined, "servers": self.learned});
        host.write(FILE, &format!("{file:#}\n")).map(drop)
    }

    /// Returns the joined URL, and then the others in random order, which spreads the nodes.
    pub(super) fn urls(&self) -> Vec<String> {
        let mut urls: Vec<_> = self.learned.iter().map(url_of).collect();
        urls.retain(|url| *url != self.joined);
        urls.shuffle(&mut rand::rng());
        urls.insert(0, self.joined.clone());
        urls
    }

    /// Takes the cluster's `complete` list of servers if it has one, or else adds the `live` ones.
    pub(super) fn learn(&mut self, complete: Option<Vec<SocketAddr>>, live: &[SocketAddr]) {
        let absent = self.learned.iter().filter(|it| !live.contains(it)).take(ABSENT_SERVERS_MAX);
        self.learned = complete.unwrap_or_else(|| live.iter().chain(absent).copied().collect());
    }

    /// Reads this machine's Node from any server, and returns it with the name that the servers'
    /// certificates must have. That is the joined host if the shared name does not work, as behind
    /// a load balancer that routes by name.
    pub(crate) async fn contact(
        &self,
        host: &NodeHost,
        ca_data: &str,
    ) -> Result<(String, Option<NodeSummary>), JoinError> {
        match self.contact_as(SHARED_NAME, host, ca_data).await {
            outcome @ (Ok(_) | Err(JoinError::Rejected(..))) => outcome,
            Err(_) => {
                let found = self.contact_as(&host_and_port(&self.joined).0, host, ca_data).await?;
                // The server may have started between the two attempts.
                Ok(self.contact_as(SHARED_NAME, host, ca_data).await.unwrap_or(found))
            }
        }
    }

    async fn contact_as(
        &self,
        name: &str,
        host: &NodeHost,
        ca_data: &str,
    ) -> Result<(String, Option<NodeSummary>), JoinError> {
        let attempt = |server: String| async move {
            let endpoint = ClusterEndpoint { server, ca_data: ca_data.to_owned() };
            let kubeconfig = endpoint.kubeconfig_for_name(name, &kubelet_user(host));
            let api = ClusterApi::new(&kubeconfig).await?;
            let silence = JoinError::Unreachable(format!("{} does not respond", endpoint.server));
            let node = tokio::time::timeout(CONTACT_TIMEOUT, api.node(&host.name)).await;
            node.unwrap_or(Err(silence))
        };
        let mut attempts: FuturesUnordered<_> = self.urls().into_iter().map(attempt).collect();
        let mut errors = Vec::new();
        while let Some(outcome) = attempts.next().await {
            match outcome {
                Ok(node) => return Ok((name.to_owned(), node)),
                // A server that has just started may not know the node's permissions yet.
                Err(JoinError::Rejected(403, _)) => return Ok((name.to_owned(), None)),
                Err(error) => errors.push(error),
            }
        }
        // A wrong certificate counts least, because another cluster may now use an old address.
        let weight = |it: &JoinError| (matches!(it, JoinError::Rejected(..)), it.is_temporary());
        Err(errors.into_iter().max_by_key(weight).expect("the joined URL is always tried"))
    }
}

pub(super) fn url_of(address: &SocketAddr) -> String {
    format!("https://{address}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_servers_are_remembered_unless_the_cluster_lists_all_its_servers() {
        let server = |number: u8| SocketAddr::from(([192, 0, 2, number], 6443));
        let mut known = KnownServers { joined: String::new(), learned: Vec::new() };
        (1..=7).for_each(|number| known.learn(None, &[server(number)]));
        assert_eq!(known.learned, [7, 6, 5, 4, 3].map(server));
        known.learn(Some(vec![server(3), server(8)]), &[server(8)]);
        assert_eq!(known.learned, [3, 8].map(server));
    }
}
