//! `--discovery-srv`: discovers endpoints from the SRV records of a domain.
//!
//! ```text
//! _etcd-client-ssl._tcp.<domain>   https://…
//! _etcd-client._tcp.<domain>       http://…
//! ```
//!
//! *Source*: the service names, their order and the messages are etcdctl's. Must not know: any
//! subcommand.

use std::io;

use clap::{ArgAction, Args};
use futures::future::BoxFuture;

use super::show::notice;
use crate::ToolError;

/// A function that looks up the hosts and ports of a service in a domain's SRV records.
pub type FindServers =
    fn(service: String, domain: String) -> BoxFuture<'static, io::Result<Vec<(String, u16)>>>;

const GLOBAL: &str = "Global flags";

/// The flags for discovering endpoints through DNS SRV records.
#[derive(Args, Clone)]
pub(crate) struct Domain {
    /// Discover the endpoints from the SRV records of this domain.
    #[arg(
        short = 'd',
        long,
        global = true,
        env = "ETCDCTL_DISCOVERY_SRV",
        value_name = "DOMAIN",
        help_heading = GLOBAL
    )]
    discovery_srv: Option<String>,
    /// Suffix of the SRV service names, which selects one of several clusters in the domain.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_DISCOVERY_SRV_NAME",
        value_name = "NAME",
        help_heading = GLOBAL
    )]
    discovery_srv_name: Option<String>,
    /// Accept discovered endpoints without TLS, and certificates that do not name the domain.
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_INSECURE_DISCOVERY",
        action = ArgAction::Set,
        num_args = 0..=1,
        require_equals = true,
        default_value_t = true,
        default_missing_value = "true",
        value_name = "BOOL",
        help_heading = GLOBAL
    )]
    insecure_discovery: bool,
}

impl Domain {
    fn name(&self) -> Option<&str> {
        self.discovery_srv.as_deref().filter(|domain| !domain.is_empty())
    }

    /// Returns the name that every endpoint's certificate must be valid for, regardless of its
    /// host. This is the discovery domain, unless insecure discovery is enabled.
    pub(crate) fn required_server_name(&self) -> Option<&str> {
        self.name().filter(|_| !self.insecure_discovery)
    }

    /// Returns the discovered endpoints. The list is empty if no domain is set, or if all endpoints
    /// were ignored as insecure.
    ///
    /// *Errors*: `Connection` if the DNS lookups found no endpoint.
    pub(crate) async fn endpoints(
        &self,
        find_servers: FindServers,
    ) -> Result<Vec<String>, ToolError> {
        let Some(domain) = self.name() else { return Ok(Vec::new()) };
        let (mut endpoints, mut failures) = (Vec::new(), Vec::new());
        for (scheme, service) in [("https", "etcd-client-ssl"), ("http", "etcd-client")] {
            let service = match self.discovery_srv_name.as_deref() {
                None | Some("") => service.to_owned(),
                Some(name) => format!("{service}-{name}"),
            };
            match find_servers(service, domain.to_owned()).await {
                Ok(servers) => endpoints
                    .extend(servers.iter().map(|(host, port)| format!("{scheme}://{host}:{port}"))),
                Err(failure) => failures.push(failure.to_string()),
            }
        }
        if endpoints.is_empty() {
            let reason = format!("dns lookup errors: {}", failures.join(" and "));
            return Err(ToolError::Connection { endpoint: domain.to_owned(), reason });
        }
        if !self.insecure_discovery {
            let (secure, ignored): (Vec<_>, Vec<_>) =
                endpoints.into_iter().partition(|endpoint| endpoint.starts_with("https://"));
            for endpoint in ignored {
                notice(format!("ignoring discovered insecure endpoint {endpoint:?}"));
            }
            endpoints = secure;
        }
        Ok(endpoints)
    }
}
