//! The options of an API server, and their defaults.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admission::AdmissionOptions;
use api_base::access::abac::AbacPolicies;
use api_base::access::issuer::TokenOptions;
use api_storage::encryption::EncryptedStorage;
use api_storage::storage::{EtcdTls, Storage};
use credentials::reload::Reloading;
use registry::PortRange;

use super::authorization::AuthorizationMode;
use super::front_proxy::FrontProxyOptions;
use super::kubelets::KubeletOptions;
use super::sni::SniCertificate;
use super::tls_limits::TlsLimits;
use crate::audit::AuditLog;
use crate::authenticators::oidc::AuthenticationSource;
use crate::authenticators::token_webhook::TokenWebhookOptions;
use crate::authorizers::webhook::AccessWebhookOptions;
use crate::rest::{Health, RuntimeConfig};

/// The configuration of an API server.
#[derive(Debug, Clone)]
pub struct Options {
    /// The address to listen on. Port 0 selects any free port.
    pub address: SocketAddr,
    /// The certificate folder.
    pub cert_dir: PathBuf,
    /// The operator's serving certificate and key, used instead of generated ones.
    pub serving: Option<(PathBuf, PathBuf)>,
    /// The serving certificates for certain server names.
    pub sni_certificates: Vec<Arc<Reloading<SniCertificate>>>,
    /// The CA file for verifying client certificates.
    pub client_ca: Option<PathBuf>,
    /// The options for extension servers and authenticating proxies.
    pub front_proxy: FrontProxyOptions,
    /// The options for connecting to kubelets.
    pub kubelets: KubeletOptions,
    /// The TLS files used to connect to the store, whose expiry the server reports.
    pub store_tls: EtcdTls,
    /// The stores other than the main store, each with the key prefixes that it holds.
    pub other_stores: Vec<(Vec<String>, Arc<dyn Storage>)>,
    /// The archive from which the past is served, if any.
    pub past: Option<crate::past::PastSource>,
    /// The revoked credentials. With this list, the server also rechecks its open connections, and
    /// logs each use of a bootstrap token. No flag sets it; `engram cluster` does.
    pub deny_list: Option<Arc<dyn crate::rest::DenyList>>,
    /// The file of static bearer tokens.
    pub token_file: Option<PathBuf>,
    /// A token with all rights, for controllers in this process that can get no certificate.
    pub controllers_token: Option<String>,
    /// The OpenID providers whose tokens are accepted.
    pub authentication: Option<AuthenticationSource>,
    /// The webhook that authenticates bearer tokens.
    pub token_webhook: Option<TokenWebhookOptions>,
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
    /// An AuthorizationConfiguration, which replaces the modes and their webhook.
    pub authorization_file: Option<PathBuf>,
    /// The webhook of the mode `Webhook`.
    pub access_webhook: Option<AccessWebhookOptions>,
    /// The policies of the ABAC authorizer.
    pub policies: Arc<AbacPolicies>,
    /// The minimum TLS version and the allowed cipher suites.
    pub tls: TlsLimits,
    /// The maximum number of open connections. Further clients wait in the kernel's queue.
    pub connections_max: usize,
    /// The timeout of requests that are not long-running.
    pub request_timeout: Duration,
    /// The probability that an HTTP/2 request makes its client move to a new connection.
    pub goaway_chance: f64,
    /// How long Events are kept, if not for the default time. Zero keeps them for ever.
    pub event_ttl: Option<Duration>,
    /// Whether the server maintains the endpoints of the `kubernetes` Service.
    pub publishes_endpoint: bool,
    /// The settings that disable built-in APIs.
    pub apis: Arc<RuntimeConfig>,
    /// The range of Service cluster IPs, or a comma-separated pair with a range of each IP family.
    pub service_cidr: String,
    /// The range of the node ports of Services.
    pub node_ports: PortRange,
    /// Whether pods and pod templates may have privileged containers.
    pub allow_privileged: bool,
    /// The address at which clients reach the server, if it differs from the listening address.
    pub advertise: Option<IpAddr>,
    /// The port at which clients reach the server, if it differs from the listening port.
    pub advertise_port: Option<u16>,
    /// How often the server probes its store and shows the other servers that it is alive. A server
    /// that misses three heartbeats leaves the `kubernetes` Service, so all servers need the same
    /// value. `None` keeps kube-apiserver's timing.
    pub heartbeat: Option<Duration>,
    /// The load tables, which a store member in this process can include in its reports.
    pub usage: Arc<usage::UsageTracker>,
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
    /// How long the server keeps serving after it has begun to stop.
    pub shutdown_delay: Duration,
    /// Whether new requests get 429 after that delay, until the running requests have finished.
    pub shutdown_retry_after: bool,
    /// The longest time over which the ends of watches are spread. Zero ends them all at once.
    pub shutdown_watch_period: Duration,
}

/// The default connection limit: twenty for each of the 5,000 nodes in the largest cluster that
/// Kubernetes supports.
const CONNECTIONS_MAX: usize = 100_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The default compaction interval. Compat: kube-apiserver's default.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(300);

impl Options {
    /// Returns the default options for an address and a certificate folder.
    pub fn new(address: SocketAddr, cert_dir: PathBuf) -> Self {
        Options {
            address,
            cert_dir,
            serving: None,
            sni_certificates: Vec::new(),
            client_ca: None,
            front_proxy: FrontProxyOptions::default(),
            kubelets: KubeletOptions::default(),
            store_tls: EtcdTls::default(),
            other_stores: Vec::new(),
            past: None,
            deny_list: None,
            token_file: None,
            controllers_token: None,
            authentication: None,
            token_webhook: None,
            tokens: TokenOptions::default(),
            audit: None,
            bootstrap_tokens: false,
            simulated_metrics: false,
            kms_check: None,
            more_checks: Health::default(),
            admission: AdmissionOptions::default(),
            anonymous: true,
            authorization: vec![AuthorizationMode::AlwaysAllow],
            authorization_file: None,
            access_webhook: None,
            policies: Arc::default(),
            tls: TlsLimits::default(),
            connections_max: CONNECTIONS_MAX,
            request_timeout: REQUEST_TIMEOUT,
            goaway_chance: 0.0,
            event_ttl: None,
            publishes_endpoint: true,
            apis: Arc::default(),
            service_cidr: "10.0.0.0/24".to_owned(),
            node_ports: PortRange::default(),
            allow_privileged: true,
            advertise: None,
            advertise_port: None,
            heartbeat: None,
            usage: crate::rest::load::new_tracker(),
            names: Vec::new(),
            kubeconfig: None,
            fairness: true,
            reads_max: 400,
            writes_max: 200,
            compaction_interval: Some(COMPACTION_INTERVAL),
            shutdown_delay: Duration::ZERO,
            shutdown_retry_after: false,
            shutdown_watch_period: Duration::ZERO,
        }
    }
}
