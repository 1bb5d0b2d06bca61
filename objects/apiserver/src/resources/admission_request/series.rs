//! Counters and one histogram whose labels are the names of webhooks or policies.

use std::collections::BTreeMap;
use std::time::Duration;

/// Names come from configurations: more of them than this are not counted.
const SERIES_MAX: usize = 5_000;

/// See the module's page.
#[derive(Debug, Default)]
pub(crate) struct AdmissionSeries {
    /// Counters, by their names and labels.
    counts: BTreeMap<String, u64>,
    /// The histogram, by its labels.
    durations: BTreeMap<String, Durations>,
}

#[derive(Debug)]
struct Durations {
    /// Upper bounds in seconds, with their counts.
    buckets: Vec<(f64, u64)>,
    count: u64,
    sum: Duration,
}

impl AdmissionSeries {
    /// Adds one to a counter, which is named with its labels.
    pub(crate) fn count(&mut self, name: String) {
        if self.counts.len() < SERIES_MAX || self.counts.contains_key(&name) {
            *self.counts.entry(name).or_default() += 1;
        }
    }

    /// Adds a duration to the histogram.
    pub(crate) fn observe(&mut self, labels: String, bounds_seconds: &[f64], took: Duration) {
        if self.durations.len() >= SERIES_MAX && !self.durations.contains_key(&labels) {
            return;
        }
        let durations = self.durations.entry(labels).or_insert_with(|| Durations {
            buckets: bounds_seconds.iter().map(|bound| (*bound, 0)).collect(),
            count: 0,
            sum: Duration::ZERO,
        });
        durations.count += 1;
        durations.sum += took;
        for (bound, bucket) in &mut durations.buckets {
            *bucket += u64::from(took.as_secs_f64() <= *bound);
        }
    }

    /// Their part of `/metrics`, where the histogram has this name; empty if nothing was counted.
    pub(crate) fn page(&self, name: &str) -> String {
        let (mut page, mut family) = (String::new(), "");
        for (counter, count) in &self.counts {
            let its_family = counter.split('{').next().unwrap_or_default();
            if its_family != family {
                family = its_family;
                page += &format!("# TYPE {family} counter\n");
            }
            page += &format!("{counter} {count}\n");
        }
        if !self.durations.is_empty() {
            page += &format!("# TYPE {name} histogram\n");
        }
        for (labels, Durations { buckets, count, sum }) in &self.durations {
            for (bound, bucket) in buckets {
                page += &format!("{name}_bucket{{{labels},le=\"{bound}\"}} {bucket}\n");
            }
            page += &format!("{name}_bucket{{{labels},le=\"+Inf\"}} {count}\n");
            page += &format!("{name}_sum{{{labels}}} {}\n", sum.as_secs_f64());
            page += &format!("{name}_count{{{labels}}} {count}\n");
        }
        page
    }
}
