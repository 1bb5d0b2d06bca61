//! Many rows at once: those that lie together are read in one go, the others one by one.
//!
//! A list names its rows in the order of keys, the engine keeps them in the order of changes. Keys
//! that were written together lie together, and so do all rows of a list of everything.
//!
//! Invariant: a run reads at most [`PASSED_MAX`] rows for each that it finds, whatever a
//! transaction wrote between them.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use crate::engine::{Direction, Engine, ReadJob, Space};
use crate::error::StorageError;
use crate::format::layout::put_name;
use crate::limits::FETCH_ROWS_MAX;
use crate::types::RowRevision;

/// Rows with no more revisions than this between them belong to one run.
const GAP_MAX: i64 = 4;
/// A run of fewer rows is not worth an iterator.
const RUN_ROWS_MIN: usize = 8;
/// Rows that a run may pass over for each that it finds.
const PASSED_MAX: usize = 4;

/// Rows that are worth a thread of their own.
const SHARE_ROWS_MIN: usize = 16 << 10;
/// Threads that read for one answer; other answers are read at the same time.
const READERS_MAX: usize = 2;

/// *Units*: bytes; rows of a run share buffers of this size.
const BUFFER_BYTES: usize = 64 << 10;

/// A row that is wanted, and its place in the answer.
type WantedRow = (RowRevision, usize);

/// The encoded `KeyValue`s of these puts, in their order; `None` where there is no such row.
pub(crate) fn rows(
    engine: &dyn Engine,
    wanted: &[RowRevision],
) -> Result<Vec<Option<Bytes>>, StorageError> {
    let mut places: Vec<WantedRow> = wanted.iter().copied().zip(0..).collect();
    // Keys that a client wrote one after the other are sorted already, so there are some long runs.
    places.sort();
    let readers = (places.len() / SHARE_ROWS_MIN).clamp(1, READERS_MAX);
    let shares: Vec<_> = places.chunks(places.len().div_ceil(readers).max(1)).collect();
    let mut found = vec![None; wanted.len()];
    for (share, rows) in shares.iter().zip(read_shares(engine, &shares)?) {
        for ((_, place), row) in share.iter().zip(rows) {
            found[*place] = row;
        }
    }
    Ok(found)
}

/// Reads all shares, at the same time if the engine has threads for it.
fn read_shares(
    engine: &dyn Engine,
    shares: &[&[WantedRow]],
) -> Result<Vec<Vec<Option<Bytes>>>, StorageError> {
    let mut read: Vec<_> = shares.iter().map(|_| None).collect();
    if shares.len() > 1 {
        let one = |(share, read): (&&[WantedRow], &mut Option<_>)| {
            *read = Some(read_share(engine, share))
        };
        let readings = shares.iter().zip(&mut read);
        engine.read_at_once(readings.map(|it| Box::new(move || one(it)) as ReadJob<'_>).collect());
    }
    let rest = |(share, read): (&&[WantedRow], Option<_>)| {
        read.unwrap_or_else(|| read_share(engine, share))
    };
    shares.iter().zip(read).map(rest).collect()
}

/// The rows of places that are sorted by revision, in their order.
fn read_share(
    engine: &dyn Engine,
    places: &[WantedRow],
) -> Result<Vec<Option<Bytes>>, StorageError> {
    let mut found = vec![None; places.len()];
    let mut start = 0;
    for run in places.chunk_by(|one, next| lie_together(one.0, next.0)) {
        let end = start + run.len();
        if run.len() >= RUN_ROWS_MIN {
            read_run(engine, run, &mut found[start..end])?;
        }
        start = end;
    }
    let missing: Vec<usize> = (0..places.len()).filter(|at| found[*at].is_none()).collect();
    for missing in missing.chunks(FETCH_ROWS_MAX) {
        let names: Vec<_> = missing.iter().map(|at| put_name(places[*at].0)).collect();
        let names: Vec<&[u8]> = names.iter().map(|name| name.as_slice()).collect();
        for (at, row) in missing.iter().zip(engine.multi_get(Space::KeyValues, &names)?) {
            found[*at] = row;
        }
    }
    Ok(found)
}

fn lie_together(one: RowRevision, next: RowRevision) -> bool {
    next.main.0 - one.main.0 <= GAP_MAX
}

/// Fills in the rows of a run, as far as it is dense.
fn read_run(
    engine: &dyn Engine,
    run: &[WantedRow],
    found: &mut [Option<Bytes>],
) -> Result<(), StorageError> {
    let (Some((first, _)), Some((last, _))) = (run.first(), run.last()) else { return Ok(()) };
    // The smallest name above the last one's.
    let to = [&put_name(*last)[..], &[0]].concat();
    let mut rest = run.iter().zip(found).peekable();
    let mut may_pass = PASSED_MAX;
    let mut buffer = BytesMut::new();
    let visit = &mut |name: &[u8], row: &[u8]| {
        // A row that is gone is passed by.
        while rest.next_if(|((at, _), _)| put_name(*at)[..] < *name).is_some() {}
        match rest.next_if(|((at, _), _)| put_name(*at)[..] == *name) {
            Some((_, found)) => {
                *found = Some(copied(&mut buffer, row));
                may_pass += PASSED_MAX;
            }
            None if may_pass == 0 => return ControlFlow::Break(()),
            None => may_pass -= 1,
        }
        ControlFlow::Continue(())
    };
    engine.scan(Space::KeyValues, &put_name(*first), Some(&to), Direction::Ascending, visit)
}

/// Copies a row into the buffer, or into a new buffer if that is full. A buffer is freed only when
/// its last row is dropped, so callers must not keep a row for long.
fn copied(buffer: &mut BytesMut, row: &[u8]) -> Bytes {
    if row.len() > BUFFER_BYTES / 4 {
        return Bytes::copy_from_slice(row);
    }
    if buffer.capacity() < row.len() {
        *buffer = BytesMut::with_capacity(BUFFER_BYTES);
    }
    buffer.extend_from_slice(row);
    buffer.split().freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Memory, WriteBatch};

    /// Puts at revisions 1 to 1000, each tenth with 100 changes.
    fn engine() -> Memory {
        let engine = Memory::default();
        let mut batch = WriteBatch::default();
        for at in all() {
            batch.put(Space::KeyValues, put_name(at).to_vec(), at.to_string());
        }
        engine.write(batch).expect("writes");
        engine
    }

    fn all() -> impl Iterator<Item = RowRevision> {
        (1..=1000).flat_map(|main| {
            let changes = if main % 10 == 0 { 100 } else { 1 };
            (0..changes).map(move |sub| RowRevision::new(main, sub))
        })
    }

    fn check(wanted: &[RowRevision]) {
        let found = rows(&engine(), wanted).expect("reads");
        let there = |at: &RowRevision| all().any(|other| other == *at);
        let right = wanted.iter().map(|at| there(at).then(|| Bytes::from(at.to_string())));
        assert_eq!(found, right.collect::<Vec<_>>());
    }

    #[test]
    fn rows_come_in_the_order_asked_for_however_they_lie() {
        let dense: Vec<_> = all().take(500).collect();
        let mixed: Vec<_> = (0..500).map(|number| dense[number * 7 % 500]).collect();
        let far_apart: Vec<_> = (0..100).rev().map(|n| RowRevision::new(n * 10 + 1, 0)).collect();
        let beside_many: Vec<_> = (1..=1000).map(|main| RowRevision::new(main, 0)).collect();
        for wanted in [&dense, &mixed, &far_apart, &beside_many, &Vec::new()] {
            check(wanted);
        }
    }

    #[test]
    fn rows_that_are_gone_are_none_and_hide_no_other() {
        let with_gaps = (990..1010).map(|main| RowRevision::new(main, main as u32 % 3));
        check(&with_gaps.collect::<Vec<_>>());
    }

    #[test]
    fn rows_that_several_threads_read_come_in_the_order_asked_for() {
        let count = (SHARE_ROWS_MIN * READERS_MAX) as i64 + 1;
        let engine = Memory::default();
        let mut batch = WriteBatch::default();
        for main in (1..=count).filter(|main| main % 100 != 0) {
            let at = RowRevision::new(main, 0);
            batch.put(Space::KeyValues, put_name(at).to_vec(), at.to_string());
        }
        engine.write(batch).expect("writes");
        let wanted: Vec<_> = (1..=count).rev().map(|main| RowRevision::new(main, 0)).collect();
        let found = rows(&engine, &wanted).expect("reads");
        for (at, row) in wanted.iter().zip(found) {
            assert_eq!(row, (at.main.0 % 100 != 0).then(|| Bytes::from(at.to_string())), "{at}");
        }
    }
}
