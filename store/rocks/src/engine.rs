//! The `Engine` implementation on one RocksDB database.
//!
//! Data is durable once [`Engine::flush`] returns. Unflushed data may be lost, even if the engine
//! is dropped cleanly.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::Builder;

use bytes::Bytes;
use rocksdb::{DBRawIterator, ReadOptions, Snapshot};
use store::engine::{
    Checkpoint, Direction, Engine, EngineSnapshot, ReadJob, Space, Visitor, WriteBatch,
};
use store::{DiskReserve, StorageError};

use crate::checkpoint::{Checksums, RocksCheckpoint};
use crate::database::{Database, read_error};
use crate::files;
use crate::options::{Existence, Levels, RocksOptions};
use crate::read_ahead;

/// The amount of written data after which the cached sizes are refreshed. *Units*: bytes.
const SIZES_AFTER_BYTES: u64 = 1 << 20;

/// The readahead size for a scan of a whole space. *Units*: bytes.
const FULL_SCAN_READAHEAD_BYTES: usize = 1 << 20;
/// The readahead size for a scan of part of a space, which covers a few blocks. *Units*: bytes.
const RANGE_SCAN_READAHEAD_BYTES: usize = 32 << 10;

/// The amount of data after which a scan yields the CPU. Otherwise a small request would wait for a
/// long read's whole time slice. *Units*: bytes.
const YIELD_AFTER_BYTES: usize = 256 << 10;

/// A storage engine backed by one RocksDB database.
pub struct Rocks {
    /// The open database. It is `None` only while the engine is being dropped.
    database: Option<Database>,
    options: RocksOptions,
    is_read_only: bool,
    checksums: Arc<Mutex<Checksums>>,
    sizes: KnownSizes,
    flushes_started: AtomicU64,
    flushes_finished: AtomicU64,
    saves_space: AtomicBool,
    /// The levels that RocksDB has, unless they are unknown.
    levels: Mutex<Option<Levels>>,
    /// Each checkpoint and each scan of a snapshot holds a clone. They keep replaced files on disk,
    /// so a merge would take space instead of freeing it.
    pins: Arc<()>,
    /// Set when another generation has replaced this one. Its directory is then deleted when the
    /// last reader is done.
    retired: AtomicBool,
    pub(crate) reserve: Option<Arc<dyn DiskReserve>>,
}

/// The cached file size and the bytes written since it was measured. It is cached because querying
/// RocksDB takes its lock.
#[derive(Default)]
struct KnownSizes {
    total_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl Rocks {
    /// Opens or creates the database in `path`. This is for tools and tests; a member uses
    /// `RocksEngines`.
    pub fn open(path: &Path, options: &RocksOptions) -> Result<Self, StorageError> {
        Self::open_as(path, options, Existence::Created)
    }

    /// Waits until RocksDB has no files left to merge. This is for tests and measurements.
    pub fn wait_for_merges(&self) -> Result<(), StorageError> {
        let options = rocksdb::WaitForCompactOptions::default();
        self.database().reads().wait_for_compact(&options).map_err(read_error)
    }

    pub(crate) fn open_as(
        path: &Path,
        options: &RocksOptions,
        existence: Existence,
    ) -> Result<Self, StorageError> {
        let rocks = Self {
            database: Some(Database::open(path, options, existence)?),
            options: *options,
            is_read_only: existence == Existence::ReadOnly,
            checksums: Arc::default(),
            sizes: KnownSizes::default(),
            flushes_started: AtomicU64::new(0),
            flushes_finished: AtomicU64::new(0),
            saves_space: AtomicBool::new(false),
            levels: Mutex::new(Some(options.history_levels(false, 0))),
            pins: Arc::default(),
            retired: AtomicBool::new(false),
            reserve: None,
        };
        rocks.measure()?;
        Ok(rocks)
    }

    /// Opens a checkpoint for reading.
    pub(crate) fn open_checkpoint(
        path: &Path,
        options: &RocksOptions,
    ) -> Result<Arc<dyn Engine>, StorageError> {
        Ok(Arc::new(Self::open_as(path, &options.for_checkpoint(), Existence::ReadOnly)?))
    }

    /// Marks the engine's directory for removal once the last reader has dropped the engine.
    pub(crate) fn retire(&self) {
        self.retired.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.database().is_empty()
    }

    fn database(&self) -> &Database {
        self.database.as_ref().expect("the database is there until the engine is dropped")
    }

    /// Draws on the reserve for a flush, and for the compaction that may follow it.
    fn draw_on_reserve(&self) {
        let bytes = || self.options.rewrite_bytes(self.file_bytes());
        self.reserve.iter().for_each(|reserve| reserve.make_available(bytes()));
    }

    /// Gives RocksDB the levels that it needs now. The caller has a pin, or drew on the reserve.
    fn update_levels(&self) {
        let mut current = self.levels.lock().expect("the lock is not poisoned");
        let saves_space =
            self.saves_space.load(Ordering::Relaxed) && Arc::strong_count(&self.pins) == 1;
        let wanted = self.options.history_levels(saves_space, self.file_bytes());
        if *current != Some(wanted) {
            let changed = self.database().set_history_levels(&wanted);
            // RocksDB also saves its options in a file. That can fail without harm to the data.
            *current = changed.is_ok().then_some(wanted);
        }
    }

    /// Suspends the prompt merges, until the first flush after the result is dropped.
    fn pin_files(&self) -> Arc<()> {
        let pin = Arc::clone(&self.pins);
        if !self.is_read_only {
            self.update_levels();
        }
        pin
    }

    fn measure(&self) -> Result<(), StorageError> {
        self.sizes.total_bytes.store(self.database().file_bytes()?, Ordering::Relaxed);
        self.sizes.written_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }
}

impl Engine for Rocks {
    fn write(&self, batch: WriteBatch) -> Result<(), StorageError> {
        self.database().write(&batch)?;
        let bytes = batch.bytes() as u64;
        let written = self.sizes.written_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if written >= SIZES_AFTER_BYTES {
            // RocksDB starts a flush by itself when its buffers are full.
            self.draw_on_reserve();
            self.measure()?;
        }
        Ok(())
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let database = self.database();
        let row =
            database.reads().get_pinned_cf(database.family(space), key).map_err(read_error)?;
        Ok(row.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn multi_get(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, StorageError> {
        let database = self.database();
        let keys = keys.iter().copied();
        let rows = database.reads().batched_multi_get_cf(database.family(space), keys, false);
        rows.into_iter()
            .map(|row| Ok(row.map_err(read_error)?.map(|row| Bytes::copy_from_slice(&row))))
            .collect()
    }

    fn run_parallel_reads(&self, jobs: Vec<ReadJob<'_>>) {
        let mut jobs = jobs.into_iter();
        let local_job = jobs.next();
        std::thread::scope(|scope| {
            for job in jobs {
                // If no thread starts, the caller does the work.
                drop(Builder::new().name("large-read".to_owned()).spawn_scoped(scope, job));
            }
            if let Some(job) = local_job {
                job();
            }
        });
    }

    fn scan(
        &self,
        space: Space,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: Visitor<'_>,
    ) -> Result<(), StorageError> {
        if to.is_some_and(|to| to <= from) {
            return Ok(());
        }
        let database = self.database();
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from);
        if let Some(to) = to {
            options.set_iterate_upper_bound(to);
        }
        let is_whole = from.is_empty();
        // A full scan bypasses the cache, so that it does not evict the blocks of other reads.
        options.fill_cache(!is_whole);
        options.set_readahead_size(if is_whole {
            FULL_SCAN_READAHEAD_BYTES
        } else {
            RANGE_SCAN_READAHEAD_BYTES
        });
        // Automatic readahead sizing would look up each upcoming block in the cache, to read only
        // the missing ones.
        options.set_auto_readahead_size(false);
        let mut rows = database.reads().raw_iterator_cf_opt(database.family(space), options);
        match direction {
            Direction::Ascending => rows.seek_to_first(),
            Direction::Descending => rows.seek_to_last(),
        }
        if is_whole && direction == Direction::Ascending {
            return read_ahead::visit_rows(rows, visit);
        }
        visit_rows(&mut rows, direction, visit)
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot + '_> {
        let database = self.database();
        Box::new(RocksSnapshot { database, engine: self, snapshot: database.reads().snapshot() })
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.flushes_started.fetch_add(1, Ordering::SeqCst);
        self.draw_on_reserve();
        let flushed = self.database().flush();
        self.flushes_finished.fetch_add(1, Ordering::SeqCst);
        flushed?;
        self.update_levels();
        self.measure()
    }

    fn flush_in_progress(&self) -> Option<u64> {
        let started = self.flushes_started.load(Ordering::SeqCst);
        Some(self.flushes_finished.load(Ordering::SeqCst)).filter(|finished| *finished < started)
    }

    fn begin_verification(&self) -> Result<(), StorageError> {
        self.database().empty_cache(self.options.block_cache_bytes);
        self.database().verify_files()
    }

    fn persisted(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.database().persisted(space, key)
    }

    fn checkpoint(&self, dir: &Path) -> Result<Box<dyn Checkpoint>, StorageError> {
        self.draw_on_reserve();
        // RocksDB reports a missing table as an ordinary error, and not as damage.
        self.database().verify_files()?;
        let pin = self.pin_files();
        let created = RocksCheckpoint::create(
            self.database(),
            dir,
            &self.checksums,
            &self.options,
            Self::open_checkpoint,
            pin,
        )?;
        Ok(Box::new(created))
    }

    fn reclaim(&self) -> Result<(), StorageError> {
        self.draw_on_reserve();
        self.database().flush()?;
        self.update_levels();
        self.database().compact_all()?;
        self.measure()
    }

    fn set_saving_space(&self, saves_space: bool) {
        self.saves_space.store(saves_space, Ordering::Relaxed);
    }

    fn measure_files(&self) {
        if let Ok(bytes) = self.database().file_bytes() {
            self.sizes.total_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    fn row_cache_bytes(&self) -> usize {
        self.options.block_cache_bytes / 8 * 5
    }

    fn file_bytes(&self) -> u64 {
        let written = self.sizes.written_bytes.load(Ordering::Relaxed);
        self.sizes.total_bytes.load(Ordering::Relaxed) + written
    }
}

struct RocksSnapshot<'a> {
    database: &'a Database,
    engine: &'a Rocks,
    snapshot: Snapshot<'a>,
}

impl EngineSnapshot for RocksSnapshot<'_> {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let row = self.snapshot.get_cf(self.database.family(space), key).map_err(read_error)?;
        Ok(row.map(Bytes::from))
    }

    fn scan(&self, space: Space, to: &[u8], visit: Visitor<'_>) -> Result<(), StorageError> {
        let _pin = (space == Space::KeyValues).then(|| self.engine.pin_files());
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to);
        // A full scan would push the blocks of other reads out of the cache.
        options.fill_cache(false);
        options.set_readahead_size(FULL_SCAN_READAHEAD_BYTES);
        options.set_auto_readahead_size(false);
        let mut rows = self.snapshot.raw_iterator_cf_opt(self.database.family(space), options);
        rows.seek_to_first();
        read_ahead::visit_rows(rows, visit)
    }
}

fn visit_rows(
    rows: &mut DBRawIterator<'_>,
    direction: Direction,
    visit: Visitor<'_>,
) -> Result<(), StorageError> {
    let mut read_bytes = 0;
    while let Some((key, value)) = rows.item() {
        if visit(key, value).is_break() {
            break;
        }
        read_bytes += value.len();
        if read_bytes >= YIELD_AFTER_BYTES {
            read_bytes = 0;
            std::thread::yield_now();
        }
        match direction {
            Direction::Ascending => rows.next(),
            Direction::Descending => rows.prev(),
        }
    }
    // An iterator that hits a bad block just ends; only its status shows the error.
    rows.status().map_err(read_error)
}

impl Drop for Rocks {
    fn drop(&mut self) {
        let Some(database) = self.database.take() else { return };
        let path = database.path().to_owned();
        drop(database);
        if self.retired.load(Ordering::Relaxed) {
            // If the directory cannot be removed here, the next open removes it.
            let _ = files::remove_directory(&path);
        }
    }
}
