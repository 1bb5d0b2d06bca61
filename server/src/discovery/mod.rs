//! v3 discovery, in which the initial members find each other through another store
//! (`--discovery-token` and `--discovery-endpoints`).
//!
//! ```text
//! /_etcd/registry/<token>/_config/size        the number of initial members
//! /_etcd/registry/<token>/members/<member id> <name>=<peer url>[,<name>=<peer url>…]
//! ```
//!
//! Invariants: the cluster consists of the first `size` members to register, in order of first
//! registration; any other member fails to start; registering again changes nothing. *Source*:
//! etcd's v3 discovery, for the keys, order and messages; etcd and Engram members can use the same
//! registry. Must not know: consensus, this member's own store.

mod client;
mod domain;

pub use domain::{FindServers, discover_by_domain};

use std::time::Duration;

use proto::mvccpb::KeyValue;

use client::{DiscoveryClient, DiscoveryFailure};

use crate::config::{ClusterState, InitialCluster, SECRET_MASK, ServerConfig};
use crate::tls::TlsError;

const REGISTRY: &str = "/_etcd/registry";
/// The retry delay stops growing after this many failures. *Source*: etcd.
const DOUBLINGS_MAX: u32 = 8;

/// The reason why discovery failed. The member has not started at this point.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The discovery service has no cluster size for this token.
    #[error("discovery: size key not found")]
    SizeNotFound,
    /// The cluster size in the discovery store is not a valid number.
    #[error("discovery: size key is bad")]
    BadSize,
    /// The expected number of members registered before this member.
    #[error("discovery: cluster is full")]
    Full,
    /// A member registered an invalid list of URLs.
    #[error("discovery: invalid peer URL")]
    InvalidUrl,
    /// Two members registered the same URL.
    #[error("discovery cluster {0} has duplicate url")]
    DuplicateUrl(String),
    /// The discovery settings are unusable, for example because of an invalid certificate.
    #[error(transparent)]
    Unusable(TlsError),
}

/// Registers this member, waits for the other members, and stores the full list in `config`. Does
/// nothing if discovery is not configured.
///
/// *Errors*: see [`DiscoveryError`]; retrying does not help. An unreachable discovery service is
/// retried indefinitely with backoff. *Cancellation*: the member may already be registered.
pub async fn discover(config: &mut ServerConfig) -> Result<(), DiscoveryError> {
    let Some(settings) = config.discovery.clone() else { return Ok(()) };
    if config.initial_cluster_state != ClusterState::New {
        return Ok(());
    }
    tracing::info!("Bootstrapping cluster using v3 discovery.");
    let own_urls: Vec<String> =
        config.advertise_peer_urls.iter().map(|url| url.text.clone()).collect();
    let id = raft::static_member_id(&own_urls, &config.initial_cluster_token);
    let registry = format!("{REGISTRY}/{}", settings.token);
    let mut joining = JoiningMember {
        client: DiscoveryClient::new(settings).map_err(DiscoveryError::Unusable)?,
        size_key: format!("{registry}/_config/size"),
        own_key: format!("{registry}/members/{:x}", id.0),
        own_id: id.0,
        members_prefix: format!("{registry}/members"),
        failures: 0,
    };
    let found = joining.join(&config.initial_cluster.to_string()).await?;
    tracing::info!(cluster = found, "discovery joined cluster successfully");
    let cluster = InitialCluster::read(&found).map_err(|_| DiscoveryError::InvalidUrl)?;
    if cluster.has_duplicate_url() {
        return Err(DiscoveryError::DuplicateUrl(cluster.to_string()));
    }
    config.initial_cluster = cluster;
    Ok(())
}

/// The state of this member while it registers with the discovery service.
struct JoiningMember {
    client: DiscoveryClient,
    size_key: String,
    own_key: String,
    own_id: u64,
    members_prefix: String,
    failures: u32,
}

/// The registered members, in order of registration.
struct RegisteredMembers {
    entries: Vec<KeyValue>,
    revision: i64,
    size: usize,
}

impl RegisteredMembers {
    /// Returns whether a key is among the first `size` registrations, or would be if it registered
    /// now.
    fn has_slot_for(&self, key: &str) -> bool {
        let place = self.entries.iter().position(|entry| entry.key == key.as_bytes());
        place.unwrap_or(self.entries.len()) < self.size
    }

    fn is_complete(&self) -> bool {
        self.entries.len() >= self.size
    }

    fn members(&self) -> String {
        let entries = self.entries.iter().take(self.size);
        let texts: Vec<_> =
            entries.map(|entry| String::from_utf8_lossy(&entry.value).trim().to_owned()).collect();
        texts.join(",")
    }
}

impl JoiningMember {
    async fn join(&mut self, own: &str) -> Result<String, DiscoveryError> {
        if !self.fetch_registered().await?.has_slot_for(&self.own_key) {
            return Err(DiscoveryError::Full);
        }
        while let Err(failure) = self.client.put(&self.own_key, own).await {
            self.back_off("register member itself", &failure).await;
        }
        self.failures = 0;
        tracing::info!(
            "memberKey" = format!("{REGISTRY}/{SECRET_MASK}/members/{:x}", self.own_id),
            "memberInfo" = own,
            "register member itself successfully"
        );
        loop {
            let registered = self.fetch_registered().await?;
            if !registered.has_slot_for(&self.own_key) {
                return Err(DiscoveryError::Full);
            }
            let (size, found) = (registered.size, registered.entries.len());
            if registered.is_complete() {
                let message = "found all needed peers from discovery service";
                tracing::info!("clusterSize" = size, "found-peers" = found, "{message}");
                return Ok(registered.members());
            }
            let message = "waiting for peers from discovery service";
            tracing::info!("clusterSize" = size, "found-peers" = found, "{message}");
            let next = self.client.next_change(&self.members_prefix, registered.revision + 1);
            if let Err(failure) = next.await {
                self.back_off("cluster status check", &failure).await;
            }
        }
    }

    /// Fetches the registered members, retrying until the discovery service responds.
    async fn fetch_registered(&mut self) -> Result<RegisteredMembers, DiscoveryError> {
        loop {
            match self.try_fetch_registered().await {
                Ok(result) => {
                    self.failures = 0;
                    return result;
                }
                Err(failure) => self.back_off("cluster status check", &failure).await,
            }
        }
    }

    async fn try_fetch_registered(
        &mut self,
    ) -> Result<Result<RegisteredMembers, DiscoveryError>, DiscoveryFailure> {
        let (size, _) = self.client.get(&self.size_key, false).await?;
        let Some(size) = size.into_iter().next() else {
            return Ok(Err(DiscoveryError::SizeNotFound));
        };
        let size = std::str::from_utf8(&size.value).ok().and_then(|text| text.parse().ok());
        let Some(size) = size.filter(|size: &usize| *size > 0) else {
            return Ok(Err(DiscoveryError::BadSize));
        };
        let (mut entries, revision) = self.client.get(&self.members_prefix, true).await?;
        // Compat: invalid registrations are skipped.
        entries.retain(|entry| entry.value.contains(&b'='));
        entries.sort_by_key(|entry| entry.create_revision);
        Ok(Ok(RegisteredMembers { entries, revision, size }))
    }

    async fn back_off(&mut self, reason: &str, failure: &DiscoveryFailure) {
        self.failures = (self.failures + 1).min(DOUBLINGS_MAX);
        let backoff = Duration::from_secs(1 << self.failures);
        tracing::warn!(
            reason,
            ?backoff,
            error = %failure,
            "retry connecting to discovery service"
        );
        tokio::time::sleep(backoff).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered(size: usize, keys: &[&str]) -> RegisteredMembers {
        let entry = |key: &&str| KeyValue {
            key: key.as_bytes().to_vec().into(),
            value: format!("{key}=http://{key}:1 ").into_bytes().into(),
            ..KeyValue::default()
        };
        RegisteredMembers { entries: keys.iter().map(entry).collect(), revision: 1, size }
    }

    #[test]
    fn first_members_to_register_form_the_cluster() {
        let three = registered(2, &["a", "b", "c"]);
        assert!(three.is_complete());
        assert_eq!(three.members(), "a=http://a:1,b=http://b:1");
        assert!(three.has_slot_for("b") && !three.has_slot_for("c") && !three.has_slot_for("d"));
        let one = registered(2, &["a"]);
        assert!(!one.is_complete() && one.has_slot_for("a") && one.has_slot_for("d"));
    }
}
