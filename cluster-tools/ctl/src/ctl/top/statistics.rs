//! The statistics that `top` displays, computed from two consecutive samples.
//!
//! Must not know: terminals.

use super::super::endpoint::role;
use super::super::observe::{self, Sample, ScrapedMetrics, count_voters};
use super::super::show::units::bytes;
use super::super::show::{Doc, MapBuilder, Table};

/// The statistics of one member, shown as one row of `top`.
#[derive(Debug)]
pub(super) struct MemberRow {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) role: &'static str,
    /// The error from querying the member. If it is set, the statistics are unavailable.
    pub(super) error: Option<String>,
    pub(super) latency_ms: Option<f64>,
    pub(super) term: u64,
    pub(super) index: u64,
    /// The number of entries that the most advanced member has and this member has not applied.
    pub(super) lag: u64,
    pub(super) puts_per_s: Option<f64>,
    pub(super) reads_per_s: Option<f64>,
    pub(super) txns_per_s: Option<f64>,
    pub(super) sync_p99_ms: Option<f64>,
    pub(super) db_bytes: u64,
    pub(super) db_in_use_bytes: u64,
    pub(super) quota_bytes: u64,
    quota_used_bytes: u64,
}

/// The statistics of the whole cluster for one refresh of `top`.
#[derive(Debug)]
pub(super) struct TopStats {
    pub(super) rows: Vec<MemberRow>,
    notes: Vec<String>,
    /// The warnings to show on a terminal. Alarms come first, one line per type with the members'
    /// names.
    pub(super) warnings: Vec<String>,
    cluster: u64,
    revision: i64,
    voters: (usize, usize, usize),
}

impl TopStats {
    /// Computes the statistics from the current samples. Rates also need the previous samples.
    pub(super) fn from_samples(
        before: Option<&[Sample]>,
        now: &[Sample],
        mut notes: Vec<String>,
    ) -> Self {
        let statuses = || now.iter().filter_map(|sample| sample.status.as_ref().ok());
        let newest = statuses().map(|status| status.raft_index).max().unwrap_or(0);
        let headers = || statuses().filter_map(|status| status.header.as_ref());
        let warnings = warnings(now, &notes);
        notes.extend(
            observe::alarms(now).iter().map(|(kind, id)| format!("ALARM {kind} of {id:x}")),
        );
        notes.extend(statuses().flat_map(|status| status.errors.clone()));
        notes.sort();
        notes.dedup();
        Self {
            rows: now.iter().map(|sample| row(before, sample, newest)).collect(),
            notes,
            warnings,
            cluster: headers().map(|header| header.cluster_id).next().unwrap_or(0),
            revision: headers().map(|header| header.revision).max().unwrap_or(0),
            voters: count_voters(now),
        }
    }

    /// Returns two summary lines: the cluster's ID and revision, and the state of its quorum.
    pub(super) fn summary(&self) -> [String; 2] {
        let (all, healthy, quorum) = self.voters;
        let margin = match healthy.checked_sub(quorum) {
            None => "NO QUORUM".to_owned(),
            Some(margin) => format!("can lose {margin}"),
        };
        [
            format!("cluster {:x}  revision {}", self.cluster, self.revision),
            format!("{healthy} of {all} voters healthy, quorum {quorum}, {margin}"),
        ]
    }

    /// Returns the summary and the notes as one line.
    pub(super) fn headline(&self) -> String {
        let notes =
            if self.notes.is_empty() { "no alarms".to_owned() } else { self.notes.join("; ") };
        format!("{}  {notes}", self.summary().join("  "))
    }

    /// Returns one line with the error for each member that is down.
    pub(super) fn reasons(&self) -> Vec<String> {
        let reason = |row: &MemberRow| Some(format!("{}: {}", row.name, row.error.as_ref()?));
        self.rows.iter().filter_map(reason).collect()
    }

    /// Returns the members' statistics as a text table.
    pub(super) fn table(&self) -> Table {
        let mut table = Table::new(&HEADERS);
        self.rows.iter().for_each(|row| table.row(row.cells()));
        table
    }

    /// Returns the statistics as a document, with the units in the field names.
    pub(super) fn document(&self) -> Doc {
        let (all, healthy, quorum) = self.voters;
        MapBuilder::new()
            .with("cluster_id", format!("{:x}", self.cluster))
            .with("revision", self.revision)
            .with("voters", all)
            .with("voters_answering", healthy)
            .with("quorum", quorum)
            .with("notes", self.notes.as_slice())
            .with("members", Doc::list(&self.rows, MemberRow::document))
            .into()
    }
}

/// The column headers of `top`.
pub(super) const HEADERS: [&str; 13] = [
    "MEMBER", "ID", "ROLE", "LATENCY", "TERM", "INDEX", "LAG", "PUT/S", "READ/S", "TXN/S",
    "SYNC P99", "DB SIZE", "QUOTA",
];

impl MemberRow {
    /// Returns the row's cells, in the order of the column headers.
    pub(super) fn cells(&self) -> Vec<String> {
        if self.error.is_some() {
            return vec![self.name.clone(), self.id.clone(), "DOWN".to_owned()];
        }
        let format_number = |value: Option<f64>, unit: &str| match value {
            Some(value) if value >= 100.0 => format!("{value:.0}{unit}"),
            Some(value) => format!("{value:.1}{unit}"),
            None => "-".to_owned(),
        };
        let quota = match self.quota_used_bytes.saturating_mul(100).checked_div(self.quota_bytes) {
            Some(percent) => format!("{percent} % of {}", bytes(self.quota_bytes)),
            None => "-".to_owned(),
        };
        vec![
            self.name.clone(),
            self.id.clone(),
            self.role.to_owned(),
            format_number(self.latency_ms, " ms"),
            self.term.to_string(),
            self.index.to_string(),
            self.lag.to_string(),
            format_number(self.puts_per_s, ""),
            format_number(self.reads_per_s, ""),
            format_number(self.txns_per_s, ""),
            format_number(self.sync_p99_ms, " ms"),
            bytes(self.db_bytes),
            quota,
        ]
    }

    fn document(&self) -> Doc {
        let object = MapBuilder::new().with("name", &self.name).with("id", &self.id);
        if let Some(error) = &self.error {
            return object.with("role", "down").with("error", error).into();
        }
        object
            .with("role", self.role)
            .with("latency_ms", self.latency_ms)
            .with("raft_term", self.term)
            .with("raft_index", self.index)
            .with("lag_entries", self.lag)
            .with("puts_per_s", self.puts_per_s)
            .with("reads_per_s", self.reads_per_s)
            .with("txns_per_s", self.txns_per_s)
            .with("disk_sync_p99_ms", self.sync_p99_ms)
            .with("db_size_bytes", self.db_bytes)
            .with("db_in_use_bytes", self.db_in_use_bytes)
            .with("quota_bytes", self.quota_bytes)
            .into()
    }
}

fn warnings(samples: &[Sample], notes: &[String]) -> Vec<String> {
    let alarms = observe::alarms(samples);
    let kinds = alarms.chunk_by(|one, other| one.0 == other.0).map(|alarms| {
        let names: Vec<_> = alarms.iter().map(|(_, id)| observe::name_of(samples, *id)).collect();
        format!("ALARM {} of {}", alarms[0].0, names.join(", "))
    });
    let errors = samples.iter().flat_map(|sample| {
        let errors = sample.status.iter().flat_map(|status| &status.errors);
        let others = errors.filter(|error| observe::parse_alarm(error).is_none());
        others.map(move |error| format!("{}: {error}", sample.name()))
    });
    kinds.chain(notes.iter().cloned()).chain(errors).collect()
}

fn row(before: Option<&[Sample]>, now: &Sample, newest: u64) -> MemberRow {
    let status = now.status.as_ref().cloned().unwrap_or_default();
    let id = now.id().unwrap_or(0);
    let rate = |name: &str| rate(before, now, name);
    let size = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
    MemberRow {
        name: now.name(),
        id: format!("{id:x}"),
        role: role(&status),
        error: now.status.as_ref().err().map(ToString::to_string),
        latency_ms: now.status.is_ok().then_some(now.took.as_secs_f64() * 1000.0),
        term: status.raft_term,
        index: status.raft_index,
        lag: newest.saturating_sub(status.raft_applied_index),
        puts_per_s: rate("etcd_mvcc_put_total"),
        reads_per_s: rate("etcd_mvcc_range_total"),
        txns_per_s: rate("etcd_mvcc_txn_total"),
        sync_p99_ms: now.metrics.as_ref().and_then(sync_p99_ms),
        db_bytes: size(status.db_size),
        db_in_use_bytes: size(status.db_size_in_use),
        quota_bytes: size(status.db_size_quota),
        quota_used_bytes: now.quota_used(),
    }
}

/// Returns the 99th percentile of the WAL fsync duration since the member started, in milliseconds.
fn sync_p99_ms(metrics: &ScrapedMetrics) -> Option<f64> {
    let seconds = metrics.quantile("etcd_disk_wal_fsync_duration_seconds", 0.99)?;
    seconds.is_finite().then_some(seconds * 1000.0)
}

fn rate(before: Option<&[Sample]>, now: &Sample, name: &str) -> Option<f64> {
    let endpoint = &now.target.endpoint;
    let before = before?.iter().find(|sample| sample.target.endpoint == *endpoint)?;
    let (then, later) = (before.metrics.as_ref()?.sum(name)?, now.metrics.as_ref()?.sum(name)?);
    let elapsed_s = now.at.duration_since(before.at).as_secs_f64();
    // If the counter decreased, the member has restarted and there is no valid rate.
    (elapsed_s > 0.0 && later >= then).then(|| (later - then) / elapsed_s)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use proto::etcdserverpb::{ResponseHeader, StatusResponse};

    use super::super::super::observe::{ObservedTarget, Sample, ScrapedMetrics};
    use super::TopStats;

    fn sample(at: Instant, puts: u64, applied: u64) -> Sample {
        let header = ResponseHeader { cluster_id: 1, member_id: 7, revision: 9, raft_term: 2 };
        let status = StatusResponse {
            header: Some(header),
            leader: 7,
            raft_index: 100,
            raft_applied_index: applied,
            db_size: 50,
            db_size_quota: 100,
            ..Default::default()
        };
        Sample {
            target: ObservedTarget { member: None, endpoint: Some("a:1".into()) },
            at,
            took: Duration::from_millis(2),
            status: Ok(status),
            metrics: Some(ScrapedMetrics::parse(&format!("etcd_mvcc_put_total {puts}\n"))),
            clock_ahead_s: None,
        }
    }

    #[test]
    fn rates_are_computed_from_the_difference_between_two_samples() {
        let began = Instant::now();
        let before = [sample(began, 10, 100)];
        let now = [sample(began + Duration::from_secs(2), 30, 97)];
        let stats = TopStats::from_samples(Some(&before), &now, Vec::new());
        assert_eq!(stats.rows[0].puts_per_s, Some(10.0));
        assert_eq!(stats.rows[0].lag, 3);
        assert_eq!(stats.rows[0].role, "leader");
        assert!(stats.headline().contains("1 of 1 voters healthy, quorum 1, can lose 0"));
        let restarted = [sample(began + Duration::from_secs(4), 1, 100)];
        assert_eq!(
            TopStats::from_samples(Some(&now), &restarted, Vec::new()).rows[0].puts_per_s,
            None
        );
    }

    #[test]
    fn down_member_is_listed_with_its_error() {
        let down = Sample {
            status: Err(crate::ToolError::Unhealthy("refused".into()).into()),
            metrics: None,
            ..sample(Instant::now(), 0, 0)
        };
        let stats = TopStats::from_samples(None, &[down], vec!["ALARM NOSPACE of 7".into()]);
        assert!(stats.table().text("").contains("DOWN"));
        assert_eq!(stats.reasons(), ["a:1: refused"]);
        assert!(stats.headline().contains("NO QUORUM") && stats.headline().contains("NOSPACE"));
    }
}
