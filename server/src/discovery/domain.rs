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

use std::io;
use std::net::SocketAddr;

use futures::future::BoxFuture;
use tokio::net::lookup_host;

use crate::config::{ConfigError, Endpoint, InitialCluster, ServerConfig};

/// The URL schemes and the SRV service name for each.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-server-ssl"), ("http", "etcd-server")];

/// Looks up the hosts and ports of a service in a domain's SRV records.
pub type FindServers =
    fn(service: String, domain: String) -> BoxFuture<'static, io::Result<Vec<(String, u16)>>>;

/// The reason why SRV records name no usable member.
#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error("lookup {host}: {error}")]
    Lookup { host: String, error: io::Error },
    #[error("has scheme mismatch with expected peer {0}")]
    SchemeMismatch(String),
    /// The last record that could not be used.
    #[error("{url}: {error}")]
    Unusable { url: String, error: Box<RecordError> },
    #[error("")]
    NoRecords,
}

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
    let failed = |reason: String| {
        ConfigError::unusable(format!("error setting up initial cluster: {reason}"))
    };
    let mut search = SrvSearch::begin(config).await.map_err(|error| failed(error.to_string()))?;
    let mut failures = Vec::new();
    for (scheme, service) in SERVICES {
        let service = domain.service(service);
        let found = match find_servers(service.clone(), domain.name.clone()).await {
            Ok(servers) => {
                search.add_members(scheme, servers).await.map_err(|error| error.to_string())
            }
            Err(error) => Err(error.to_string()),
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
    async fn begin(config: &ServerConfig) -> Result<Self, RecordError> {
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
    ) -> Result<usize, RecordError> {
        let (before, mut last_problem) = (self.found.len(), RecordError::NoRecords);
        for (host, port) in servers {
            let url = format!("{scheme}://{host}:{port}");
            match self.name_of(&host, port, scheme).await {
                Ok(name) => self.found.push(format!("{name}={url}")),
                Err(error) => last_problem = RecordError::Unusable { url, error: Box::new(error) },
            }
        }
        match self.found.len() - before {
            0 => Err(last_problem),
            found => Ok(found),
        }
    }

    /// Returns this member's name if the server is this member. Other members get a number as a
    /// placeholder name, since their names do not matter here.
    async fn name_of(
        &mut self,
        host: &str,
        port: u16,
        scheme: &str,
    ) -> Result<String, RecordError> {
        let addresses = addresses(host, port).await?;
        let own = self.own_addresses.iter().find(|(address, _)| addresses.contains(address));
        if let Some((_, advertised)) = own {
            if advertised.is_secure() != (scheme == "https") {
                return Err(RecordError::SchemeMismatch(advertised.to_string()));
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

async fn addresses(host: &str, port: u16) -> Result<Vec<SocketAddr>, RecordError> {
    let found = lookup_host((host, port)).await;
    found
        .map(Iterator::collect)
        .map_err(|error| RecordError::Lookup { host: host.to_owned(), error })
}
