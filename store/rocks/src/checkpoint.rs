//! A checkpoint of the database: a directory of hard links, with a description of each file.
//!
//! The checkpoint owns the directory and deletes it when dropped.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use rocksdb::DB;
use store::StorageError;
use store::engine::{Checkpoint, CheckpointFile, Engine, Space};

use crate::database::{Database, engine_error};
use crate::exit::ExitSafeDb;
use crate::files;
use crate::manifest::{self, required_file_error};
use crate::options::{Existence, RocksOptions, block_cache, database_options, families};

/// The checksums of table files, by name. Table files never change and their numbers are never
/// reused within a generation, so each is read only once instead of at every checkpoint.
pub(crate) type Checksums = BTreeMap<String, CheckpointFile>;

/// A function that opens a checkpoint's directory for reading.
pub(crate) type OpenEngine = fn(&Path, &RocksOptions) -> Result<Arc<dyn Engine>, StorageError>;

/// A RocksDB checkpoint. Dropping it deletes its directory.
pub(crate) struct RocksCheckpoint {
    directory: PathBuf,
    files: Vec<CheckpointFile>,
    options: RocksOptions,
    open_engine: OpenEngine,
    /// The checkpoint's database, opened read-only when a row is first requested.
    opened: OnceLock<ExitSafeDb>,
    _pin: Arc<()>,
}

impl RocksCheckpoint {
    pub(crate) fn create(
        database: &Database,
        directory: &Path,
        checksums: &Mutex<Checksums>,
        options: &RocksOptions,
        open_engine: OpenEngine,
        pin: Arc<()>,
    ) -> Result<Self, StorageError> {
        // The checkpoint's own flush may end too early; see `Database::flush`.
        database.flush()?;
        rocksdb::checkpoint::Checkpoint::new(database.reads())
            .and_then(|checkpoint| checkpoint.create_checkpoint(directory))
            .map_err(engine_error)?;
        let mut created = Self {
            directory: directory.to_owned(),
            files: Vec::new(),
            options: *options,
            open_engine,
            opened: OnceLock::new(),
            _pin: pin,
        };
        created.files = created.describe(checksums)?;
        Ok(created)
    }

    fn describe(&self, checksums: &Mutex<Checksums>) -> Result<Vec<CheckpointFile>, StorageError> {
        let mut known = Checksums::new();
        let mut described = Vec::new();
        for path in files::list_files(&self.directory)? {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let seen = checksums.lock().expect("the lock is not poisoned").get(name).cloned();
            let file = seen.map_or_else(|| describe_file(&path), Ok)?;
            if name.ends_with(".sst") {
                known.insert(name.to_owned(), file.clone());
            }
            described.push(file);
        }
        *checksums.lock().expect("the lock is not poisoned") = known;
        Ok(described)
    }

    fn opened(&self) -> Result<&DB, StorageError> {
        if let Some(opened) = self.opened.get() {
            return Ok(opened);
        }
        manifest::check(&self.directory)?;
        let database = database_options(&self.options.for_checkpoint(), Existence::Required);
        let families = families(&self.options, &block_cache(1 << 20));
        let open =
            || DB::open_cf_descriptors_read_only(&database, &self.directory, families, false);
        let db = ExitSafeDb::open(open).map_err(engine_error)?;
        Ok(&**self.opened.get_or_init(|| db))
    }
}

impl Checkpoint for RocksCheckpoint {
    fn files(&self) -> &[CheckpointFile] {
        &self.files
    }

    fn read(&self, name: &str, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let Some(file) = self.files.iter().find(|file| file.name == name) else {
            return Err(StorageError::Engine(format!("the checkpoint has no file {name:?}")));
        };
        let left = usize::try_from(file.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(bytes_max)];
        let path = self.directory.join(name);
        File::open(&path)
            .and_then(|opened| opened.read_exact_at(&mut bytes, offset))
            .map_err(|error| StorageError::file("read", &path, error))?;
        Ok(bytes.into())
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        let db = self.opened()?;
        let family = db.cf_handle(space.name()).expect("every space's family is opened");
        let row = db.get_pinned_cf(family, key).map_err(engine_error)?;
        Ok(row.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn open(&self) -> Result<Arc<dyn Engine>, StorageError> {
        for file in &self.files {
            let path = self.directory.join(&file.name);
            if describe_file(&path)? != *file {
                let problem = format!("{} has changed since it was written", path.display());
                return Err(StorageError::Damaged(problem));
            }
        }
        (self.open_engine)(&self.directory, &self.options)
    }
}

/// Describes one of the member's own files, which must be readable.
fn describe_file(path: &Path) -> Result<CheckpointFile, StorageError> {
    files::describe(path).map_err(|error| match error {
        StorageError::File { source, .. } => required_file_error(path, source),
        other => other,
    })
}

impl Drop for RocksCheckpoint {
    fn drop(&mut self) {
        drop(self.opened.take());
        // A directory that cannot be removed only wastes space. Its creator removes leftovers at
        // the next start.
        let _ = files::remove_directory(&self.directory);
    }
}
