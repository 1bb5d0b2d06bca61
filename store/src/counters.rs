//! Counts the operations of this process, for metrics. The counts are not part of the replicated
//! state.
//!
//! Compat: etcd counts operations, not keys. Each comparison and each read of previous values
//! counts as a range. Any read or write with several operations counts as a transaction, and the
//! comparisons of a writing transaction count as a separate read.

use std::sync::atomic::{AtomicU64, Ordering};

use proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

/// Counts of store operations, by type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperationCounts {
    /// The number of reads of a key or a range.
    pub ranges: u64,
    /// The number of puts.
    pub puts: u64,
    /// The number of deletions of a key or a range.
    pub deletes: u64,
    /// The number of reads or writes that consisted of several operations.
    pub txns: u64,
    /// The total size of the keys and values that were put. *Units*: bytes.
    pub put_bytes: u64,
    /// The number of rows removed by compaction.
    pub compacted_rows: u64,
}

impl OperationCounts {
    pub(crate) fn from_ranges(ranges: u64) -> Self {
        Self { ranges, ..Self::default() }
    }

    pub(crate) fn and_put(mut self, put: &PutRequest) -> Self {
        self.puts += 1;
        self.ranges += u64::from(put.prev_kv || put.ignore_value || put.ignore_lease);
        self.put_bytes += (put.key.len() + put.value.len()) as u64;
        self
    }

    pub(crate) fn and_delete(mut self, delete: &DeleteRangeRequest) -> Self {
        self.deletes += 1;
        self.ranges += u64::from(delete.prev_kv);
        self
    }
}

/// The total operation counts since the store was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters([AtomicU64; 6]);

impl Counters {
    /// Adds the operations of one read or one write.
    pub(crate) fn add(&self, counts: OperationCounts) {
        let OperationCounts { ranges, puts, deletes, put_bytes, compacted_rows, .. } = counts;
        let txns = u64::from(ranges + puts + deletes > 1);
        let counts = [ranges, puts, deletes, txns, put_bytes, compacted_rows];
        for (total, count) in self.0.iter().zip(counts).filter(|(_, count)| *count > 0) {
            total.fetch_add(count, Ordering::Relaxed);
        }
    }

    pub(crate) fn totals(&self) -> OperationCounts {
        let [ranges, puts, deletes, txns, put_bytes, compacted_rows] =
            self.0.each_ref().map(|total| total.load(Ordering::Relaxed));
        OperationCounts { ranges, puts, deletes, txns, put_bytes, compacted_rows }
    }
}
