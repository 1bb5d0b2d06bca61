//! From given texts to one checked `ServerConfig`. Pure; etcd's checks and texts.
//! Must not know: files and sockets. Whether a port is free is found out when it is bound.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::listeners::Urls;
use super::text::{duration_problem, go_bool, go_duration};
use super::tls::TlsSettings;
use super::values::Values;
use super::{
    ConfigError, ConsoleReach, DiscoveryDomain, DiscoverySettings, Endpoint, FeatureGates, Flag,
    FlagValues, InitialCluster, Machine, SpanSettings, StoreLimits, Treatment, access, characters,
    discovery, gates, logs, spans,
};
use crate::auth::AuthTokenOptions;
use crate::limits::{
    ELECTION_TIMEOUT_MS_MAX, QUOTA_BYTES_ADVISED_MAX, QUOTA_BYTES_DEFAULT,
    REQUEST_BYTES_ADVISED_MAX, REQUEST_BYTES_CEILING,
};

/// Whether a member founds a cluster or joins one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// `new`
    New,
    /// `existing`
    Existing,
}

/// How old history is dropped without a client asking for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Never.
    Off,
    /// Keep what is younger than this.
    Periodic(Duration),
    /// Keep this many revisions.
    Revisions(i64),
}

/// `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// For people.
    Console,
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

/// `--enable-log-rotation`: when a log file is put aside, and how many are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRotation {
    /// The size at which the file is rotated, in bytes.
    pub bytes_max: u64,
    /// Rotated files are removed after this many days; 0 keeps them.
    pub age_days_max: u64,
    /// How many rotated files are kept; 0 keeps all.
    pub files_max: usize,
    /// Name them by the local time, not by UTC.
    pub local_time: bool,
    /// Compress them.
    pub compress: bool,
}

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

/// A configuration and what is worth a warning.
#[derive(Debug, Clone)]
pub struct Resolution {
    /// The checked configuration.
    pub config: ServerConfig,
    /// One line each, for the log.
    pub warnings: Vec<String>,
    /// The configuration file that was read.
    pub config_file: Option<String>,
}

/// Reads and checks all given values.
///
/// *Errors*: a refused flag, an unreadable value, or a combination that etcd refuses too.
pub fn resolve(mut given: FlagValues, machine: &dyn Machine) -> Result<Resolution, ConfigError> {
    let mut warnings = std::mem::take(&mut given.warnings);
    let values = Values(&given);
    let name = values.text("name").to_owned();
    let refused = treat(&given, &mut warnings).or(characters::check(&given, &mut warnings));
    let timing = Timing::read(&values)?;
    let tls = TlsSettings::read(&values, &mut warnings)?;
    let urls = Urls::read(&values, machine, &tls, &mut warnings)?;
    let gates = gates::resolve(values.text("feature-gates"), &mut warnings)?;
    check_the_rest(&values, &mut warnings)?;
    let (initial_cluster, founding_error) =
        initial_cluster(&values, &name, &urls.advertise_peer, refused);
    let config = ServerConfig {
        data_dir: data_dir(&values, &name),
        import_etcd_data: values.switch("import-etcd-data"),
        wal_dir: values.path("wal-dir"),
        listen_client_urls: urls.listen_client,
        listen_client_http_urls: urls.listen_client_http,
        advertise_client_urls: urls.advertise_client,
        listen_peer_urls: urls.listen_peer,
        advertise_peer_urls: urls.advertise_peer,
        gates,
        listen_metrics_urls: urls.listen_metrics,
        tls,
        sockets: SocketOptions { reuse_port: values.switch("socket-reuse-port") },
        discovery: discovery::read(&values)?,
        discovery_domain: DiscoveryDomain::read(&values),
        initial_cluster,
        founding_error,
        initial_cluster_state: cluster_state(values.text("initial-cluster-state"))?,
        initial_cluster_token: cluster_token(&values),
        strict_reconfig_check: values.switch("strict-reconfig-check"),
        max_learners: usize::try_from(values.number("max-learners")).unwrap_or(usize::MAX),
        force_new_cluster: values.switch("force-new-cluster"),
        heartbeat_interval: timing.heartbeat,
        election_timeout: timing.election,
        snapshot_count: values.number("snapshot-count"),
        quota_backend_bytes: quota(values.signed("quota-backend-bytes"), &mut warnings),
        min_free_disk_bytes: values.signed("min-free-disk-bytes"),
        limits: StoreLimits::read(&values)?,
        max_request_bytes: request_bytes(values.number("max-request-bytes"), &mut warnings)?,
        max_txn_ops: usize::try_from(values.number("max-txn-ops")).unwrap_or(usize::MAX),
        max_concurrent_streams: concurrent_streams(&values)?,
        keepalive_min_time: keepalive_min_time(&values),
        keepalive_interval: keepalive_interval(&values),
        keepalive_timeout: Some(values.duration("grpc-keepalive-timeout")).filter(not_zero),
        watch_progress_interval: values.duration("watch-progress-notify-interval"),
        auto_compaction: auto_compaction(&values, &mut warnings)?,
        log_level: logs::level(values.text("log-level"))?,
        log_format: logs::format(values.text("log-format"))?,
        log_rotation: logs::rotation(&values)?,
        log_outputs: logs::outputs(&values)?,
        slow_call: Some(values.duration("warning-unary-request-duration")).filter(not_zero),
        metrics: metrics_detail(values.text("metrics"), &mut warnings),
        enable_grpc_gateway: values.switch("enable-grpc-gateway"),
        console: ConsoleReach::read(values.text("console"))?,
        spans: spans::read(&values)?,
        enable_pprof: values.switch("enable-pprof"),
        admits_only_owner: access::admits_only_owner(&values)?,
        reject_foreign_requests: values.switch("reject-foreign-requests"),
        cors: access::origins(&values)?,
        host_whitelist: access::allowed(&values, "host-whitelist"),
        auth_token: auth_token(&values, &mut warnings)?,
        auth_token_ttl: auth_token_ttl(values.number("auth-token-ttl")),
        bcrypt_cost: bcrypt_cost(values.number("bcrypt-cost"), &mut warnings),
        name,
        given: given.without_secrets(),
    };
    Ok(Resolution { config, warnings, config_file: None })
}

fn keepalive_min_time(values: &Values<'_>) -> Duration {
    let given = Some(values.duration("grpc-keepalive-min-time"));
    given.filter(not_zero).unwrap_or(PING_MIN_TIME_UNSET)
}

fn concurrent_streams(values: &Values<'_>) -> Result<u32, ConfigError> {
    let name = "max-concurrent-streams";
    u32::try_from(values.number(name)).map_err(|_| out_of_range(name))
}

/// Values that nothing here depends on and that etcd checks all the same.
fn check_the_rest(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    if values.duration("compact-hash-check-time").is_zero() {
        return Err(ConfigError::unusable("--compact-hash-check-time must be >0 (set to 0s)"));
    }
    if values.text("discovery-fallback") == "proxy" {
        return Err(ConfigError::unusable(
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"",
        ));
    }
    for (name, words) in DEPRECATED {
        if values.0.get(name).is_some() {
            warnings.push(words.to_owned());
        }
    }
    logs::check_logger(values.text("logger"))
}

/// Flags that etcd has deprecated, with its warnings.
const DEPRECATED: [(&str, &str); 2] = [
    ("max-snapshots", "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."),
    (
        "v2-deprecation",
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is \
         enforced, ignoring user input.",
    ),
];

/// *Source*: etcd.
const AUTH_TOKEN_TTL_S_DEFAULT: u64 = 300;
/// *Source*: etcd: bcrypt's bounds, and what it falls back to.
const BCRYPT_COSTS: std::ops::RangeInclusive<u64> = 4..=31;
const BCRYPT_COST_DEFAULT: u32 = 10;

fn auth_token(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<AuthTokenOptions, ConfigError> {
    AuthTokenOptions::read(values.text("auth-token"), warnings)
        .map_err(|error| ConfigError::unusable(error.to_string()))
}

fn auth_token_ttl(seconds: u64) -> Duration {
    Duration::from_secs(if seconds == 0 { AUTH_TOKEN_TTL_S_DEFAULT } else { seconds })
}

fn bcrypt_cost(given: u64, warnings: &mut Vec<String>) -> u32 {
    match u32::try_from(given) {
        Ok(cost) if BCRYPT_COSTS.contains(&given) => cost,
        _ => {
            warnings.push(format!(
                "use default bcrypt cost instead of the invalid given cost: {given} is not within \
                 {} and {}",
                BCRYPT_COSTS.start(),
                BCRYPT_COSTS.end()
            ));
            BCRYPT_COST_DEFAULT
        }
    }
}

/// Warns about ignored flags; why a cluster cannot be founded as a refused one wants it.
fn treat(given: &FlagValues, warnings: &mut Vec<String>) -> Option<ConfigError> {
    let mut refused = None;
    for (flag, value) in given.flags() {
        if same_as_default(flag, value) {
            continue;
        }
        match flag.treatment {
            Treatment::Honoured(_) => {}
            Treatment::Ignored(why) => {
                warnings.push(format!("--{} has no effect here: {why}", flag.name));
            }
            Treatment::Refused(why) => {
                let text = format!("--{} is refused: {why}", flag.name);
                refused.get_or_insert(ConfigError::unusable(text));
            }
        }
    }
    refused
}

fn same_as_default(flag: &Flag, value: &str) -> bool {
    value == flag.default
        || matches!(flag.kind, super::FlagKind::Bool) && go_bool(value) == go_bool(flag.default)
        || matches!(flag.kind, super::FlagKind::Duration)
            && go_duration(value) == go_duration(flag.default)
}

/// *Source*: grpc-go, when etcd sets nothing because of a zero.
const PING_MIN_TIME_UNSET: Duration = Duration::from_secs(5 * 60);
/// *Source*: grpc-go: servers do not ping more often.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Compat: a zero in one of the two switches both off.
fn keepalive_interval(values: &Values<'_>) -> Option<Duration> {
    let interval = Some(values.duration("grpc-keepalive-interval")).filter(not_zero)?;
    not_zero(&values.duration("grpc-keepalive-timeout")).then(|| interval.max(PING_INTERVAL_MIN))
}

fn not_zero(duration: &Duration) -> bool {
    !duration.is_zero()
}

fn out_of_range(name: &str) -> ConfigError {
    ConfigError::new(format!("invalid value for flag -{name}: value out of range"))
}

struct Timing {
    heartbeat: Duration,
    election: Duration,
}

impl Timing {
    fn read(values: &Values<'_>) -> Result<Self, ConfigError> {
        let heartbeat = values.number("heartbeat-interval");
        let election = values.number("election-timeout");
        let wrong = |text: String| Err(ConfigError::unusable(text));
        if heartbeat == 0 {
            return wrong("--heartbeat-interval must be >0 (set to 0ms)".to_owned());
        }
        if election == 0 {
            return wrong("--election-timeout must be >0 (set to 0ms)".to_owned());
        }
        if heartbeat.saturating_mul(5) > election {
            return wrong(format!(
                "--election-timeout[{election}ms] should be at least as 5 times as \
                 --heartbeat-interval[{heartbeat}ms]"
            ));
        }
        if election > ELECTION_TIMEOUT_MS_MAX {
            return wrong(format!(
                "--election-timeout[{election}ms] is too long, and should be set less than \
                 {ELECTION_TIMEOUT_MS_MAX}ms"
            ));
        }
        Ok(Timing {
            heartbeat: Duration::from_millis(heartbeat),
            election: Duration::from_millis(election),
        })
    }
}

fn initial_cluster(
    values: &Values<'_>,
    name: &str,
    advertise_peer: &[Endpoint],
    refused: Option<ConfigError>,
) -> (InitialCluster, Option<ConfigError>) {
    let alone = || InitialCluster::alone(name, advertise_peer);
    match values.text("initial-cluster") {
        "" => (alone(), refused.or_else(|| discovery::founding_error(values, name))),
        given => match InitialCluster::read(given) {
            Ok(cluster) => (cluster, refused),
            Err(error) => (alone(), refused.or(Some(error))),
        },
    }
}

/// Compat: the token of a discovery is that of the cluster.
fn cluster_token(values: &Values<'_>) -> String {
    let discovery = Some(values.text("discovery-token")).filter(|token| !token.is_empty());
    discovery.unwrap_or(values.text("initial-cluster-token")).to_owned()
}

fn data_dir(values: &Values<'_>, name: &str) -> PathBuf {
    match values.text("data-dir") {
        "" => PathBuf::from(format!("{name}.etcd")),
        dir => PathBuf::from(dir),
    }
}

fn cluster_state(text: &str) -> Result<ClusterState, ConfigError> {
    match text {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        other => Err(ConfigError::new(format!(
            "invalid value {other:?} for flag -initial-cluster-state: invalid value; it is \"new\" \
             or \"existing\""
        ))),
    }
}

fn quota(bytes: i64, warnings: &mut Vec<String>) -> u64 {
    match u64::try_from(bytes) {
        Ok(0) => QUOTA_BYTES_DEFAULT,
        Ok(bytes) => {
            if bytes > QUOTA_BYTES_ADVISED_MAX {
                warnings.push(format!(
                    "quota exceeds the maximum value that etcd advises: {bytes} bytes, advised \
                     are at most {QUOTA_BYTES_ADVISED_MAX}"
                ));
            }
            bytes
        }
        // etcd: a negative quota switches the check off.
        Err(_) => {
            warnings.push("disabled backend quota: --quota-backend-bytes is negative".to_owned());
            u64::MAX
        }
    }
}

fn request_bytes(bytes: u64, warnings: &mut Vec<String>) -> Result<usize, ConfigError> {
    if bytes > REQUEST_BYTES_ADVISED_MAX {
        warnings.push(format!(
            "exceeded recommended request limit: --max-request-bytes is {bytes}, recommended are \
             at most {REQUEST_BYTES_ADVISED_MAX}"
        ));
    }
    if bytes == 0 {
        return Err(ConfigError::unusable("--max-request-bytes must be >0 (set to 0)"));
    }
    if bytes > REQUEST_BYTES_CEILING {
        warnings.push(format!(
            "--max-request-bytes is taken as {REQUEST_BYTES_CEILING}: each connection may need as much"
        ));
    }
    usize::try_from(bytes.min(REQUEST_BYTES_CEILING)).map_err(|_| out_of_range("max-request-bytes"))
}

/// *Source*: etcd `parseCompactionRetention`: a number counts revisions or hours, all else is a
/// duration.
fn auto_compaction(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<AutoCompaction, ConfigError> {
    let retention = values.text("auto-compaction-retention");
    let by_revision = match values.text("auto-compaction-mode") {
        "revision" => true,
        "periodic" => false,
        "" => return Err(ConfigError::unusable("undefined auto-compaction-mode")),
        other => {
            let text = format!("unknown auto-compaction-mode {other:?}");
            return Err(ConfigError::unusable(text));
        }
    };
    let retention = if retention.is_empty() { "0" } else { retention };
    let wrong =
        |why: String| ConfigError::unusable(format!("error parsing CompactionRetention: {why}"));
    let unreadable = || wrong(duration_problem(retention));
    match (retention.parse::<i64>(), by_revision) {
        (Ok(0), _) => Ok(AutoCompaction::Off),
        (Ok(count @ 1..), true) => Ok(AutoCompaction::Revisions(count)),
        (Ok(hours @ 1..), false) => {
            let seconds = hours.unsigned_abs().checked_mul(3600).filter(|s| *s <= GO_SECONDS_MAX);
            seconds.map(Duration::from_secs).map(AutoCompaction::Periodic).ok_or_else(unreadable)
        }
        _ => match go_duration(retention).ok_or_else(unreadable)? {
            Duration::ZERO => Ok(AutoCompaction::Off),
            period if by_revision => {
                // Compat: a duration counts as its nanoseconds. Unintended, but etcd accepts it.
                warnings.push(format!(
                    "--auto-compaction-retention={retention} is not a number of revisions; \
                     read as one, it is so large that nothing is compacted"
                ));
                let count = i64::try_from(period.as_nanos()).unwrap_or(i64::MAX);
                Ok(AutoCompaction::Revisions(count))
            }
            period => Ok(AutoCompaction::Periodic(period)),
        },
    }
}

/// Go's durations end there, in seconds.
const GO_SECONDS_MAX: u64 = i64::MAX as u64 / 1_000_000_000;

/// Compat: every word but one is the default.
fn metrics_detail(text: &str, warnings: &mut Vec<String>) -> MetricsDetail {
    match text {
        "extensive" => return MetricsDetail::Extensive,
        "basic" | "" => {}
        other => {
            warnings.push(format!("--metrics is basic or extensive: {other:?} is taken as basic"))
        }
    }
    MetricsDetail::Basic
}
