//! Builds a client for an API server from a kubeconfig.
//!
//! Invariant: a client reloads the certificate files that its kubeconfig names when they change.

mod field_owners;
mod retry;
mod tls;
mod transport;

use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use credentials::reload::ExpirySource;
use http::Uri;
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};

use self::tls::TlsSource;

pub use transport::ResponseBytesMax;

/// A client for the API server that sends no credentials.
#[derive(Clone)]
pub struct AnonymousClient(pub Client);

impl fmt::Debug for AnonymousClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AnonymousClient")
    }
}

/// An error from building a client from a kubeconfig.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The kubeconfig cannot be parsed or is inconsistent.
    #[error("the kubeconfig cannot be used: {0}")]
    Kubeconfig(#[from] kube::config::KubeconfigError),
    /// A file cannot be read.
    #[error("the kubeconfig cannot be used: {0}")]
    File(#[from] credentials::reload::FileError),
    /// A certificate, a key or a name is invalid.
    #[error("the {0} of the kubeconfig cannot be used: {1}")]
    Field(&'static str, tower::BoxError),
    /// The reloaded kubeconfig lacks its CA or client certificate. The file may be partly written.
    #[error("the kubeconfig has lost its CA or its client certificate")]
    Incomplete,
    /// The server address is invalid.
    #[error("{0:?} is not a valid API server address")]
    Address(String),
    /// Proxies are not supported.
    #[error("the API server cannot be reached through the proxy {0}")]
    Proxy(String),
    /// The client cannot be built from the configuration.
    #[error("cannot create the client: {0}")]
    Client(#[from] Box<kube::Error>),
}

/// Builds a client from the text of a kubeconfig. `server` overrides the server address. No
/// connection is opened yet. Must be called within a Tokio runtime.
pub async fn connect(kubeconfig: &str, server: Option<&str>) -> Result<Client, ConnectError> {
    let (config, source) = load_config(kubeconfig, server).await?;
    client(&config, source)
}

/// Builds a client from a kubeconfig but without its user's credentials, for callers that supply
/// their own tokens.
pub async fn connect_anonymously(
    kubeconfig: &str,
    server: Option<&str>,
) -> Result<AnonymousClient, ConnectError> {
    let (config, source) = load_config(kubeconfig, server).await?;
    anonymous_client(config, source)
}

/// Returns an authenticated and an anonymous client for a kubeconfig that was read from `path`,
/// and the expiries of its certificates. Both clients also reload the certificates that are
/// embedded in that file.
pub async fn connect_following(
    path: &Path,
    kubeconfig: &str,
    server: Option<&str>,
) -> Result<(Client, AnonymousClient, ExpirySource), ConnectError> {
    let (config, source) = load_config(kubeconfig, server).await?;
    // A pipe cannot be read again.
    let source = TlsSource { file: path.is_file().then(|| path.to_owned()), ..source };
    check_proxy(&config)?;
    let (client, expiries) = transport::client(&config, source.clone())?;
    Ok((client, anonymous_client(config, source)?, expiries))
}

fn anonymous_client(
    mut config: Config,
    source: TlsSource,
) -> Result<AnonymousClient, ConnectError> {
    config.auth_info = AuthInfo::default();
    client(&config, TlsSource { is_anonymous: true, ..source }).map(AnonymousClient)
}

/// Builds a client that ignores the proxy environment variables and never retries a request.
pub async fn connect_directly(kubeconfig: Kubeconfig) -> Result<Client, ConnectError> {
    let options = KubeConfigOptions::default();
    let mut config = Config::from_custom_kubeconfig(kubeconfig.clone(), &options).await?;
    (config.proxy_url, config.default_retry) = (None, false);
    client(&config, TlsSource { kubeconfig, ..TlsSource::default() })
}

async fn load_config(
    kubeconfig: &str,
    server: Option<&str>,
) -> Result<(Config, TlsSource), ConnectError> {
    let mut kubeconfig = Kubeconfig::from_yaml(kubeconfig)?;
    if let Some(server) = server {
        for cluster in kubeconfig.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
            cluster.server = Some(server.to_owned());
        }
    }
    let options = KubeConfigOptions::default();
    let config = Config::from_custom_kubeconfig(kubeconfig.clone(), &options).await?;
    Ok((config, TlsSource { kubeconfig, ..TlsSource::default() }))
}

/// Builds a client without credentials, for a server that requires none.
pub fn connect_plainly(server: &str) -> Result<Client, ConnectError> {
    let address = server.parse().map_err(|_| ConnectError::Address(server.to_owned()))?;
    client(&Config::new(address), TlsSource::default())
}

fn client(config: &Config, source: TlsSource) -> Result<Client, ConnectError> {
    check_proxy(config)?;
    Ok(transport::client(config, source)?.0)
}

fn check_proxy(config: &Config) -> Result<(), ConnectError> {
    // Compat: as in Go, a server on the loopback interface is never reached through a proxy.
    if let Some(proxy) = config.proxy_url.as_ref().filter(|_| !is_loopback(&config.cluster_url)) {
        // Report only the host, because the full proxy URL may contain a password.
        return Err(ConnectError::Proxy(proxy.host().unwrap_or_default().to_owned()));
    }
    Ok(())
}

fn is_loopback(address: &Uri) -> bool {
    let host = address.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn proxy_is_rejected_unless_the_server_is_on_loopback() {
        let table = [
            ("https://127.0.0.1:6443", true),
            ("https://[::1]:6443", true),
            ("http://localhost:8080", true),
            ("https://10.0.0.1:6443", false),
            ("https://kubernetes.example.com", false),
        ];
        for (address, works) in table {
            let mut config = Config::new(address.parse().expect("an address"));
            config.proxy_url = Some("http://proxy.example.com:3128".parse().expect("an address"));
            let rejected =
                matches!(client(&config, TlsSource::default()), Err(ConnectError::Proxy(_)));
            assert_eq!(rejected, !works, "{address}");
        }
    }
}
