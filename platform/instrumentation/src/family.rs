//! Families of metrics with labels.
//!
//! The `prometheus` crate supplies the counters, gauges, histograms and the encoder. Its own
//! vectors are not used: they have no limit, and they identify a series by its concatenated label
//! values, so the policy `ab` with the binding `c` would be counted as the policy `a` with the
//! binding `bc`.
//!
//! Must not know: any single metric.

use std::collections::BTreeMap;

use compact_str::CompactString as Name;
use parking_lot::Mutex;
use prometheus::core::Metric as _;
use prometheus::proto::{self, MetricType};
use prometheus::{Counter, Gauge, HistogramOpts, IntCounter, IntGauge, Opts};

use crate::histogram::{Histogram, NativeBuckets};

/// The values of all series of one metric at the time of a scrape.
#[derive(Debug)]
pub struct MetricFamily {
    pub(crate) classic: proto::MetricFamily,
    /// One entry for each series of `classic`.
    pub(crate) native: Vec<NativeBuckets>,
}

/// A counter, gauge or histogram.
pub trait Series: Clone + Send + 'static {
    /// Returns the current value. Only a histogram has native buckets.
    fn read(&self) -> (proto::Metric, NativeBuckets);
}

macro_rules! single_value_series {
    ($($type:ty),+) => {$(
        impl Series for $type {
            fn read(&self) -> (proto::Metric, NativeBuckets) {
                (self.metric(), NativeBuckets::default())
            }
        }
    )+};
}
single_value_series!(IntCounter, IntGauge, Counter, Gauge);

impl Series for Histogram {
    fn read(&self) -> (proto::Metric, NativeBuckets) {
        self.snapshot()
    }
}

type Collector = Box<dyn Fn() -> Vec<MetricFamily> + Send>;

static COLLECTORS: Mutex<Vec<Collector>> = Mutex::new(Vec::new());

/// Adds metrics to the result of [`gather`], for the rest of the life of the process. The
/// collector must not register further metrics.
pub fn register(collector: impl Fn() -> Vec<MetricFamily> + Send + 'static) {
    COLLECTORS.lock().push(Box::new(collector));
}

/// Returns the metrics that all components of this process share.
pub fn gather() -> Vec<MetricFamily> {
    COLLECTORS.lock().iter().flat_map(|collector| collector()).collect()
}

/// All series of one metric, by the values of its `N` labels.
pub struct Family<M, const N: usize> {
    options: HistogramOpts,
    metric_type: MetricType,
    create: fn(HistogramOpts) -> prometheus::Result<M>,
    labels: [&'static str; N],
    series: Mutex<BTreeMap<[Name; N], M>>,
    series_max: usize,
}

impl<const N: usize> Family<IntCounter, N> {
    /// Creates a family of counters.
    pub fn counter(name: &str, help: &str, labels: [&'static str; N]) -> Self {
        let create = |options: HistogramOpts| IntCounter::with_opts(options.common_opts);
        Self::new(Opts::new(name, help).into(), MetricType::COUNTER, create, labels)
    }
}

impl<const N: usize> Family<IntGauge, N> {
    /// Creates a family of gauges.
    pub fn gauge(name: &str, help: &str, labels: [&'static str; N]) -> Self {
        let create = |options: HistogramOpts| IntGauge::with_opts(options.common_opts);
        Self::new(Opts::new(name, help).into(), MetricType::GAUGE, create, labels)
    }
}

impl<const N: usize> Family<Counter, N> {
    /// Creates a family of counters with fractional values.
    pub fn float_counter(name: &str, help: &str, labels: [&'static str; N]) -> Self {
        let create = |options: HistogramOpts| Counter::with_opts(options.common_opts);
        Self::new(Opts::new(name, help).into(), MetricType::COUNTER, create, labels)
    }
}

impl<const N: usize> Family<Gauge, N> {
    /// Creates a family of gauges with fractional values.
    pub fn float_gauge(name: &str, help: &str, labels: [&'static str; N]) -> Self {
        let create = |options: HistogramOpts| Gauge::with_opts(options.common_opts);
        Self::new(Opts::new(name, help).into(), MetricType::GAUGE, create, labels)
    }
}

impl<const N: usize> Family<Histogram, N> {
    /// Creates a family of histograms. The upper bounds of the buckets must increase.
    pub fn histogram(name: &str, help: &str, labels: [&'static str; N], bounds: &[f64]) -> Self {
        let options = HistogramOpts::new(name, help).buckets(bounds.to_vec());
        Self::new(options, MetricType::HISTOGRAM, Histogram::with_opts, labels)
    }
}

impl<M: Series, const N: usize> Family<M, N> {
    fn new(
        options: HistogramOpts,
        metric_type: MetricType,
        create: fn(HistogramOpts) -> prometheus::Result<M>,
        labels: [&'static str; N],
    ) -> Self {
        let series = Mutex::default();
        Self { options, metric_type, create, labels, series, series_max: usize::MAX }
    }

    /// Limits the number of series. Further series are not reported.
    #[must_use]
    pub fn limit(self, series_max: usize) -> Self {
        Self { series_max, ..self }
    }

    /// Adds the family to the result of [`gather`]. Call this once, to initialize a static.
    pub fn register(self) -> &'static Self {
        let family: &'static Self = Box::leak(Box::new(self));
        register(move || Vec::from_iter(family.collect_if_used()));
        family
    }

    /// Returns the series with these label values, and creates it if it is new.
    pub fn series(&self, values: [&str; N]) -> M {
        let key = values.map(Name::from);
        let mut all = self.series.lock();
        if let Some(known) = all.get(&key) {
            return known.clone();
        }
        let labels = self.labels.into_iter().zip(values);
        let options = labels
            .fold(self.options.clone(), |options, (name, value)| options.const_label(name, value));
        let new = (self.create)(options).expect("names and buckets are valid constants");
        if all.len() < self.series_max {
            all.insert(key, new.clone());
        }
        new
    }

    /// Removes the series whose label values the predicate rejects.
    pub fn retain(&self, keep: impl Fn(&[Name]) -> bool) {
        self.series.lock().retain(|values, _| keep(values));
    }

    /// Returns the current values of all series, in the order of their labels.
    pub fn collect(&self) -> MetricFamily {
        self.collect_if(|_| true)
    }

    /// Returns the current values of the series that the predicate accepts.
    pub fn collect_if(&self, is_shown: impl Fn(&M) -> bool) -> MetricFamily {
        let all: Vec<M> = self.series.lock().values().cloned().collect();
        let mut family = proto::MetricFamily::default();
        family.set_name(self.options.fq_name());
        family.set_help(self.options.common_opts.help.clone());
        family.set_field_type(self.metric_type);
        let (values, native) = all.iter().filter(|series| is_shown(series)).map(M::read).unzip();
        family.set_metric(values);
        MetricFamily { classic: family, native }
    }

    /// Returns the current values, or `None` before the first series is created.
    pub fn collect_if_used(&self) -> Option<MetricFamily> {
        Some(self.collect()).filter(|family| !family.classic.get_metric().is_empty())
    }
}

impl<M, const N: usize> std::fmt::Debug for Family<M, N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Family({})", self.options.fq_name())
    }
}

/// A guard that increments a gauge, and decrements it when dropped.
#[derive(Debug)]
pub struct GaugeGuard(IntGauge);

impl GaugeGuard {
    /// Increments the gauge.
    pub fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        GaugeGuard(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode;

    #[test]
    fn series_with_the_same_concatenated_labels_stay_apart() {
        let family = Family::counter("checks", "Checks.", ["policy", "binding"]);
        family.series(["ab", "c"]).inc();
        family.series(["a", "bc"]).inc_by(2);
        let expected = "# HELP checks Checks.\n# TYPE checks counter\n\
                        checks{binding=\"bc\",policy=\"a\"} 2\n\
                        checks{binding=\"c\",policy=\"ab\"} 1\n";
        assert_eq!(encode(&[family.collect()]), expected);
    }

    #[test]
    fn series_beyond_the_limit_are_not_reported() {
        let family = Family::counter("calls", "Calls.", ["name"]).limit(1);
        ["b", "a", "b"].into_iter().for_each(|name| family.series([name]).inc());
        assert!(encode(&[family.collect()]).ends_with("counter\ncalls{name=\"b\"} 2\n"));
    }

    #[test]
    fn a_family_without_series_is_listed() {
        let family = Family::gauge("down", "Servers.", ["name"]);
        assert_eq!(encode(&[family.collect()]), "# HELP down Servers.\n# TYPE down gauge\n");
    }
}
