//! Checks that the flags allow bootstrapping or joining a cluster, with etcd's checks and error
//! messages.
//!
//! Invariant: the check runs only for a member without data. A member with data already knows its
//! cluster, and the bootstrap flags in its unit file may be outdated. Must not know: the data
//! directory, discovery.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use raft::PeerUrl;
use tokio::time::{Instant, sleep, timeout_at};

use crate::config::{ClusterMember, ClusterState, ConfigError, Endpoint, ServerConfig};

/// The timeout for resolving host names. *Source*: etcd; the DNS server may start late.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before a failed DNS lookup is retried. *Source*: etcd.
const RESOLVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Validates the initial cluster of a configuration. Resolves host names, because one flag may give
/// a name and another its address.
///
/// *Errors*: etcd's messages; nothing has been modified. *Cancellation*: nothing is left behind.
pub async fn check_founding(config: &ServerConfig) -> Result<(), ConfigError> {
    if let Some(error) = &config.bootstrap_error {
        return Err(error.clone());
    }
    let joins = config.initial_cluster_state == ClusterState::Existing;
    if config.discovery.is_some() {
        let text = "discovery URL should not be set when joining existing initial cluster";
        // With discovery, the other members are not known yet, so there is nothing more to check.
        return if joins { Err(ConfigError::unusable(text)) } else { Ok(()) };
    }
    let cluster = &config.initial_cluster;
    let own = cluster.members.iter().find(|member| member.name == config.name);
    let own = own.ok_or_else(|| {
        ConfigError::unusable(format!(
            "couldn't find local name {:?} in the initial cluster configuration",
            config.name
        ))
    })?;
    if cluster.has_duplicate_url() {
        return Err(ConfigError::unusable(format!("initial cluster {cluster} has duplicate url")));
    }
    // Compat: a joining member has already registered its URLs with the cluster.
    if joins || matches_advertised_urls(own, &config.advertise_peer_urls).await {
        return Ok(());
    }
    Err(url_mismatch_error(own, &config.advertise_peer_urls))
}

/// Returns whether a member's URLs in the initial cluster match its advertised URLs, after
/// resolving host names.
async fn matches_advertised_urls(own: &ClusterMember, advertised: &[Endpoint]) -> bool {
    let read = |urls: &[Endpoint]| PeerUrl::parse_all(urls.iter().map(|url| url.text.as_str()));
    let (own, advertised) = (read(&own.peer_urls), read(advertised));
    if own == advertised {
        return true;
    }
    let is_name = |url: &PeerUrl| url.name().is_some() || url.is_localhost();
    let has_names = own.iter().chain(&advertised).any(is_name);
    if own.len() != advertised.len() || !has_names {
        return false;
    }
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    let mut own_resolved = Vec::new();
    for url in own {
        own_resolved.push(resolve_url(url, deadline).await);
    }
    let mut advertised_resolved = Vec::new();
    for url in advertised {
        advertised_resolved.push(resolve_url(url, deadline).await);
    }
    PeerUrl::have_same_endpoints(&own_resolved, &advertised_resolved)
}

/// Resolves a URL into one URL per IP address of its host. Returns the URL unchanged if it has no
/// host name or the name does not resolve.
async fn resolve_url(url: PeerUrl, deadline: Instant) -> Vec<PeerUrl> {
    if url.is_localhost() {
        let own = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
        return own.map(|address| url.clone().with_address(address)).to_vec();
    }
    let Some((name, port)) = url.name().map(|(name, port)| (name.to_owned(), port)) else {
        return vec![url];
    };
    loop {
        let lookup = tokio::net::lookup_host((name.as_str(), port));
        let found = timeout_at(deadline, lookup).await;
        let error = match found {
            Ok(Ok(found)) => {
                let found: Vec<_> =
                    found.map(|address| url.clone().with_address(address.ip())).collect();
                if !found.is_empty() {
                    tracing::info!(host = name, "resolved URL Host");
                    return found;
                }
                "no address".to_owned()
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => return vec![url],
        };
        tracing::warn!(host = name, error, "failed to resolve URL Host");
        if Instant::now() + RESOLVE_RETRY_INTERVAL > deadline {
            return vec![url];
        }
        sleep(RESOLVE_RETRY_INTERVAL).await;
    }
}

fn url_mismatch_error(own: &ClusterMember, advertised: &[Endpoint]) -> ConfigError {
    let name = &own.name;
    let list = |urls: &[&Endpoint]| {
        urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
    };
    let texts =
        |urls: &[&Endpoint]| urls.iter().map(|url| url.text.as_str()).collect::<Vec<_>>().join(",");
    let without = |urls: &'_ [Endpoint], others: &[Endpoint]| -> Vec<Endpoint> {
        urls.iter().filter(|url| !others.contains(url)).cloned().collect()
    };
    let all: Vec<_> = advertised.iter().collect();
    let missing = without(&own.peer_urls, advertised);
    if !missing.is_empty() {
        return ConfigError::unusable(format!(
            "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
            list(&missing.iter().collect::<Vec<_>>()),
            texts(&all)
        ));
    }
    let missing = without(advertised, &own.peer_urls);
    ConfigError::unusable(format!(
        "--initial-advertise-peer-urls has {} but missing from --initial-cluster={}",
        texts(&missing.iter().collect::<Vec<_>>()),
        list(&all)
    ))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    async fn validation_error(line: &str) -> Option<String> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let read = crate::config::read(&args, &BTreeMap::new()).expect("these flags can be read");
        check_founding(&read.config).await.err().map(|error| error.text)
    }

    #[tokio::test]
    async fn invalid_initial_cluster_flags_are_rejected_with_etcd_messages() {
        let rows = [
            (
                "--initial-cluster=a=http://localhost:2380",
                "couldn't find local name \"default\" in the initial cluster configuration",
            ),
            (
                "--initial-cluster=default=http://127.0.0.1:9999",
                "--initial-cluster has default=http://127.0.0.1:9999 but missing from \
                 --initial-advertise-peer-urls=http://localhost:2380",
            ),
            (
                "--initial-cluster=default=http://localhost:2380 \
                 --initial-advertise-peer-urls=http://localhost:2380,http://127.0.0.1:1",
                "--initial-advertise-peer-urls has http://127.0.0.1:1 but missing from \
                 --initial-cluster=default=http://127.0.0.1:1,default=http://localhost:2380",
            ),
            (
                "--initial-cluster=default=http://localhost:2380,b=http://localhost:2380",
                "initial cluster b=http://localhost:2380,default=http://localhost:2380 has \
                 duplicate url",
            ),
            ("--initial-cluster=default", "empty URL given for \"default\""),
            (
                "--discovery-srv-name=one",
                "couldn't find local name \"default\" in the initial cluster configuration",
            ),
            (
                "--discovery-token=t --discovery-endpoints=a:1 --initial-cluster-state=existing",
                "discovery URL should not be set when joining existing initial cluster",
            ),
        ];
        for (line, text) in rows {
            let error = validation_error(line).await;
            assert!(
                error.as_ref().is_some_and(|message| message.contains(text)),
                "{line}: {error:?}"
            );
        }
    }

    #[tokio::test]
    async fn bootstrap_accepts_different_spellings_of_the_same_peer_url() {
        let rows = [
            "--initial-cluster=default=http://[::ffff:127.0.0.1]:2380 \
             --initial-advertise-peer-urls=http://[::ffff:7f00:1]:2380",
            "--initial-cluster=default=http://[fd00:0:0::1]:2380 \
             --initial-advertise-peer-urls=http://[FD00::1]:2380",
            "--initial-cluster=default=http://Host.invalid:2380 \
             --initial-advertise-peer-urls=HTTP://host.INVALID:2380",
            "--initial-cluster=default=http://127.0.0.1:2380 \
             --initial-advertise-peer-urls=http://localhost:2380",
            // A joining member has registered its URLs with the cluster, so they are not compared
            // with the flags.
            "--initial-cluster=default=http://127.0.0.1:2380,b=http://127.0.0.1:1 \
             --initial-advertise-peer-urls=http://127.0.0.1:9 --initial-cluster-state=existing",
        ];
        for line in rows {
            assert_eq!(validation_error(line).await, None, "{line}");
        }
    }
}
