//! A table that keeps the heaviest of any number of names.
//!
//! When the table is full, its lighter rows are added to the row [`OTHERS`]. A name that causes
//! more than about one percent of the load therefore stays, and the totals are always exact.

use std::collections::HashMap;

use foldhash::fast::RandomState;

/// The name of the row with the load of all names that have no row of their own.
pub(crate) const OTHERS: &[u8] = b"(others)";
pub(crate) const ROWS_MAX: usize = 1024;
pub(crate) const NAME_BYTES_MAX: usize = 192;

/// An amount of load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of calls.
    pub calls: u64,
    /// The size of the requests.
    pub received_bytes: u64,
    /// The size of the responses.
    pub sent_bytes: u64,
    /// The duration of the calls.
    pub time_us: u64,
    /// The number of open watch streams.
    pub watch_streams: u64,
    /// The lag of the watch stream that is furthest behind.
    pub watch_lag_ms: u64,
}

impl Usage {
    fn add(&mut self, more: Self) {
        self.calls += more.calls;
        self.received_bytes += more.received_bytes;
        self.sent_bytes += more.sent_bytes;
        self.time_us += more.time_us;
        self.watch_streams += more.watch_streams;
        self.watch_lag_ms = self.watch_lag_ms.max(more.watch_lag_ms);
    }

    /// Returns the sum of the shares in each kind of load. A few idle watches weigh little.
    fn weight(&self, total: &Self) -> f64 {
        let share = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
        share(self.calls, total.calls)
            + share(self.received_bytes + self.sent_bytes, total.received_bytes + total.sent_bytes)
            + share(self.time_us, total.time_us)
            + share(self.watch_streams, total.watch_streams.max(1000))
            + share(self.watch_lag_ms, total.watch_lag_ms.max(10_000))
    }
}

type WeightedRow = (f64, (Box<[u8]>, Usage));

#[derive(Clone, Debug, Default)]
pub(crate) struct UsageTable {
    pub(crate) rows: HashMap<Box<[u8]>, Usage, RandomState>,
}

impl UsageTable {
    /// Adds load to a name. An empty name is not counted.
    pub(crate) fn add(&mut self, name: &[u8], usage: Usage) {
        if name.is_empty() {
            return;
        }
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        if let Some(row) = self.rows.get_mut(name) {
            return row.add(usage);
        }
        self.rows.insert(name.into(), usage);
        if self.rows.len() >= ROWS_MAX {
            let kept = self.take_heaviest(ROWS_MAX / 4);
            self.rows.extend(kept);
        }
    }

    /// Empties the table. Returns the `count` heaviest rows in order, and then the sum of the rest.
    pub(crate) fn take_heaviest(&mut self, count: usize) -> Vec<(Box<[u8]>, Usage)> {
        let mut total = Usage::default();
        self.rows.values().for_each(|row| total.add(*row));
        let heavier_first =
            |a: &WeightedRow, b: &WeightedRow| b.0.total_cmp(&a.0).then_with(|| a.1.0.cmp(&b.1.0));
        let mut others = self.rows.remove(OTHERS);
        let mut rows = Vec::from_iter(self.rows.drain().map(|row| (row.1.weight(&total), row)));
        if count < rows.len() {
            rows.select_nth_unstable_by(count, heavier_first);
            for (_, (_, light)) in rows.drain(count..) {
                others.get_or_insert_default().add(light);
            }
        }
        rows.sort_unstable_by(heavier_first);
        rows.into_iter().map(|(_, row)| row).chain(others.map(|sum| (OTHERS.into(), sum))).collect()
    }
}
