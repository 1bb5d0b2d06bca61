//! A lock-free histogram of durations. Invariant: counts only increase; the last bucket of a
//! snapshot is unbounded.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bounds of histogram buckets in microseconds, in ascending order. An unbounded bucket
/// follows the last bound.
pub(crate) struct Bounds(pub(crate) &'static [u64]);

/// Prometheus' default buckets, which etcd uses for gRPC calls.
pub(crate) const CALL_BOUNDS: Bounds = Bounds(&[
    5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    10_000_000,
]);

/// etcd's buckets for requests and disk operations: 1 ms, doubled 13 times.
pub(crate) const MILLISECOND_BOUNDS: Bounds = Bounds(&doubling::<14>(1_000));
/// etcd's buckets for round trips to a peer: 0.1 ms, doubled 15 times.
pub(crate) const PEER_BOUNDS: Bounds = Bounds(&doubling::<16>(100));
/// etcd's buckets for range requests and applies: 0.1 ms, doubled 19 times.
pub(crate) const RANGE_BOUNDS: Bounds = Bounds(&doubling::<20>(100));
/// etcd's buckets for hashes and snapshots of the whole state: 10 ms, doubled 14 times.
pub(crate) const LONG_BOUNDS: Bounds = Bounds(&doubling::<15>(10_000));

/// etcd's buckets for long operations such as defragmentation: 0.1 s, doubled 12 times. For
/// snapshots sent to peers, etcd has only the first ten.
pub(crate) const TENTH_BOUNDS: Bounds = Bounds(&doubling::<13>(100_000));

pub(super) const fn doubling<const N: usize>(first_us: u64) -> [u64; N] {
    let mut bounds = [first_us; N];
    let mut at = 1;
    while at < N {
        bounds[at] = bounds[at - 1] * 2;
        at += 1;
    }
    bounds
}

/// A histogram of durations.
#[derive(Debug)]
pub(crate) struct Histogram {
    bounds: &'static [u64],
    counts: Box<[AtomicU64]>,
    sum_us: AtomicU64,
}

/// The contents of a histogram at one point in time.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HistogramSnapshot {
    /// The sum of all observed durations, in seconds.
    pub(crate) sum: f64,
    /// Each bucket's upper bound in seconds and its non-cumulative count. The last bucket is
    /// unbounded.
    pub(crate) buckets: Vec<(Option<f64>, u64)>,
}

impl HistogramSnapshot {
    /// Builds a snapshot from counts whose bucket `n` ends at `first_us` doubled `n` times. The
    /// last bucket is unbounded.
    pub(crate) fn doubling(first_us: u64, counts: &[u64], total_ns: u64) -> Self {
        let bound = |at: usize| (at + 1 < counts.len()).then(|| seconds(first_us << at));
        let buckets = counts.iter().enumerate().map(|(at, count)| (bound(at), *count)).collect();
        HistogramSnapshot { sum: total_ns as f64 / 1e9, buckets }
    }
}

impl Histogram {
    /// Creates an empty histogram.
    pub(crate) fn new(bounds: &Bounds) -> Self {
        assert!(bounds.0.is_sorted(), "bucket bounds are out of order: {:?}", bounds.0);
        let counts = (0..=bounds.0.len()).map(|_| AtomicU64::new(0)).collect();
        Histogram { bounds: bounds.0, counts, sum_us: AtomicU64::new(0) }
    }

    /// Records one duration.
    pub(crate) fn observe(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = self.bounds.partition_point(|bound| *bound < micros);
        self.counts[bucket].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(micros, Ordering::Relaxed);
    }

    /// Returns the current contents of the histogram.
    pub(crate) fn snapshot(&self) -> HistogramSnapshot {
        let counts = self.counts.iter().map(|count| count.load(Ordering::Relaxed));
        let bounds = self.bounds.iter().map(|us| Some(seconds(*us))).chain([None]);
        let sum = self.sum_us.load(Ordering::Relaxed) as f64 / 1e6;
        HistogramSnapshot { sum, buckets: bounds.zip(counts).collect() }
    }
}

fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_in_the_first_bucket_that_holds_it() {
        let histogram = Histogram::new(&CALL_BOUNDS);
        for millis in [5, 6, 20_000] {
            histogram.observe(Duration::from_millis(millis));
        }
        let snapshot = histogram.snapshot();
        assert!((snapshot.sum - 20.011).abs() < 1e-9);
        assert_eq!(snapshot.buckets[0], (Some(0.005), 1));
        assert_eq!(snapshot.buckets[1], (Some(0.01), 1));
        assert_eq!(snapshot.buckets.last(), Some(&(None, 1)));
    }

    #[test]
    fn the_last_exponential_bucket_bounds_match_etcd() {
        assert_eq!(MILLISECOND_BOUNDS.0.last(), Some(&8_192_000));
        assert_eq!(PEER_BOUNDS.0.last(), Some(&3_276_800));
        assert_eq!(RANGE_BOUNDS.0.last(), Some(&52_428_800));
        let snapshot = HistogramSnapshot::doubling(1_000, &[1, 2, 3], 0);
        assert_eq!(snapshot.buckets, [(Some(0.001), 1), (Some(0.002), 2), (None, 3)]);
    }
}
