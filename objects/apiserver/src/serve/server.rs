//! Starts and stops the API server.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join, join5};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::authorization::{self, AuthorizationMode};
use super::bootstrap::{self, ClusterAssumptions};
use super::front_proxy::FrontProxyOptions;
use super::identity::ServerIdentity;
use super::issuance::Issuance;
use super::kubeconfig::Kubeconfig;
use super::kubelets::KubeletOptions;
use super::pki::{PkiError, token_key_file};
use super::tls::ServingTls;
use super::tls_limits::TlsLimits;
use crate::access::abac::AbacPolicies;
use crate::access::authn::TokenCheck;
use crate::access::issuer::{Issuer, KeyFileError, TokenOptions};
use crate::access::tokens::TokensError;
use crate::admission::{self, AdmissionOptions};
use crate::audit::AuditLog;
use crate::authenticators::{AccountTokenCheck, BootstrapTokenCheck, LegacyTokenCheck};
use crate::controllers::{api_services, flow_control};
use crate::encryption::EncryptedStorage;
use crate::registry::{Cidr, InvalidCidr, Registry, RegistryOptions};
use crate::resources::{KINDS, apiextensions};
use crate::rest::{
    self, ApiMetrics, ApiState, Documents, Health, HealthCheck, InflightLimits, Ping,
    RunningWrites, RuntimeConfig, StartupStep, WatchTurns,
};
use crate::storage::{Compactor, EtcdTls, Storage};

/// The interval and the timeout of the store's health probe.
const STORE_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The configuration of an API server.
#[derive(Debug, Clone)]
pub struct Options {
    /// The address to listen on. Port 0 selects any free port.
    pub address: SocketAddr,
    /// The certificate folder.
    pub cert_dir: PathBuf,
    /// The operator's serving certificate and key, used instead of generated ones.
    pub serving: Option<(PathBuf, PathBuf)>,
    /// The CA file for verifying client certificates.
    pub client_ca: Option<PathBuf>,
    /// The options for extension servers and authenticating proxies.
    pub front_proxy: FrontProxyOptions,
    /// The options for connecting to kubelets.
    pub kubelets: KubeletOptions,
    /// The TLS files used to connect to the store, whose expiry the server reports.
    pub store_tls: EtcdTls,
    /// The file of static bearer tokens.
    pub token_file: Option<PathBuf>,
    /// The options for service account tokens.
    pub tokens: TokenOptions,
    /// The audit log, if requests are audited.
    pub audit: Option<Arc<AuditLog>>,
    /// Whether bootstrap tokens, which new nodes use to join, are accepted.
    pub bootstrap_tokens: bool,
    /// Whether `metrics.k8s.io` is served, for simulated nodes and their pods.
    pub simulated_metrics: bool,
    /// The storage whose KMS plugins `/readyz` reports.
    pub kms_check: Option<EncryptedStorage>,
    /// Health checks of other parts of the process, which `/readyz` and `/metrics` also report.
    pub more_checks: Health,
    /// The selection and configuration of the admission plugins.
    pub admission: AdmissionOptions,
    /// Whether anonymous clients may read the health and version endpoints.
    pub anonymous: bool,
    /// The authorization modes, in order.
    pub authorization: Vec<AuthorizationMode>,
    /// The policies of the ABAC authorizer.
    pub policies: Arc<AbacPolicies>,
    /// The minimum TLS version and the allowed cipher suites.
    pub tls: TlsLimits,
    /// The maximum number of open connections. Further clients wait in the kernel's queue.
    pub connections_max: usize,
    /// The settings that disable built-in APIs.
    pub apis: Arc<RuntimeConfig>,
    /// The CIDR range of Service cluster IPs.
    pub service_cidr: String,
    /// The address at which clients reach the server, if it differs from the listening address.
    pub advertise: Option<IpAddr>,
    /// Additional names and addresses for the serving certificate.
    pub names: Vec<String>,
    /// The path of the administrator's kubeconfig. If it is set, the controllers' kubeconfig is
    /// also written, into the certificate folder.
    pub kubeconfig: Option<PathBuf>,
    /// Whether API Priority and Fairness is enabled: priority levels share the sum of `reads_max`
    /// and `writes_max`, and requests wait in queues.
    pub fairness: bool,
    /// The maximum number of read requests in flight.
    pub reads_max: usize,
    /// The maximum number of write requests in flight.
    pub writes_max: usize,
    /// How often this server takes its turn at compacting the store's history; `None` disables
    /// compaction.
    pub compaction_interval: Option<Duration>,
}

/// The default connection limit: twenty for each of the 5,000 nodes in the largest cluster that
/// Kubernetes supports.
const CONNECTIONS_MAX: usize = 100_000;
/// The default compaction interval. Compat: kube-apiserver's default.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(300);

impl Options {
    /// Returns the default options for an address and a certificate folder.
    pub fn new(address: SocketAddr, cert_dir: PathBuf) -> Self {
        Options {
            address,
            cert_dir,
            serving: None,
            client_ca: None,
            front_proxy: FrontProxyOptions::default(),
            kubelets: KubeletOptions::default(),
            store_tls: EtcdTls::default(),
            token_file: None,
            tokens: TokenOptions::default(),
            audit: None,
            bootstrap_tokens: false,
            simulated_metrics: false,
            kms_check: None,
            more_checks: Health::default(),
            admission: AdmissionOptions::default(),
            anonymous: true,
            authorization: vec![AuthorizationMode::AlwaysAllow],
            policies: Arc::default(),
            tls: TlsLimits::default(),
            connections_max: CONNECTIONS_MAX,
            apis: Arc::default(),
            service_cidr: "10.0.0.0/24".to_owned(),
            advertise: None,
            names: Vec::new(),
            kubeconfig: None,
            fairness: true,
            reads_max: 400,
            writes_max: 200,
            compaction_interval: Some(COMPACTION_INTERVAL),
        }
    }
}

/// An error that prevents the server from starting.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The certificates could not be loaded or issued.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// A certificate or key file could not be read.
    #[error(transparent)]
    File(#[from] credentials::reload::FileError),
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
    steps: Steps,
    shutdown: CancellationToken,
    serving: JoinHandle<()>,
}

/// The startup steps that must complete before the server is ready.
#[derive(Debug, Clone)]
struct Steps {
    store: Arc<StartupStep>,
    caches: Arc<StartupStep>,
    objects: Arc<StartupStep>,
    /// The step that creates the default roles. `None` without RBAC, in which case kube-apiserver
    /// creates none either.
    roles: Option<Arc<StartupStep>>,
}

impl Steps {
    fn new(authorization: &[AuthorizationMode]) -> Self {
        let by_roles = authorization.contains(&AuthorizationMode::Rbac);
        let roles = || StartupStep::new("poststarthook/rbac/bootstrap-roles", "not yet");
        Steps {
            store: StartupStep::vital("etcd", "not reached yet"),
            caches: StartupStep::new("informer-sync", "caches are being filled"),
            objects: StartupStep::new(
                "poststarthook/start-system-namespaces-controller",
                "not yet",
            ),
            roles: by_roles.then(roles),
        }
    }

    fn all(&self) -> impl Iterator<Item = &Arc<StartupStep>> {
        [&self.store, &self.caches, &self.objects].into_iter().chain(&self.roles)
    }

    async fn wait_done(&self) {
        for step in self.all() {
            step.wait_done().await;
        }
    }

    fn health(&self, kms_check: Option<EncryptedStorage>) -> Health {
        let mut checks: Vec<Arc<dyn HealthCheck>> = vec![Arc::new(Ping)];
        checks.extend(self.all().map(|step| Arc::clone(step) as Arc<dyn HealthCheck>));
        checks.extend(kms_check.map(|it| Arc::new(it) as Arc<dyn HealthCheck>));
        Health::new(checks)
    }
}

/// Starts a server on the current runtime. The server handles requests as soon as this returns. It
/// is ready once the store is reachable, the caches are filled and the system objects exist.
///
/// *Errors*: invalid certificates or files, or the port cannot be bound. If the store is
/// unreachable, the server waits for it.
pub async fn serve(options: Options, storage: Arc<dyn Storage>) -> Result<Server, ServeError> {
    let cidr = Cidr::parse(&options.service_cidr)?;
    let seats = seats(&options)?;
    // Order: bind the port first, so that a second server on the same port fails before it changes
    // anything.
    let listener = rest::listen(options.address)
        .map_err(|source| ServeError::Listen { address: options.address, source })?;
    let address = listener.local_addr().unwrap_or(options.address);
    let issuance = Issuance::new(&options, cidr, address);
    let identity = ServerIdentity::load(&options, &issuance)?;
    let authenticator = identity.authenticator(&options)?;
    let tls = ServingTls::new(Arc::clone(&identity.serving), &options.tls)?;
    let nodes = options.kubelets.caller(&options.cert_dir)?;
    let certificates = identity.expiries(&options, &nodes);
    let issuer =
        Arc::new(Issuer::open(options.tokens.clone(), &token_key_file(&options.cert_dir))?);
    let registry_config = registry_options(cidr, Arc::clone(&issuer));
    let registry = Registry::new(KINDS, Arc::clone(&storage), registry_config)
        .map_err(|error| ServeError::Option(error.to_string()))?;
    admission::install(&registry, &options.admission);
    if options.simulated_metrics {
        crate::resources::metrics::serve(&registry);
    }
    let checks = token_checks(&registry, &issuer, options.bootstrap_tokens);
    let authenticator = authenticator.with_checks(checks, issuer.audiences().to_vec());
    let compacting =
        run_compactor(Arc::clone(&registry), storage.clone(), options.compaction_interval);
    let (authorizers, following) =
        authorization::authorizers(&options.authorization, &registry, &options.policies);
    let steps = Steps::new(&options.authorization);
    let health = steps.health(options.kms_check).with(options.more_checks);
    let shutdown = CancellationToken::new();
    let aggregator = identity.aggregator();
    let state = Arc::new(ApiState {
        watch_turns: WatchTurns::start(),
        documents: Documents::new(&registry, Arc::clone(&aggregator), Arc::clone(&options.apis)),
        apis: options.apis,
        writes: RunningWrites::default(),
        large: rest::LargeRequests::default(),
        aggregator,
        nodes,
        certificates,
        authenticator,
        authorizers,
        health: health.clone(),
        metrics: ApiMetrics::new(),
        audit: options.audit,
        seats,
        address: advertised(options.advertise, address),
        shutdown: shutdown.clone(),
        registry: Arc::clone(&registry),
    });
    let assumed = assumptions(&identity, cidr, options.advertise, address);
    let keeping = bootstrap::keep(registry, assumed, Arc::clone(&steps.objects), shutdown.clone());
    let background = background(Arc::clone(&state), steps.clone());
    let cas = identity.client_cas.clone();
    let tls = move || tls.config(cas.current());
    let serving = rest::serve(listener, Arc::new(tls), state, options.connections_max);
    let renewing = identity.keep_renewed(issuance);
    let store = probe_store(storage, Arc::clone(&steps.store));
    let beside = Box::pin(join5(background, following, store, compacting, renewing));
    let serving = tokio::spawn(run_beside(join(serving, keeping), beside));
    Ok(Server { address, identity, health, steps, shutdown, serving })
}

fn registry_options(cidr: Cidr, issuer: Arc<Issuer>) -> RegistryOptions {
    RegistryOptions { service_cidr: cidr.to_string(), issuer: Some(issuer), ..Default::default() }
}

/// Runs `main` to completion, and `beside` concurrently until then, because open requests depend on
/// it.
async fn run_beside(main: impl Future, beside: impl Future) {
    tokio::select! {
        _ = main => {}
        () = beside.then(|_| std::future::pending::<()>()) => {}
    }
}

fn seats(options: &Options) -> Result<InflightLimits, ServeError> {
    match options.reads_max.saturating_add(options.writes_max) {
        _ if !options.fairness => Ok(InflightLimits::plain(options.reads_max, options.writes_max)),
        0 => Err(ServeError::Option(
            "--max-requests-inflight and --max-mutating-requests-inflight must add up to something \
             positive".to_owned(),
        )),
        seats => Ok(InflightLimits::Fair(flow_control::with_defaults(seats))),
    }
}

/// Builds the authenticators for tokens that are backed by API objects, the most common kind first.
fn token_checks(
    registry: &Arc<Registry>,
    issuer: &Arc<Issuer>,
    bootstrap: bool,
) -> Vec<Arc<dyn TokenCheck>> {
    let both = || (Arc::clone(registry), Arc::clone(issuer));
    let (registry, issuer) = both();
    let bound = AccountTokenCheck { registry, issuer };
    let (registry, issuer) = both();
    let mut checks: Vec<Arc<dyn TokenCheck>> =
        vec![Arc::new(bound), Arc::new(LegacyTokenCheck { registry, issuer })];
    if bootstrap {
        let (registry, issuer) = both();
        let audiences = issuer.audiences().to_vec();
        checks.push(Arc::new(BootstrapTokenCheck { registry, audiences }));
    }
    checks
}

/// Takes turns with other API servers at compacting the store, and notifies the caches.
async fn run_compactor(
    registry: Arc<Registry>,
    storage: Arc<dyn Storage>,
    interval: Option<Duration>,
) {
    let Some(interval) = interval else { return };
    let compactor = Compactor::start(storage, interval);
    let mut compacted = compactor.compacted();
    while compacted.changed().await.is_ok() {
        registry.record_compaction(*compacted.borrow_and_update());
    }
}

/// Runs the background tasks of the server while it serves requests.
async fn background(state: Arc<ApiState>, steps: Steps) {
    let (registry, aggregator) = (Arc::clone(&state.registry), Arc::clone(&state.aggregator));
    let (ready, routed) = tokio::sync::oneshot::channel();
    let extensions =
        api_services::extensions::run_controller(Arc::clone(&registry), aggregator, ready);
    let (ready, served) = tokio::sync::oneshot::channel();
    let definitions = apiextensions::serving::run_controller(Arc::clone(&registry), ready);
    let caches = async {
        registry.ready().await;
        // Order: custom resources and extension APIs are served before the server reports that it
        // is ready.
        if served.await.is_ok() && routed.await.is_ok() {
            steps.caches.done();
        }
    };
    let (of_roles, roles) = (Arc::clone(&registry), steps.roles.clone());
    let roles = async {
        caches.await;
        if let Some(step) = roles {
            bootstrap::roles::reconcile(of_roles, step).await;
        }
    };
    // Order: no request needs these objects, so startup does not wait for them to be written.
    let after_start = async {
        steps.wait_done().await;
        let fairness = flow_control::keep(&registry, state.seats.fairness());
        let leaks = crate::resources::free_leaked_addresses(Arc::clone(&registry));
        tokio::join!(fairness, leaks, api_services::local::run_controller(Arc::clone(&registry)));
    };
    tokio::join!(definitions, roles, extensions, after_start, state.certificates.warn_regularly());
}

/// Periodically probes the store and updates its health check.
async fn probe_store(storage: Arc<dyn Storage>, step: Arc<StartupStep>) {
    let mut pulse = tokio::time::interval(STORE_PROBE_INTERVAL);
    loop {
        pulse.tick().await;
        match tokio::time::timeout(STORE_PROBE_INTERVAL, storage.current_revision()).await {
            Ok(Ok(_)) => step.done(),
            Ok(Err(error)) => step.undone(&error.to_string()),
            Err(_) => step.undone("the store does not answer"),
        }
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

    /// Waits until the server is ready.
    pub async fn ready(&self) {
        self.steps.wait_done().await;
    }

    /// Returns the failing health checks that keep the server from being ready.
    pub fn faults(&self) -> Vec<String> {
        self.health.faults()
    }

    /// Stops the server: accepts no new connections, ends watches, and completes in-flight
    /// requests.
    pub async fn stop(self) {
        self.shutdown.cancel();
        // A panic of the serving task has been logged; there is nothing more to wait for.
        drop(self.serving.await);
    }
}

/// Returns the server address that discovery reports.
fn advertised(advertise: Option<IpAddr>, address: SocketAddr) -> String {
    SocketAddr::new(advertise.unwrap_or(address.ip()), address.port()).to_string()
}

/// Returns the address to publish in the `kubernetes` endpoints. Compat: a loopback or wildcard
/// address cannot be an endpoint.
fn published(advertise: Option<IpAddr>, address: SocketAddr) -> Option<Ipv4Addr> {
    match advertise.unwrap_or(address.ip()) {
        IpAddr::V4(ip) if !ip.is_loopback() && !ip.is_unspecified() => Some(ip),
        _ => None,
    }
}

pub(super) fn url_of(address: SocketAddr) -> String {
    let loopback = SocketAddr::from(([127, 0, 0, 1], address.port()));
    let reachable = if address.ip().is_unspecified() { loopback } else { address };
    format!("https://{reachable}")
}

fn assumptions(
    identity: &ServerIdentity,
    cidr: Cidr,
    advertise: Option<IpAddr>,
    address: SocketAddr,
) -> ClusterAssumptions {
    ClusterAssumptions {
        service_cidr: cidr.to_string(),
        service_ip: cidr.first().to_string(),
        port: address.port(),
        published: published(advertise, address),
        client_cas: identity.client_cas.clone(),
        request_headers: identity.front_proxy.headers.clone(),
    }
}
