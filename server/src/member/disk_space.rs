//! Measures the free space on the member's volumes, and tells consensus how much still fits
//! (docs/adr/0033-a-full-disk-stays-local.md).
//!
//! Invariant: a lack of disk space is never written to the log, so it ends with its cause.
//!
//! Must not know: paths, or how a volume is measured.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::status::EtcdError;
use raft::{DiskBudget, Shortage};

use super::Member;
use super::error::ServeError;
use super::tasks::{every, tick};
use crate::reserve::VolumeSpace;

const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
/// The number of times a command is stored on disk: once in the log and once in the state.
const COPIES_ON_DISK: u64 = 2;
const ADVICE: &str = "enlarge the volume, delete other files, or delete keys, compact and \
    defragment; nothing else is needed";
/// A member that stores no entries does not store a deletion either.
const PAUSED_ADVICE: &str = "enlarge the volume, delete other files, or replace the member with \
    `engram ctl member replace`; deleting keys frees no space on this member";

/// The last measurement of a volume.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VolumeStatus {
    pub(crate) space: VolumeSpace,
    pub(crate) reserve_bytes: u64,
    budget: DiskBudget,
}

impl VolumeStatus {
    fn new(space: VolumeSpace, flag: i64) -> Self {
        let (reserve_bytes, free_bytes) = (space.reserve_bytes(flag), space.free_bytes(flag));
        let above = |bytes: u64, limit: u64| bytes.saturating_sub(limit) / COPIES_ON_DISK;
        let usable_bytes = space.available_bytes.saturating_add(space.held_bytes);
        let budget = DiskBudget {
            growth_bytes: above(free_bytes, reserve_bytes),
            follow_bytes: above(free_bytes, reserve_bytes / 4),
            // Half of the file is left for a compaction, and an eighth for a start.
            reserve_bytes: above(usable_bytes, space.file_bytes(flag) / 8 * 5),
        };
        let budget = if reserve_bytes == 0 { DiskBudget::UNLIMITED } else { budget };
        Self { space, reserve_bytes, budget }
    }

    fn is_tight(&self) -> bool {
        self.space.available_bytes / 3 < self.reserve_bytes
    }
}

/// The latest measurements of a member's volumes, by name.
#[derive(Debug, Default)]
pub(crate) struct Volumes {
    statuses: Mutex<BTreeMap<&'static str, VolumeStatus>>,
    logged: Mutex<Shortage>,
}

impl Volumes {
    pub(crate) fn statuses(&self) -> BTreeMap<&'static str, VolumeStatus> {
        self.statuses.lock().clone()
    }
}

impl Member {
    /// Watches a volume until the member stops. `measure` may block; `name` labels its metrics.
    pub fn monitor_volume(
        self: &Arc<Self>,
        name: &'static str,
        measure: impl Fn() -> io::Result<VolumeSpace> + Send + Sync + 'static,
    ) {
        raft::tasks::spawn(monitor(Arc::clone(self), name, Arc::new(measure)));
    }

    /// Returns a description of the fault if this member lags because its disk is full.
    pub fn full_disk(&self) -> Option<&'static str> {
        let is_paused = self.consensus.shortage().is_paused;
        is_paused.then_some("the disk is full, so the member has stopped storing entries")
    }

    /// Rejects a call that the leader serves without authorizing it again, if this member's users
    /// and leases are outdated because its disk is full.
    pub(crate) fn check_can_authorize(&self) -> Result<(), ServeError> {
        if self.full_disk().is_some() { Err(EtcdError::NoLeader.into()) } else { Ok(()) }
    }

    /// Returns the last part of the budget for updates, which repeated updates must leave to those
    /// of deletions. It is a third of the budget that a whole reserve file gives.
    pub(super) fn deletion_budget_bytes(&self) -> u64 {
        let flag = self.config.min_free_disk_bytes;
        let statuses = self.volumes.statuses.lock();
        let file_bytes = statuses.values().map(|status| status.space.file_bytes(flag)).min();
        file_bytes.unwrap_or(0) / 8 / COPIES_ON_DISK
    }

    /// Records a measurement, or `None` for one that failed.
    fn record_volume(&self, name: &'static str, space: Option<VolumeSpace>) {
        let flag = self.config.min_free_disk_bytes;
        let mut statuses = self.volumes.statuses.lock();
        statuses.remove(name);
        statuses.extend(space.map(|space| (name, VolumeStatus::new(space, flag))));
        let mut budget = statuses.values().fold(DiskBudget::UNLIMITED, |least, it| DiskBudget {
            growth_bytes: least.growth_bytes.min(it.budget.growth_bytes),
            follow_bytes: least.follow_bytes.min(it.budget.follow_bytes),
            reserve_bytes: least.reserve_bytes.min(it.budget.reserve_bytes),
        });
        // No measurement shows the next flush, which would otherwise use up most of this budget at
        // once.
        let unflushed_bytes = self.consensus.unflushed_bytes() / COPIES_ON_DISK;
        budget.reserve_bytes = budget.reserve_bytes.saturating_sub(unflushed_bytes);
        self.consensus.set_disk_budget(budget);
        // Shorten the Raft log first, because compaction does not free the entries that are kept
        // for lagging followers.
        self.consensus.set_disk_low(statuses.values().any(VolumeStatus::is_tight));
    }

    fn log_shortage(&self) {
        let now = self.consensus.shortage();
        let before = std::mem::replace(&mut *self.volumes.logged.lock(), now);
        let statuses = self.volumes.statuses().into_iter();
        let fullest = statuses.min_by_key(|(_, status)| status.budget.growth_bytes);
        match (before.of_member, now.of_member, fullest) {
            (false, true, Some((volume, status))) => tracing::error!(
                volume,
                available_bytes = status.space.available_bytes,
                reserve_bytes = status.reserve_bytes,
                advice = ADVICE,
                "disk space is low"
            ),
            (true, false, _) => tracing::info!("the disk has space again"),
            _ => {}
        }
        match (before.is_paused, now.is_paused) {
            (false, true) => {
                tracing::error!(advice = PAUSED_ADVICE, "the disk is full; member is not ready");
            }
            (true, false) => tracing::info!("the member stores entries again"),
            _ => {}
        }
        match (before.of_cluster, now.of_cluster) {
            (false, true) => tracing::error!(
                advice = ADVICE,
                "no majority has disk space; rejecting writes that add data"
            ),
            (true, false) => tracing::info!("a majority has disk space again"),
            _ => {}
        }
    }
}

type Measure = Arc<dyn Fn() -> io::Result<VolumeSpace> + Send + Sync>;

async fn monitor(member: Arc<Member>, volume: &'static str, measure: Measure) {
    let (mut ticks, mut stopped) = (every(MEASURE_INTERVAL), member.stopped());
    let mut has_failed = false;
    while tick(&mut ticks, &mut stopped).await {
        let space = if member.single_threaded {
            measure()
        } else {
            let measure = Arc::clone(&measure);
            let Ok(space) = tokio::task::spawn_blocking(move || measure()).await else { return };
            space
        };
        if let Err(error) = &space
            && !std::mem::replace(&mut has_failed, true)
        {
            tracing::warn!(volume, %error, "failed to measure the free disk space");
        }
        member.record_volume(volume, space.ok());
        member.log_shortage();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_depends_on_the_flag_the_volume_and_the_reserve_file() {
        // Each case has the volume's size, its available space and the size of the reserve file,
        // the flag's value, and the three budgets. All sizes but the flag are in MiB.
        let unlimited = [u64::MAX >> 20; 3];
        let cases = [
            ([100_000, 100, 64], 0, [18, 42, 62]),
            ([100_000, 64, 64], 0, [0, 24, 44]),
            ([100_000, 0, 64], 0, [0, 0, 12]),
            ([100_000, 48, 16], 0, [0, 0, 12]),
            ([100_000, 100, 0], 0, [0, 10, 30]),
            ([100_000, 0, 8], 0, [0, 0, 0]),
            ([80, 20, 16], 0, [2, 8, 13]),
            ([100_000, 500, 64], 1 << 30, [0, 122, 262]),
            ([100_000, 0, 0], -1, unlimited),
            ([0, 0, 0], 0, unlimited),
            ([0, 0, 0], 1 << 30, unlimited),
        ];
        for (volume, flag, expected) in cases {
            let [size_bytes, available_bytes, held_bytes] = volume.map(|mib: u64| mib << 20);
            let space = VolumeSpace { size_bytes, available_bytes, held_bytes };
            let budget = VolumeStatus::new(space, flag).budget;
            let found = [budget.growth_bytes, budget.follow_bytes, budget.reserve_bytes];
            assert_eq!(found.map(|bytes| bytes >> 20), expected, "{volume:?}, {flag}");
        }
    }
}
