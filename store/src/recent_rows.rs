//! A cache of rows that were recently read by point lookups, which saves engine reads.
//!
//! Invariants: a row never changes, so a cached copy is always valid, even after a compaction
//! removes the row. The cache holds at most [`BYTES_MAX`] bytes, apart from rows that are being
//! inserted.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;

use crate::types::RowRevision;

/// The maximum total size of the cached rows. *Units*: bytes.
const BYTES_MAX: usize = 40 << 20;
/// The size of the largest row that is cached. Reading a longer row from the engine takes only
/// about as long as sending it. *Units*: bytes.
const ROW_BYTES_MAX: usize = 4 << 10;
/// The number of cache slots, a power of two. Each row can be in one of two slots.
const PLACES: usize = 1 << 17;

type RowSlot = Option<(RowRevision, Bytes)>;

/// A size-bounded cache of encoded rows, keyed by revision.
#[derive(Default)]
pub(crate) struct RecentRows {
    /// The cache slots, allocated when the first row is cached.
    places: OnceLock<Box<[Mutex<RowSlot>]>>,
    bytes: AtomicUsize,
    /// The next slot to evict when the cache exceeds its size limit.
    hand: AtomicUsize,
}

impl RecentRows {
    /// Returns the row if it is cached.
    pub(crate) fn get(&self, at: RowRevision) -> Option<Bytes> {
        let places = self.places.get()?;
        let first = first_place(at);
        [first, first ^ 1].into_iter().find_map(|place| {
            let held = lock(&places[place]);
            held.as_ref().filter(|(held, _)| *held == at).map(|(_, row)| row.clone())
        })
    }

    /// Caches a row, possibly evicting an older row.
    pub(crate) fn keep(&self, at: RowRevision, row: &Bytes) {
        if row.len() > ROW_BYTES_MAX {
            return;
        }
        let places = self.places.get_or_init(|| (0..PLACES).map(|_| Mutex::default()).collect());
        let first = first_place(at);
        let is_free = lock(&places[first]).is_none();
        // Move the first slot's row to the second slot, so that the older of the two rows is
        // evicted.
        if !is_free {
            let moved = lock(&places[first]).take();
            self.put(&places[first ^ 1], moved);
        }
        self.bytes.fetch_add(row.len(), Relaxed);
        self.put(&places[first], Some((at, row.clone())));
        while self.bytes.load(Relaxed) > BYTES_MAX {
            let next = self.hand.fetch_add(1, Relaxed) % PLACES;
            self.put(&places[next], None);
        }
    }

    /// Stores a row whose size is already counted, and subtracts the size of the row that it
    /// replaces.
    fn put(&self, place: &Mutex<RowSlot>, copy: RowSlot) {
        let before = std::mem::replace(&mut *lock(place), copy);
        if let Some((_, row)) = before {
            self.bytes.fetch_sub(row.len(), Relaxed);
        }
    }
}

fn lock(place: &Mutex<RowSlot>) -> MutexGuard<'_, RowSlot> {
    place.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the first candidate slot for a row. The hash spreads consecutive revisions over all
/// slots.
fn first_place(at: RowRevision) -> usize {
    let mixed = (at.main.0 as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)
        ^ u64::from(at.sub).wrapping_mul(0xC2B2_AE3D_27D4_EB4F);
    (mixed.wrapping_mul(0xFF51_AFD7_ED55_8CCD) >> (64 - PLACES.ilog2())) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(number: i64, length: usize) -> Bytes {
        Bytes::from(format!("{number:0length$}"))
    }

    #[test]
    fn what_was_kept_comes_back_and_nothing_else() {
        let rows = RecentRows::default();
        assert_eq!(rows.get(RowRevision::new(1, 0)), None);
        for main in 1..=1000 {
            rows.keep(RowRevision::new(main, 0), &row(main, 300));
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
    fn copies_have_a_bound_and_the_last_ones_stay() {
        let rows = RecentRows::default();
        let length = ROW_BYTES_MAX;
        let count = 2 * (BYTES_MAX / length) as i64;
        for main in 1..=count {
            rows.keep(RowRevision::new(main, 0), &row(main, length));
            assert!(rows.bytes.load(Relaxed) <= BYTES_MAX);
        }
        assert!(rows.bytes.load(Relaxed) > BYTES_MAX / 2);
        assert_eq!(rows.get(RowRevision::new(count, 0)), Some(row(count, length)));
        rows.keep(RowRevision::new(0, 0), &row(0, length + 1));
        assert_eq!(rows.get(RowRevision::new(0, 0)), None, "too long");
    }

    #[test]
    fn counting_stays_right_when_many_threads_read() {
        let rows = RecentRows::default();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    (0..20_000).for_each(|main| {
                        rows.keep(RowRevision::new(main % 5000, 0), &row(main % 5000, 100));
                    });
                });
            }
        });
        let places = rows.places.get().expect("rows were kept");
        let held = places.iter().filter_map(|place| lock(place).as_ref().map(|it| it.1.len()));
        assert_eq!(held.sum::<usize>(), rows.bytes.load(Relaxed));
    }
}
