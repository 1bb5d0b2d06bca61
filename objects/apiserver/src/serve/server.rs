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
use super::pki::{PemPair, PkiError};
use super::tls::ServingTls;
use super::tls_limits::TlsLimits;
use crate::access::abac::AbacPolicies;
use crate::access::authn::TokenCheck;
use crate::access::issuer::{Issuer, KeyFileError, TokenOptions};
use crate::access::tokens::TokensError;
use crate::audit::AuditLog;
use crate::encryption::EncryptedStorage;
use crate::registry::{Cidr, InvalidCidr, Registry, RegistryOptions};
use crate::resources::admission_configuration::AdmissionConfiguration;
use crate::resources::{
    AccountTokenCheck, BootstrapTokenCheck, KINDS, LegacyTokenCheck, admission, apiextensions,
    apiregistration, flowcontrol,
};
use crate::rest::{
    self, ApiMetrics, ApiState, Documents, Health, HealthCheck, InflightLimits, Ping,
    RunningWrites, RuntimeConfig, StartupStep, WatchTurns,
};
use crate::storage::{Compactor, EtcdTls, Storage};

/// How often the store is asked whether it is there, and how long it may take.
const ASK_STORE: Duration = Duration::from_secs(2);

/// How a server is made.
#[derive(Debug, Clone)]
pub struct Options {
    /// Where it listens; port 0 for any.
    pub address: SocketAddr,
    /// The certificate folder.
    pub cert_dir: PathBuf,
    /// A certificate and key of one's own, in place of the generated ones.
    pub serving: Option<(PathBuf, PathBuf)>,
    /// The CA that signs clients' certificates.
    pub client_ca: Option<PathBuf>,
    /// Extension servers and authenticating proxies.
    pub front_proxy: FrontProxyOptions,
    /// How kubelets are reached.
    pub kubelets: KubeletOptions,
    /// The files with which the store is reached, whose expiry the server reports.
    pub store_tls: EtcdTls,
    /// Bearer tokens.
    pub token_file: Option<PathBuf>,
    /// Tokens of service accounts.
    pub tokens: TokenOptions,
    /// Where requests are recorded.
    pub audit: Option<Arc<AuditLog>>,
    /// Whether the tokens count with which new nodes begin.
    pub bootstrap_tokens: bool,
    /// Whether `metrics.k8s.io` is served, for simulated nodes and their pods.
    pub simulated_metrics: bool,
    /// Admission plugins that do not run, by Kubernetes' names.
    pub plugins_off: Vec<String>,
    /// The storage whose KMS plugins `/readyz` reports.
    pub kms_check: Option<EncryptedStorage>,
    /// Checks of other parts of the process, which `/readyz` and `/metrics` report too.
    pub more_checks: Health,
    /// How admission plugins work.
    pub admission: AdmissionConfiguration,
    /// Whether anonymous clients may read health and version.
    pub anonymous: bool,
    /// The authorizers, in order.
    pub authorization: Vec<AuthorizationMode>,
    /// What the mode ABAC decides by.
    pub policies: Arc<AbacPolicies>,
    /// Whether nodes may change nothing but themselves and their own pods.
    pub node_restriction: bool,
    /// What a connection must at least have.
    pub tls: TlsLimits,
    /// The most open connections. Further clients wait in the kernel's queue.
    pub connections_max: usize,
    /// The built-in APIs that are switched off.
    pub apis: Arc<RuntimeConfig>,
    /// The range of service addresses.
    pub service_cidr: String,
    /// Where others reach the server, when that is not where it listens.
    pub advertise: Option<IpAddr>,
    /// Names and addresses that the serving certificate is valid for besides the usual ones.
    pub names: Vec<String>,
    /// Where the administrator's kubeconfig is written; that of the controllers is written into
    /// the certificate folder then.
    pub kubeconfig: Option<PathBuf>,
    /// Whether priority levels share the sum of the next two, and requests wait in queues.
    pub fairness: bool,
    /// Reads and writes under way at most.
    pub reads_max: usize,
    /// See `reads_max`.
    pub writes_max: usize,
    /// How often this server takes its turn at forgetting the store's old history; none for never.
    pub compaction_interval: Option<Duration>,
}

/// Twenty for each of the 5,000 nodes of the largest cluster that Kubernetes supports.
const CONNECTIONS_MAX: usize = 100_000;
/// Compat: kube-apiserver's default.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(300);

impl Options {
    /// The defaults, for an address and a certificate folder.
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
            plugins_off: Vec::new(),
            kms_check: None,
            more_checks: Health::default(),
            admission: AdmissionConfiguration::default(),
            anonymous: true,
            authorization: vec![AuthorizationMode::AlwaysAllow],
            policies: Arc::default(),
            node_restriction: false,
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

/// Why a server could not start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The certificates.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// A file of certificates or keys.
    #[error(transparent)]
    File(#[from] credentials::reload::FileError),
    /// The token file.
    #[error(transparent)]
    Tokens(#[from] TokensError),
    /// The keys of service accounts' tokens.
    #[error(transparent)]
    TokenKeys(#[from] KeyFileError),
    /// The TLS configuration.
    #[error("cannot use the certificates: {0}")]
    Tls(#[from] rustls::Error),
    /// The port.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// Where.
        address: SocketAddr,
        /// Why not.
        source: std::io::Error,
    },
    /// The kubeconfig.
    #[error("cannot write {path}: {source}")]
    Kubeconfig {
        /// Which file.
        path: String,
        /// Why not.
        source: std::io::Error,
    },
    /// The range of Service addresses is invalid.
    #[error(transparent)]
    ServiceCidr(#[from] InvalidCidr),
    /// An option that cannot be.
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

/// What has to be done until a server is ready.
#[derive(Debug, Clone)]
struct Steps {
    store: Arc<StartupStep>,
    caches: Arc<StartupStep>,
    objects: Arc<StartupStep>,
    /// None when roles decide nothing: then kube-apiserver makes none either.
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

/// Starts a server on the current runtime. It answers from the return on; it is ready when the
/// store is reached, the caches are filled and the system objects are there.
///
/// *Errors*: certificates, files, the port. If the store is unreachable, the server waits for it.
pub async fn serve(options: Options, storage: Arc<dyn Storage>) -> Result<Server, ServeError> {
    let cidr = Cidr::parse(&options.service_cidr)?;
    let seats = seats(&options)?;
    // Order: the port first, so that a second server changes nothing.
    let listener = rest::listen(options.address)
        .map_err(|source| ServeError::Listen { address: options.address, source })?;
    let address = listener.local_addr().unwrap_or(options.address);
    let issuance = Issuance::new(&options, cidr, address);
    let identity = ServerIdentity::load(&options, &issuance)?;
    let authenticator = identity.authenticator(&options)?;
    let tls = ServingTls::new(Arc::clone(&identity.serving), &options.tls)?;
    let nodes = options.kubelets.caller(&options.cert_dir)?;
    let certificates = identity.expiries(&options, &nodes);
    let issuer = Arc::new(Issuer::open(options.tokens.clone(), &identity.token_key)?);
    let rows = registry_options(&options, cidr, Arc::clone(&issuer));
    let registry = Registry::new(KINDS, Arc::clone(&storage), rows)
        .map_err(|error| ServeError::Option(error.to_string()))?;
    if options.simulated_metrics {
        crate::resources::metrics::serve(&registry);
    }
    let checks = token_checks(&registry, &issuer, options.bootstrap_tokens);
    let authenticator = authenticator.with_checks(checks, issuer.audiences().to_vec());
    let forgetting = forget(Arc::clone(&registry), storage.clone(), options.compaction_interval);
    let (authorizers, following) =
        authorization::authorizers(&options.authorization, &registry, &options.policies);
    let steps = Steps::new(&options.authorization);
    let health = steps.health(options.kms_check).with(options.more_checks);
    let shutdown = CancellationToken::new();
    let aggregator = identity.aggregator();
    let door = Arc::new(ApiState {
        watch_turns: WatchTurns::start(),
        documents: Documents::new(&registry, Arc::clone(&aggregator), Arc::clone(&options.apis)),
        apis: options.apis,
        writes: RunningWrites::default(),
        large: rest::LargeRequests::default(),
        aggregator,
        nodes,
        certificates,
        streams: crate::resources::streams::route,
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
    let background = background(Arc::clone(&door), steps.clone());
    let cas = identity.client_cas.clone();
    let tls = move || tls.config(cas.current());
    let serving = rest::serve(listener, Arc::new(tls), door, options.connections_max);
    let (renew_at_s, ca) = (identity.folder.renew_at_s, identity.folder.ca.certificate.clone());
    let renewing = issuance.keep_renewed(Arc::clone(&identity.serving), renew_at_s, ca);
    let store = ask_store(storage, Arc::clone(&steps.store));
    let beside = Box::pin(join5(background, following, store, forgetting, renewing));
    let serving = tokio::spawn(run_beside(join(serving, keeping), beside));
    Ok(Server { address, identity, health, steps, shutdown, serving })
}

fn registry_options(options: &Options, cidr: Cidr, issuer: Arc<Issuer>) -> RegistryOptions {
    let mut plugins = authorization::plugins(options);
    plugins.extend(admission::plugins(&options.plugins_off, &options.admission));
    RegistryOptions {
        service_cidr: cidr.to_string(),
        plugins,
        issuer: Some(issuer),
        plugins_off: options.plugins_off.clone(),
        ..RegistryOptions::default()
    }
}

/// Runs `main` to its end. Open requests need the work in `beside` until then.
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
        seats => Ok(InflightLimits::Fair(flowcontrol::upkeep::with_defaults(seats))),
    }
}

/// The sorts of tokens whose owners stand in objects, the most usual first.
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
async fn forget(registry: Arc<Registry>, storage: Arc<dyn Storage>, interval: Option<Duration>) {
    let Some(interval) = interval else { return };
    let compactor = Compactor::start(storage, interval);
    let mut compacted = compactor.compacted();
    while compacted.changed().await.is_ok() {
        registry.compacted(*compacted.borrow_and_update());
    }
}

/// What goes on while the server answers.
async fn background(door: Arc<ApiState>, steps: Steps) {
    let (registry, aggregator) = (Arc::clone(&door.registry), Arc::clone(&door.aggregator));
    let (ready, routed) = tokio::sync::oneshot::channel();
    let extensions = apiregistration::extensions::keep(Arc::clone(&registry), aggregator, ready);
    let (ready, served) = tokio::sync::oneshot::channel();
    let definitions = apiextensions::serving::keep(Arc::clone(&registry), ready);
    let caches = async {
        registry.ready().await;
        // Order: what users defined is served before the server says that it is ready.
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
    // Order: no request needs these objects, so the start does not wait for their writes.
    let after_start = async {
        steps.wait_done().await;
        let fairness = flowcontrol::upkeep::keep(&registry, door.seats.fairness());
        let leaks = crate::resources::free_leaked_addresses(Arc::clone(&registry));
        tokio::join!(fairness, leaks, apiregistration::local::keep(Arc::clone(&registry)));
    };
    tokio::join!(definitions, roles, extensions, after_start, door.certificates.warn_regularly());
}

/// Asks the store now and then whether it is there.
async fn ask_store(storage: Arc<dyn Storage>, step: Arc<StartupStep>) {
    let mut pulse = tokio::time::interval(ASK_STORE);
    loop {
        pulse.tick().await;
        match tokio::time::timeout(ASK_STORE, storage.current_revision()).await {
            Ok(Ok(_)) => step.done(),
            Ok(Err(error)) => step.undone(&error.to_string()),
            Err(_) => step.undone("the store does not answer"),
        }
    }
}

impl Server {
    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// As `https://127.0.0.1:6443`; of all addresses, the loopback one.
    pub fn url(&self) -> String {
        url_of(self.address)
    }

    /// The certificates with which clients verify the server, as PEM.
    pub fn ca_certificate(&self) -> &str {
        &self.identity.folder.server_cas
    }

    /// The CA of the certificate folder and its key; empty if they are not in use.
    pub fn ca(&self) -> &PemPair {
        &self.identity.folder.ca
    }

    /// The server's own key for tokens of service accounts, as PEM; empty if a flag names one.
    pub fn token_key(&self) -> &str {
        &self.identity.token_key
    }

    /// The kubeconfig of `system:kube-controller-manager`, if the server has its certificate.
    pub fn controllers(&self) -> Option<&Kubeconfig> {
        self.identity.folder.controllers.as_ref()
    }

    /// Waits until it is ready.
    pub async fn ready(&self) {
        self.steps.wait_done().await;
    }

    /// What keeps it from being ready.
    pub fn faults(&self) -> Vec<String> {
        self.health.faults()
    }

    /// Ends it: no new connections, watches end, requests under way are answered.
    pub async fn stop(self) {
        self.shutdown.cancel();
        // A panic of the serving task has been logged; there is nothing more to wait for.
        drop(self.serving.await);
    }
}

/// Where discovery says that the server is.
fn advertised(advertise: Option<IpAddr>, address: SocketAddr) -> String {
    SocketAddr::new(advertise.unwrap_or(address.ip()), address.port()).to_string()
}

/// Compat: an address of this machine alone can be no endpoint.
fn published(advertise: Option<IpAddr>, address: SocketAddr) -> Option<Ipv4Addr> {
    match advertise.unwrap_or(address.ip()) {
        IpAddr::V4(ip) if !ip.is_loopback() && !ip.is_unspecified() => Some(ip),
        _ => None,
    }
}

pub(super) fn url_of(address: SocketAddr) -> String {
    let loopback = SocketAddr::from(([127, 0, 0, 1], address.port()));
    let shown = if address.ip().is_unspecified() { loopback } else { address };
    format!("https://{shown}")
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
