//! Logs a member's whole configuration in etcd's format.
//!
//! Compat: the keys and their order are etcd's, and Engram's own keys come last. Settings that have
//! no effect in Engram are logged as given.

use std::time::Duration;

use go_text::duration;
use serde_json::{Value, json};
use server::config::{AutoCompaction, Endpoint, SECRET_MASK, ServerConfig};
use server::version::{ENGRAM_VERSION, ETCD_VERSION};
use system::help;

type Pairs = Vec<(&'static str, Value)>;

/// Logs the member's configuration. Called before consensus starts.
pub(crate) fn log_configuration(config: &ServerConfig, is_initialized: bool) {
    let parts = [
        program(),
        member(config, is_initialized),
        addresses(config),
        cluster(config, is_initialized),
        maintenance(config),
        discovery(config),
        last(config),
    ];
    let pairs: Pairs = parts.into_iter().flatten().collect();
    // There are too many fields for one readable macro call, so they are passed as JSON, which the
    // log formatter expands into fields.
    tracing::info!(pairs = json!(pairs).to_string(), "starting an etcd server");
}

fn program() -> Pairs {
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    vec![
        ("etcd-version", json!(ETCD_VERSION)),
        ("git-sha", json!("none")),
        ("go-version", json!("none (Rust)")),
        ("go-os", json!(std::env::consts::OS)),
        ("go-arch", json!(help::go_arch())),
        ("max-cpu-set", json!(cpus)),
        ("max-cpu-available", json!(cpus)),
    ]
}

fn member(config: &ServerConfig, is_initialized: bool) -> Pairs {
    let wal_dir = config.flag("wal-dir");
    vec![
        ("member-initialized", json!(is_initialized)),
        ("name", json!(config.name)),
        ("data-dir", json!(config.data_dir)),
        ("wal-dir", json!(wal_dir)),
        ("wal-dir-dedicated", json!(wal_dir)),
        ("member-dir", json!(config.data_dir.join("member"))),
        ("force-new-cluster", json!(config.force_new_cluster)),
        ("heartbeat-interval", json!(duration::print_unsigned(config.heartbeat_interval))),
        ("election-timeout", json!(duration::print_unsigned(config.election_timeout))),
        switch(config, "initial-election-tick-advance"),
        ("snapshot-count", json!(config.snapshot_count)),
        number(config, "max-wals"),
        number(config, "max-snapshots"),
        number(config, "snapshot-catchup-entries"),
    ]
}

fn addresses(config: &ServerConfig) -> Pairs {
    let texts = |urls: &[Endpoint]| -> Value { urls.iter().map(|url| url.text.as_str()).collect() };
    let local = config.peer_local_address().map(|address| address.to_string());
    vec![
        ("initial-advertise-peer-urls", texts(&config.advertise_peer_urls)),
        ("listen-peer-urls", texts(&config.listen_peer_urls)),
        ("advertise-client-urls", texts(&config.advertise_client_urls)),
        ("listen-client-urls", texts(&config.listen_client_urls)),
        ("listen-metrics-urls", texts(&config.listen_metrics_urls)),
        ("local-address", json!(local.unwrap_or_default())),
        ("cors", json!(config.cors)),
        ("host-whitelist", json!(config.host_whitelist)),
    ]
}

fn cluster(config: &ServerConfig, is_initialized: bool) -> Pairs {
    // A member that already has data ignores the initial cluster.
    let initial_cluster =
        if is_initialized { String::new() } else { config.initial_cluster.to_string() };
    // A discovery token replaces the cluster's token, and lets its holder become a founding member.
    let is_discovered = !config.flag("discovery-token").is_empty();
    let token = if is_discovered { SECRET_MASK } else { &config.initial_cluster_token };
    vec![
        ("initial-cluster", json!(initial_cluster)),
        text(config, "initial-cluster-state"),
        ("initial-cluster-token", json!(token)),
        ("quota-backend-bytes", json!(i64::try_from(config.quota_backend_bytes).unwrap_or(-1))),
        ("max-request-bytes", json!(config.max_request_bytes)),
        ("max-concurrent-streams", json!(config.max_concurrent_streams)),
        switch(config, "pre-vote"),
        text(config, "feature-gates"),
    ]
}

fn maintenance(config: &ServerConfig) -> Pairs {
    let retention = match config.auto_compaction {
        AutoCompaction::Off => Duration::ZERO,
        AutoCompaction::Periodic(age) => age,
        // Compat: etcd stores the number of revisions in a duration, as nanoseconds.
        AutoCompaction::Revisions(count) => Duration::from_nanos(count.unsigned_abs()),
    };
    let retention = duration::print_unsigned(retention);
    vec![
        ("initial-corrupt-check", json!(false)),
        duration(config, "corrupt-check-time-interval", "corrupt-check-time"),
        duration(config, "compact-check-time-interval", "compact-hash-check-time"),
        text(config, "auto-compaction-mode"),
        ("auto-compaction-retention", json!(retention)),
        ("auto-compaction-interval", json!(retention)),
    ]
}

fn discovery(config: &ServerConfig) -> Pairs {
    let time = |name| duration(config, name, name);
    vec![
        text(config, "discovery-token"),
        text(config, "discovery-endpoints"),
        time("discovery-dial-timeout"),
        time("discovery-request-timeout"),
        time("discovery-keepalive-time"),
        time("discovery-keepalive-timeout"),
        switch(config, "discovery-insecure-transport"),
        switch(config, "discovery-insecure-skip-tls-verify"),
        text(config, "discovery-cert"),
        text(config, "discovery-key"),
        text(config, "discovery-cacert"),
        text(config, "discovery-user"),
    ]
}

fn last(config: &ServerConfig) -> Pairs {
    vec![
        duration(config, "downgrade-check-interval", "downgrade-check-time"),
        ("max-learners", json!(config.max_learners)),
        ("v2-deprecation", json!("write-only")),
        ("engram-version", json!(ENGRAM_VERSION)),
    ]
}

fn text(config: &ServerConfig, name: &'static str) -> (&'static str, Value) {
    (name, json!(config.flag(name)))
}

fn number(config: &ServerConfig, name: &'static str) -> (&'static str, Value) {
    (name, json!(config.flag(name).parse::<u64>().unwrap_or(u64::MAX)))
}

fn switch(config: &ServerConfig, name: &'static str) -> (&'static str, Value) {
    (name, json!(config.is_on(name)))
}

fn duration(config: &ServerConfig, key: &'static str, flag: &str) -> (&'static str, Value) {
    let duration = duration::parse_unsigned(config.flag(flag)).unwrap_or_default();
    (key, json!(duration::print_unsigned(duration)))
}
