//! Decides when to flush the state and when to purge the log.
//!
//! Invariants: the log is purged only up to the flushed index; entries that a lagging follower may
//! still need are kept, up to a count and a byte limit; while a snapshot is being sent, the entries
//! after it are kept up to the byte limit, or a slow follower would need one snapshot after
//! another; a follower that lags by more than the byte limit gets a snapshot, even if it still
//! responds. A large state raises the byte limit while a follower joins. A member that is short of
//! space purges each segment in time to reuse it, so that its log does not draw on the reserve.
//!
//! Must not know: how a flush is done.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;

use super::{Consensus, Core};
use crate::config::Retention;

/// The interval at which the apply counters are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Samples of the applied index and the total bytes applied since startup.
#[derive(Default)]
struct Growth {
    samples: VecDeque<(u64, u64)>,
    /// The minimum number of entries between two samples.
    step: u64,
    now_bytes: u64,
}

impl Growth {
    const SAMPLES_MAX: usize = 1024;

    fn record(&mut self, index: u64, bytes: u64) {
        self.now_bytes = bytes;
        if self.samples.back().is_some_and(|(newest, _)| *newest + self.step >= index) {
            return;
        }
        self.samples.push_back((index, bytes));
        if self.samples.len() > Self::SAMPLES_MAX {
            // Drop every other sample, which halves the resolution and doubles the range covered.
            self.step = 2 * self.step + 1;
            let mut odd = false;
            self.samples.retain(|_| {
                odd = !odd;
                odd
            });
        }
    }

    /// Returns the first sampled index after which at most `bytes_max` bytes were applied.
    fn index_within(&self, bytes_max: u64) -> u64 {
        let edge = self.now_bytes.saturating_sub(bytes_max);
        let kept = self.samples.iter().find(|(_, bytes)| *bytes >= edge);
        kept.filter(|_| edge > 0).map_or(0, |(index, _)| *index)
    }
}

/// The flush threshold and the log retention limit, in bytes, while disk space is low. It is not
/// zero, because a follower that lags by one entry would then need a snapshot.
const LOW_DISK_LOG_BYTES: u64 = 8 << 20;

/// The shrinkage of the state that is worth a flush on a full disk. *Units*: bytes.
const FREED_BYTES_MIN: u64 = 4 << 20;

/// The size of the unflushed commands below which a member is quiet. A flush writes about 250 kB
/// however little has changed, and a start replays this much in a moment. *Units*: bytes.
const QUIET_BYTES: u64 = 1 << 20;
/// The factor by which a quiet member extends the time between flushes.
const QUIET_INTERVALS: u32 = 20;

/// The size of the engine's files and buffers that never counts as wasted. *Units*: bytes.
const STATE_SLACK_BYTES: u64 = 8 << 20;

impl Consensus {
    /// Keeps the log short while `is_low` is set. A lagging follower needs a snapshot sooner.
    pub fn set_disk_low(&self, is_low: bool) {
        self.core.is_disk_low.store(is_low, Ordering::Relaxed);
        if is_low {
            self.hurry_compaction();
        }
    }

    /// Returns the approximate size of the applied commands that the state holds only in memory.
    pub fn unflushed_bytes(&self) -> u64 {
        let counters = &self.core.counters;
        let flushed_bytes = counters.flushed_bytes.load(Ordering::Relaxed);
        counters.bytes.load(Ordering::Relaxed).saturating_sub(flushed_bytes)
    }

    /// Lets compactions yield to writes while the state is smaller than `bytes`.
    pub fn pace_compactions_below(&self, bytes: u64) {
        self.core.counters.paced_below_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Lets the current compaction run at full speed.
    pub fn hurry_compaction(&self) {
        let revision = self.core.reader.compacted_revision().0;
        self.core.counters.hurried_revision.store(revision, Ordering::Relaxed);
    }
}

/// How long a follower that has received a snapshot may make no progress while it catches up.
const CATCH_UP_STALL: Duration = Duration::from_secs(60);

/// Tracks whether a follower receives a snapshot, or catches up from the log after one.
#[derive(Default)]
struct JoinProgress {
    progressed_at: Option<Instant>,
    /// The last log index of each follower, while it was behind the usual start of the log.
    behind: Vec<u64>,
}

impl JoinProgress {
    fn update(&mut self, core: &Core, usual_cut: u64) {
        let metrics = core.metrics.borrow_watched();
        let matched = metrics.replication.iter().flatten().filter_map(|(_, at)| at.as_ref());
        let behind = matched.map(|at| at.index).filter(|index| *index < usual_cut).collect();
        let has_advanced = std::mem::replace(&mut self.behind, behind) != self.behind;
        if core.snapshots_under_way.is_any() || has_advanced && self.is_joining() {
            self.progressed_at = Some(Instant::now());
        }
    }

    fn is_joining(&self) -> bool {
        self.progressed_at.is_some_and(|at| at.elapsed() < CATCH_UP_STALL)
    }
}

/// Returns the retention for the time in which a follower receives a snapshot and catches up.
///
/// More than the usual limit may be written while a large state is sent. Sending the log is cheaper
/// than another snapshot until the log is as large as the state.
fn while_follower_joins(usual: Retention, state_bytes: u64) -> Retention {
    if state_bytes <= usual.keep_bytes {
        return usual;
    }
    Retention { keep_bytes: state_bytes, keep_entries: u64::MAX, ..usual }
}

fn current_retention(core: &Core, join: &JoinProgress) -> Retention {
    let mut retention = core.config.retention;
    if join.is_joining() {
        retention = while_follower_joins(retention, core.reader.sizes().in_use_bytes);
    }
    if core.is_disk_low.load(Ordering::Relaxed) {
        retention.flush_bytes = retention.flush_bytes.min(LOW_DISK_LOG_BYTES);
        retention.keep_bytes = retention.keep_bytes.min(LOW_DISK_LOG_BYTES);
    }
    retention
}

/// The applied bytes and entries at the last request for a flush, and the time of that request.
struct FlushMark {
    bytes: u64,
    entries: u64,
    at: Instant,
}

/// Flushes the state and purges the log periodically. Runs as a single task until the member stops.
pub(crate) async fn run(core: Arc<Core>) {
    let mut growth = Growth::default();
    let started_at = Instant::now();
    let mut flushed = FlushMark { bytes: 0, entries: 0, at: started_at };
    // The largest size of the state since the last flush.
    let mut peak_bytes = 0;
    let mut join = JoinProgress::default();
    let mut saves_space = false;
    loop {
        tokio::select! {
            biased;
            () = core.stopped() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        if core.apply.compact_step().await.is_err() {
            // Trigger a flush, which returns the storage error and stops the member. An idle member
            // might otherwise not notice the error for a long time.
            drop(core.raft.trigger().snapshot().await);
            return;
        }
        // A flush counts from the poll after its request, when its files normally exist.
        core.counters.flushed_bytes.store(flushed.bytes, Ordering::Relaxed);
        let bytes = core.counters.bytes.load(Ordering::Relaxed);
        let entries = core.counters.entries.load(Ordering::Relaxed);
        let Some(applied) = core.applied_log_id() else { continue };
        remove_stale_part(&core, applied.index).await;
        growth.record(applied.index, bytes);
        join.update(&core, cut_index(applied.index, &growth, &core.config.retention, false));
        let retention = &current_retention(&core, &join);
        saves_space = must_save_space(&core, saves_space);
        core.log.set_saving_space(saves_space || !core.space.is_measured());
        let reuse_cut = if saves_space { cut_for_reuse(&core).min(applied.index) } else { 0 };
        purge_log(&core, &growth, retention, reuse_cut).await;
        let state_bytes = core.reader.sizes().in_use_bytes;
        let is_peak_lost = flushed.at == started_at && may_have_compacted_rows(&core);
        peak_bytes = if is_peak_lost { u64::MAX } else { state_bytes.max(peak_bytes) };
        // A flush releases a part of the reserve, which the program that fills the disk then takes.
        let may_wait = core.space.is_full() && !has_freed_space(&core, peak_bytes - state_bytes);
        let needs_space = needs_space_of_deleted_rows(&core);
        core.flusher.set_saving_space(needs_space).await;
        let is_quiet = bytes - flushed.bytes < QUIET_BYTES
            && entries - flushed.entries < retention.keep_entries
            && peak_bytes - state_bytes < FREED_BYTES_MIN
            && !needs_space;
        let interval = retention.flush_interval * if is_quiet { QUIET_INTERVALS } else { 1 };
        let flushed_index = core.flushed_and_purged().map_or(0, |(index, _)| index);
        let due = bytes - flushed.bytes >= retention.flush_bytes
            || flushed_index < reuse_cut
            || flushed.at.elapsed() >= interval && !may_wait;
        // openraft drops a request that arrives during a flush, so only its index is reliable.
        let is_useful = flushed_index < applied.index
            // A compaction goes on removing rows after its entry is flushed.
            || has_freed_space(&core, peak_bytes - state_bytes)
            // Only a flush resumes the merges that a snapshot or a restart has interrupted.
            || needs_space;
        if !due || !is_useful || core.flusher.is_running() {
            continue;
        }
        flushed = FlushMark { bytes, entries, at: Instant::now() };
        peak_bytes = state_bytes;
        if core.raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

/// Returns whether the engine must stop collecting deletions.
///
/// Its pending merges need space, so they begin while a second copy of the state still fits. The
/// engine also misses a few large deleted rows among many small ones.
fn needs_space_of_deleted_rows(core: &Core) -> bool {
    let sizes = core.reader.sizes();
    core.is_disk_low.load(Ordering::Relaxed)
        // A budget counts commands, which are stored twice.
        || core.space.is_short_after(sizes.total_bytes / 2)
        || sizes.total_bytes > sizes.in_use_bytes / 2 * 3 + STATE_SLACK_BYTES
}

/// Returns whether the log must stay within two files. That lasts until there is ample space for a
/// third file, or the member would create and remove that file in turns.
fn must_save_space(core: &Core, saves_space: bool) -> bool {
    core.space.is_short_after(if saves_space { core.config.log_limits.segment_bytes } else { 0 })
}

/// Returns the index up to which the log must be purged, so that the older of its two files is free
/// by the time that the newer is full. The limits on bytes do not ensure this, because a small
/// command takes several times its size in the log.
fn cut_for_reuse(core: &Core) -> u64 {
    if core.snapshots_under_way.is_any() {
        return 0;
    }
    // The log counts indexes from 0, so this is also the index of the entry before the recent ones.
    core.log.first_recent_index(core.config.log_limits.segment_bytes / 2)
}

/// Returns whether a finished compaction has removed enough rows to be worth a flush.
fn has_freed_space(core: &Core, freed_bytes: u64) -> bool {
    freed_bytes >= FREED_BYTES_MIN
        && core.reader.physically_compacted_revision() >= core.reader.compacted_revision()
}

/// Returns whether a full member must assume that a compaction before its start has freed space.
fn may_have_compacted_rows(core: &Core) -> bool {
    core.space.is_full() && core.reader.compacted_revision() > store::Revision(0)
}

/// Removes the part of a snapshot whose transfer was abandoned.
async fn remove_stale_part(core: &Core, applied_index: u64) {
    if let Some(stale) = core.receiving.take_stale(applied_index) {
        tracing::info!("discarding a partly received snapshot");
        // An error means that the runtime is shutting down. The next start then removes the partial
        // snapshot.
        drop(core.blocking.run(move || drop(stale)).await);
    }
}

async fn purge_log(core: &Core, growth: &Growth, retention: &Retention, reuse_cut: u64) {
    let Some((flushed, cut)) = core.flushed_and_purged() else { return };
    core.copies.release_stale(cut);
    let upto = cut_index(flushed, growth, retention, core.snapshots_under_way.is_any());
    let upto = upto.max(reuse_cut.min(flushed));
    if upto <= cut {
        return;
    }
    // Subtract 1, because openraft counts indexes from 0 and the rest of Engram from 1.
    if let Some(upto) = upto.checked_sub(1)
        && let Err(error) = core.raft.trigger().purge_log(upto).await
    {
        tracing::debug!(%error, "cannot purge the log: the Raft core has stopped");
    }
    // Order: request the purge before raising the floor closes a stream, or openraft would reopen
    // the same stream.
    core.log_floor.raise(growth.index_within(retention.keep_bytes).max(reuse_cut).min(flushed));
}

fn cut_index(flushed: u64, growth: &Growth, retention: &Retention, sending: bool) -> u64 {
    let by_bytes = growth.index_within(retention.keep_bytes);
    if sending {
        return by_bytes.min(flushed);
    }
    let by_entries = flushed.saturating_sub(retention.keep_entries);
    by_bytes.max(by_entries).min(flushed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn growth_with_entries(entries: u64, bytes_each: u64) -> Growth {
        let mut growth = Growth::default();
        for index in 1..=entries {
            growth.record(index, index * bytes_each);
        }
        growth
    }

    #[test]
    fn log_is_purged_only_up_to_the_flushed_index() {
        let retention = Retention { keep_entries: 10, keep_bytes: 50, ..Retention::default() };
        let growth = growth_with_entries(1000, 1);
        assert_eq!(cut_index(100, &growth, &retention, false), 100);
        assert_eq!(cut_index(990, &growth, &retention, false), 980);
    }

    #[test]
    fn snapshot_in_progress_retains_the_log_up_to_the_byte_limit() {
        let retention = Retention { keep_entries: 10, keep_bytes: 500, ..Retention::default() };
        let growth = growth_with_entries(1000, 1);
        assert_eq!(cut_index(1000, &growth, &retention, true), 500);
        assert_eq!(cut_index(1000, &growth, &retention, false), 990);
        assert_eq!(cut_index(300, &growth_with_entries(300, 1), &retention, true), 0);
    }

    #[test]
    fn follower_of_a_large_state_may_lag_by_the_size_of_that_state() {
        let growth = growth_with_entries(1000, 1 << 20);
        let cut = |state_bytes| {
            cut_index(
                1000,
                &growth,
                &while_follower_joins(Retention::default(), state_bytes),
                false,
            )
        };
        assert_eq!([1 << 20, 900 << 20, 5 << 30].map(cut), [744, 100, 0]);
    }

    #[test]
    fn state_is_large_if_it_exceeds_the_configured_limit() {
        let usual = Retention { keep_bytes: 1, ..Retention::default() };
        assert_eq!(while_follower_joins(usual, 5000).keep_bytes, 5000);
    }

    #[test]
    fn log_growth_samples_stay_bounded_for_a_long_log() {
        let growth = growth_with_entries(100_000, 1);
        assert!(growth.samples.len() <= Growth::SAMPLES_MAX);
        let kept = growth.index_within(10_000);
        assert!((89_000..=92_000).contains(&kept), "{kept}");
    }
}
