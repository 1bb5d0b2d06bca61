//! Monitors the free space on the member's volumes, and raises the NOSPACE alarm while a reserve is
//! still free.
//!
//! The reserve lets the member flush its state, start a log segment and restart, so that an
//! operator can still delete and compact. The alarm is replicated through the Raft log, like the
//! quota alarm. Must not know: paths, or how a volume is measured.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use proto::etcdserverpb::AlarmType;

use super::Member;
use super::tasks::{every, tick};

const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
/// The default disk reserve. *Units*: bytes, enough for one flush of the state (at most 40 MiB) and
/// one log segment (16 MiB).
const RESERVE_BYTES_DEFAULT: u64 = 64 << 20;
/// The number of times a put is stored on disk: once in the log and once in the state.
const COPIES_ON_DISK: u64 = 2;
const ADVICE: &str = "enlarge the volume, or delete keys, compact and defragment; then run \
    `engram ctl alarm disarm`";

/// The total and available space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeSpace {
    /// The total size. *Units*: bytes; 0 if the file system does not report its size.
    pub size_bytes: u64,
    /// The space that an unprivileged process can still write. *Units*: bytes.
    pub available_bytes: u64,
}

/// The last measurement of a volume.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VolumeStatus {
    pub(crate) space: VolumeSpace,
    pub(crate) reserve_bytes: u64,
    /// The value of the cumulative put-bytes counter at which the reserve is reached, according to
    /// this measurement.
    put_bytes_max: u64,
}

impl VolumeStatus {
    fn new(space: VolumeSpace, flag: i64, put_bytes: u64) -> Self {
        let reserve_bytes = match u64::try_from(flag) {
            // Cap the reserve on a small volume, where the log segments alone would otherwise reach
            // it.
            Ok(0) => RESERVE_BYTES_DEFAULT.min(space.size_bytes / 5),
            Ok(bytes) if space.size_bytes > 0 => bytes,
            _ => 0,
        };
        let headroom = space.available_bytes.saturating_sub(reserve_bytes) / COPIES_ON_DISK;
        let put_bytes_max = if reserve_bytes == 0 { u64::MAX } else { put_bytes + headroom };
        Self { space, reserve_bytes, put_bytes_max }
    }

    fn is_tight(&self) -> bool {
        self.space.available_bytes / 3 < self.reserve_bytes
    }

    fn is_low(&self) -> bool {
        self.space.available_bytes < self.reserve_bytes
    }
}

/// The latest measurements of a member's volumes, by name.
#[derive(Debug)]
pub(crate) struct Volumes {
    statuses: Mutex<BTreeMap<&'static str, VolumeStatus>>,
    /// The lowest `put_bytes_max` of all volumes, which each write reads without a lock.
    put_bytes_max: AtomicU64,
}

impl Volumes {
    pub(crate) fn new() -> Self {
        Self { statuses: Mutex::default(), put_bytes_max: AtomicU64::new(u64::MAX) }
    }

    pub(crate) fn statuses(&self) -> BTreeMap<&'static str, VolumeStatus> {
        self.statuses.lock().clone()
    }

    /// Stores a measurement, or `None` for one that failed. Returns the previous one.
    fn update(&self, name: &'static str, status: Option<VolumeStatus>) -> Option<VolumeStatus> {
        let mut statuses = self.statuses.lock();
        let previous = statuses.remove(name);
        statuses.extend(status.map(|status| (name, status)));
        let lowest = statuses.values().map(|status| status.put_bytes_max).min();
        self.put_bytes_max.store(lowest.unwrap_or(u64::MAX), Ordering::Relaxed);
        previous
    }
}

impl Member {
    /// Watches a volume until the member stops. `measure` may block; `name` labels its metrics.
    pub fn monitor_volume(
        self: &Arc<Self>,
        name: &'static str,
        measure: impl Fn() -> io::Result<VolumeSpace> + Send + Sync + 'static,
    ) {
        tokio::spawn(monitor(Arc::clone(self), name, Arc::new(measure)));
    }

    /// Returns whether a write would use the reserve. Puts since the last measurement are included,
    /// because a fast client can write more than the reserve between two measurements.
    pub(crate) fn would_fill_disk(&self, cost_bytes: u64) -> bool {
        let put_bytes = self.reader().operation_counts().put_bytes;
        put_bytes + cost_bytes > self.volumes.put_bytes_max.load(Ordering::Relaxed)
    }

    /// Logs that the alarm is raised for lack of disk space.
    pub(crate) fn log_low_disk_space(&self) {
        let statuses = self.volumes.statuses().into_iter();
        if let Some((volume, status)) = statuses.min_by_key(|(_, status)| status.put_bytes_max) {
            tracing::error!(
                volume,
                available_bytes = status.space.available_bytes,
                reserve_bytes = status.reserve_bytes,
                advice = ADVICE,
                "disk space is low; raising the NOSPACE alarm"
            );
        }
    }
}

type Measure = Arc<dyn Fn() -> io::Result<VolumeSpace> + Send + Sync>;

async fn monitor(member: Arc<Member>, volume: &'static str, measure: Measure) {
    let (mut ticks, mut stopped) = (every(MEASURE_INTERVAL), member.stopped());
    let (member_id, flag) = (member.ids().member_id, member.config().min_free_disk_bytes);
    let mut has_failed = false;
    while tick(&mut ticks, &mut stopped).await {
        let measure = Arc::clone(&measure);
        let Ok(space) = tokio::task::spawn_blocking(move || measure()).await else { return };
        if let Err(error) = &space
            && !std::mem::replace(&mut has_failed, true)
        {
            tracing::warn!(volume, %error, "failed to measure the free disk space");
        }
        let put_bytes = member.reader().operation_counts().put_bytes;
        let status = space.ok().map(|space| VolumeStatus::new(space, flag, put_bytes));
        let was_low = member.volumes.update(volume, status).is_some_and(|status| status.is_low());
        // Shorten the Raft log first, because compaction does not free the entries that are kept
        // for lagging followers.
        let is_tight = member.volumes.statuses().values().any(VolumeStatus::is_tight);
        member.consensus().set_disk_low(is_tight);
        if !status.is_some_and(|status| status.is_low()) {
            continue;
        }
        let has_leader = member.leadership().leader.is_some();
        let raises = has_leader && !member.has_alarm(member_id, AlarmType::Nospace);
        if raises || !was_low {
            member.log_low_disk_space();
        }
        if raises && let Err(error) = member.raise_alarm(member_id, AlarmType::Nospace).await {
            tracing::warn!(%error, "failed to raise the NOSPACE alarm");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_reserve_depends_on_the_flag_and_the_volume_size() {
        // Each case has the volume size and free space in MiB, the flag's value, and whether the
        // space counts as low.
        let cases = [
            (100_000, 65, 0, false),
            (100_000, 63, 0, true),
            (60, 13, 0, false),
            (60, 11, 0, true),
            (100_000, 500, 1 << 30, true),
            (100_000, 0, -1, false),
            (0, 0, 0, false),
            (0, 0, 1 << 30, false),
        ];
        for (size, available, flag, low) in cases {
            let space = VolumeSpace { size_bytes: size << 20, available_bytes: available << 20 };
            let status = VolumeStatus::new(space, flag, 0);
            assert_eq!((status.is_low(), status.put_bytes_max == 0), (low, low), "{status:?}");
        }
    }
}
