//! Sums load from several sources into the response that clients get.

use std::cmp::Reverse;

use proto::admin::{LoadResponse, LoadRow, LoadTable, SlowRequest};

use crate::SLOWEST_MAX;
use crate::table::{Usage, UsageTable};

const REPORTED_ROWS_MAX: usize = 100;

/// Returns the sum of the reports of several servers.
pub fn merge(reports: impl IntoIterator<Item = LoadResponse>) -> LoadResponse {
    let (mut tables, mut slowest) = (Vec::<(String, UsageTable)>::new(), Vec::new());
    for report in reports {
        slowest.extend(report.slowest);
        for LoadTable { by, rows } in report.tables {
            let at = tables.iter().position(|(known, _)| *known == by).unwrap_or_else(|| {
                tables.push((by, UsageTable::default()));
                tables.len() - 1
            });
            rows.iter().for_each(|row| tables[at].1.add(&row.name, usage_of(row)));
        }
    }
    build(tables, 1.0, slowest)
}

/// Builds a report from the load during some minutes.
pub(crate) fn build(
    tables: Vec<(String, UsageTable)>,
    minutes: f64,
    mut slowest: Vec<SlowRequest>,
) -> LoadResponse {
    let rate = |amount: u64| (amount as f64 / minutes).round() as u64;
    let row = |(name, usage): (Box<[u8]>, Usage)| LoadRow {
        name: name.into(),
        calls_per_minute: rate(usage.calls),
        received_bytes_per_minute: rate(usage.received_bytes),
        sent_bytes_per_minute: rate(usage.sent_bytes),
        time_us_per_minute: rate(usage.time_us),
        watch_streams: usage.watch_streams,
        watch_lag_ms: usage.watch_lag_ms,
    };
    let tables = tables.into_iter().map(|(by, mut table)| {
        let rows = table.take_heaviest(REPORTED_ROWS_MAX).into_iter().map(row).collect();
        LoadTable { by, rows }
    });
    slowest.sort_by_key(|request| Reverse(request.duration_us));
    slowest.truncate(SLOWEST_MAX);
    LoadResponse { tables: tables.collect(), slowest, missing_members: Vec::new() }
}

fn usage_of(row: &LoadRow) -> Usage {
    Usage {
        calls: row.calls_per_minute,
        received_bytes: row.received_bytes_per_minute,
        sent_bytes: row.sent_bytes_per_minute,
        time_us: row.time_us_per_minute,
        watch_streams: row.watch_streams,
        watch_lag_ms: row.watch_lag_ms,
    }
}
