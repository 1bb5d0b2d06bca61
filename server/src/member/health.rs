//! Detects that the member's disk hangs or that its files are damaged.
//!
//! A member with such a fault is not ready and does not stay the leader. It keeps running and
//! voting, because a restart would fail or hang and only cost the cluster a vote.
//! Must not know: HTTP and gRPC, how the log and the state are stored.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::Member;
use super::tasks::{every, tick};

/// The advice for the operator of a member whose files are damaged.
pub const DAMAGE_ADVICE: &str = "replace this member (`engram ctl member replace`); if it is the \
    only member, restore a snapshot";
const STALL_ADVICE: &str = "check the disk, and do not restart other members until it recovers";

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A sync of the Raft log counts as stalled after this time, or after five election timeouts if
/// that is longer.
const LOG_STALL_MIN: Duration = Duration::from_secs(5);
/// A write or flush of the state counts as stalled after this time. The limit is high because a
/// flush may write many megabytes.
const STATE_STALL: Duration = Duration::from_secs(60);

/// The faults of a member that the store does not record itself.
#[derive(Debug, Default)]
pub(crate) struct StorageHealth {
    /// A description of the stalled disk operation, if there is one.
    stall: Mutex<Option<&'static str>>,
    defragmentations: AtomicUsize,
}

impl Member {
    /// Returns a description of the disk operation that hangs, if one does.
    pub(crate) fn disk_stall(&self) -> Option<&'static str> {
        *self.health.stall.lock()
    }

    /// Returns the description of damaged files, or else of a disk that hangs or is full.
    pub(crate) fn storage_fault(&self) -> Option<String> {
        self.reader().damage().or_else(|| self.disk_stall().or(self.full_disk()).map(str::to_owned))
    }

    /// Counts the start or the end of a defragmentation that gRPC's health service reports.
    pub(crate) fn count_defragmentation(&self, starts: bool) {
        match starts {
            true => self.health.defragmentations.fetch_add(1, Ordering::SeqCst),
            false => self.health.defragmentations.fetch_sub(1, Ordering::SeqCst),
        };
        self.update_grpc_health();
    }

    fn update_grpc_health(&self) {
        self.serves_grpc.send_if_modified(|serves| {
            let idle = self.health.defragmentations.load(Ordering::SeqCst) == 0;
            let healthy =
                idle && self.storage_fault().is_none() && self.follower.check_current().is_ok();
            std::mem::replace(serves, healthy) != healthy
        });
    }
}

/// Checks the member's storage until the member stops.
pub(crate) async fn monitor_storage(member: Arc<Member>) {
    let (mut ticks, mut stopped) = (every(CHECK_INTERVAL), member.stopped());
    let mut detector = StallDetector::new(member.config().election_timeout);
    let mut was_damaged = false;
    while tick(&mut ticks, &mut stopped).await {
        let waits = member.consensus().disk_waits();
        let flush = member.reader().flush_in_progress();
        let stall = detector.check(waits.log_sync, waits.apply, flush);
        let damage = member.reader().damage();
        let previous = std::mem::replace(&mut *member.health.stall.lock(), stall);

        let awaits_repair = member.config().upkeep.auto_repair && member.damage().is_some();
        member.consensus().set_unfit_to_lead(stall.is_some() || damage.is_some() || awaits_repair);
        member.update_grpc_health();
        // Order: logging comes last, because the log file may be on the stalled disk.
        match (previous, stall) {
            (None, Some(error)) => {
                tracing::error!(
                    error,
                    advice = STALL_ADVICE,
                    "the disk hangs; member is not ready"
                );
            }
            (Some(_), None) => tracing::info!("the disk responds again"),
            _ => {}
        }
        if let Some(error) = damage.as_ref().filter(|_| !was_damaged) {
            let advice = DAMAGE_ADVICE;
            tracing::error!(error, advice, "the data files are damaged; member is not ready");
        }
        was_damaged = damage.is_some();
    }
}

/// Detects stalled disk operations. It counts waiting time in check intervals, so time in which the
/// process did not run (on a paused or overloaded machine) is not blamed on the disk.
struct StallDetector {
    log_limit: Duration,
    log: Duration,
    apply: Duration,
    flush: Duration,
    last_flush: Option<u64>,
}

impl StallDetector {
    fn new(election_timeout: Duration) -> Self {
        let (log_limit, zero) = (LOG_STALL_MIN.max(election_timeout * 5), Duration::ZERO);
        Self { log_limit, log: zero, apply: zero, flush: zero, last_flush: None }
    }

    /// Takes the durations of the running log sync and apply, and the sequence number of the
    /// running flush. Returns a description of the stalled operation, if any.
    fn check(
        &mut self,
        log: Duration,
        apply: Duration,
        flush: Option<u64>,
    ) -> Option<&'static str> {
        self.log = log.min(self.log + CHECK_INTERVAL);
        self.apply = apply.min(self.apply + CHECK_INTERVAL);
        let same_flush = std::mem::replace(&mut self.last_flush, flush) == flush && flush.is_some();
        self.flush = if same_flush { self.flush + CHECK_INTERVAL } else { Duration::ZERO };
        if self.log >= self.log_limit {
            return Some("a sync of the Raft log does not finish");
        }
        (self.apply.max(self.flush) >= STATE_STALL)
            .then_some("a write of the state does not finish")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::ZERO;

    fn detector() -> StallDetector {
        StallDetector::new(Duration::from_secs(1))
    }

    #[test]
    fn a_hanging_log_sync_is_reported_as_a_stall_until_it_finishes() {
        let mut detector = detector();
        let first = (1..100).find(|n| detector.check(CHECK_INTERVAL * *n, IDLE, None).is_some());
        assert_eq!(first, Some(20));
        assert_eq!(detector.check(IDLE, IDLE, None), None);
    }

    #[test]
    fn a_slow_busy_disk_is_not_reported_as_stalled() {
        let mut detector = detector();
        for n in 0..1000 {
            let age = CHECK_INTERVAL * (n % 16);
            assert_eq!(detector.check(age, age, Some(u64::from(n / 100))), None);
        }
    }

    #[test]
    fn a_process_pause_is_not_reported_as_a_disk_stall() {
        let hour = Duration::from_secs(3600);
        assert_eq!(detector().check(hour, hour, Some(1)), None);
    }

    #[test]
    fn a_flush_that_does_not_finish_is_a_stall() {
        let mut detector = detector();
        assert_eq!((0..1000).find(|_| detector.check(IDLE, IDLE, Some(7)).is_some()), Some(240));
    }
}
