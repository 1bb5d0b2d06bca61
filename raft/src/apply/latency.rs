//! Latency histograms of apply rounds, as plain counters.
//!
//! Must not know: what is applied, clocks.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of coarse buckets. The upper bounds start at 1 ms and double 13 times; the last
/// bucket is unbounded.
pub(crate) const COARSE_BUCKETS: usize = 15;
/// The number of fine buckets. The upper bounds start at 0.1 ms and double 19 times; the last
/// bucket is unbounded.
pub(crate) const FINE_BUCKETS: usize = 21;
/// The duration above which an apply round counts as slow. *Source*: etcd's
/// `--warning-apply-duration`.
const SLOW: Duration = Duration::from_millis(100);

/// The latencies of all apply rounds since startup. A round applies the entries that were handed to
/// the apply task together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyTimes {
    /// Rounds per coarse bucket, not cumulative.
    pub coarse_counts: [u64; COARSE_BUCKETS],
    /// Rounds per fine bucket, not cumulative.
    pub fine_counts: [u64; FINE_BUCKETS],
    /// Rounds that took longer than 100 ms.
    pub slow: u64,
    /// Time all rounds took together, in nanoseconds.
    pub total_ns: u64,
}

/// The latency counters that the apply thread updates.
#[derive(Debug, Default)]
pub(crate) struct ApplyLatency {
    coarse: [AtomicU64; COARSE_BUCKETS],
    fine: [AtomicU64; FINE_BUCKETS],
    slow: AtomicU64,
    total_ns: AtomicU64,
}

impl ApplyLatency {
    /// Records the duration of one apply round.
    pub(crate) fn note(&self, took: Duration) {
        self.coarse[bucket(took, 1_000, COARSE_BUCKETS)].fetch_add(1, Ordering::Relaxed);
        self.fine[bucket(took, 100, FINE_BUCKETS)].fetch_add(1, Ordering::Relaxed);
        self.slow.fetch_add(u64::from(took > SLOW), Ordering::Relaxed);
        let nanoseconds = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.total_ns.fetch_add(nanoseconds, Ordering::Relaxed);
    }

    /// Returns a snapshot of the latencies of all rounds so far.
    pub(crate) fn times(&self) -> ApplyTimes {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        ApplyTimes {
            coarse_counts: std::array::from_fn(|at| load(&self.coarse[at])),
            fine_counts: std::array::from_fn(|at| load(&self.fine[at])),
            slow: load(&self.slow),
            total_ns: load(&self.total_ns),
        }
    }
}

/// Returns the bucket index of a duration, for upper bounds that start at `first_us` microseconds
/// and double with each bucket.
fn bucket(took: Duration, first_us: u64, buckets: usize) -> usize {
    let ends = |at: usize| Duration::from_micros(first_us << at);
    (0..buckets - 1).find(|at| took <= ends(*at)).unwrap_or(buckets - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apply_latency_is_counted_in_the_smallest_bucket_that_fits() {
        let latency = ApplyLatency::default();
        for micros in [100, 101, 200_000, 100_000_000] {
            latency.note(Duration::from_micros(micros));
        }
        let times = latency.times();
        assert_eq!((times.fine_counts[0], times.fine_counts[1]), (1, 1));
        assert_eq!((times.fine_counts[FINE_BUCKETS - 1], times.slow), (1, 2));
        assert_eq!(times.coarse_counts.iter().sum::<u64>(), 4);
        assert_eq!((times.coarse_counts[0], times.coarse_counts[COARSE_BUCKETS - 1]), (2, 1));
    }
}
