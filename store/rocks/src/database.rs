//! The only module that uses a writable RocksDB handle. It writes without the WAL and flushes all
//! column families together.
//!
//! Invariants: WriteOptions are created only here, with the WAL disabled (a single write with the
//! WAL enabled would be replayed alone after a crash, so the state would not be a prefix of the
//! writes); every flush names every column family (`flush` and `flush_cf` flush only one, even with
//! atomic flush).

use std::path::{Path, PathBuf};

use rocksdb::{
    BottommostLevelCompaction, Cache, ColumnFamily, CompactOptions, DB, ErrorKind, FlushOptions,
    ReadOptions, ReadTier, WriteOptions, properties,
};
use store::StorageError;
use store::engine::{Operation, Space, WriteBatch};

use crate::exit::ExitSafeDb;
use crate::manifest::{self, required_file_error};
use crate::options::{Existence, Levels, RocksOptions, block_cache, database_options, families};

/// The texts with which RocksDB reports a missing file.
const MISSING_FILE: [&str; 2] = ["No such file", "does not exist"];

/// Converts an error of RocksDB, and keeps its message.
pub(crate) fn engine_error(error: rocksdb::Error) -> StorageError {
    match error.kind() {
        ErrorKind::Corruption => StorageError::Damaged(error.into_string()),
        _ => StorageError::Engine(error.into_string()),
    }
}

/// Converts the error of a read. A block that the disk cannot return counts as damage, like a bad
/// checksum. Other I/O errors, such as too many open files, are transient.
pub(crate) fn read_error(error: rocksdb::Error) -> StorageError {
    match error.kind() {
        ErrorKind::IOError if error.as_ref().contains("Input/output error") => {
            StorageError::Damaged(error.into_string())
        }
        _ => engine_error(error),
    }
}

/// An open, writable database.
pub(crate) struct Database {
    db: ExitSafeDb,
    path: PathBuf,
    cache: Cache,
    write_options: WriteOptions,
}

impl Database {
    pub(crate) fn open(
        path: &Path,
        options: &RocksOptions,
        existence: Existence,
    ) -> Result<Self, StorageError> {
        manifest::check(path)?;
        let database = database_options(options, existence);
        let cache = block_cache(options.block_cache_bytes);
        let families = families(options, &cache);
        let opened = ExitSafeDb::open(|| match existence {
            Existence::ReadOnly => {
                DB::open_cf_descriptors_read_only(&database, path, families, false)
            }
            Existence::Required | Existence::Created => {
                DB::open_cf_descriptors(&database, path, families)
            }
        });
        let db = opened.map_err(|error| {
            let is_missing = MISSING_FILE.iter().any(|text| error.as_ref().contains(text));
            match is_missing && existence != Existence::Created {
                true => StorageError::Damaged(error.into_string()),
                false => read_error(error),
            }
        })?;
        let mut write_options = WriteOptions::default();
        write_options.disable_wal(true);
        Ok(Self { db, path: path.to_owned(), cache, write_options })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Checks the manifest, and that every table file has its length.
    ///
    /// It does not open the database a second time, because closing a read-only handle deletes live
    /// files in some versions of RocksDB.
    pub(crate) fn verify_files(&self) -> Result<(), StorageError> {
        manifest::verify(&self.path)?;
        let list_tables = || self.db.live_files().map_err(engine_error);
        for table in list_tables()? {
            let path = self.path.join(table.name.trim_start_matches('/'));
            let error = match path.metadata() {
                Ok(file) if file.len() == table.size as u64 => continue,
                Ok(_) => StorageError::Damaged(format!("{} has the wrong length", path.display())),
                Err(error) => required_file_error(&path, error),
            };
            // A compaction may have deleted the table since it was listed.
            if list_tables()?.iter().any(|it| it.name == table.name) {
                return Err(error);
            }
        }
        Ok(())
    }

    pub(crate) fn empty_cache(&self, capacity_bytes: usize) {
        let mut cache = self.cache.clone();
        cache.set_capacity(0);
        cache.set_capacity(capacity_bytes);
    }

    pub(crate) fn write(&self, batch: &WriteBatch) -> Result<(), StorageError> {
        // RocksDB adds a tag, the family and two lengths to each operation.
        let capacity = batch.bytes() + 16 * (batch.operations().len() + 1);
        let mut writes = rocksdb::WriteBatch::with_capacity_bytes(capacity);
        for operation in batch.operations() {
            match operation {
                Operation::Put { space, key, value } => {
                    writes.put_cf(self.family(*space), key, value);
                }
                Operation::Delete { space, key } => writes.delete_cf(self.family(*space), key),
                // RocksDB rejects a range that ends before it begins, and would fail the whole
                // batch.
                Operation::DeleteRange { space, from, to } if from < to => {
                    writes.delete_range_cf(self.family(*space), from, to);
                }
                Operation::DeleteRange { .. } => {}
            }
        }
        self.db.write_opt(writes, &self.write_options).map_err(engine_error)
    }

    /// Makes all earlier writes durable.
    ///
    /// RocksDB 11.8 can return from an atomic flush when only an older flush has ended, because
    /// `AtomicFlushMemTables` pairs the families with memtable IDs in the order of a hash map. Each
    /// call still waits for at least one flush, and flushes end in order.
    pub(crate) fn flush(&self) -> Result<(), StorageError> {
        self.request_flush()?;
        for _ in 0..self.count_flushing_memtables()? {
            self.request_flush()?;
            if self.count_flushing_memtables()? == 0 {
                break;
            }
        }
        Ok(())
    }

    fn count_flushing_memtables(&self) -> Result<u64, StorageError> {
        let count = |space| self.family_number(space, properties::NUM_IMMUTABLE_MEM_TABLE);
        Space::ALL.into_iter().map(count).sum()
    }

    fn request_flush(&self) -> Result<(), StorageError> {
        let unused = self.db.cf_handle(rocksdb::DEFAULT_COLUMN_FAMILY_NAME);
        let families: Vec<&ColumnFamily> =
            Space::ALL.iter().map(|space| self.family(*space)).chain(unused).collect();
        let families: Vec<&&ColumnFamily> = families.iter().collect();
        self.db.flush_cfs_opt(&families, &FlushOptions::default()).map_err(engine_error)
    }

    /// Reads a key from flushed data only, ignoring the memtables. RocksDB supports this only for
    /// point reads.
    pub(crate) fn persisted(
        &self,
        space: Space,
        key: &[u8],
    ) -> Result<Option<bytes::Bytes>, StorageError> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        let row =
            self.db.get_pinned_cf_opt(self.family(space), key, &options).map_err(engine_error)?;
        Ok(row.map(|row| bytes::Bytes::copy_from_slice(&row)))
    }

    /// Rewrites every file, including the bottommost level, so that no deleted or overwritten data
    /// remains.
    pub(crate) fn compact_all(&self) -> Result<(), StorageError> {
        let errors_before = self.database_number(properties::BACKGROUND_ERRORS)?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        for space in Space::ALL {
            let everything: Option<&[u8]> = None;
            self.db.compact_range_cf_opt(self.family(space), everything, everything, &options);
        }
        // Manual compaction returns no result, so check the background error count. The count is
        // cumulative, so only an increase matters.
        match self.database_number(properties::BACKGROUND_ERRORS)? - errors_before {
            0 => Ok(()),
            errors => Err(StorageError::Engine(format!(
                "{errors} failed background jobs; check the free disk space"
            ))),
        }
    }

    /// Changes the levels of the history, which can start merges at once.
    pub(crate) fn set_history_levels(&self, levels: &Levels) -> Result<(), StorageError> {
        let options = [
            ("max_bytes_for_level_base", &*levels.first_bytes.to_string()),
            ("max_bytes_for_level_multiplier", &*levels.growth.to_string()),
            ("target_file_size_base", &*levels.table_bytes.to_string()),
        ];
        self.db.set_options_cf(self.family(Space::KeyValues), &options).map_err(engine_error)
    }

    pub(crate) fn file_bytes(&self) -> Result<u64, StorageError> {
        let mut bytes = 0;
        for space in Space::ALL {
            bytes += self.family_number(space, properties::CUR_SIZE_ACTIVE_MEM_TABLE)?;
            bytes += self.family_number(space, properties::LIVE_SST_FILES_SIZE)?;
        }
        Ok(bytes)
    }

    /// Returns whether all spaces are empty.
    pub(crate) fn is_empty(&self) -> bool {
        Space::ALL.iter().all(|space| {
            self.db.iterator_cf(self.family(*space), rocksdb::IteratorMode::Start).next().is_none()
        })
    }

    /// Returns the RocksDB handle for reading. Writes and flushes must go through this type's
    /// methods.
    pub(crate) fn reads(&self) -> &DB {
        &self.db
    }

    pub(crate) fn family(&self, space: Space) -> &ColumnFamily {
        self.db.cf_handle(space.name()).expect("every space's family is opened with the database")
    }

    fn family_number(
        &self,
        space: Space,
        property: &rocksdb::properties::PropName,
    ) -> Result<u64, StorageError> {
        let number = self.db.property_int_value_cf(self.family(space), property);
        Ok(number.map_err(engine_error)?.unwrap_or(0))
    }

    fn database_number(
        &self,
        property: &rocksdb::properties::PropName,
    ) -> Result<u64, StorageError> {
        Ok(self.db.property_int_value(property).map_err(engine_error)?.unwrap_or(0))
    }
}
