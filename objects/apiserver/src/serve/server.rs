//! Starts and stops the API server.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use admission;
use api_base::access::issuer::{Issuer, KeyFileError};
use api_base::access::tokens::TokensError;
use api_storage::storage::Storage;
use futures::FutureExt as _;
use futures::future::{join, join5};
use registry::{ClusterPolicy, InvalidCidr, IpFamily, Registry, RegistryOptions, ServiceRanges};
use resources::KINDS;
use resources::core::pod::privileges;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::authentication::add_token_checks;
use super::authorization::Authorization;
use super::background;
use super::bootstrap::{self, ClusterAssumptions};
use super::identity::ServerIdentity;
use super::issuance::Issuance;
use super::kubeconfig::Kubeconfig;
use super::options::Options;
use super::pki::{PkiError, token_key_file};
use super::readiness::StartupSteps;
use super::shutdown::ServerShutdown;
use super::tls::ServingTls;
use crate::configuration::ConfigurationError;
use crate::controllers::flow_control;
use crate::resource_metrics;
use crate::rest::{self, ApiMetrics, ApiState, Documents, Health, InflightLimits, WatchTurns};

/// An error that prevents the server from starting.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The certificates could not be loaded or issued.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// A certificate or key file could not be read.
    #[error(transparent)]
    File(#[from] credentials::reload::FileError),
    /// A configuration file cannot be used.
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    /// The token file could not be read.
    #[error(transparent)]
    Tokens(#[from] TokensError),
    /// The keys for service account tokens could not be loaded.
    #[error(transparent)]
    TokenKeys(#[from] KeyFileError),
    /// The TLS configuration is invalid.
    #[error("cannot use the certificates: {0}")]
    Tls(#[from] rustls::Error),
    /// The server could not listen on its address.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address to listen on.
        address: SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A kubeconfig could not be written.
    #[error("cannot write {path}: {source}")]
    Kubeconfig {
        /// The path of the kubeconfig.
        path: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The range of Service addresses is invalid.
    #[error(transparent)]
    ServiceCidr(#[from] InvalidCidr),
    /// An option has an invalid value.
    #[error("{0}")]
    Option(String),
}

/// A running API server. Dropping it stops it without waiting.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    identity: ServerIdentity,
    health: Health,
    steps: StartupSteps,
    shutdown: ServerShutdown,
    in_process: rest::InProcessService,
    serving: JoinHandle<()>,
}

/// Starts a server on the current runtime. The server handles requests as soon as this returns. It
/// is ready once the store is reachable, the caches are filled and the system objects exist.
///
/// *Errors*: invalid certificates or files, or the port cannot be bound. If the store is
/// unreachable, the server waits for it.
pub async fn serve(options: Options, storage: Arc<dyn Storage>) -> Result<Server, ServeError> {
    // Order: bind the port first, so that a second server on the same port fails before it changes
    // anything.
    let (listener, address) = open_port(options.address)?;
    let incoming = rest::accept_connections(listener, options.connections_max);
    serve_connections(Options { address, ..options }, storage, incoming)
}

/// Starts a server like [`serve`], for a caller that listens on `options.address` itself.
pub fn serve_connections(
    options: Options,
    storage: Arc<dyn Storage>,
    incoming: rest::Connections,
) -> Result<Server, ServeError> {
    let ranges = ServiceRanges::parse(&options.service_cidr)?;
    let (seats, heartbeat) = (inflight_limits(&options)?, options.heartbeat);
    let address = options.address;
    let public = SocketAddr::new(address.ip(), options.advertise_port.unwrap_or(address.port()));
    let issuance = Issuance::new(&options, ranges.primary, address);
    let identity = ServerIdentity::load(&options, &issuance)?;
    let assumed = cluster_assumptions(&identity, ranges, &options, public);
    let authenticator = identity.authenticator(&options)?;
    let tls = ServingTls::new(Arc::clone(&identity.serving), &options)?;
    let nodes = options.kubelets.caller(&options.cert_dir)?;
    let certificates = identity.expiries(&options, &nodes);
    let issuer =
        Arc::new(Issuer::open(options.tokens.clone(), &token_key_file(&options.cert_dir))?);
    let registry = open_registry(&options, storage, &issuer)?;
    let (authenticator, logins) = add_token_checks(authenticator, &options, &registry, &issuer)?;
    let compacting = background::run_compactors(Arc::clone(&registry), options.compaction_interval);
    let authorization = Authorization::open(&options)?;
    let steps = StartupSteps::new(&authorization.modes);
    let shutdown = ServerShutdown::new(&options);
    let health = steps.health(options.kms_check).with(options.more_checks).with(shutdown.health());
    let aggregator = identity.aggregator();
    let state = Arc::new(ApiState {
        watch_turns: WatchTurns::start().into(),
        documents: Documents::new(&registry, aggregator.clone(), options.apis.clone()).into(),
        apis: options.apis,
        request_timeout: options.request_timeout,
        goaway_chance: options.goaway_chance,
        writes: Arc::default(),
        large: Arc::default(),
        past: options.past.map(rest::PastViews::start),
        aggregator,
        nodes: nodes.into(),
        certificates: certificates.into(),
        authenticator: authenticator.into(),
        trust: options.deny_list.map(|it| rest::ClientTrust::new(it, &identity.client_cas, issuer)),
        authorizers: Arc::clone(&authorization.authorizers),
        health: health.clone(),
        metrics: ApiMetrics::new().into(),
        usage: options.usage,
        audit: options.audit,
        seats: seats.into(),
        address: advertised_address(options.advertise, public),
        shutdown: shutdown.closing.clone(),
        draining: Arc::clone(&shutdown.draining),
        registry: Arc::clone(&registry),
    });
    let store = background::probe_stores(Arc::clone(&registry), steps.store.clone(), heartbeat);
    let following = join(logins, authorization.follow(Arc::clone(&registry)));
    let maintaining =
        bootstrap::maintain(registry, assumed, steps.objects.clone(), shutdown.announced.clone());
    let kubelet_user = options.kubelets.generated_user();
    let controllers =
        background::run_controllers(Arc::clone(&state), steps.clone(), kubelet_user, heartbeat);
    let cas = identity.client_cas.clone();
    let tls = Arc::new(move || tls.config(cas.current()));
    let in_process = rest::InProcessService::new(&state);
    let serving = rest::serve(incoming, tls, in_process.clone(), state);
    let beside = join5(controllers, following, store, compacting, identity.keep_renewed(issuance));
    let serving = tokio::spawn(run_beside(join(serving, maintaining), Box::pin(beside)));
    Ok(Server { address, identity, health, steps, shutdown, in_process, serving })
}

/// Listens on an address, and returns that address with the port that was bound.
fn open_port(address: SocketAddr) -> Result<(TcpListener, SocketAddr), ServeError> {
    let listener =
        super::listen(address).map_err(|source| ServeError::Listen { address, source })?;
    let port = listener.local_addr().unwrap_or(address).port();
    Ok((listener, SocketAddr::new(address.ip(), port)))
}

fn open_registry(
    options: &Options,
    storage: Arc<dyn Storage>,
    issuer: &Arc<Issuer>,
) -> Result<Arc<Registry>, ServeError> {
    let kinds = KINDS.with_more_kinds(resource_metrics::KINDS);
    let registry = Registry::new(kinds, storage, registry_options(options, Arc::clone(issuer)))
        .map_err(|error| ServeError::Option(error.to_string()))?;
    admission::install(&registry, &options.admission);
    if options.simulated_metrics {
        resource_metrics::serve(&registry);
    }
    Ok(registry)
}

fn registry_options(options: &Options, issuer: Arc<Issuer>) -> RegistryOptions {
    RegistryOptions {
        service_cidr: options.service_cidr.clone(),
        node_ports: options.node_ports,
        policy: (!options.allow_privileged).then_some::<ClusterPolicy>(privileges::reject),
        issuer: Some(issuer),
        event_ttl: options.event_ttl,
        other_stores: options.other_stores.clone(),
        ..Default::default()
    }
}

/// Runs `main` to completion, and `beside` concurrently until then, because open requests depend on
/// it.
async fn run_beside(main: impl Future, beside: impl Future) {
    tokio::select! {
        _ = main => {}
        () = beside.then(|_| std::future::pending::<()>()) => {}
    }
}

fn inflight_limits(options: &Options) -> Result<InflightLimits, ServeError> {
    match options.reads_max.saturating_add(options.writes_max) {
        _ if !options.fairness => Ok(InflightLimits::plain(options.reads_max, options.writes_max)),
        0 => Err(ServeError::Option(
            "--max-requests-inflight and --max-mutating-requests-inflight must add up to something \
             positive".to_owned(),
        )),
        seats => Ok(InflightLimits::Fair(flow_control::with_defaults(seats))),
    }
}

impl Server {
    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the server's URL, such as `https://127.0.0.1:6443`. A wildcard address is replaced
    /// by the loopback address.
    pub fn url(&self) -> String {
        url_of(self.address)
    }

    /// Returns the certificates with which clients could verify the server at startup, as PEM.
    pub fn ca_certificate(&self) -> &str {
        &self.identity.folder.server_cas
    }

    /// Returns the kubeconfig of `system:kube-controller-manager`, if the server has its
    /// certificate.
    pub fn controllers(&self) -> Option<&Kubeconfig> {
        self.identity.folder.controllers.as_ref()
    }

    /// Returns the service through which clients in this process call the server without a socket.
    pub fn in_process_service(&self) -> rest::InProcessService {
        self.in_process.clone()
    }

    /// Waits until the server is ready.
    pub async fn ready(&self) {
        self.steps.wait_done().await;
    }

    /// Returns the failing health checks that keep the server from being ready.
    pub fn faults(&self) -> Vec<String> {
        self.health.faults()
    }

    /// Stops the server: waits for the shutdown delay, then accepts no new connections, ends
    /// watches, and completes in-flight requests.
    pub async fn stop(self) {
        self.shutdown.begin().await;
        // A panic of the serving task has been logged; there is nothing more to wait for.
        drop(self.serving.await);
    }
}

/// Returns the server address that discovery reports.
fn advertised_address(advertise: Option<IpAddr>, address: SocketAddr) -> String {
    SocketAddr::new(advertise.unwrap_or(address.ip()), address.port()).to_string()
}

/// Returns the address to publish in the `kubernetes` endpoints. Compat: a loopback, link-local or
/// wildcard address cannot be an endpoint.
fn published_ip(ip: IpAddr, family: IpFamily) -> Option<IpAddr> {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    if ip.is_loopback() || ip.is_unspecified() || is_link_local {
        return None;
    }
    if IpFamily::of(ip) != family {
        tracing::warn!(
            address = %ip,
            "this server is not an endpoint of the kubernetes Service: --advertise-address must \
             have the IP family of the first Service range"
        );
        return None;
    }
    Some(ip)
}

pub(super) fn url_of(address: SocketAddr) -> String {
    let loopback = SocketAddr::from(([127, 0, 0, 1], address.port()));
    let reachable = if address.ip().is_unspecified() { loopback } else { address };
    format!("https://{reachable}")
}

fn cluster_assumptions(
    identity: &ServerIdentity,
    ranges: ServiceRanges,
    options: &Options,
    address: SocketAddr,
) -> ClusterAssumptions {
    let ip = options.advertise.unwrap_or(address.ip()).to_canonical();
    let ip = options.publishes_endpoint.then_some(ip);
    ClusterAssumptions {
        heartbeat: options.heartbeat,
        service_ranges: ranges,
        port: address.port(),
        published: ip.and_then(|ip| published_ip(ip, ranges.primary.family())),
        client_cas: identity.client_cas.clone(),
        request_headers: identity.front_proxy.headers.clone(),
    }
}
