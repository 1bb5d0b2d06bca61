//! A member's generations: each `<root>/<number>/` is a whole database, and a pointer file names
//! the current generation.
//!
//! Invariants:
//! - the pointer is replaced by one rename, after everything it points to is durable;
//! - a missing database that should exist is damage, never a fresh start;
//! - any generation other than the current one is a leftover, and is removed at the next open.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use store::StorageError;
use store::engine::{CheckpointFile, CheckpointSink, Engine, Engines};

use crate::engine::Rocks;
use crate::files;
use crate::options::{Existence, RocksOptions};

/// The pointer file: `generation <number> <crc32c of the number's digits, in hexadecimal>\n`.
const POINTER: &str = "CURRENT";
/// The directory next to the generations into which a checkpoint is received.
const RECEIVING: &str = "receiving";
/// The space for the files that RocksDB writes when it opens a database.
const OPEN_BYTES: u64 = 4 << 20;

/// The generations of a member's RocksDB database. Clones share the same generations.
#[derive(Clone)]
pub struct RocksEngines {
    shared: Arc<EnginesState>,
}

struct EnginesState {
    root: PathBuf,
    options: RocksOptions,
    reserve: std::sync::OnceLock<Arc<dyn store::DiskReserve>>,
    /// The open current generation, kept so that it can be retired when another replaces it.
    current: Mutex<Weak<Rocks>>,
    /// A token held by the active checkpoint sink, so that only one exists at a time.
    receiving: Mutex<Weak<()>>,
}

impl RocksEngines {
    /// Creates a handle for the generations under `root` (`<data-dir>/state`). The directory is
    /// created when a generation is first opened.
    pub fn new(root: impl Into<PathBuf>, options: RocksOptions) -> Self {
        let shared = EnginesState {
            root: root.into(),
            options,
            reserve: std::sync::OnceLock::new(),
            current: Mutex::default(),
            receiving: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Draws on `reserve` before a generation writes files.
    #[must_use]
    pub fn with_reserve(self, reserve: Arc<dyn store::DiskReserve>) -> Self {
        self.shared.reserve.get_or_init(|| reserve);
        self
    }
}

impl RocksEngines {
    /// Opens the current generation of a stopped member without writing, moving or removing
    /// anything.
    ///
    /// *Errors*: there is no generation, or it cannot be read.
    pub fn open_read_only(&self) -> Result<Arc<dyn Engine>, StorageError> {
        let shared = &self.shared;
        let generation = shared.read_pointer()?.ok_or_else(|| {
            StorageError::Damaged(format!("{} is missing", shared.root.join(POINTER).display()))
        })?;
        Ok(Arc::new(shared.open(generation, Existence::ReadOnly)?))
    }
}

impl Engines for RocksEngines {
    fn open_current(&self) -> Result<Arc<dyn Engine>, StorageError> {
        let shared = &self.shared;
        let mut current = shared.current.lock().expect("the lock is not poisoned");
        if current.strong_count() > 0 {
            return Err(StorageError::Engine("the current generation is already open".into()));
        }
        files::create_directory(&shared.root)?;
        let engine = Arc::new(match shared.read_pointer()? {
            Some(generation) => {
                shared.remove_leftovers(generation)?;
                shared.open(generation, Existence::Required)?
            }
            None => shared.open_first()?,
        });
        *current = Arc::downgrade(&engine);
        Ok(engine)
    }

    fn receive(&self) -> Result<Box<dyn CheckpointSink>, StorageError> {
        let mut receiving = self.shared.receiving.lock().expect("the lock is not poisoned");
        if receiving.strong_count() > 0 {
            return Err(StorageError::Received("another checkpoint is being received".into()));
        }
        let guard = Arc::new(());
        *receiving = Arc::downgrade(&guard);
        self.shared.draw_on_reserve(0);
        let directory = self.shared.root.join(RECEIVING);
        files::remove_directory(&directory)?;
        files::create_directory(&directory)?;
        Ok(Box::new(RocksSink {
            shared: Arc::clone(&self.shared),
            directory,
            synced: None,
            _guard: guard,
        }))
    }
}

impl EnginesState {
    fn directory(&self, generation: u64) -> PathBuf {
        self.root.join(generation.to_string())
    }

    fn draw_on_reserve(&self, bytes: u64) {
        self.reserve.get().into_iter().for_each(|reserve| reserve.make_available(bytes));
    }

    fn open(&self, generation: u64, existence: Existence) -> Result<Rocks, StorageError> {
        let mut rocks = Rocks::open_as(&self.directory(generation), &self.options, existence)?;
        rocks.reserve = self.reserve.get().cloned();
        Ok(rocks)
    }

    /// Opens generation 1 of a member that has no pointer yet.
    ///
    /// Order: the database first, then the pointer. A crash between them leaves an empty database
    /// without a pointer. A non-empty database means that the pointer was lost, and guessing could
    /// revert the member to an older state.
    fn open_first(&self) -> Result<Rocks, StorageError> {
        let engine = self.open(1, Existence::Created)?;
        let others = self.generations()?.into_iter().any(|generation| generation != 1);
        if others || !engine.is_empty() {
            let path = self.root.join(POINTER);
            return Err(StorageError::Damaged(format!("{} is missing", path.display())));
        }
        self.write_pointer(1)?;
        Ok(engine)
    }

    fn generations(&self) -> Result<Vec<u64>, StorageError> {
        let directories = files::list_directories(&self.root)?;
        let number = |path: &PathBuf| path.file_name()?.to_str()?.parse().ok();
        Ok(directories.iter().filter_map(number).collect())
    }

    fn remove_leftovers(&self, current: u64) -> Result<(), StorageError> {
        for generation in self.generations()?.into_iter().filter(|other| *other != current) {
            files::remove_directory(&self.directory(generation))?;
        }
        files::remove_directory(&self.root.join(RECEIVING))
    }

    fn read_pointer(&self) -> Result<Option<u64>, StorageError> {
        let path = self.root.join(POINTER);
        let Some(bytes) = files::read_file(&path)? else { return Ok(None) };
        parse_pointer(&bytes)
            .map(Some)
            .ok_or_else(|| StorageError::Damaged(format!("{} is unreadable", path.display())))
    }

    fn write_pointer(&self, generation: u64) -> Result<(), StorageError> {
        files::replace_file(&self.root.join(POINTER), pointer_text(generation).as_bytes())
    }

    /// Installs a received directory as the next generation and makes it current.
    ///
    /// Order: the directory is durably renamed to its number, then opened, and only then is the
    /// pointer written.
    fn install(&self, received: &Path) -> Result<Arc<Rocks>, StorageError> {
        let mut current = self.current.lock().expect("the lock is not poisoned");
        let newest = self.generations()?.into_iter().chain(self.read_pointer()?).max();
        let generation = newest.unwrap_or(0) + 1;
        files::rename(received, &self.directory(generation))?;
        let engine = self.open(generation, Existence::Required).inspect_err(|_| {
            // If the directory cannot be removed here, the next open removes it.
            let _ = files::remove_directory(&self.directory(generation));
        })?;
        self.write_pointer(generation)?;
        if let Some(replaced) = current.upgrade() {
            replaced.retire();
        }
        let engine = Arc::new(engine);
        *current = Arc::downgrade(&engine);
        Ok(engine)
    }
}

fn pointer_text(generation: u64) -> String {
    let digits = generation.to_string();
    format!("generation {digits} {:08x}\n", crc32c::crc32c(digits.as_bytes()))
}

fn parse_pointer(bytes: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let generation = text.strip_prefix("generation ")?.split(' ').next()?.parse().ok()?;
    (pointer_text(generation) == text).then_some(generation)
}

/// Receives a checkpoint into the directory beside the generations.
struct RocksSink {
    shared: Arc<EnginesState>,
    directory: PathBuf,
    /// The files as they were verified and synced, unless one has changed since.
    synced: Option<Vec<CheckpointFile>>,
    _guard: Arc<()>,
}

impl RocksSink {
    fn verify_and_sync(&mut self, expected: &[CheckpointFile]) -> Result<(), StorageError> {
        if self.synced.as_deref() == Some(expected) {
            return Ok(());
        }
        verify(&self.directory, expected)?;
        for path in files::list_files(&self.directory)? {
            File::open(&path)
                .and_then(|file| file.sync_all())
                .map_err(|error| StorageError::file("sync", &path, error))?;
        }
        files::sync_directory(&self.directory)?;
        self.synced = Some(expected.to_vec());
        Ok(())
    }
}

impl CheckpointSink for RocksSink {
    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        if !files::is_plain_name(name) {
            return Err(StorageError::Received(format!("unacceptable file name {name:?}")));
        }
        self.synced = None;
        self.shared.draw_on_reserve(bytes.len() as u64);
        let path = self.directory.join(name);
        OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .and_then(|file| file.write_all_at(bytes, offset))
            .map_err(|error| StorageError::file("write", &path, error))
    }

    fn discard(&mut self, name: &str) -> Result<(), StorageError> {
        // A file with an invalid name was never written, so there is nothing to remove.
        if !files::is_plain_name(name) {
            return Ok(());
        }
        self.synced = None;
        files::remove_file(&self.directory.join(name))
    }

    fn open(&mut self, expected: &[CheckpointFile]) -> Result<Arc<dyn Engine>, StorageError> {
        self.verify_and_sync(expected)?;
        Rocks::open_checkpoint(&self.directory, &self.shared.options)
    }

    fn finish(
        mut self: Box<Self>,
        expected: &[CheckpointFile],
    ) -> Result<Arc<dyn Engine>, StorageError> {
        self.verify_and_sync(expected)?;
        // The checkpoint may need a compaction, which starts as soon as it is opened.
        let file_bytes = expected.iter().map(|file| file.bytes).sum();
        self.shared.draw_on_reserve(OPEN_BYTES.max(self.shared.options.rewrite_bytes(file_bytes)));
        let engine = self.shared.install(&self.directory)?;
        Ok(engine)
    }
}

impl Drop for RocksSink {
    fn drop(&mut self) {
        // After an install the directory has already been renamed. If removal fails, the next open
        // removes it.
        let _ = files::remove_directory(&self.directory);
    }
}

/// Reads every received file again and compares it with the expected name, size and checksum.
fn verify(directory: &Path, expected: &[CheckpointFile]) -> Result<(), StorageError> {
    let mut expected = expected.to_vec();
    expected.sort_by(|one, other| one.name.cmp(&other.name));
    let received: Vec<CheckpointFile> = files::list_files(directory)?
        .iter()
        .map(|path| files::describe(path))
        .collect::<Result<_, _>>()?;
    if received == expected {
        return Ok(());
    }
    let differs = |file: &&CheckpointFile| !received.contains(file);
    let name = expected.iter().find(differs).map_or("a superfluous file", |file| &file.name);
    Err(StorageError::Received(format!("{name} does not match the checkpoint's file list")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pointer_file_format_is_stable() {
        assert_eq!(pointer_text(7), "generation 7 b6547e0b\n");
        assert_eq!(parse_pointer(pointer_text(7).as_bytes()), Some(7));
    }

    #[test]
    fn a_damaged_pointer_file_is_rejected() {
        for text in
            ["", "generation", "generation 7", "generation 8 b6547e0b\n", "generation x 0\n"]
        {
            assert_eq!(parse_pointer(text.as_bytes()), None, "{text:?}");
        }
    }
}
