//! Builds a client for an API server from a kubeconfig.
//!
//! Invariant: a client reloads the certificate files that its kubeconfig names when they change.

mod field_owners;
mod metrics;
mod proxy;
mod retry;
mod tls;
mod transport;
mod user;

use std::fmt;
use std::path::Path;

use credentials::reload::ExpirySource;
use http::Uri;
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};

use self::tls::TlsSource;

pub(crate) use transport::is_watch;
pub use transport::{InProcessServer, RequestSender, ResponseBytesMax};
pub use user::UserConfig;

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
    /// The proxy with this host name has an unsupported scheme.
    #[error("the proxy {0} cannot be used: only http:// and socks5:// proxies are supported")]
    Proxy(String),
    /// The client cannot be built from the configuration.
    #[error("cannot create the client: {0}")]
    Client(#[from] Box<kube::Error>),
}

/// Builds a client from the text of a kubeconfig. `server` overrides the server address. No
/// connection is opened yet, and proxy variables are ignored. Needs a Tokio runtime.
pub async fn connect(kubeconfig: &str, server: Option<&str>) -> Result<Client, ConnectError> {
    let (config, source) = load_config(parse_kubeconfig(kubeconfig, None)?, server).await?;
    client(&config, source)
}

/// Returns clients like [`connect_following`] for a server in this process. They have the
/// kubeconfig's credentials, and open no socket.
pub async fn connect_in_process(
    path: Option<&Path>,
    kubeconfig: &str,
    server: InProcessServer,
) -> Result<(Client, AnonymousClient), ConnectError> {
    let (config, source) = load_config(parse_kubeconfig(kubeconfig, path)?, None).await?;
    let source = TlsSource { file: path.map(Path::to_owned), in_process: Some(server), ..source };
    Ok((client(&config, source.clone())?, anonymous_client(config, source)?))
}

/// Returns an authenticated and an anonymous client for a kubeconfig, and the expiries of its
/// certificates. If the kubeconfig was read from `path`, both clients also reload the certificates
/// that are embedded in that file. Unless the kubeconfig has a `proxy-url`, `choose_proxy` returns
/// the proxy for the server's address.
pub async fn connect_following(
    path: Option<&Path>,
    kubeconfig: &str,
    server: Option<&str>,
    choose_proxy: impl FnOnce(&Uri) -> Option<Uri>,
) -> Result<(Client, AnonymousClient, ExpirySource), ConnectError> {
    let (mut config, source) = load_config(parse_kubeconfig(kubeconfig, path)?, server).await?;
    config.proxy_url = config.proxy_url.or_else(|| choose_proxy(&config.cluster_url));
    // A pipe cannot be read again.
    let source = TlsSource { file: path.filter(|it| it.is_file()).map(Path::to_owned), ..source };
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

/// Parses a kubeconfig. If it was read from `path`, its file names are relative to that folder.
fn parse_kubeconfig(text: &str, path: Option<&Path>) -> Result<Kubeconfig, ConnectError> {
    let mut kubeconfig = Kubeconfig::from_yaml(text)?;
    remove_empty_fields(&mut kubeconfig);
    let Some(folder) = path.and_then(Path::parent) else { return Ok(kubeconfig) };
    let clusters = kubeconfig.clusters.iter_mut().filter_map(|it| it.cluster.as_mut());
    let mut names: Vec<_> = clusters.map(|it| &mut it.certificate_authority).collect();
    for user in kubeconfig.auth_infos.iter_mut().filter_map(|it| it.auth_info.as_mut()) {
        names.extend([&mut user.client_certificate, &mut user.client_key, &mut user.token_file]);
        // A command without a slash is looked up in `PATH`.
        let command = user.exec.as_mut().map(|it| &mut it.command);
        names.extend(command.filter(|it| it.as_ref().is_some_and(|name| name.contains('/'))));
    }
    for name in names.into_iter().flatten() {
        let resolved = folder.join(&*name);
        // Compat: Engram 0.2.0 looked in the working directory, which remains the fallback.
        if resolved.exists() || !Path::new(name).exists() {
            *name = resolved.to_string_lossy().into_owned();
        }
    }
    Ok(kubeconfig)
}

/// Removes the fields that are empty strings. Compat: client-go treats them as absent.
fn remove_empty_fields(kubeconfig: &mut Kubeconfig) {
    let mut fields = Vec::new();
    for cluster in kubeconfig.clusters.iter_mut().filter_map(|it| it.cluster.as_mut()) {
        fields
            .extend([&mut cluster.certificate_authority, &mut cluster.certificate_authority_data]);
        fields.extend([&mut cluster.proxy_url, &mut cluster.tls_server_name]);
    }
    for user in kubeconfig.auth_infos.iter_mut().filter_map(|it| it.auth_info.as_mut()) {
        fields.extend([&mut user.client_certificate, &mut user.client_key, &mut user.token_file]);
        fields.extend([&mut user.username, &mut user.impersonate]);
    }
    for field in fields {
        field.take_if(|text| text.is_empty());
    }
}

async fn load_config(
    mut kubeconfig: Kubeconfig,
    server: Option<&str>,
) -> Result<(Config, TlsSource), ConnectError> {
    let source = TlsSource { kubeconfig: kubeconfig.clone(), ..TlsSource::default() };
    for cluster in kubeconfig.clusters.iter_mut().filter_map(|named| named.cluster.as_mut()) {
        let address = server.or(cluster.server.as_deref());
        cluster.server = address.map(|address| match address.contains("://") {
            true => address.to_owned(),
            // Compat: without a scheme, client-go uses TLS if the kubeconfig has settings for it.
            false if source.has_tls_settings() => format!("https://{address}"),
            false => format!("http://{address}"),
        });
        // This placeholder keeps the `kube` crate from reading `HTTPS_PROXY`. It would ignore
        // `NO_PROXY`, and fail on a malformed value.
        cluster.proxy_url.get_or_insert_with(|| "unused".to_owned());
    }
    let options = KubeConfigOptions::default();
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await?;
    config.proxy_url.take_if(|_| !source.has_proxy_url());
    Ok((config, source))
}

/// Builds a client without credentials, for a server that requires none.
pub fn connect_plainly(server: &str) -> Result<Client, ConnectError> {
    let address = server.parse().map_err(|_| ConnectError::Address(server.to_owned()))?;
    client(&Config::new(address), TlsSource::default())
}

fn client(config: &Config, source: TlsSource) -> Result<Client, ConnectError> {
    Ok(transport::client(config, source)?.0)
}
