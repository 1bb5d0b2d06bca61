//! Families of metrics with labels, and Prometheus' text format.
//!
//! The `prometheus` crate supplies the counters, gauges, histograms and the encoder. Its own
//! vectors are not used: they have no limit, and they identify a series by its concatenated label
//! values, so the policy `ab` with the binding `c` would be counted as the policy `a` with the
//! binding `bc`.
//!
//! Must not know: any single metric.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus::core::Metric;
pub use prometheus::proto::MetricFamily;
use prometheus::proto::MetricType;
pub use prometheus::{Histogram, IntCounter, IntGauge};
use prometheus::{HistogramOpts, Opts, TextEncoder};
use schema::types::Name;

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

impl<const N: usize> Family<Histogram, N> {
    /// Creates a family of histograms. The upper bounds of the buckets must increase.
    pub fn histogram(name: &str, help: &str, labels: [&'static str; N], bounds: &[f64]) -> Self {
        let options = HistogramOpts::new(name, help).buckets(bounds.to_vec());
        Self::new(options, MetricType::HISTOGRAM, Histogram::with_opts, labels)
    }
}

impl<M: Metric, const N: usize> Family<M, N> {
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
        let mut family = MetricFamily::default();
        family.set_name(self.options.fq_name());
        family.set_help(self.options.common_opts.help.clone());
        family.set_field_type(self.metric_type);
        family.set_metric(all.iter().filter(|series| is_shown(series)).map(M::metric).collect());
        family
    }

    /// Returns the current values, or `None` before the first series is created.
    pub fn collect_if_used(&self) -> Option<MetricFamily> {
        Some(self.collect()).filter(|family| !family.get_metric().is_empty())
    }
}

impl<M, const N: usize> std::fmt::Debug for Family<M, N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Family({})", self.options.fq_name())
    }
}

/// Encodes families in version 0.0.4 of Prometheus' text format.
pub fn encode(families: &[MetricFamily]) -> String {
    let mut page = String::new();
    for family in families {
        if family.get_metric().is_empty() {
            // The encoder rejects a family without series, but past releases listed them.
            let (name, help) = (family.name(), family.help());
            let metric_type = format!("{:?}", family.get_field_type()).to_lowercase();
            page += &format!("# HELP {name} {help}\n# TYPE {name} {metric_type}\n");
        } else {
            let encoded = TextEncoder.encode_utf8(std::slice::from_ref(family), &mut page);
            encoded.expect("the family has a name and a series");
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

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
