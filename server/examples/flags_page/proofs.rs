//! Maps flags to the test or suite that verifies their effect, for the flags page.
//!
//! Invariant: each listed flag exists and appears in the source of its test. A test checks that,
//! and `cargo xtask tidy` checks that the named test exists. Must not know: the effect of a flag.

/// Each test or suite, with the flags whose effect it verifies.
pub(super) const FLAG_TESTS: &[(&str, &[&str])] = &[
    (
        "binary/config::server_starts_with_the_flags_of_kubeadms_static_pod",
        &[
            "name",
            "data-dir",
            "advertise-client-urls",
            "cert-file",
            "key-file",
            "client-cert-auth",
            "trusted-ca-file",
            "peer-cert-file",
            "peer-key-file",
            "peer-client-cert-auth",
            "peer-trusted-ca-file",
            "initial-advertise-peer-urls",
            "initial-cluster",
            "listen-client-urls",
            "listen-peer-urls",
            "listen-metrics-urls",
            "feature-gates",
        ],
    ),
    (
        "binary/config::config_file_overrides_flags_and_can_serve_http_on_a_separate_port",
        &["config-file", "listen-client-http-urls"],
    ),
    ("binary/config::console_log_format_separates_fields_with_tabs", &["log-format"]),
    (
        "binary/take_over::an_etcd_data_directory_is_imported_at_startup_only_with_the_import_flag",
        &["import-etcd-data"],
    ),
    (
        "services/upkeep::leadership_moves_to_the_live_voter_with_the_highest_priority",
        &["leader-priority"],
    ),
    (
        "services/upkeep::dead_voter_is_replaced_by_a_spare_and_not_by_another_learner",
        &["replace-dead-after", "spare"],
    ),
    (
        "services/health::leadership_moves_away_from_a_persistently_slow_disk",
        &["slow-disk-threshold"],
    ),
    ("binary/config::a_healthy_run_logs_etcds_lines_and_no_error", &["log-outputs", "log-level"]),
    ("binary/config::server_starts_with_the_etcd_flags_of_kwokctl", &["auto-compaction-retention"]),
    ("binary/tls::clients_connect_over_unix_sockets_and_auto_tls", &["auto-tls"]),
    ("binary/tls::client_certificates_are_accepted_and_rejected_like_etcd", &["client-crl-file"]),
    (
        "binary/tls::an_untrusted_peer_is_rejected_with_the_same_log_line_as_in_etcd",
        &["peer-cert-allowed-cn"],
    ),
    (
        "binary/tls::peers_with_auto_tls_form_a_cluster",
        &["peer-auto-tls", "self-signed-cert-validity"],
    ),
    (
        "binary/domain::members_and_clients_discover_the_cluster_through_dns_srv_records",
        &["discovery-srv", "discovery-srv-name"],
    ),
    ("suite auth", &["auth-token", "bcrypt-cost"]),
    (
        "services/auth::tokens_expire_when_idle_and_on_password_change_or_user_deletion",
        &["auth-token-ttl"],
    ),
    ("suite rounds", &["heartbeat-interval", "election-timeout"]),
    ("suite drills", &["initial-cluster-state", "initial-cluster-token", "snapshot-count"]),
    ("services/kv::oversized_requests_are_rejected_with_etcd_errors", &["max-request-bytes"]),
    (
        "services/maintenance::a_member_over_quota_raises_nospace_and_still_allows_deletes",
        &["quota-backend-bytes"],
    ),
    (
        "services/watch::an_idle_watcher_gets_periodic_progress_notifications",
        &["watch-progress-notify-interval"],
    ),
    (
        "services/snapshot::a_client_that_stops_reading_frees_its_slot_and_gets_an_error",
        &["max-snapshot-idle-seconds"],
    ),
    (
        "services/watch::a_watch_above_the_limit_of_its_stream_is_rejected",
        &["max-watches-per-stream"],
    ),
    (
        "services/watch::a_paused_watcher_survives_a_compaction_within_its_buffer",
        &["watch-stream-buffer-bytes", "watch-total-buffer-bytes"],
    ),
    (
        "services/gateway::flags_enable_and_disable_the_gateway_and_pprof",
        &["enable-grpc-gateway", "enable-pprof"],
    ),
    (
        "services/gateway::unknown_hosts_are_rejected_and_unknown_origins_get_no_cors_headers",
        &["cors", "host-whitelist"],
    ),
    (
        "binary/foreign_requests::member_rejecting_foreign_requests_accepts_advertised_hosts_on_every_port",
        &["reject-foreign-requests"],
    ),
    ("binary/store_access::another_local_user_cannot_access_any_port_or_file", &["store-access"]),
    (
        "binary/force_once::leftover_force_new_cluster_flag_is_ignored_on_restart",
        &["force-new-cluster"],
    ),
    (
        "binary/console::console_is_served_to_non_loopback_host_names_only_when_enabled",
        &["console"],
    ),
];

/// Returns the test or suite that verifies a flag, if any.
pub(super) fn test_for_flag(flag: &str) -> Option<&'static str> {
    FLAG_TESTS.iter().find(|(_, flags)| flags.contains(&flag)).map(|(proof, _)| *proof)
}

#[cfg(test)]
mod tests {
    use super::FLAG_TESTS;
    use engram_server::config::{Flag, Treatment};
    use std::path::Path;

    fn source(proof: &str) -> String {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let files: Vec<_> = match proof.strip_prefix("suite ") {
            Some(suite) => {
                let folder = root.join("jepsen-like-tests/harness/src").join(suite);
                let entries = std::fs::read_dir(folder).expect("a suite has a folder");
                entries.map(|entry| entry.expect("an entry").path()).collect()
            }
            None => {
                let file = proof.split("::").next().expect("a file").to_owned() + ".rs";
                ["server/tests", "engram/tests"].map(|tests| root.join(tests).join(&file)).into()
            }
        };
        files.iter().filter_map(|file| std::fs::read_to_string(file).ok()).collect()
    }

    #[test]
    fn tests_cited_for_a_flag_mention_that_flag() {
        for (proof, flags) in FLAG_TESTS {
            let text = source(proof);
            assert!(!text.is_empty(), "{proof} has no source");
            for name in *flags {
                let flag = Flag::find(name).expect("a flag of the table");
                assert!(matches!(flag.treatment, Treatment::Honoured(_)), "{name}");
                assert!(text.contains(name), "{proof} does not name --{name}");
            }
        }
    }
}
