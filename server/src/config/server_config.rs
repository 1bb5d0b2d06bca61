//! The checked configuration of a member.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::text::go_bool;
use super::tls::TlsSettings;
use super::{
    AuthTokenOptions, AutoCompaction, ClusterState, ConfigError, ConsoleReach, DiscoveryDomain,
    DiscoverySettings, Endpoint, FeatureGates, Flag, FlagValues, InitialCluster, LogFormat,
    LogRotation, SpanSettings, StoreLimits,
};

/// The configuration of one member. All values are checked.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// Human-readable name.
    pub name: String,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Whether a data directory of etcd is taken over.
    pub import_etcd_data: bool,
    /// Directory of the Raft log, when it is not inside the data directory.
    pub wal_dir: Option<PathBuf>,
    /// Client listeners; never empty.
    pub listen_client_urls: Vec<Endpoint>,
    /// Client listeners for HTTP alone; when there is one, the others serve gRPC alone.
    pub listen_client_http_urls: Vec<Endpoint>,
    /// Client URLs as clients dial them.
    pub advertise_client_urls: Vec<Endpoint>,
    /// Peer listeners; never empty.
    pub listen_peer_urls: Vec<Endpoint>,
    /// Peer URLs as peers dial them.
    pub advertise_peer_urls: Vec<Endpoint>,
    /// Listeners for metrics and health only.
    pub listen_metrics_urls: Vec<Endpoint>,
    /// What the feature gates switch.
    pub gates: FeatureGates,
    /// Certificates and their rules.
    pub tls: TlsSettings,
    /// Options of the listening sockets.
    pub sockets: SocketOptions,
    /// Where the founding members find each other; `None` when they are all named.
    pub discovery: Option<DiscoverySettings>,
    /// The domain that names the founding members; `None` when none does.
    pub discovery_domain: Option<DiscoveryDomain>,
    /// The founding members; with `discovery`, this one alone until they are found, and also where
    /// the flags name none that can be read.
    pub initial_cluster: InitialCluster,
    /// Why these flags cannot found or join a cluster, as far as the flags alone show. Ignored if
    /// the member already exists.
    pub founding_error: Option<ConfigError>,
    /// Found or join.
    pub initial_cluster_state: ClusterState,
    /// Goes into the cluster id.
    pub initial_cluster_token: String,
    /// Whether changes of the members are refused that would end the quorum.
    pub strict_reconfig_check: bool,
    /// Most members without a vote.
    pub max_learners: usize,
    /// Whether this member forgets all others and goes on alone.
    pub force_new_cluster: bool,
    /// Raft heartbeat.
    pub heartbeat_interval: Duration,
    /// Raft election timeout.
    pub election_timeout: Duration,
    /// Log entries between snapshots.
    pub snapshot_count: u64,
    /// State size at which writes are refused, in bytes.
    pub quota_backend_bytes: u64,
    /// `--min-free-disk-bytes` as it was given: 0 selects the default, and less turns it off.
    pub min_free_disk_bytes: i64,
    /// The limits that etcd does not have.
    pub limits: StoreLimits,
    /// Largest request, in bytes.
    pub max_request_bytes: usize,
    /// Most operations of one transaction.
    pub max_txn_ops: usize,
    /// Most streams of one connection.
    pub max_concurrent_streams: u32,
    /// How long a client must wait between pings while a call is open; never zero.
    pub keepalive_min_time: Duration,
    /// Pings of idle client connections; `None` when switched off.
    pub keepalive_interval: Option<Duration>,
    /// Patience with those pings; `None` when switched off.
    pub keepalive_timeout: Option<Duration>,
    /// Period of progress notifications.
    pub watch_progress_interval: Duration,
    /// Dropping of old history.
    pub auto_compaction: AutoCompaction,
    /// Level of the log: `debug`, `info`, `warn`, `error`.
    pub log_level: String,
    /// Format of the log.
    pub log_format: LogFormat,
    /// Where the log goes: `default`, `stderr`, `stdout` or a path.
    pub log_outputs: Vec<String>,
    /// The rotation of the log file; `None` if it is off.
    pub log_rotation: Option<LogRotation>,
    /// Unary calls that take longer are logged; `None` for never.
    pub slow_call: Option<Duration>,
    /// Detail of the metrics.
    pub metrics: MetricsDetail,
    /// Whether the JSON gateway is served.
    pub enable_grpc_gateway: bool,
    /// Which clients are served the console.
    pub console: ConsoleReach,
    /// The settings of tracing; `None` if it is off.
    pub spans: Option<SpanSettings>,
    /// Whether `/debug/pprof/` is served.
    pub enable_pprof: bool,
    /// `--store-access=owner`.
    pub admits_only_owner: bool,
    /// Whether other origins and host names than the member's own are rejected, unless listed.
    pub reject_foreign_requests: bool,
    /// Origins that browsers may ask from; `*` for all.
    pub cors: Vec<String>,
    /// Host names that clients without TLS may call us by; `*` for all.
    pub host_whitelist: Vec<String>,
    /// What was given, without passwords, for the first line of the log.
    pub given: FlagValues,
    /// The type and options of authentication tokens.
    pub auth_token: AuthTokenOptions,
    /// How long a simple token lives after its last use.
    pub auth_token_ttl: Duration,
    /// The work of hashing a password, as a power of two.
    pub bcrypt_cost: u32,
}

impl ServerConfig {
    /// A flag as it was given, or its default; numbers in decimals.
    pub fn flag(&self, name: &str) -> &str {
        self.given.or_default(Flag::find(name).expect("the name is a row of the table"))
    }

    /// Whether a switch is on, by its flag or by default.
    pub fn is_on(&self, name: &str) -> bool {
        go_bool(self.flag(name)).unwrap_or_default()
    }

    /// The address that peers are dialled from; `None` where the system chooses it.
    ///
    /// *Source*: etcd: the first address of the advertised peer URLs that others can reach.
    pub fn peer_local_address(&self) -> Option<IpAddr> {
        let urls = self.advertise_peer_urls.iter().filter(|_| self.gates.dials_from_advertised());
        let mut addresses = urls.filter_map(|url| url.host.parse::<IpAddr>().ok());
        addresses.find(|address| !address.is_loopback() && !address.is_unspecified())
    }

    /// How long a request may take before its outcome is unknown.
    /// *Source*: etcd: 5 s for queueing and the disk, and two elections.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// The smallest lease time in seconds. *Source*: etcd: 1.5 election timeouts, rounded up.
    pub fn min_lease_ttl_s(&self) -> i64 {
        let millis = self.election_timeout.as_millis() as u64 * 3 / 2;
        millis.div_ceil(1000) as i64
    }
}

/// `--metrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsDetail {
    /// etcd leaves latency histograms out; we do not.
    Basic,
    /// Everything.
    Extensive,
}

/// Options of the listening sockets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SocketOptions {
    /// Share the port with other processes that want the same.
    pub reuse_port: bool,
}
