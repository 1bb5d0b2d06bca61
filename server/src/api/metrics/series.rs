//! The metrics of one member, read from its components at scrape time.
//!
//! Compat: names, labels, types and meanings are etcd's, even where they break conventions: some of
//! etcd's `_total` metrics are gauges. Must not know: the text format.

use std::sync::atomic::{AtomicU64, Ordering};

use super::page::MetricsPage;
use super::process::ProcessStats;
use crate::member::Member;
use crate::member::disk_space::VolumeStatus;
use crate::metrics::histogram::HistogramSnapshot;
use crate::version::{CLUSTER_VERSION, ENGRAM_VERSION, ETCD_VERSION};

/// Writes a member's metrics, except those of calls and peers.
pub(super) fn write(member: &Member, page: &mut MetricsPage) {
    write_raft(member, page);
    write_versions(member, page);
    write_storage(member, page);
    write_disks(member, page);
    write_certificates(member, page);
    write_operations(member, page);
    write_watchers(member, page);
    write_health(member, page);
    write_clients(member, page);
    write_feature_gates(member, page);
    write_scrapes(member, page);
    write_process(page);
}

fn load(count: &AtomicU64) -> u64 {
    count.load(Ordering::Relaxed)
}

fn write_raft(member: &Member, page: &mut MetricsPage) {
    let (leadership, metrics) = (member.leadership(), member.metrics());
    let raft = member.consensus().metrics();
    let has_leader = u64::from(leadership.leader.is_some());
    page.gauge("etcd_server_has_leader", "1 when a leader is known", has_leader);
    let is_leader = u64::from(leadership.is_leader);
    page.gauge("etcd_server_is_leader", "1 if this member is the leader", is_leader);
    let is_learner = u64::from(member.is_learner());
    page.gauge("etcd_server_is_learner", "1 if this member is a learner", is_learner);
    let changes = load(&metrics.leader_changes);
    page.counter("etcd_server_leader_changes_seen_total", "Leader changes seen", changes);
    // Compat: etcd has one log entry for each proposal, and an entry here holds many. The count
    // starts at 0, so that `rate` sees a restart as an ordinary reset.
    let batched = load(&member.applied_counts().batched_commands);
    let proposals = |index: u64| index.saturating_sub(metrics.start_index) + batched;
    let help = "Proposals committed since the start";
    page.gauge("etcd_server_proposals_committed_total", help, proposals(raft.committed_index));
    let help = "Proposals applied since the start";
    page.gauge("etcd_server_proposals_applied_total", help, proposals(raft.applied_index));
    page.gauge("engram_raft_committed_index", "The last committed log entry", raft.committed_index);
    page.gauge("engram_raft_applied_index", "The last applied log entry", raft.applied_index);
    page.gauge("etcd_server_proposals_pending", "Pending proposals", raft.pending_commands);
    let failed = load(&metrics.proposals_failed);
    page.counter("etcd_server_proposals_failed_total", "Failed proposals", failed);
    let failed = load(&metrics.read_indexes_failed);
    let help = "Reads that could not be confirmed by the leader";
    page.counter("etcd_server_read_indexes_failed_total", help, failed);
    let slow = load(&metrics.read_indexes_slow);
    let help = "Reads whose confirmation took too long";
    page.counter("etcd_server_slow_read_indexes_total", help, slow);
    page.gauge("engram_raft_term", "The newest term known", raft.term);
    page.gauge("engram_raft_last_log_index", "The newest log entry", raft.last_log_index);
    page.gauge("engram_raft_flushed_index", "Entries flushed to disk", raft.flushed_index);
    page.gauge(
        "engram_raft_cut_index",
        "The index of the last entry removed from the log",
        raft.cut_index,
    );
    let members = member.consensus().members();
    let pending = members.iter().filter(|member| member.is_pending).count();
    let help = "Voters that cannot vote yet because they have not started or caught up";
    page.gauge("engram_raft_pending_voters", help, pending);
    page.gauge("engram_raft_pending_bytes", "Bytes of pending proposals", raft.pending_bytes);
    let help = "How often a peer's state differed at the same index; nonzero means corruption";
    page.counter("engram_raft_digest_mismatches_total", help, raft.digest_mismatches);
    let commands = raft.applied_commands;
    page.counter("engram_raft_applied_commands_total", "Commands applied", commands);
    page.counter("engram_raft_applied_entries_total", "Entries applied", raft.applied_entries);
    let syncs = HistogramSnapshot::doubling(1_000, &raft.sync_counts, raft.sync_total_ns);
    let help = "Duration of fsync calls on the Raft log";
    page.histogram("etcd_disk_wal_fsync_duration_seconds", help, &syncs);
    write_apply_durations(&raft, page);
}

fn write_apply_durations(raft: &raft::RaftMetrics, page: &mut MetricsPage) {
    let commits =
        HistogramSnapshot::doubling(1_000, &raft.apply.coarse_counts, raft.apply.total_ns);
    let help = "Duration of applying and committing a batch of log entries";
    page.histogram("etcd_disk_backend_commit_duration_seconds", help, &commits);
    let rounds = HistogramSnapshot::doubling(100, &raft.apply.fine_counts, raft.apply.total_ns);
    let labels = [("op", "Batch"), ("success", "true"), ("version", "v3")];
    let help = "Duration of applying a batch of log entries; they are not applied one by one";
    page.family("etcd_server_apply_duration_seconds", help, "histogram")
        .histogram(&labels, &rounds);
    let help = "Batches that took longer than 100 ms to apply";
    page.counter("etcd_server_slow_apply_total", help, raft.apply.slow);
}

fn write_versions(member: &Member, page: &mut MetricsPage) {
    let mut add_info = |name: &str, help: &str, label: &str, value: &str| {
        page.family(name, help, "gauge").sample("", &[(label, value)], 1);
    };
    let id = format!("{:x}", member.ids().member_id);
    add_info("etcd_server_id", "This member's id", "server_id", &id);
    add_info("etcd_server_version", "The etcd API version", "server_version", ETCD_VERSION);
    // Compat: etcd reports the cluster version without the patch number.
    let cluster = CLUSTER_VERSION.rsplit_once('.').map_or(CLUSTER_VERSION, |(minor, _)| minor);
    add_info("etcd_cluster_version", "The cluster version", "cluster_version", cluster);
    add_info("engram_build_info", "The Engram version", "version", ENGRAM_VERSION);
}

fn write_storage(member: &Member, page: &mut MetricsPage) {
    let reader = member.reader();
    let sizes = reader.sizes();
    let quota = member.config().quota_backend_bytes;
    page.gauge("etcd_server_quota_backend_bytes", "The storage quota", quota);
    let help = "Bytes of the state on disk, or in use if that is more";
    page.gauge("etcd_mvcc_db_total_size_in_bytes", help, sizes.total_bytes);
    let help = "Bytes of the revisions that are not compacted, which the quota limits";
    page.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", help, sizes.in_use_bytes);
    page.gauge("etcd_debugging_mvcc_keys_total", "Number of keys", reader.key_count());
    let revision = reader.revision().0;
    page.gauge("etcd_debugging_mvcc_current_revision", "The current revision", revision);
    let compacted = reader.compacted_revision().0;
    page.gauge("etcd_debugging_mvcc_compact_revision", "The compacted revision", compacted);
    page.gauge("engram_leases", "Number of leases", reader.leases().len());
    let help = "The revision of users and roles";
    page.gauge("etcd_debugging_auth_revision", help, reader.auth_revision());
}

fn write_disks(member: &Member, page: &mut MetricsPage) {
    let help = "1 while the files are damaged, or while the disk hangs or is full";
    let mut family = page.family("engram_storage_fault", help, "gauge");
    family.sample("", &[("reason", "damaged")], u64::from(member.reader().damage().is_some()));
    family.sample("", &[("reason", "stalled")], u64::from(member.disk_stall().is_some()));
    let shortage = member.consensus().shortage();
    family.sample("", &[("reason", "full")], u64::from(shortage.is_paused));
    let help = "1 while this member is short of disk space, or while no running majority has space";
    let mut family = page.family("engram_disk_shortage", help, "gauge");
    family.sample("", &[("scope", "member")], u64::from(shortage.of_member));
    family.sample("", &[("scope", "cluster")], u64::from(shortage.of_cluster));
    let volumes = member.volumes.statuses();
    let mut gauge = |name: &str, help: &str, value: fn(&VolumeStatus) -> u64| {
        let mut family = page.family(name, help, "gauge");
        for (volume, status) in &volumes {
            family.sample("", &[("volume", volume)], value(status));
        }
    };
    gauge("engram_disk_size_bytes", "Size of the volume", |status| status.space.size_bytes);
    let help = "Free space of the volume";
    gauge("engram_disk_available_bytes", help, |status| status.space.available_bytes);
    let help = "Free space below which the member is short of disk space";
    gauge("engram_disk_reserve_bytes", help, |status| status.reserve_bytes);
}

fn write_certificates(member: &Member, page: &mut MetricsPage) {
    let help = "Unix time at which the first certificate of a file expires";
    let mut family = page.family("engram_certificate_expiration_timestamp_seconds", help, "gauge");
    for (listener, expiry) in member.certificate_expiries() {
        family.sample("", &[("listener", listener), ("usage", expiry.usage)], expiry.not_after_s);
    }
}

fn write_operations(member: &Member, page: &mut MetricsPage) {
    let (counts, operations) = (member.applied_counts(), member.reader().operation_counts());
    page.counter("etcd_mvcc_range_total", "Reads of a key or a range", operations.ranges);
    page.counter("etcd_mvcc_put_total", "Puts applied", operations.puts);
    page.counter("etcd_mvcc_delete_total", "Deletions of a key or a range", operations.deletes);
    page.counter("etcd_mvcc_txn_total", "Reads and writes of several operations", operations.txns);
    let help = "Bytes of the keys and values put since the start";
    page.gauge("etcd_debugging_mvcc_total_put_size_in_bytes", help, operations.put_bytes);
    let help = "Revisions of keys that compactions removed";
    page.counter("etcd_debugging_mvcc_db_compaction_keys_total", help, operations.compacted_rows);
    let help = "Unix time at which the last compaction finished";
    page.gauge("etcd_debugging_mvcc_db_compaction_last", help, load(&counts.last_compaction_s));
    let name = "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds";
    page.histogram(name, "Duration of a compaction", &counts.compaction_times_ms.snapshot());
    let granted = load(&counts.leases_granted);
    page.counter("etcd_debugging_lease_granted_total", "Leases granted", granted);
    let revoked = load(&counts.leases_revoked);
    page.counter("etcd_debugging_lease_revoked_total", "Leases revoked", revoked);
    let renewed = member.leases().renewed_total();
    page.counter("etcd_debugging_lease_renewed_total", "Renewals handled as leader", renewed);
    let expired = member.leases().expired_total();
    page.counter("etcd_debugging_server_lease_expired_total", "Leases expired as leader", expired);
    let ttls = counts.lease_ttls.snapshot();
    page.histogram("etcd_debugging_lease_ttl_total", "TTLs of granted leases", &ttls);
}

fn write_watchers(member: &Member, page: &mut MetricsPage) {
    let watch = member.hub().counters();
    page.gauge("etcd_debugging_mvcc_watch_stream_total", "Open streams", watch.streams);
    page.gauge("etcd_debugging_mvcc_watcher_total", "Watchers", watch.watchers);
    let help = "Watchers that read history because they are behind";
    page.gauge("etcd_debugging_mvcc_slow_watcher_total", help, watch.slow_watchers);
    let help = "Events waiting to be sent";
    page.gauge("etcd_debugging_mvcc_pending_events_total", help, watch.pending_events);
    page.counter("etcd_debugging_mvcc_events_total", "Events sent", watch.events_total);
    page.gauge("engram_watch_pending_bytes", "Bytes waiting to be sent", watch.pending_bytes);
    page.counter("engram_watch_overflows_total", "Watch queue overflows", watch.overflows_total);
}

fn write_health(member: &Member, page: &mut MetricsPage) {
    let metrics = member.metrics();
    let passed = load(&metrics.health_passed);
    page.counter("etcd_server_health_success", "Health checks that passed", passed);
    let failed = load(&metrics.health_failed);
    page.counter("etcd_server_health_failures", "Health checks that failed", failed);
    let checks = metrics.checks.lock().clone();
    let help = "The newest result of each check";
    let mut family = page.family("etcd_server_healthcheck", help, "gauge");
    for ((group, name), counts) in &checks {
        family.sample("", &[("name", name), ("type", group)], u64::from(counts.passes));
    }
    let help = "Checks behind livez and readyz";
    let mut family = page.family("etcd_server_healthchecks_total", help, "counter");
    for ((group, name), counts) in &checks {
        for (status, count) in [("error", counts.failed), ("success", counts.passed)] {
            family.sample("", &[("name", name), ("status", status), ("type", group)], count);
        }
    }
}

fn write_clients(member: &Member, page: &mut MetricsPage) {
    let help = "Requests by the version of the client";
    let mut family = page.family("etcd_server_client_requests_total", help, "counter");
    for (version, unary, stream) in member.metrics().clients.all() {
        for (kind, count) in [("stream", stream), ("unary", unary)] {
            family.sample("", &[("client_api_version", &version), ("type", kind)], count);
        }
    }
}

fn write_feature_gates(member: &Member, page: &mut MetricsPage) {
    let help = "Whether a feature gate is enabled";
    let mut family = page.family("etcd_server_feature_enabled", help, "gauge");
    for (name, stage, on) in member.config().gates.states() {
        family.sample("", &[("name", name), ("stage", stage)], u64::from(*on));
    }
}

/// Writes the metrics about scrapes. Compat: a scrape is counted after it finishes, and always with
/// status 200.
fn write_scrapes(member: &Member, page: &mut MetricsPage) {
    let in_flight = load(&member.metrics().scrapes_in_flight);
    let help = "Scrapes in progress";
    page.gauge("promhttp_metric_handler_requests_in_flight", help, in_flight);
    let help = "Scrapes by HTTP status code";
    let mut family = page.family("promhttp_metric_handler_requests_total", help, "counter");
    family.sample("", &[("code", "200")], load(&member.metrics().scrapes));
}

fn write_process(page: &mut MetricsPage) {
    let Some(process) = ProcessStats::read() else { return };
    let help = "Maximum virtual memory";
    page.gauge("process_virtual_memory_max_bytes", help, process.virtual_bytes_max);
    let help = "Bytes received in this process's network namespace";
    page.counter("process_network_receive_bytes_total", help, process.received_bytes);
    let help = "Bytes sent in this process's network namespace";
    page.counter("process_network_transmit_bytes_total", help, process.sent_bytes);
    page.counter("process_cpu_seconds_total", "Processor time", process.cpu_seconds);
    page.gauge("process_resident_memory_bytes", "Resident memory", process.resident_bytes);
    page.gauge("process_virtual_memory_bytes", "Virtual memory", process.virtual_bytes);
    page.gauge("process_open_fds", "Open file descriptors", process.open_fds);
    page.gauge("process_max_fds", "Maximum open file descriptors", process.max_fds);
    page.gauge("process_start_time_seconds", "Unix time of the start", process.start_time_s);
    page.gauge("os_fd_used", "Open file descriptors", process.open_fds);
    page.gauge("os_fd_limit", "Maximum open file descriptors", process.max_fds);
}
