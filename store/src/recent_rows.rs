//! A cache of rows that were recently read by point lookups, which saves engine reads.
//!
//! Invariants: a row never changes, so a cached copy is always valid, even after a compaction
//! removes the row. The cache holds at most `bytes_max` bytes, apart from rows that are being
//! inserted.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;

use crate::types::RowRevision;

/// The size of the largest row that is cached. Reading a longer row from the engine takes only
/// about as long as sending it. *Units*: bytes.
const ROW_BYTES_MAX: usize = 4 << 10;
/// The number of cached bytes for which there is one slot. Each row can be in one of two slots.
const BYTES_PER_SLOT: usize = 320;

type RowSlot = Option<(RowRevision, Bytes)>;

/// A size-bounded cache of encoded rows, keyed by revision.
#[derive(Default)]
pub(crate) struct RecentRows {
    bytes_max: usize,
    /// The cache slots, allocated when the first row is cached.
    slots: OnceLock<Box<[Mutex<RowSlot>]>>,
    bytes: AtomicUsize,
    /// The next slot to evict when the cache exceeds its size limit.
    hand: AtomicUsize,
}

impl RecentRows {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Returns the row if it is cached.
    pub(crate) fn get(&self, at: RowRevision) -> Option<Bytes> {
        let slots = self.slots.get()?;
        let first = first_slot(at, slots.len());
        [first, first ^ 1].into_iter().find_map(|slot| {
            let held = lock(&slots[slot]);
            held.as_ref().filter(|(held, _)| *held == at).map(|(_, row)| row.clone())
        })
    }

    /// Caches a row, possibly evicting an older row.
    pub(crate) fn insert(&self, at: RowRevision, row: &Bytes) {
        if row.len() > ROW_BYTES_MAX {
            return;
        }
        let count = (self.bytes_max / BYTES_PER_SLOT).max(2).next_power_of_two();
        let slots = self.slots.get_or_init(|| (0..count).map(|_| Mutex::default()).collect());
        let first = first_slot(at, slots.len());
        let is_free = lock(&slots[first]).is_none();
        // Move the first slot's row to the second slot, so that the older of the two rows is
        // evicted.
        if !is_free {
            let moved = lock(&slots[first]).take();
            self.put(&slots[first ^ 1], moved);
        }
        self.bytes.fetch_add(row.len(), Relaxed);
        self.put(&slots[first], Some((at, row.clone())));
        while self.bytes.load(Relaxed) > self.bytes_max {
            let next = self.hand.fetch_add(1, Relaxed) % slots.len();
            self.put(&slots[next], None);
        }
    }

    /// Stores a row whose size is already counted, and subtracts the size of the row that it
    /// replaces.
    fn put(&self, slot: &Mutex<RowSlot>, copy: RowSlot) {
        let before = std::mem::replace(&mut *lock(slot), copy);
        if let Some((_, row)) = before {
            self.bytes.fetch_sub(row.len(), Relaxed);
        }
    }
}

fn lock(slot: &Mutex<RowSlot>) -> MutexGuard<'_, RowSlot> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the first candidate slot for a row. The hash spreads consecutive revisions over all
/// slots.
fn first_slot(at: RowRevision, slots: usize) -> usize {
    let mixed = (at.main.0 as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
        ^ u64::from(at.sub).wrapping_mul(0xC2B2_AE3D_27D4_EB4F);
    (mixed.wrapping_mul(0xFF51_AFD7_ED55_8CCD) >> (64 - slots.ilog2())) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 40 << 20;

    fn row(number: i64, length: usize) -> Bytes {
        Bytes::from(format!("{number:0length$}"))
    }

    #[test]
    fn cache_returns_only_rows_that_were_inserted() {
        let rows = RecentRows::new(BYTES_MAX);
        assert_eq!(rows.get(RowRevision::new(1, 0)), None);
        for main in 1..=1000 {
            rows.insert(RowRevision::new(main, 0), &row(main, 300));
        }
        let found = (1..=1000).filter(|main| {
            let found = rows.get(RowRevision::new(*main, 0));
            assert!(found.as_ref().is_none_or(|found| *found == row(*main, 300)));
            found.is_some()
        });
        assert!(found.count() > 990);
        assert_eq!(rows.get(RowRevision::new(1, 1)), None);
    }

    #[test]
    fn cache_size_is_bounded_and_the_newest_row_is_kept() {
        let rows = RecentRows::new(BYTES_MAX);
        let length = ROW_BYTES_MAX;
        let count = 2 * (BYTES_MAX / length) as i64;
        for main in 1..=count {
            rows.insert(RowRevision::new(main, 0), &row(main, length));
            assert!(rows.bytes.load(Relaxed) <= BYTES_MAX);
        }
        assert!(rows.bytes.load(Relaxed) > BYTES_MAX / 2);
        assert_eq!(rows.get(RowRevision::new(count, 0)), Some(row(count, length)));
        rows.insert(RowRevision::new(0, 0), &row(0, length + 1));
        assert_eq!(rows.get(RowRevision::new(0, 0)), None, "too long");
    }

    #[test]
    fn byte_count_stays_accurate_under_concurrent_inserts() {
        let rows = RecentRows::new(BYTES_MAX);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    (0..20_000).for_each(|main| {
                        rows.insert(RowRevision::new(main % 5000, 0), &row(main % 5000, 100));
                    });
                });
            }
        });
        let slots = rows.slots.get().expect("rows were kept");
        let held = slots.iter().filter_map(|slot| lock(slot).as_ref().map(|it| it.1.len()));
        assert_eq!(held.sum::<usize>(), rows.bytes.load(Relaxed));
    }
}
