//! Writes metrics in Prometheus' text format 0.0.4, which etcd also uses.
//!
//! Invariants: one `# HELP` and `# TYPE` per family, with the family's full name; labels in the
//! order in which they are given; values are plain numbers. Must not know: where a number comes
//! from.

use std::fmt::{Display, Write as _};

use crate::metrics::histogram::HistogramSnapshot;

/// A label's name and value.
pub(super) type Label<'a> = (&'a str, &'a str);

/// A metrics page that is being written.
#[derive(Debug)]
pub(super) struct MetricsPage(String);

impl MetricsPage {
    /// Creates an empty page.
    pub(super) fn new() -> Self {
        MetricsPage(String::with_capacity(256 * 1024))
    }

    /// Returns the text of the finished page.
    pub(super) fn into_text(self) -> String {
        self.0
    }

    /// Writes a gauge without labels.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, help, "gauge").sample("", &[], value);
    }

    /// Writes a counter without labels. By convention, its name ends in `_total`.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, help, "counter").sample("", &[], value);
    }

    /// Writes a histogram without labels.
    pub(super) fn histogram(&mut self, name: &str, help: &str, snapshot: &HistogramSnapshot) {
        self.family(name, help, "histogram").histogram(&[], snapshot);
    }

    /// Starts a metric family. A family without samples is omitted from the page.
    pub(super) fn family<'a>(
        &'a mut self,
        name: &'a str,
        help: &'a str,
        kind: &'a str,
    ) -> Family<'a> {
        Family { page: self, name, help, kind, begun: false }
    }
}

/// A writer for the samples of one metric family.
pub(super) struct Family<'a> {
    page: &'a mut MetricsPage,
    name: &'a str,
    help: &'a str,
    kind: &'a str,
    begun: bool,
}

impl Family<'_> {
    /// Writes one sample. `suffix` is appended to the family's name.
    pub(super) fn sample(&mut self, suffix: &str, labels: &[Label<'_>], value: impl Display) {
        let Family { name, help, kind, .. } = *self;
        let text = &mut self.page.0;
        if !std::mem::replace(&mut self.begun, true) {
            text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        }
        text.push_str(name);
        text.push_str(suffix);
        for (at, (label, value)) in labels.iter().enumerate() {
            text.push(if at == 0 { '{' } else { ',' });
            text.push_str(label);
            text.push_str("=\"");
            escape(value, text);
            text.push('"');
        }
        if !labels.is_empty() {
            text.push('}');
        }
        writeln!(text, " {value}").expect("writing to a String cannot fail");
    }

    /// Writes the buckets, the sum and the count of one histogram.
    pub(super) fn histogram(&mut self, labels: &[Label<'_>], snapshot: &HistogramSnapshot) {
        let mut below = 0;
        for (bound, count) in &snapshot.buckets {
            below += count;
            let bound = match bound {
                Some(bound) => bound.to_string(),
                None => "+Inf".to_owned(),
            };
            let with_bound: Vec<Label<'_>> =
                labels.iter().copied().chain([("le", bound.as_str())]).collect();
            self.sample("_bucket", &with_bound, below);
        }
        self.sample("_sum", labels, snapshot.sum);
        self.sample("_count", labels, below);
    }
}

fn escape(value: &str, text: &mut String) {
    for character in value.chars() {
        match character {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            _ => text.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_families_are_written_in_prometheus_text_format() {
        let mut page = MetricsPage::new();
        page.counter("a_total", "Of a", 3);
        let snapshot = HistogramSnapshot { sum: 1.5, buckets: vec![(Some(0.001), 1), (None, 2)] };
        page.family("b", "Of b", "histogram").histogram(&[("x", "q\"\\\n")], &snapshot);
        page.family("c", "Nothing", "gauge");
        let expected = "# HELP a_total Of a\n# TYPE a_total counter\na_total 3\n\
            # HELP b Of b\n# TYPE b histogram\n\
            b_bucket{x=\"q\\\"\\\\\\n\",le=\"0.001\"} 1\n\
            b_bucket{x=\"q\\\"\\\\\\n\",le=\"+Inf\"} 3\n\
            b_sum{x=\"q\\\"\\\\\\n\"} 1.5\nb_count{x=\"q\\\"\\\\\\n\"} 3\n";
        assert_eq!(page.into_text(), expected);
    }
}
