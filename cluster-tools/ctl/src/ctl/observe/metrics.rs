//! A parser for the subset of the Prometheus text format that `top` and `doctor` need.
//!
//! Invariants: malformed lines are skipped; parsing never fails.

use std::collections::BTreeMap;

/// All series from one scrape, indexed by metric name.
#[derive(Debug, Default, serde::Serialize)]
pub(crate) struct ScrapedMetrics {
    series: BTreeMap<String, Vec<Series>>,
}

/// One series of a metric: its labels and its value.
#[derive(Debug, serde::Serialize)]
pub(crate) struct Series {
    /// The unparsed labels, which are the text between the braces.
    labels: String,
    pub(crate) value: f64,
}

impl Series {
    /// Returns the value of a label, which must not contain a comma.
    pub(crate) fn label(&self, name: &str) -> Option<&str> {
        let mut pairs = self.labels.split(',').filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value.trim_matches('"'))
    }
}

impl ScrapedMetrics {
    /// Parses the body of a `/metrics` response.
    pub(crate) fn parse(text: &str) -> Self {
        let mut metrics = Self::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((name, series)) = parse_line(line) else { continue };
            metrics.series.entry(name.to_owned()).or_default().push(series);
        }
        metrics
    }

    /// Returns all series of a metric.
    pub(crate) fn series(&self, name: &str) -> &[Series] {
        self.series.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the value of the series that has this label.
    pub(crate) fn labelled(&self, name: &str, label: &str, value: &str) -> Option<f64> {
        let found = self.series(name).iter().find(|series| series.label(label) == Some(value));
        found.map(|series| series.value)
    }

    /// Returns the sum of all series of a metric, or `None` if the metric is absent.
    pub(crate) fn sum(&self, name: &str) -> Option<f64> {
        self.series.get(name).map(|all| all.iter().map(|series| series.value).sum())
    }

    /// Returns the upper bound of the histogram bucket that contains the quantile `share`, or
    /// `None` if the histogram has no observations.
    pub(crate) fn quantile(&self, name: &str, share: f64) -> Option<f64> {
        let buckets = self.series.get(&format!("{name}_bucket"))?;
        let mut counts: Vec<(f64, f64)> = Vec::new();
        for bucket in buckets {
            let (bound, count) = (bucket.label("le")?.parse::<f64>().ok()?, bucket.value);
            match counts.iter_mut().find(|(other, _)| *other == bound) {
                Some((_, sum)) => *sum += count,
                None => counts.push((bound, count)),
            }
        }
        counts.sort_by(|one, other| one.0.total_cmp(&other.0));
        let total = counts.last().map(|(_, count)| *count).filter(|total| *total > 0.0)?;
        counts.into_iter().find(|(_, count)| *count >= total * share).map(|(bound, _)| bound)
    }
}

/// Parses a line of the form `name{labels} value [time]`.
fn parse_line(line: &str) -> Option<(&str, Series)> {
    let (name, labels, rest) = match line.find('{') {
        Some(open) => {
            let close = line.rfind('}').filter(|close| *close > open)?;
            (&line[..open], &line[open + 1..close], &line[close + 1..])
        }
        None => {
            let (name, rest) = line.split_once(' ')?;
            (name, "", rest)
        }
    };
    let value = rest.split_whitespace().next()?.parse().ok()?;
    Some((name, Series { labels: labels.to_owned(), value }))
}

#[cfg(test)]
mod tests {
    use super::ScrapedMetrics;

    const SCRAPE: &str = "# HELP x y\n\
        etcd_mvcc_put_total 12\n\
        grpc_total{code=\"OK\",m=\"a\"} 3\n\
        grpc_total{code=\"No\",m=\"b\"} 4\n\
        sync_bucket{le=\"0.001\"} 90\n\
        sync_bucket{le=\"0.01\"} 99\n\
        sync_bucket{le=\"+Inf\"} 100\n\
        broken\n\
        worse{ 7\n\
        empty_bucket{le=\"+Inf\"} 0\n";

    #[test]
    fn series_are_summed_over_their_labels() {
        let metrics = ScrapedMetrics::parse(SCRAPE);
        assert_eq!(metrics.sum("etcd_mvcc_put_total"), Some(12.0));
        assert_eq!(metrics.sum("grpc_total"), Some(7.0));
        assert_eq!(metrics.sum("nothing"), None);
    }

    #[test]
    fn histogram_quantile_is_the_upper_bound_of_its_bucket() {
        let metrics = ScrapedMetrics::parse(SCRAPE);
        assert_eq!(metrics.quantile("sync", 0.5), Some(0.001));
        assert_eq!(metrics.quantile("sync", 0.99), Some(0.01));
        assert_eq!(metrics.quantile("sync", 1.0), Some(f64::INFINITY));
        assert_eq!(metrics.quantile("empty", 0.99), None);
    }
}
