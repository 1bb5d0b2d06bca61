//! The servers and the CAs of a cluster, as its nodes learn them from `kube-public/cluster-info`
//! and from the endpoints of the `kubernetes` Service.

use std::net::SocketAddr;

use credentials::digest::sha256_hex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::api::{ClusterApi, ClusterEndpoint, JoinError};

pub(super) const CLUSTER_INFO: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
/// The key of `cluster-info` that holds a [`ServerList`] as JSON.
pub(super) const SERVERS_KEY: &str = "engram-servers";
/// The Node annotation with the [`bundle_digest`] of the CAs that the node trusts. A node sets it
/// once the first of these CAs has signed its certificates.
pub const CA_BUNDLE_ANNOTATION: &str = "engram.dev/ca-bundle";

/// The servers of a cluster that keeps `cluster-info` current, including servers that are down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerList {
    pub(super) version: u32,
    /// The generation of the keys from which the published CAs come.
    pub(super) generation: u64,
    /// The servers, ordered by name.
    pub servers: Vec<ListedServer>,
    /// A number that increases with each restore or recovery.
    #[serde(default)]
    pub epoch: i64,
    /// The names of the built-in parts that nodes do not run.
    #[serde(default)]
    pub disabled: Vec<String>,
}

/// One server of the control plane.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListedServer {
    /// The server's name.
    pub name: String,
    /// The address and port of its API server.
    pub address: SocketAddr,
}

impl ServerList {
    pub(super) fn from_config_map(info: &Value) -> Option<Self> {
        serde_json::from_str(info["data"][SERVERS_KEY].as_str()?).ok()
    }
}

/// Returns the SHA-256 hash of the concatenated DER certificates in a PEM file.
pub fn bundle_digest(pem: &[u8]) -> String {
    let certificates = credentials::pem::certificates(pem).unwrap_or_default();
    sha256_hex(&certificates.iter().flat_map(|der| der.iter().copied()).collect::<Vec<u8>>())
}

pub(super) fn published_endpoint(info: &Value) -> Option<ClusterEndpoint> {
    ClusterEndpoint::from_kubeconfig(info["data"]["kubeconfig"].as_str()?)
}

impl ClusterApi {
    /// Returns the cluster's servers, and an endpoint with its CAs, signer first. Returns `None`
    /// for a control plane that does not keep them current.
    pub async fn cluster_info(&self) -> Result<Option<(ServerList, ClusterEndpoint)>, JoinError> {
        let info = match self.get(CLUSTER_INFO).await {
            Err(JoinError::Rejected(403 | 404, _)) => return Ok(None),
            info => info?,
        };
        Ok(ServerList::from_config_map(&info).zip(published_endpoint(&info)))
    }

    /// Returns the endpoints of the `kubernetes` Service, which are the API servers that are alive.
    pub async fn live_servers(&self) -> Result<Vec<SocketAddr>, JoinError> {
        // Nodes may list EndpointSlices, but not get them.
        let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices\
                    ?fieldSelector=metadata.name%3Dkubernetes";
        let list = self.get(path).await?;
        let slice = &list["items"][0];
        let port = slice["ports"][0]["port"].as_u64().and_then(|port| u16::try_from(port).ok());
        let endpoints = slice["endpoints"].as_array().into_iter().flatten();
        let addresses = endpoints.filter_map(|it| it["addresses"].as_array()).flatten();
        let with_port = |ip: &Value| Some(SocketAddr::new(ip.as_str()?.parse().ok()?, port?));
        Ok(addresses.filter_map(with_port).collect())
    }
}
