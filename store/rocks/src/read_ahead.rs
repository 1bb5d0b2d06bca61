//! A long scan: one thread reads the rows, the caller visits those that were read before.
//!
//! A full scan spends as much time using the rows (for an index or a file) as RocksDB spends
//! finding them.
//!
//! Invariant: the visitor sees what a plain scan would have shown it, on the caller's thread.
//! Must not know: what the rows are.

use std::ops::ControlFlow;
use std::sync::mpsc::sync_channel;

use rocksdb::DBRawIterator;
use store::StorageError;
use store::engine::Visitor;

use crate::database::read_error;

/// *Units*: bytes; rows are handed over in batches of this size.
const BATCH_BYTES: usize = 256 << 10;
/// Batches that wait for the visitor; when they do, so does the reader.
const WAITING_MAX: usize = 4;

/// Rows one after the other: name, then value.
#[derive(Default)]
struct RowBatch {
    bytes: Vec<u8>,
    /// Where each name ends, and its value.
    ends: Vec<(usize, usize)>,
}

impl RowBatch {
    /// The next rows; fewer than fit when there are no more.
    fn read(rows: &mut DBRawIterator<'_>) -> Self {
        let mut batch = Self { bytes: Vec::with_capacity(BATCH_BYTES), ends: Vec::new() };
        while let Some((name, value)) = rows.item().filter(|_| !batch.is_full()) {
            batch.bytes.extend_from_slice(name);
            let name_end = batch.bytes.len();
            batch.bytes.extend_from_slice(value);
            batch.ends.push((name_end, batch.bytes.len()));
            rows.next();
        }
        batch
    }

    fn is_full(&self) -> bool {
        self.bytes.len() >= BATCH_BYTES
    }

    fn visit(&self, visit: Visitor<'_>) -> ControlFlow<()> {
        let mut start = 0;
        for (name_end, end) in &self.ends {
            visit(&self.bytes[start..*name_end], &self.bytes[*name_end..*end])?;
            start = *end;
        }
        ControlFlow::Continue(())
    }
}

/// Visits all rows from where the iterator stands, in rising order.
pub(crate) fn visit_rows(
    mut rows: DBRawIterator<'_>,
    visit: Visitor<'_>,
) -> Result<(), StorageError> {
    let first = RowBatch::read(&mut rows);
    if !first.is_full() {
        // An error ends an iterator as its last row does.
        let _ = first.visit(visit);
        return rows.status().map_err(read_error);
    }
    std::thread::scope(|scope| {
        let (batches, read) = sync_channel(WAITING_MAX);
        let reader = std::thread::Builder::new().name("read-ahead".to_owned());
        let reader = reader.spawn_scoped(scope, move || {
            loop {
                let batch = RowBatch::read(&mut rows);
                let is_last = !batch.is_full();
                // A closed channel means that the visitor has stopped.
                if batches.send(batch).is_err() || is_last {
                    return rows.status().map_err(read_error);
                }
            }
        });
        let reader = reader.map_err(|error| StorageError::Engine(error.to_string()))?;
        let mut flow = first.visit(visit);
        while flow.is_continue() {
            let Ok(batch) = read.recv() else { break };
            flow = batch.visit(visit);
        }
        // The reader may be blocked sending rows that are no longer needed.
        drop(read);
        reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
