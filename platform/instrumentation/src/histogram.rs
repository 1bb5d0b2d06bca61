//! Histograms with both fixed buckets and the exponential buckets of Prometheus' native
//! histograms, which the `prometheus` crate lacks.
//!
//! Invariant: both sets of buckets of a snapshot hold the same observations.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::Metric as _;
use prometheus::{HistogramOpts, proto};

/// The bounds that kube-apiserver uses for the durations of API requests and of store requests.
pub const REQUEST_BUCKETS_SECONDS: [f64; 23] = [
    0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1., 1.25, 1.5, 2., 3., 4., 5., 6., 8., 10., 15.,
    20., 30., 45., 60.,
];

/// Each power of two has 2³ native buckets. *Source*: Kubernetes' bucket factor of 1.1.
pub(crate) const SCHEMA: i32 = 3;
/// The largest magnitude that counts as zero, 2⁻¹²⁸. *Source*: the default of Go's client.
pub(crate) const ZERO_THRESHOLD: f64 = 1.0 / u128::MAX as f64;

/// One series of a histogram. Clones share their buckets.
#[derive(Debug, Clone)]
pub struct Histogram {
    classic: prometheus::Histogram,
    native: Arc<Mutex<NativeBuckets>>,
}

/// The counts of the buckets that are in use, by index. Bucket `i` ends at 2^(i/8), so durations
/// between a nanosecond and a year need fewer than 450 buckets.
#[derive(Debug, Clone, Default)]
pub struct NativeBuckets {
    pub(crate) negative: BTreeMap<i32, i64>,
    pub(crate) zero: u64,
    pub(crate) positive: BTreeMap<i32, i64>,
}

impl Histogram {
    pub(crate) fn with_opts(options: HistogramOpts) -> prometheus::Result<Self> {
        Ok(Self { classic: prometheus::Histogram::with_opts(options)?, native: Arc::default() })
    }

    /// Records a finite value.
    pub fn observe(&self, value: f64) {
        let index = (value.abs().log2() * f64::from(1 << SCHEMA)).ceil() as i32;
        let mut native = self.native.lock();
        self.classic.observe(value);
        if value > ZERO_THRESHOLD {
            *native.positive.entry(index).or_default() += 1;
        } else if value < -ZERO_THRESHOLD {
            *native.negative.entry(index).or_default() += 1;
        } else {
            native.zero += 1;
        }
    }

    /// Returns the number of recorded values.
    pub fn get_sample_count(&self) -> u64 {
        self.classic.get_sample_count()
    }

    pub(crate) fn snapshot(&self) -> (proto::Metric, NativeBuckets) {
        let native = self.native.lock();
        (self.classic.metric(), native.clone())
    }
}

/// Returns `count` bounds, each of which is `factor` times the previous bound.
pub fn exponential_buckets(first: f64, factor: f64, count: usize) -> Vec<f64> {
    std::iter::successors(Some(first), |bound| Some(bound * factor)).take(count).collect()
}
