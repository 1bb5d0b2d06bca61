//! Parses the listen URLs and the advertised URLs, with etcd's checks and messages. Must not know:
//! sockets.

use super::tls::{self, TlsSettings};
use super::values::Values;
use super::{ConfigError, Endpoint, InitialCluster, Machine};

/// The validated listen and advertise URLs of a member.
pub(super) struct Urls {
    pub(super) listen_client: Vec<Endpoint>,
    pub(super) listen_client_http: Vec<Endpoint>,
    pub(super) advertise_client: Vec<Endpoint>,
    pub(super) listen_peer: Vec<Endpoint>,
    pub(super) advertise_peer: Vec<Endpoint>,
    pub(super) listen_metrics: Vec<Endpoint>,
}

/// Whether a listener is for clients or peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListenerSide {
    Clients,
    Peers,
}

impl ListenerSide {
    /// Returns the names of the listen flag and the advertise flag.
    fn flags(self) -> (&'static str, &'static str) {
        match self {
            ListenerSide::Clients => ("listen-client-urls", "advertise-client-urls"),
            ListenerSide::Peers => ("listen-peer-urls", "initial-advertise-peer-urls"),
        }
    }
}

impl Urls {
    pub(super) fn read(
        values: &Values<'_>,
        machine: &dyn Machine,
        tls: &TlsSettings,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let listen_peer = values.urls("listen-peer-urls")?;
        let listen_client = values.urls("listen-client-urls")?;
        let listen_client_http = values.urls("listen-client-http-urls")?;
        let listen_metrics = values.urls("listen-metrics-urls")?;
        let clients: Vec<_> = listen_client.iter().chain(&listen_client_http).cloned().collect();
        for url in listen_peer.iter().chain(&clients).chain(&listen_metrics) {
            url.check_bindable()?;
        }
        check_shared(&listen_client, &listen_client_http)?;
        tls::check_listeners(tls, &clients, &listen_peer, &listen_metrics)?;
        tls::warn_about_plaintext_urls(tls, &clients, &listen_peer, warnings);
        let urls = Urls {
            advertise_client: resolve_advertised_urls(
                values,
                machine,
                ListenerSide::Clients,
                &listen_client,
                warnings,
            )?,
            advertise_peer: resolve_advertised_urls(
                values,
                machine,
                ListenerSide::Peers,
                &listen_peer,
                warnings,
            )?,
            listen_client,
            listen_client_http,
            listen_peer,
            listen_metrics,
        };
        urls.check_hosts()?;
        Ok(urls)
    }

    fn check_hosts(&self) -> Result<(), ConfigError> {
        let no_host = |url: &&Endpoint| url.host.is_empty();
        if let Some(url) = self.advertise_peer.iter().find(no_host) {
            return Err(ConfigError::unusable(format!(
                "--initial-advertise-peer-urls {:?} must be \"host:port\" (unexpected empty host \
                 ({url}))",
                join_urls(&self.advertise_peer)
            )));
        }
        if let Some(url) = self.advertise_client.iter().find(no_host) {
            return Err(ConfigError::unusable(format!(
                "--advertise-client-urls {:?} must be in the format \"host:port\", \
                 \"unix:/path/to/socket\" or \"unixs:/path/to/socket\" (unexpected empty host \
                 ({url}))",
                join_urls(&self.advertise_client)
            )));
        }
        Ok(())
    }
}

/// Rejects an address that is in both `--listen-client-urls` and `--listen-client-http-urls`.
/// Compat: etcd does the same.
fn check_shared(both: &[Endpoint], http: &[Endpoint]) -> Result<(), ConfigError> {
    let shared = |url: &&Endpoint| both.iter().any(|other| other.authority() == url.authority());
    match http.iter().find(shared) {
        None => Ok(()),
        Some(url) => Err(ConfigError::unusable(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url \
             {url}"
        ))),
    }
}

fn join_urls(urls: &[Endpoint]) -> String {
    urls.iter().map(|url| url.text.as_str()).collect::<Vec<_>>().join(",")
}

/// Returns the advertised URLs of a listener, deriving them if the advertise flag is not set.
///
/// *Errors*: etcd's error if a client listener uses a wildcard address without an advertise flag.
/// *Source*: etcd uses the address of the default route for `0.0.0.0`, and `localhost` for every
/// other listener. Engram uses the listener's own URL if it is not a wildcard.
fn resolve_advertised_urls(
    values: &Values<'_>,
    machine: &dyn Machine,
    side: ListenerSide,
    listen: &[Endpoint],
    warnings: &mut Vec<String>,
) -> Result<Vec<Endpoint>, ConfigError> {
    let (listen_flag, advertise_flag) = side.flags();
    if values.0.get(advertise_flag).is_some() || values.0.get(listen_flag).is_none() {
        return values.urls(advertise_flag);
    }
    if side == ListenerSide::Peers
        && let Some(urls) = initial_cluster_urls(values)
    {
        return Ok(urls);
    }
    if !listen.iter().any(Endpoint::is_wildcard) {
        warnings.push(format!("--{advertise_flag} is not set; using {}", join_urls(listen)));
        return Ok(listen.to_vec());
    }
    // Compat: etcd does not require the advertise flag when a configuration file is used.
    if side == ListenerSide::Clients && !values.0.is_from_file(listen_flag) {
        return Err(ConfigError::unusable(format!(
            "--{advertise_flag} is required when --{listen_flag} is set explicitly"
        )));
    }
    let Some(address) = machine.address() else {
        warnings.push("failed to detect default host: could not find default route".to_owned());
        return values.urls(advertise_flag);
    };
    let mut urls: Vec<_> = listen
        .iter()
        .map(|url| if url.is_wildcard() { url.with_address(address) } else { url.clone() })
        .collect();
    urls.sort();
    urls.dedup();
    warnings.push(format!("detected default host for advertise: {}", join_urls(&urls)));
    Ok(urls)
}

/// Returns this member's URLs from `--initial-cluster`, which are the URLs that its peers use.
fn initial_cluster_urls(values: &Values<'_>) -> Option<Vec<Endpoint>> {
    let cluster = InitialCluster::read(values.text("initial-cluster")).ok()?;
    let own = cluster.members.into_iter().find(|member| member.name == values.text("name"));
    own.map(|member| member.peer_urls)
}
