//! Parses `--initial-cluster`, the list of members that bootstrap the cluster. Must not know:
//! whether the bootstrap can succeed.

use std::collections::{BTreeMap, BTreeSet};

use super::urls::hide_credentials;
use super::values::Values;
use super::{ConfigError, Endpoint, discovery};

/// Whether a member bootstraps a new cluster or joins an existing one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// The member bootstraps a new cluster.
    New,
    /// The member joins an existing cluster.
    Existing,
}

/// An initial member: its name and its sorted peer URLs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterMember {
    /// The member's `--name`.
    pub name: String,
    /// The member's peer URLs, sorted as strings. Never empty.
    pub peer_urls: Vec<Endpoint>,
}

/// The initial members of a cluster, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialCluster {
    /// The members, sorted by name. Names are unique.
    pub members: Vec<ClusterMember>,
}

impl InitialCluster {
    /// Parses `name=url,name=url…`. As in etcd, a repeated name adds URLs to the same member.
    pub fn read(given: &str) -> Result<Self, ConfigError> {
        Self::parse(given).map_err(|error| hide_credentials(given, error))
    }

    fn parse(given: &str) -> Result<Self, ConfigError> {
        let mut by_name: BTreeMap<String, Vec<Endpoint>> = BTreeMap::new();
        for part in given.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, url) = part.split_once('=').unwrap_or((part, ""));
            if url.is_empty() {
                return Err(ConfigError::unusable(format!(
                    "invalid value {given:?} for flag -initial-cluster: \
                     empty URL given for {name:?}"
                )));
            }
            let url = Endpoint::read(url).map_err(|error| {
                // Compat: use etcd's message and exit code 1, although an invalid URL in other
                // flags exits with code 2.
                let reason = error.text;
                ConfigError::unusable(format!("error setting up initial cluster: {reason}"))
            })?;
            by_name.entry(name.to_owned()).or_default().push(url);
        }
        if by_name.is_empty() {
            return Err(ConfigError::unusable(
                "initial cluster unset and no discovery endpoints found",
            ));
        }
        let members = by_name
            .into_iter()
            .map(|(name, mut peer_urls)| {
                peer_urls.sort();
                ClusterMember { name, peer_urls }
            })
            .collect();
        Ok(InitialCluster { members })
    }

    /// Returns a single-member cluster with the given name and advertised peer URLs.
    pub fn single_member(name: &str, peer_urls: &[Endpoint]) -> Self {
        InitialCluster {
            members: vec![ClusterMember { name: name.to_owned(), peer_urls: peer_urls.to_vec() }],
        }
    }

    /// Returns whether any peer URL occurs more than once.
    pub(crate) fn has_duplicate_url(&self) -> bool {
        let mut seen = BTreeSet::new();
        self.members.iter().flat_map(|m| &m.peer_urls).any(|url| !seen.insert(&url.text))
    }
}

impl std::fmt::Display for InitialCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all: Vec<String> = self
            .members
            .iter()
            .flat_map(|m| m.peer_urls.iter().map(move |url| format!("{}={url}", m.name)))
            .collect();
        f.write_str(&all.join(","))
    }
}

pub(super) fn initial_cluster(
    values: &Values<'_>,
    name: &str,
    advertise_peer: &[Endpoint],
    rejection: Option<ConfigError>,
) -> (InitialCluster, Option<ConfigError>) {
    let alone = || InitialCluster::single_member(name, advertise_peer);
    match values.text("initial-cluster") {
        "" => (alone(), rejection.or_else(|| discovery::bootstrap_error(values, name))),
        given => match InitialCluster::read(given) {
            Ok(cluster) => (cluster, rejection),
            Err(error) => (alone(), rejection.or(Some(error))),
        },
    }
}

/// Returns the initial cluster token. Compat: a discovery token replaces it.
pub(super) fn cluster_token(values: &Values<'_>) -> String {
    let discovery = Some(values.text("discovery-token")).filter(|token| !token.is_empty());
    discovery.unwrap_or(values.text("initial-cluster-token")).to_owned()
}

pub(super) fn cluster_state(text: &str) -> Result<ClusterState, ConfigError> {
    match text {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        other => Err(ConfigError::new(format!(
            "invalid value {other:?} for flag -initial-cluster-state: invalid value; it is \"new\" \
             or \"existing\""
        ))),
    }
}
