//! Serves the health checks and metrics of the controllers: over HTTPS for `engram controllers`,
//! and as one check of the API server in `engram dev` and `engram cluster`.
//!
//! Invariant: only the paths of `--authorization-always-allow-paths` are served without a token
//! that the API server authorizes.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use accept::AcceptLoop;
use anyhow::{Context as _, Result, bail};
use apiserver::rest::{
    CertificateExpiries, CheckResult, Diagnostics, HealthCheck, serve_diagnostics,
};
use apiserver::serve::TlsLimits;
use controller_runtime::Client;
use controller_runtime::api::reviews::authorize_path;
use controller_runtime::connect::connect_following;
use controller_runtime::health::Health;
use controller_runtime::leader;
use controller_runtime::metrics::MetricFamily;
use credentials::handshake::certified_key;
use credentials::issuer::KeyPair;
use credentials::pem;
use credentials::reload::{PairFiles, Reloading};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls::server::ResolvesServerCert;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::connection::choose_proxy;
use super::watchdog::Watchdog;
use super::{CalledAs, read_file};
use crate::flags::{Flag, GivenFlags, supported};

/// The default ports for health checks and metrics. Compat: these are the ports of
/// kube-controller-manager and kube-scheduler, which kubeadm probes.
const CONTROLLERS_PORT: u16 = 10257;
const SCHEDULER_PORT: u16 = 10259;
const POD_METRICS_PATH: &str = "/metrics/resources";
const CONNECTIONS_MAX: usize = 256;
/// The maximum lifetime of a connection. Each connection carries a single request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const HEALTH_FLAGS: &[Flag] = &[
    supported(
        "secure-port",
        "the HTTPS port of health checks and metrics (10257; 10259 for kube-scheduler); 0 for none",
    ),
    supported(
        "bind-address",
        "the address of that port (0.0.0.0; 127.0.0.1 for engram controllers)",
    ),
    supported(
        "tls-cert-file",
        "the serving certificate of that port (a self-signed one, kept in memory)",
    ),
    supported("tls-private-key-file", "the key of that certificate"),
    supported(
        "tls-curve-preferences",
        "the allowed key exchanges, by number: 23, 24, 29, 4588 (all)",
    ),
    supported("tls-min-version", "the minimum TLS version: VersionTLS12 (default) or VersionTLS13"),
    supported("tls-cipher-suites", "the TLS 1.2 cipher suites; weak suites are never offered"),
    supported(
        "authentication-kubeconfig",
        "the API server that reviews tokens (--authorization-kubeconfig, or --kubeconfig)",
    ),
    supported(
        "authorization-kubeconfig",
        "the API server that reviews permissions (--authentication-kubeconfig, or --kubeconfig)",
    ),
    supported(
        "authorization-always-allow-paths",
        "the paths that need no token; a trailing * matches any suffix (/healthz,/readyz,/livez)",
    ),
];

/// The `controllers` health check of an API server that runs in the same process as the
/// controllers.
pub struct ControllersCheck(pub Watchdog);

impl HealthCheck for ControllersCheck {
    fn name(&self) -> &'static str {
        "controllers"
    }

    fn fault(&self) -> Option<String> {
        self.0.stall().or_else(|| describe_faults(self.0.health().controller_faults().into_iter()))
    }

    /// Reports failing watches. One unreadable resource must not fail `/readyz`.
    fn tolerated_fault(&self) -> Option<String> {
        describe_faults(self.0.health().watch_faults().into_iter())
    }

    fn is_vital(&self) -> bool {
        false
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.0.health().metrics()
    }
}

/// Describes the checks that fail. Returns `None` if all pass.
pub fn describe_faults(
    checks: impl Iterator<Item = (String, Option<&'static str>)>,
) -> Option<String> {
    let faults = checks.filter_map(|(name, fault)| Some(format!("{name}: {}", fault?)));
    Some(faults.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
}

/// The settings of the HTTPS server for health checks and metrics.
#[derive(Debug)]
pub(crate) struct HealthSettings {
    invoked_as: CalledAs,
    address: IpAddr,
    /// The value of `--secure-port`, or `None` if the flag was not given.
    port: Option<u16>,
    default_port: u16,
    tls: TlsLimits,
    certificate: Option<Arc<Reloading<CertifiedKey>>>,
    open_paths: Vec<String>,
    kubeconfig: Option<String>,
    authentication_kubeconfig: Option<String>,
    authorization_kubeconfig: Option<String>,
}

struct HealthServer {
    invoked_as: CalledAs,
    acceptor: TlsAcceptor,
    open_paths: Vec<String>,
    health: Health,
    certificates: Arc<CertificateExpiries>,
    authenticator: Client,
    authorizer: Client,
}

impl HealthSettings {
    /// Reads the settings from the flags. *Errors*: a flag has an invalid value, or the certificate
    /// and the key are not a pair.
    pub(crate) fn read(given: &GivenFlags, invoked_as: CalledAs) -> Result<Self> {
        let (default_address, default_port) = match invoked_as {
            CalledAs::Engram => (Ipv4Addr::LOCALHOST, CONTROLLERS_PORT),
            CalledAs::ControllerManager => (Ipv4Addr::UNSPECIFIED, CONTROLLERS_PORT),
            CalledAs::Scheduler => (Ipv4Addr::UNSPECIFIED, SCHEDULER_PORT),
        };
        let version_min = given.last("tls-min-version").unwrap_or_default();
        let tls = TlsLimits::read(version_min, &given.list("tls-cipher-suites"))?
            .with_curves(&given.list("tls-curve-preferences"))?;
        let file = |flag| given.non_empty(flag).map(str::to_owned);
        let certificate = match (file("tls-cert-file"), file("tls-private-key-file")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => bail!("--tls-cert-file and --tls-private-key-file must be specified together"),
        };
        let open_paths = match given.last("authorization-always-allow-paths") {
            Some(_) => given.list("authorization-always-allow-paths"),
            None => ["/healthz", "/readyz", "/livez"].map(str::to_owned).into(),
        };
        let address = given.parsed("bind-address")?;
        let port = given.parsed("secure-port")?;
        // Without a port, the files are not used and need not exist.
        let certificate = certificate.filter(|_| port != Some(0)).map(|(certificate, key)| {
            let files = PairFiles { certificate: certificate.into(), key: key.into() };
            Reloading::new(move |reader| reader.read_pair(&files))
        });
        let certificate = certificate
            .transpose()
            .context("cannot use --tls-cert-file with --tls-private-key-file")?;
        Ok(Self {
            invoked_as,
            address: address.unwrap_or(default_address.into()),
            port,
            default_port,
            tls,
            certificate,
            open_paths,
            kubeconfig: file("kubeconfig"),
            authentication_kubeconfig: file("authentication-kubeconfig"),
            authorization_kubeconfig: file("authorization-kubeconfig"),
        })
    }

    /// Returns the pair of `--tls-cert-file`, if it is in use.
    pub(crate) fn certificate(&self) -> Option<&Arc<Reloading<CertifiedKey>>> {
        self.certificate.as_ref()
    }

    /// Starts the server in the background. If `--secure-port` is not set and the default port is
    /// in use, for example by a second process on the same machine, the controllers run without the
    /// server.
    pub(crate) async fn serve(
        self,
        health: Health,
        certificates: Arc<CertificateExpiries>,
        client: Client,
    ) -> Result<()> {
        let address = SocketAddr::new(self.address, self.port.unwrap_or(self.default_port));
        if address.port() == 0 {
            return Ok(());
        }
        let authenticator =
            self.connect_reviewer(self.authentication_kubeconfig.as_deref(), &client);
        let authenticator = authenticator.await.context("--authentication-kubeconfig")?;
        let authorizer = self.connect_reviewer(self.authorization_kubeconfig.as_deref(), &client);
        let authorizer = authorizer.await.context("--authorization-kubeconfig")?;
        // One flag stands for both, because a user's name is valid only in its own cluster.
        let authenticator = authenticator.or_else(|| authorizer.clone()).unwrap_or(client);
        let authorizer = authorizer.unwrap_or_else(|| authenticator.clone());
        let acceptor = self.acceptor()?;
        let listener = match apiserver::serve::listen(address) {
            Err(error) if self.port.is_none() => {
                tracing::warn!(%address, %error, "health checks are not served: set --secure-port");
                return Ok(());
            }
            bound => bound.with_context(|| format!("cannot listen on {address}"))?,
        };
        tracing::info!(%address, "serving health checks and metrics");
        let server = HealthServer {
            acceptor,
            invoked_as: self.invoked_as,
            open_paths: self.open_paths,
            health,
            certificates,
            authenticator,
            authorizer,
        };
        tokio::spawn(Arc::new(server).accept(listener));
        Ok(())
    }

    /// Returns a client for the kubeconfig at `path`. `own` is the client for `--kubeconfig`.
    async fn connect_reviewer(&self, path: Option<&str>, own: &Client) -> Result<Option<Client>> {
        let Some(path) = path else { return Ok(None) };
        if self.kubeconfig.as_deref() == Some(path) {
            return Ok(Some(own.clone()));
        }
        let text = read_file(path)?;
        Ok(Some(connect_following(Some(path.as_ref()), &text, None, choose_proxy).await?.0))
    }

    fn acceptor(&self) -> Result<TlsAcceptor> {
        let certificate: Arc<dyn ResolvesServerCert> = match self.certificate.clone() {
            Some(provided) => provided,
            None => {
                let key = KeyPair::generate()?;
                let chain = pem::certificates(key.self_sign_localhost()?.as_bytes())?;
                let pair = certified_key(chain, &pem::private_key(key.to_pem().as_bytes())?)?;
                Arc::new(SingleCertAndKey::from(pair))
            }
        };
        let config = ServerConfig::builder_with_provider(Arc::new(self.tls.provider()))
            .with_protocol_versions(&self.tls.versions())?
            .with_no_client_auth()
            .with_cert_resolver(certificate);
        Ok(Arc::new(config).into())
    }
}

impl HealthServer {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = AcceptLoop::new(CONNECTIONS_MAX);
        loop {
            let ((stream, _), permit) = connections.next(|| listener.accept()).await;
            let connection = Arc::clone(&self).serve_connection(stream);
            tokio::spawn(async move {
                if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await {
                    tracing::debug!(%error, "a connection closed with an error");
                }
                drop(permit);
            });
        }
    }

    async fn serve_connection(self: Arc<Self>, stream: TcpStream) -> Result<()> {
        let stream = TokioIo::new(self.acceptor.accept(stream).await?);
        let service = service_fn(|request: Request<_>| {
            let server = Arc::clone(&self);
            async move {
                Ok::<_, Infallible>(server.respond(&request.into_parts().0).await.map(Full::new))
            }
        });
        Ok(http1::Builder::new().keep_alive(false).serve_connection(stream, service).await?)
    }

    async fn respond(&self, request: &Parts) -> Response<Bytes> {
        let status = match self.authorize(request).await {
            Ok(())
                if request.uri.path() == POD_METRICS_PATH
                    && self.invoked_as != CalledAs::ControllerManager =>
            {
                match tokio::task::spawn_blocking(scheduler::render_pod_metrics).await {
                    Ok(page) => {
                        return build_text(
                            StatusCode::OK,
                            "text/plain; version=0.0.4",
                            page.into(),
                        );
                    }
                    Err(_) => StatusCode::INTERNAL_SERVER_ERROR,
                }
            }
            Ok(()) => return serve_diagnostics(self, &request.uri, &request.headers),
            Err(status) => status,
        };
        let reason = status.canonical_reason().unwrap_or_default();
        build_text(status, "text/plain; charset=utf-8", reason.into())
    }

    async fn authorize(&self, request: &Parts) -> Result<(), StatusCode> {
        let path = request.uri.path();
        let matches =
            |open: &String| open.strip_suffix('*').map_or(open == path, |it| path.starts_with(it));
        if self.open_paths.iter().any(matches) {
            return Ok(());
        }
        let header = request.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        match header.and_then(|header| header.split_once(' ')) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") && !token.is_empty() => {
                authorize_path(&self.authenticator, &self.authorizer, token, path).await
            }
            _ => Err(StatusCode::FORBIDDEN),
        }
    }
}

fn build_text(status: StatusCode, media: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media));
    response
}

impl Diagnostics for HealthServer {
    fn component(&self) -> &'static str {
        match self.invoked_as {
            CalledAs::Scheduler => "kube-scheduler",
            CalledAs::Engram | CalledAs::ControllerManager => "kube-controller-manager",
        }
    }

    /// Liveness probes omit the watches, because a restart does not fix their failures. Under
    /// Kubernetes' names, distributions use `/healthz` as a liveness probe.
    fn run_checks(&self, probe: &str) -> Vec<CheckResult> {
        let election = leader::is_renewal_overdue().then(|| "the lease was not renewed".to_owned());
        let mut checks = vec![("ping".to_owned(), None), ("leaderElection".to_owned(), election)];
        let controllers = self.health.controller_faults().into_iter();
        checks.extend(controllers.map(|(name, fault)| (name, fault.map(Into::into))));
        if probe == "readyz" || (probe == "healthz" && self.invoked_as == CalledAs::Engram) {
            let faults = match probe {
                "readyz" => self.health.informer_faults(),
                _ => self.health.watch_faults(),
            };
            let fault = describe_faults(faults.into_iter());
            checks.push(("watches".to_owned(), fault));
        }
        checks
    }

    fn collect_metrics(&self) -> Vec<MetricFamily> {
        let mut families = self.health.metrics();
        families.push(self.certificates.metrics());
        families
    }
}
