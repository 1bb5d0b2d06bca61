//! The metrics of repairs, limits and the audit log.
//!
//! Invariant: no label names a user or a prefix, because `/metrics` needs no authentication.

use std::sync::atomic::Ordering;

use proto::admin::repair::State;

use super::page::MetricsPage;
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
}
