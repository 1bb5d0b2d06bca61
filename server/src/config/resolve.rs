//! Converts raw flag values to a validated `ServerConfig`, with etcd's checks and messages. This
//! module has no side effects. Must not know: files and sockets. Whether a port is free is
//! discovered when it is bound.

use std::path::PathBuf;

use go_text::duration;

use super::auth::{auth_token, auth_token_ttl, bcrypt_cost};
use super::cluster::{cluster_state, cluster_token, initial_cluster};
use super::compaction::auto_compaction;
use super::listeners::Urls;
use super::text::go_bool;
use super::timing::{Timing, keepalive_interval, keepalive_min_time, not_zero};
use super::tls::TlsSettings;
use super::values::Values;
use super::{
    ConfigError, ConsoleReach, DiscoveryDomain, Flag, FlagValues, Machine, MetricsDetail,
    ServerConfig, SocketOptions, StoreLimits, Treatment, access, characters, discovery, gates,
    logs, spans,
};
use crate::limits::{
    QUOTA_BYTES_ADVISED_MAX, QUOTA_BYTES_DEFAULT, REQUEST_BYTES_ADVISED_MAX, REQUEST_BYTES_CEILING,
};

/// A validated configuration and the warnings produced while resolving it.
#[derive(Debug, Clone)]
pub struct Resolution {
    /// The checked configuration.
    pub config: ServerConfig,
    /// The warnings to log, one line each.
    pub warnings: Vec<String>,
    /// The configuration file that was read.
    pub config_file: Option<String>,
}

/// Validates all flag values and builds the configuration.
///
/// *Errors*: a rejected flag, an invalid value, or a combination that etcd also rejects.
pub fn resolve(mut given: FlagValues, machine: &dyn Machine) -> Result<Resolution, ConfigError> {
    let (mut warnings, values) = (std::mem::take(&mut given.warnings), Values(&given));
    let rejection = check_flags(&given, &mut warnings);
    let (timing, tls) = (Timing::read(&values)?, TlsSettings::read(&values, &mut warnings)?);
    let urls = Urls::read(&values, machine, &tls, &mut warnings)?;
    check_unused_flags(&values, &mut warnings)?;
    let (initial_cluster, bootstrap_error) =
        initial_cluster(&values, values.text("name"), &urls.advertise_peer, rejection);
    let config = ServerConfig {
        data_dir: data_dir(&values, values.text("name")),
        import_etcd_data: values.switch("import-etcd-data"),
        follow: super::FollowFlags::read(&values)?,
        backup: super::BackupSettings::read(&values)?,
        upkeep: super::UpkeepSettings::read(&values),
        audit_log_path: values.path("audit-log-path"),
        wal_dir: values.path("wal-dir"),
        listen_client_urls: urls.listen_client,
        listen_client_http_urls: urls.listen_client_http,
        advertise_client_urls: urls.advertise_client,
        listen_peer_urls: urls.listen_peer,
        advertise_peer_urls: urls.advertise_peer,
        gates: gates::resolve(values.text("feature-gates"), &mut warnings)?,
        listen_metrics_urls: urls.listen_metrics,
        tls,
        sockets: SocketOptions { reuse_port: values.switch("socket-reuse-port") },
        discovery: discovery::read(&values)?,
        discovery_domain: DiscoveryDomain::read(&values),
        initial_cluster,
        bootstrap_error,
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
        name: values.text("name").to_owned(),
        given: given.without_secrets(),
    };
    Ok(Resolution { config, warnings, config_file: None })
}

/// Checks for unsupported flags and invalid characters, and returns the first problem.
fn check_flags(given: &FlagValues, warnings: &mut Vec<String>) -> Option<ConfigError> {
    check_unsupported_flags(given, warnings).or(characters::check(given, warnings))
}

fn concurrent_streams(values: &Values<'_>) -> Result<u32, ConfigError> {
    let name = "max-concurrent-streams";
    u32::try_from(values.number(name)).map_err(|_| out_of_range(name))
}

/// Validates the flags that Engram does not use but that etcd checks.
fn check_unused_flags(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    if values.duration("compact-hash-check-time").is_zero() {
        return Err(ConfigError::unusable("--compact-hash-check-time must be >0 (set to 0s)"));
    }
    if values.text("discovery-fallback") == "proxy" {
        return Err(ConfigError::unusable(
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"",
        ));
    }
    for (name, warning) in DEPRECATED {
        if values.0.get(name).is_some() {
            warnings.push(warning.to_owned());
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

/// Warns about ignored flags, and returns the bootstrap error for the first rejected flag, if any.
fn check_unsupported_flags(given: &FlagValues, warnings: &mut Vec<String>) -> Option<ConfigError> {
    let mut rejection = None;
    for (flag, value) in given.flags() {
        if same_as_default(flag, value) {
            continue;
        }
        match flag.treatment {
            Treatment::Honoured(_) => {}
            Treatment::Ignored(reason) => {
                warnings.push(format!("--{} has no effect here: {reason}", flag.name));
            }
            Treatment::Rejected(reason) => {
                let text = format!("--{} is not supported: {reason}", flag.name);
                rejection.get_or_insert(ConfigError::unusable(text));
            }
        }
    }
    rejection
}

fn same_as_default(flag: &Flag, value: &str) -> bool {
    value == flag.default
        || matches!(flag.kind, super::FlagKind::Bool) && go_bool(value) == go_bool(flag.default)
        || matches!(flag.kind, super::FlagKind::Duration)
            && duration::parse_unsigned(value).ok() == duration::parse_unsigned(flag.default).ok()
}

fn out_of_range(name: &str) -> ConfigError {
    ConfigError::new(format!("invalid value for flag -{name}: value out of range"))
}

fn data_dir(values: &Values<'_>, name: &str) -> PathBuf {
    match values.text("data-dir") {
        "" => PathBuf::from(format!("{name}.etcd")),
        dir => PathBuf::from(dir),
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
        // As in etcd, a negative quota disables the check.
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
            "--max-request-bytes is reduced to {REQUEST_BYTES_CEILING}, because each connection \
             may need that much memory"
        ));
    }
    usize::try_from(bytes.min(REQUEST_BYTES_CEILING)).map_err(|_| out_of_range("max-request-bytes"))
}

/// Parses `--metrics`. Compat: any value other than `extensive` means `basic`.
fn metrics_detail(text: &str, warnings: &mut Vec<String>) -> MetricsDetail {
    match text {
        "extensive" => return MetricsDetail::Extensive,
        "basic" | "" => {}
        other => warnings
            .push(format!("--metrics must be basic or extensive, not {other:?}; using basic")),
    }
    MetricsDetail::Basic
}
