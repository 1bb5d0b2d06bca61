//! Finds the initial members in the DNS SRV records of a domain (`--discovery-srv`).
//!
//! ```text
//! _etcd-server-ssl._tcp.<domain>   members that use TLS between peers
//! _etcd-server._tcp.<domain>       members that do not
//! ```
//!
//! Invariants: this member's record is the record that resolves to one of its advertised addresses;
//! without such a record the member does not start. *Source*: etcd, for the record names, error
//! messages and log lines. Must not know: DNS, the data directory.

use std::net::SocketAddr;

use futures::future::BoxFuture;
use tokio::net::lookup_host;

use crate::config::{ConfigError, Endpoint, InitialCluster, ServerConfig};

/// The URL schemes and the SRV service name for each.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-server-ssl"), ("http", "etcd-server")];

/// Looks up the hosts and ports of a service in a domain's SRV records. The error is a
/// human-readable message.
pub type FindServers =
    fn(service: String, domain: String) -> BoxFuture<'static, Result<Vec<(String, u16)>, String>>;

/// Sets the initial cluster in `config` from the domain's SRV records. Does nothing if no domain is
/// configured.
///
/// *Errors*: etcd's messages, including when a name server does not respond. `config` is then
/// unchanged.
pub async fn discover_by_domain(
    config: &mut ServerConfig,
    find_servers: FindServers,
) -> Result<(), ConfigError> {
    let Some(domain) = &config.discovery_domain else { return Ok(()) };
    let failed =
        |reason| ConfigError::unusable(format!("error setting up initial cluster: {reason}"));
    let mut search = SrvSearch::begin(config).await.map_err(failed)?;
    let mut failures = Vec::new();
    for (scheme, service) in SERVICES {
        let service = domain.service(service);
        let found = match find_servers(service.clone(), domain.name.clone()).await {
            Ok(servers) => search.add_members(scheme, servers).await,
            Err(reason) => Err(reason),
        };
        tracing::info!(
            "service-scheme" = scheme,
            "service-name" = service,
            "server-name" = config.name,
            "discovery-srv" = domain.name,
            "found-cluster" = ?found,
            "get cluster for etcd-server SRV"
        );
        if let Err(reason) = found {
            failures.push(format!("error querying DNS SRV records for _{service} {reason}"));
        }
    }
    if search.found.is_empty() {
        return Err(failed(failures.join("\n")));
    }
    if !search.has_own {
        let name = &config.name;
        return Err(failed(format!("cannot find local etcd member {name:?} in SRV records")));
    }
    for member in &search.found {
        tracing::info!(node = member, "got bootstrap from DNS for etcd-server");
    }
    config.initial_cluster = InitialCluster::read(&search.found.join(","))?;
    Ok(())
}

/// The state of an SRV lookup: the members found so far, in `--initial-cluster` format.
struct SrvSearch {
    own_name: String,
    /// This member's resolved peer addresses, each with the advertised URL that it came from.
    own_addresses: Vec<(SocketAddr, Endpoint)>,
    has_own: bool,
    found: Vec<String>,
}

impl SrvSearch {
    async fn begin(config: &ServerConfig) -> Result<Self, String> {
        let mut own_addresses = Vec::new();
        for url in config.advertise_peer_urls.iter().filter(|url| !url.is_unix()) {
            let addresses = addresses(&url.host, url.port).await?;
            own_addresses.extend(addresses.into_iter().map(|address| (address, url.clone())));
        }
        let own_name = config.name.clone();
        Ok(SrvSearch { own_name, own_addresses, has_own: false, found: Vec::new() })
    }

    /// Adds the servers as members and returns how many were added.
    async fn add_members(
        &mut self,
        scheme: &str,
        servers: Vec<(String, u16)>,
    ) -> Result<usize, String> {
        let (before, mut last_problem) = (self.found.len(), String::new());
        for (host, port) in servers {
            let url = format!("{scheme}://{host}:{port}");
            match self.name_of(&host, port, scheme).await {
                Ok(name) => self.found.push(format!("{name}={url}")),
                Err(reason) => last_problem = format!("{url}: {reason}"),
            }
        }
        match self.found.len() - before {
            0 => Err(last_problem),
            found => Ok(found),
        }
    }

    /// Returns this member's name if the server is this member. Other members get a number as a
    /// placeholder name, since their names do not matter here.
    async fn name_of(&mut self, host: &str, port: u16, scheme: &str) -> Result<String, String> {
        let addresses = addresses(host, port).await?;
        let own = self.own_addresses.iter().find(|(address, _)| addresses.contains(address));
        if let Some((_, advertised)) = own {
            if advertised.is_secure() != (scheme == "https") {
                return Err(format!("has scheme mismatch with expected peer {advertised}"));
            }
            self.has_own = true;
            return Ok(self.own_name.clone());
        }
        // The placeholder name must differ from this member's own name.
        let number = self.found.len();
        let is_taken = self.own_name == number.to_string();
        Ok(if is_taken { format!("{number}-other") } else { number.to_string() })
    }
}

async fn addresses(host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let found = lookup_host((host, port)).await;
    found.map(Iterator::collect).map_err(|error| format!("lookup {host}: {error}"))
}
