//! A pipelined scan: a separate thread reads rows while the caller visits the rows already read.
//!
//! A full scan spends as much time processing the rows (to build an index or a file) as RocksDB
//! spends reading them.
//!
//! Invariant: the visitor sees the same rows as in a plain scan, on the caller's thread. Must not
//! know: what the rows are.

use std::ops::ControlFlow;
use std::sync::mpsc::sync_channel;

use rocksdb::DBRawIterator;
use store::StorageError;
use store::engine::Visitor;

use crate::database::read_error;

/// The size of the batches in which rows are passed to the visitor. *Units*: bytes.
const BATCH_BYTES: usize = 256 << 10;
/// The maximum number of batches queued for the visitor. The reader blocks while the queue is full.
const WAITING_MAX: usize = 4;

/// A batch of rows stored contiguously, each as its key followed by its value.
#[derive(Default)]
struct RowBatch {
    bytes: Vec<u8>,
    /// The end offsets of each row's key and value.
    ends: Vec<(usize, usize)>,
}

impl RowBatch {
    /// Reads the next batch of rows. The batch is not full if the iterator has ended.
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

/// Visits all rows from the iterator's current position, in ascending order.
pub(crate) fn visit_rows(
    mut rows: DBRawIterator<'_>,
    visit: Visitor<'_>,
) -> Result<(), StorageError> {
    let first = RowBatch::read(&mut rows);
    if !first.is_full() {
        // An iterator also ends on an error, so its status must be checked after the rows are
        // visited.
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
