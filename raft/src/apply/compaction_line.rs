//! Logs a finished compaction with etcd's message and field order, because operators build graphs
//! from that line.

use std::time::Duration;

use store::{Reader, Revision};
use tokio::time::Instant;

/// The statistics of a running compaction, for its log line.
#[derive(Debug, Default)]
pub(crate) struct CompactionLine {
    /// The start time of the compaction's first step, by the runtime's clock.
    began: Option<Instant>,
    rows: usize,
}

impl CompactionLine {
    /// Records a compaction step that started at `began` and removed `rows` rows.
    pub(crate) fn step(&mut self, began: Instant, rows: usize) {
        self.began.get_or_insert(began);
        self.rows += rows;
    }

    /// Logs the finished compaction and resets the statistics.
    pub(crate) fn finish(&mut self, revision: Revision, reader: &Reader) {
        let Self { began, rows } = std::mem::take(self);
        let took = began.map_or(Duration::ZERO, |began| began.elapsed());
        let sizes = reader.sizes();
        // A compaction that resumes after a restart has no remembered hash.
        let hash = reader.remembered_hash(revision).map_or(0, |hash| hash.hash);
        tracing::info!(
            "compact-revision" = revision.0,
            took = ?took,
            "number-of-keys-compacted" = rows,
            hash,
            "current-db-size-bytes" = sizes.total_bytes,
            "current-db-size" = format_bytes(sizes.total_bytes),
            "current-db-size-in-use-bytes" = sizes.in_use_bytes,
            "current-db-size-in-use" = format_bytes(sizes.in_use_bytes),
            "finished scheduled compaction"
        );
    }
}

/// Formats a byte count with decimal units, such as `20 kB` or `2.1 GB`.
fn format_bytes(bytes: u64) -> String {
    let (mut size, mut unit) = (bytes as f64, 0);
    const UNITS: [&str; 6] = ["B", "kB", "MB", "GB", "TB", "PB"];
    while size >= 1000.0 && unit + 1 < UNITS.len() {
        (size, unit) = (size / 1000.0, unit + 1);
    }
    let tenths = (size * 10.0).round() / 10.0;
    match unit {
        1.. if tenths < 10.0 => format!("{tenths:.1} {}", UNITS[unit]),
        unit => format!("{tenths:.0} {}", UNITS[unit]),
    }
}

#[cfg(test)]
mod tests {
    use super::format_bytes;

    #[test]
    fn sizes_are_written_as_etcd_writes_them() {
        let rows = [
            (0, "0 B"),
            (999, "999 B"),
            (1500, "1.5 kB"),
            (20_480, "20 kB"),
            (2_147_483_648, "2.1 GB"),
        ];
        for (bytes, text) in rows {
            assert_eq!(format_bytes(bytes), text);
        }
    }
}
