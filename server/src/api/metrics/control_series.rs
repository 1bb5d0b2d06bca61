//! The metrics of repairs, limits, backups, moves and the logs.
//!
//! Invariant: no label names a user or a prefix, because `/metrics` needs no authentication.

use std::sync::atomic::Ordering;

use archive::{ArchiveSettings, ArchiveStatus};
use proto::admin::repair::State;

use super::page::MetricsPage;
use super::process::DROPPED_LOG_LINES;
use crate::member::Member;

pub(super) fn write(member: &Member, page: &mut MetricsPage) {
    let state = member.reader().repair().map(|repair| repair.state());
    let help = "1 while a member is being replaced automatically";
    page.gauge("engram_repair_running", help, u8::from(state == Some(State::Running)));
    let help = "1 if a repair has failed, and no operator has reset it";
    page.gauge("engram_repair_failed", help, u8::from(state == Some(State::Failed)));
    let help = "1 while syncs count as slower than --slow-disk-threshold";
    page.gauge("engram_disk_slow", help, u8::from(member.health_report().disk_is_slow));
    let [exceeded, rejected] = member.limiter.totals();
    page.counter("engram_limit_exceeded_total", "Calls above a client limit", exceeded);
    page.counter("engram_limit_rejected_total", "Calls rejected by a client limit", rejected);
    let quotas = member.reader().quotas();
    let fullest =
        quotas.iter().map(|it| it.used_bytes as f64 / it.max_bytes as f64).fold(0.0, f64::max);
    page.gauge(
        "engram_prefix_quota_max_ratio",
        "The used share of the fullest prefix quota",
        fullest,
    );
    let lost = member.audit.lost.load(Ordering::Relaxed);
    page.counter("engram_audit_lost_lines_total", "Lines missing from the audit log", lost);
    let dropped = DROPPED_LOG_LINES.load(Ordering::Relaxed);
    page.counter("engram_log_dropped_lines_total", "Lines missing from the log", dropped);
    write_backups(member, page);
    write_following(member, page);
}

fn write_following(member: &Member, page: &mut MetricsPage) {
    let (state, lag) = (member.reader().follow_state(), member.follower.lag());
    let phase = member.follower.phase().as_str_name().to_lowercase();
    page.family("engram_follow_phase", "1 for the cluster's relation to its source", "gauge")
        .sample("", &[("phase", &phase)], 1);
    page.gauge(
        "engram_follow_lag_revisions",
        "The revisions of the primary that its copy lacks",
        lag.revisions,
    );
    let help = "The age of the last moment for which the copy is known to be complete";
    page.gauge(
        "engram_follow_lag_seconds",
        help,
        lag.complete_at.map_or(0.0, |at| at.elapsed().as_secs_f64()),
    );
    page.gauge(
        "engram_follow_stale",
        "1 while this member may lack recent writes of its source or successor",
        u8::from(member.follower.check_current().is_err() || state.successor_id != 0),
    );
    let is_failing = state.report.is_some_and(|report| !report.problem.is_empty());
    page.gauge(
        "engram_follow_failing",
        "1 while the leader cannot update or compare the copy",
        u8::from(is_failing),
    );
    page.gauge(
        "engram_follow_alarm",
        "1 if this cluster and its source have diverged",
        u8::from(!state.alarm.is_empty()),
    );
}

fn write_backups(member: &Member, page: &mut MetricsPage) {
    let statuses = Vec::from_iter(member.archivers().iter().map(|it| (it.settings(), it.status())));
    let mut gauge = |name, help, value: fn(&ArchiveStatus) -> f64| {
        let mut family = page.family(name, help, "gauge");
        for (settings, status) in &statuses {
            family.sample("", &[("archive", name_archive(settings))], value(status));
        }
    };
    let help = "The age of the oldest write that cannot be restored; 0 unless this member writes";
    gauge("engram_backup_gap_seconds", help, |it| it.gap.as_secs_f64());
    let help = "The newest revision that this member has archived";
    gauge("engram_backup_revision", help, |it| it.head.end.map_or(0, |end| end.revision) as f64);
    let help = "1 if this member's last attempt to access the archive failed";
    gauge("engram_backup_failing", help, |it| it.error.is_some().into());
    gauge("engram_backup_size_bytes", "The size of the archive", |it| it.bytes as f64);
    let help = "The time of the newest snapshot; 0 unless this member writes and knows of one";
    gauge("engram_backup_snapshot_timestamp_seconds", help, |it| {
        it.head.snapshot.map_or(0, |snapshot| snapshot.time_ms) as f64 / 1e3
    });
    let help = "The age of the oldest snapshot; 0 unless this member writes";
    gauge("engram_backup_retained_seconds", help, |it| it.retained.as_secs_f64());
    let help = "1 if the size limit or another program has removed points within the retention";
    gauge("engram_backup_retention_shortened", help, |it| it.is_shortened().into());
    let help = "The number of missing or damaged files at the last check";
    gauge("engram_backup_damaged_files", help, |it| it.head.damaged_files.into());
    let help = "1 if the archive lacks the cluster's keys, because there is no public key";
    gauge("engram_backup_lacks_keys", help, |it| it.lacks_keys.into());
    let help = "The time of the last rehearsal of a restore, or 0";
    gauge("engram_backup_rehearsal_timestamp_seconds", help, |it| {
        it.head.rehearsed_ms as f64 / 1e3
    });
    let help = "1 if the last rehearsal did not restore the live state";
    gauge("engram_backup_rehearsal_failed", help, |it| it.head.rehearsal_failed.into());
    let help = "1 if the archive is a folder on the volume of this member's data";
    gauge("engram_backup_on_data_volume", help, |it| it.is_on_data_volume.into());
    let help = "The longest wait of a change for its upload; the label url names the archive";
    let mut family = page.family("engram_backup_upload_interval_seconds", help, "gauge");
    for (settings, _) in &statuses {
        // `doctor` splits the labels at commas.
        let url = settings.url.to_string().replace(',', "%2C");
        let labels = [("archive", name_archive(settings)), ("url", &*url)];
        family.sample("", &labels, settings.upload_interval.as_secs_f64());
    }
}

fn name_archive(settings: &ArchiveSettings) -> &'static str {
    if settings.is_local { "local" } else { "shared" }
}
