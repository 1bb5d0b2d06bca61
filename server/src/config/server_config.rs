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

/// The validated configuration of one member.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// The human-readable name of this member.
    pub name: String,
    /// Data directory.
    pub data_dir: PathBuf,
    /// Whether to import an existing etcd data directory.
    pub import_etcd_data: bool,
    /// The settings for checks, repairs and the placement of the leader.
    pub upkeep: super::UpkeepSettings,
    /// The source that the cluster follows.
    pub follow: super::FollowFlags,
    /// The backup archives.
    pub backup: super::BackupSettings,
    /// The file of the audit log, if there is one.
    pub audit_log_path: Option<PathBuf>,
    /// Directory of the Raft log, when it is not inside the data directory.
    pub wal_dir: Option<PathBuf>,
    /// Client listeners; never empty.
    pub listen_client_urls: Vec<Endpoint>,
    /// The HTTP-only client listeners. If there are any, the other client listeners serve only
    /// gRPC.
    pub listen_client_http_urls: Vec<Endpoint>,
    /// The client URLs that this member advertises.
    pub advertise_client_urls: Vec<Endpoint>,
    /// Peer listeners; never empty.
    pub listen_peer_urls: Vec<Endpoint>,
    /// The peer URLs that this member advertises.
    pub advertise_peer_urls: Vec<Endpoint>,
    /// Listeners for metrics and health only.
    pub listen_metrics_urls: Vec<Endpoint>,
    /// The state of the feature gates.
    pub gates: FeatureGates,
    /// The TLS settings for client and peer connections.
    pub tls: TlsSettings,
    /// Options of the listening sockets.
    pub sockets: SocketOptions,
    /// The v3 discovery settings, or `None` if no discovery service is used.
    pub discovery: Option<DiscoverySettings>,
    /// The domain for DNS SRV discovery, or `None` if it is not used.
    pub discovery_domain: Option<DiscoveryDomain>,
    /// The initial members. Contains only this member until discovery has finished, or if the flags
    /// give no valid member list.
    pub initial_cluster: InitialCluster,
    /// The reason why these flags cannot bootstrap or join a cluster, as far as the flags alone
    /// show. Ignored if the member already exists.
    pub bootstrap_error: Option<ConfigError>,
    /// Whether the member bootstraps a new cluster or joins an existing one.
    pub initial_cluster_state: ClusterState,
    /// The token from which the cluster ID is derived.
    pub initial_cluster_token: String,
    /// Whether membership changes that would lose the quorum are rejected.
    pub strict_reconfig_check: bool,
    /// The maximum number of learners.
    pub max_learners: usize,
    /// Whether this member removes all other members and continues as a single-member cluster.
    pub force_new_cluster: bool,
    /// The Raft heartbeat interval.
    pub heartbeat_interval: Duration,
    /// Raft election timeout.
    pub election_timeout: Duration,
    /// Log entries between snapshots.
    pub snapshot_count: u64,
    /// The database size at which writes are rejected, in bytes.
    pub quota_backend_bytes: u64,
    /// The raw value of `--min-free-disk-bytes`: 0 selects the default, and a negative value
    /// disables the check.
    pub min_free_disk_bytes: i64,
    /// The limits that etcd does not have.
    pub limits: StoreLimits,
    /// The maximum request size, in bytes.
    pub max_request_bytes: usize,
    /// The maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// The maximum number of concurrent streams per connection.
    pub max_concurrent_streams: u32,
    /// How long a client must wait between pings while a call is open; never zero.
    pub keepalive_min_time: Duration,
    /// The interval between keepalive pings on idle client connections, or `None` if disabled.
    pub keepalive_interval: Option<Duration>,
    /// The timeout for a keepalive ping response, or `None` if disabled.
    pub keepalive_timeout: Option<Duration>,
    /// The interval between watch progress notifications.
    pub watch_progress_interval: Duration,
    /// The automatic compaction policy.
    pub auto_compaction: AutoCompaction,
    /// Level of the log: `debug`, `info`, `warn`, `error`.
    pub log_level: String,
    /// Format of the log.
    pub log_format: LogFormat,
    /// The log outputs: `default`, `stderr`, `stdout` or file paths.
    pub log_outputs: Vec<String>,
    /// The rotation of the log file; `None` if it is off.
    pub log_rotation: Option<LogRotation>,
    /// The duration above which a unary call is logged as slow, or `None` to log none.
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
    /// Whether only root and the user who started the member may connect (`--store-access=owner`).
    pub admits_only_owner: bool,
    /// Whether requests with a foreign origin or host name are rejected, unless that origin or name
    /// is explicitly allowed.
    pub reject_foreign_requests: bool,
    /// The origins allowed for cross-origin requests; `*` allows all.
    pub cors: Vec<String>,
    /// The host names that clients may use without TLS; `*` allows all.
    pub host_whitelist: Vec<String>,
    /// The explicitly set flags without passwords, for the startup log line.
    pub given: FlagValues,
    /// The type and options of authentication tokens.
    pub auth_token: AuthTokenOptions,
    /// How long a simple token lives after its last use.
    pub auth_token_ttl: Duration,
    /// The bcrypt cost for hashing passwords, which is the base-2 logarithm of the work.
    pub bcrypt_cost: u32,
}

impl ServerConfig {
    /// Returns a flag's value or its default, with numbers in decimal.
    pub fn flag(&self, name: &str) -> &str {
        self.given.or_default(Flag::find(name).expect("the name is in the flag table"))
    }

    /// Returns whether a boolean flag is true, either explicitly or by default.
    pub fn is_on(&self, name: &str) -> bool {
        go_bool(self.flag(name)).unwrap_or_default()
    }

    /// Returns the source address for peer connections, or `None` to let the operating system
    /// choose.
    ///
    /// *Source*: etcd uses the first advertised peer address that is neither loopback nor
    /// unspecified.
    pub fn peer_local_address(&self) -> Option<IpAddr> {
        let urls = self.advertise_peer_urls.iter().filter(|_| self.gates.dials_from_advertised());
        let mut addresses = urls.filter_map(|url| url.host.parse::<IpAddr>().ok());
        addresses.find(|address| !address.is_loopback() && !address.is_unspecified())
    }

    /// Returns the timeout after which a request's outcome is unknown. *Source*: etcd allows 5 s
    /// for queueing and disk I/O, plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// Returns the minimum lease TTL in seconds. *Source*: etcd uses 1.5 election timeouts, rounded
    /// up.
    pub fn min_lease_ttl_s(&self) -> i64 {
        let millis = self.election_timeout.as_millis() as u64 * 3 / 2;
        millis.div_ceil(1000) as i64
    }
}

/// The level of metrics detail selected by `--metrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsDetail {
    /// The default level. etcd omits latency histograms at this level; Engram includes them.
    Basic,
    /// All metrics, including latency histograms.
    Extensive,
}

/// Options of the listening sockets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SocketOptions {
    /// Whether to set `SO_REUSEPORT`, which lets other processes with that option bind the same
    /// port.
    pub reuse_port: bool,
}
