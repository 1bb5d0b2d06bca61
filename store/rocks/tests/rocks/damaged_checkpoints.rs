//! Tests that the sender and the receiver of a checkpoint both find a flipped bit in its tables,
//! that the receiver keeps its state, and that it has the disk space for a sound checkpoint.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use engram_store_rocks::{RocksEngines, RocksOptions};
use proto::etcdserverpb::PutRequest;
use raft_proto::log::{Batch, Command, command};
use store::engine::{Checkpoint, CheckpointSink, Engines};
use store::{DiskReserve, LogId, ResponseMode, StorageError, Store, StoreOptions, verify_state};
use tempfile::TempDir;

/// A member's state. Order: the database is closed before its directory is deleted.
struct Member {
    store: Store,
    engines: RocksEngines,
    directory: TempDir,
}

impl Member {
    /// Creates a flushed state with one value of 10 KB for each of `entries`.
    fn with_entries(entries: u32) -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let engines = RocksEngines::new(directory.path().join("state"), RocksOptions::default());
        let engine = engines.open_current().expect("an empty database");
        let mut store = Store::open(engine, StoreOptions::default()).expect("an empty store");
        for index in 1..=entries {
            let words = (0..2500_u32).map(|at| crc32c::crc32c(&(at + index * 2500).to_le_bytes()));
            let value = words.flat_map(u32::to_le_bytes).collect();
            let put = PutRequest { key: index.to_string().into(), value, ..PutRequest::default() };
            let command = Command { header: None, request: Some(command::Request::Put(put)) };
            let batch = Batch { state_machine_version: 1, commands: vec![command] };
            let log_id = LogId { term: 1, index: index.into() };
            store.apply(log_id, &batch, ResponseMode::Skip).expect("applied");
        }
        store.flush().expect("flushed");
        Self { store, engines, directory }
    }

    fn checkpoint(&self) -> Box<dyn Checkpoint> {
        let path = self.directory.path().join("checkpoint");
        self.store.reader().checkpoint(&path).expect("a checkpoint").0
    }

    /// Flips a bit in the middle of the table that holds the values.
    fn flip_bit(&self) {
        let listed = fs::read_dir(self.directory.path().join("state/1")).expect("listed");
        let paths = listed.map(|entry| entry.expect("listed").path());
        let tables = paths.filter(|path| path.extension().is_some_and(|it| it == "sst"));
        let length = |path: &PathBuf| path.metadata().expect("a file").len();
        let table = tables.max_by_key(length).expect("a table");
        let mut bytes = fs::read(&table).expect("read");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&table, bytes).expect("written");
    }

    fn receive(&self, checkpoint: &dyn Checkpoint) -> Box<dyn CheckpointSink> {
        let mut sink = self.engines.receive().expect("receives");
        for file in checkpoint.files() {
            let bytes = checkpoint.read(&file.name, 0, usize::MAX).expect("read");
            sink.write(&file.name, 0, &bytes).expect("written");
        }
        sink
    }

    fn applied_index_after_a_restart(self) -> u64 {
        drop(self.store);
        let engine = self.engines.open_current().expect("opens");
        Store::open(engine, StoreOptions::default()).expect("sound").reader().applied_index()
    }
}

#[test]
fn verified_checkpoint_replaces_the_state_only_when_it_is_installed() {
    let sender = Member::with_entries(20);
    let checkpoint = sender.checkpoint();
    let applied = checkpoint.open().and_then(verify_state).expect("sound");
    assert_eq!(applied.log_id, Some(LogId { term: 1, index: 20 }));
    for installs in [false, true] {
        let receiver = Member::with_entries(1);
        let mut sink = receiver.receive(&*checkpoint);
        sink.open(checkpoint.files()).and_then(verify_state).expect("sound");
        if installs {
            sink.finish(checkpoint.files()).expect("installed");
        } else {
            drop(sink);
        }
        assert_eq!(receiver.applied_index_after_a_restart(), if installs { 20 } else { 1 });
    }
}

#[test]
fn flipped_bit_is_found_by_both_members_although_the_file_checksums_cover_it() {
    let sender = Member::with_entries(20);
    sender.flip_bit();
    let checkpoint = sender.checkpoint();
    let receiver = Member::with_entries(1);
    let mut sink = receiver.receive(&*checkpoint);
    let received = sink.open(checkpoint.files()).and_then(verify_state);
    drop(sink);
    assert!(matches!(received, Err(StorageError::Damaged(_))), "{received:?}");
    assert_eq!(receiver.applied_index_after_a_restart(), 1);
    let own = checkpoint.open().and_then(verify_state);
    assert!(matches!(own, Err(StorageError::Damaged(_))), "{own:?}");
}

#[test]
fn table_that_changes_after_its_checksum_was_computed_is_found_by_both_members() {
    let sender = Member::with_entries(20);
    let checkpoint = sender.checkpoint();
    sender.flip_bit();
    let receiver = Member::with_entries(1);
    let received = receiver.receive(&*checkpoint).open(checkpoint.files()).err();
    assert!(matches!(received, Some(StorageError::Received(_))), "{received:?}");
    assert!(matches!(checkpoint.open().err(), Some(StorageError::Damaged(_))));
}

/// Changes the files of a member whose names contain `name`, and asserts that it finds the damage
/// when it creates a checkpoint.
fn assert_checkpoint_finds(name: &str, damage: impl Fn(&Path)) {
    let mut sender = Member::with_entries(2);
    sender.store.apply_blank(LogId { term: 1, index: 3 }).expect("applied");
    sender.store.flush().expect("flushed");
    for entry in fs::read_dir(sender.directory.path().join("state/1")).expect("listed").flatten() {
        if entry.file_name().to_string_lossy().contains(name) {
            damage(&entry.path());
        }
    }
    let created = sender.store.reader().checkpoint(&sender.directory.path().join("checkpoint"));
    assert!(sender.store.reader().damage().is_some(), "{:?}", created.map(|it| it.1.log_id));
}

/// Flips bits in one byte of a record header that the last flush has added to a manifest.
fn flip_in_last_flush(manifest: &Path, byte: usize, bits: u8) {
    let mut bytes = fs::read(manifest).expect("read");
    let next = |at: &usize| {
        let length = usize::from(u16::from_le_bytes([bytes[at + 4], bytes[at + 5]]));
        Some(at + 7 + length).filter(|next| *next < bytes.len())
    };
    let records = Vec::from_iter(std::iter::successors(Some(0), next));
    // The last record of a flush names no table.
    bytes[records[records.len() - 2] + byte] ^= bits;
    fs::write(manifest, bytes).expect("written");
}

#[test]
fn checkpoint_of_a_manifest_that_seems_torn_does_not_pass_for_an_older_state() {
    assert_checkpoint_finds("MANIFEST", |path| flip_in_last_flush(path, 5, 0x20));
}

#[test]
fn member_that_cannot_create_a_checkpoint_from_its_files_records_the_damage() {
    assert_checkpoint_finds(".sst", |path| fs::remove_file(path).expect("removed"));
    assert_checkpoint_finds("MANIFEST", |path| flip_in_last_flush(path, 6, 4));
}

/// A reserve on a full disk, which holds only the bytes that were requested for its directory.
#[derive(Debug)]
struct ExactReserve {
    directory: TempDir,
    capacity_bytes: AtomicU64,
}

impl DiskReserve for ExactReserve {
    fn make_available(&self, bytes: u64) {
        self.capacity_bytes.fetch_max(used_bytes(self.directory.path()) + bytes, Ordering::Relaxed);
    }
}

fn used_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| used_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

#[test]
fn reserve_makes_space_for_every_part_of_a_checkpoint_and_for_its_install() {
    let sender = Member::with_entries(20);
    let checkpoint = sender.checkpoint();
    let directory = TempDir::new().expect("a temporary directory");
    let reserve = Arc::new(ExactReserve { directory, capacity_bytes: AtomicU64::new(0) });
    let root = reserve.directory.path();
    let options = RocksOptions { write_buffer_bytes: 64 << 10, ..RocksOptions::default() };
    let engines =
        RocksEngines::new(root.to_owned(), options).with_reserve(Arc::clone(&reserve) as _);
    let fits = || used_bytes(root) <= reserve.capacity_bytes.load(Ordering::Relaxed);
    let mut sink = engines.receive().expect("receives");
    for file in checkpoint.files() {
        let bytes = checkpoint.read(&file.name, 0, usize::MAX).expect("read");
        sink.write(&file.name, 0, &bytes).expect("written");
        assert!(fits(), "{}", file.name);
    }
    let _installed = sink.finish(checkpoint.files()).expect("installed");
    assert!(fits());
}

#[test]
fn install_leaves_space_to_compact_the_checkpoint() {
    let sender = Member::with_entries(600);
    let checkpoint = sender.checkpoint();
    let directory = TempDir::new().expect("a temporary directory");
    let reserve = Arc::new(ExactReserve { directory, capacity_bytes: AtomicU64::new(0) });
    let engines = RocksEngines::new(reserve.directory.path().to_owned(), RocksOptions::default());
    let engines = engines.with_reserve(Arc::clone(&reserve) as _);
    let mut sink = engines.receive().expect("receives");
    for file in checkpoint.files() {
        let bytes = checkpoint.read(&file.name, 0, usize::MAX).expect("read");
        sink.write(&file.name, 0, &bytes).expect("written");
    }
    let _installed = sink.finish(checkpoint.files()).expect("installed");
    let file_bytes: u64 = checkpoint.files().iter().map(|file| file.bytes).sum();
    assert!(reserve.capacity_bytes.load(Ordering::Relaxed) >= 2 * file_bytes);
}
