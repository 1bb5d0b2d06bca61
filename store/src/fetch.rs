//! Fetches many rows at once. Rows that are close together are read with one scan (a run), and the
//! rest by point lookups.
//!
//! A list request needs rows in key order, but the engine stores them in revision order. Keys that
//! were written at about the same time are adjacent, and so are the rows of a list of all keys.
//!
//! Invariant: a run reads at most [`PASSED_MAX`] unwanted rows for each wanted row, however many
//! rows a transaction wrote between them.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use crate::engine::{Direction, Engine, ReadJob, Space};
use crate::error::StorageError;
use crate::format::layout::put_name;
use crate::limits::FETCH_ROWS_MAX;
use crate::types::RowRevision;

/// The largest revision gap between two consecutive rows of the same run.
const GAP_MAX: i64 = 4;
/// The minimum number of rows in a run that justifies creating an iterator.
const RUN_ROWS_MIN: usize = 8;
/// The number of unwanted rows that a run may skip for each wanted row that it finds.
const PASSED_MAX: usize = 4;

/// The minimum number of rows that justifies a separate thread.
const SHARE_ROWS_MIN: usize = 16 << 10;
/// The maximum number of threads that read for one request. It is low because other requests read
/// concurrently.
const READERS_MAX: usize = 2;

/// The size of the buffers that the rows of a run share. *Units*: bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// A row to fetch, and its index in the result.
type WantedRow = (RowRevision, usize);

/// Returns the encoded `KeyValue` of each put in `wanted`, in the same order, or `None` for a
/// missing row.
pub(crate) fn rows(
    engine: &dyn Engine,
    wanted: &[RowRevision],
) -> Result<Vec<Option<Bytes>>, StorageError> {
    let mut places: Vec<WantedRow> = wanted.iter().copied().zip(0..).collect();
    // Keys that a client wrote in sequence are already in revision order, so the input often has
    // long sorted runs.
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

/// Reads all shares of the rows, in parallel if the engine has reader threads.
fn read_shares(
    engine: &dyn Engine,
    shares: &[&[WantedRow]],
) -> Result<Vec<Vec<Option<Bytes>>>, StorageError> {
    let mut read: Vec<_> = shares.iter().map(|_| None).collect();
    if shares.len() > 1 {
        let one = |(share, read): (&&[WantedRow], &mut Option<_>)| {
            *read = Some(read_share(engine, share))
        };
        let jobs = shares.iter().zip(&mut read);
        engine
            .run_parallel_reads(jobs.map(|it| Box::new(move || one(it)) as ReadJob<'_>).collect());
    }
    let rest = |(share, read): (&&[WantedRow], Option<_>)| {
        read.unwrap_or_else(|| read_share(engine, share))
    };
    shares.iter().zip(read).map(rest).collect()
}

/// Reads the rows for `places`, which must be sorted by revision, and returns them in that order.
fn read_share(
    engine: &dyn Engine,
    places: &[WantedRow],
) -> Result<Vec<Option<Bytes>>, StorageError> {
    let mut found = vec![None; places.len()];
    let mut start = 0;
    for run in places.chunk_by(|one, next| belong_to_same_run(one.0, next.0)) {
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

fn belong_to_same_run(one: RowRevision, next: RowRevision) -> bool {
    next.main.0 - one.main.0 <= GAP_MAX
}

/// Reads the rows of a run with one scan, and stops early if too many unwanted rows lie between
/// them.
fn read_run(
    engine: &dyn Engine,
    run: &[WantedRow],
    found: &mut [Option<Bytes>],
) -> Result<(), StorageError> {
    let (Some((first, _)), Some((last, _))) = (run.first(), run.last()) else { return Ok(()) };
    // The exclusive end of the scan is the smallest name after the last row's name.
    let to = [&put_name(*last)[..], &[0]].concat();
    let mut rest = run.iter().zip(found).peekable();
    let mut skip_budget = PASSED_MAX;
    let mut buffer = BytesMut::new();
    let visit = &mut |name: &[u8], row: &[u8]| {
        // Skip wanted rows that do not exist in the engine.
        while rest.next_if(|((at, _), _)| put_name(*at)[..] < *name).is_some() {}
        match rest.next_if(|((at, _), _)| put_name(*at)[..] == *name) {
            Some((_, found)) => {
                *found = Some(copy_into_buffer(&mut buffer, row));
                skip_budget += PASSED_MAX;
            }
            None if skip_budget == 0 => return ControlFlow::Break(()),
            None => skip_budget -= 1,
        }
        ControlFlow::Continue(())
    };
    engine.scan(Space::KeyValues, &put_name(*first), Some(&to), Direction::Ascending, visit)
}

/// Copies a row into the buffer, or into a new buffer if that is full. A buffer is freed only when
/// its last row is dropped, so callers must not keep a row for long.
fn copy_into_buffer(buffer: &mut BytesMut, row: &[u8]) -> Bytes {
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

    /// Returns an engine with puts at revisions 1 to 1000. Every tenth revision has 100 changes.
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
        let exists = |at: &RowRevision| all().any(|other| other == *at);
        let expected = wanted.iter().map(|at| exists(at).then(|| Bytes::from(at.to_string())));
        assert_eq!(found, expected.collect::<Vec<_>>());
    }

    #[test]
    fn rows_are_returned_in_request_order_whether_dense_or_sparse() {
        let dense: Vec<_> = all().take(500).collect();
        let mixed: Vec<_> = (0..500).map(|number| dense[number * 7 % 500]).collect();
        let far_apart: Vec<_> = (0..100).rev().map(|n| RowRevision::new(n * 10 + 1, 0)).collect();
        let beside_many: Vec<_> = (1..=1000).map(|main| RowRevision::new(main, 0)).collect();
        for wanted in [&dense, &mixed, &far_apart, &beside_many, &Vec::new()] {
            check(wanted);
        }
    }

    #[test]
    fn missing_rows_are_none_and_other_rows_are_still_found() {
        let with_gaps = (990..1010).map(|main| RowRevision::new(main, main as u32 % 3));
        check(&with_gaps.collect::<Vec<_>>());
    }

    #[test]
    fn rows_read_by_several_threads_are_returned_in_request_order() {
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
