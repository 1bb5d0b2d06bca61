//! The engine suite on RocksDB, alone and mirrored by the in-memory engine.
//!
//! A crash is simulated by copying the files while the engine runs, which gives the state that a
//! killed process leaves; one test really kills a process. Neither drops the page cache, so power
//! failure is not tested here.

use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use engram_store_rocks::{Rocks, RocksEngines, RocksOptions};
use store::StorageError;
use store::engine::conformance::EngineUnderTest;
use store::engine::{Direction, Engine, Engines, Memory, MirrorEngine, Space, WriteBatch};
use tempfile::TempDir;

fn small() -> RocksOptions {
    RocksOptions {
        block_cache_bytes: 1 << 20,
        write_buffer_bytes: 1 << 20,
        open_files_max: 64,
        background_jobs: 2,
    }
}

struct RocksMember {
    directory: TempDir,
    engines: RocksEngines,
    names: AtomicU32,
}

impl RocksMember {
    fn new() -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let engines = RocksEngines::new(directory.path().join("state"), small());
        Self { directory, engines, names: AtomicU32::new(0) }
    }

    fn new_path(&self, what: &str) -> PathBuf {
        let name = self.names.fetch_add(1, Ordering::Relaxed);
        self.directory.path().join(format!("{what}-{name}"))
    }
}

impl EngineUnderTest for RocksMember {
    fn engines(&self) -> &dyn Engines {
        &self.engines
    }

    fn checkpoint_path(&self) -> PathBuf {
        self.new_path("checkpoint")
    }

    fn crash(&mut self, engine: Arc<dyn Engine>) -> Arc<dyn Engine> {
        let left = self.new_path("state");
        // The root directory of the running generations, which changes with each simulated crash.
        let root = newest_state(self.directory.path(), &left);
        copy_at_one_moment(&root, &left);
        drop(engine);
        self.engines = RocksEngines::new(left, small());
        self.engines.open_current().expect("opens after a crash")
    }

    fn loses_all_unflushed(&self) -> bool {
        true
    }
}

fn newest_state(directory: &Path, except: &Path) -> PathBuf {
    let number = |path: &PathBuf| {
        let name = path.file_name().expect("a listed file has a name").to_string_lossy();
        name.strip_prefix("state").map(|rest| rest.trim_start_matches('-').parse().unwrap_or(-1))
    };
    let listed = fs::read_dir(directory).expect("lists");
    let paths = listed.map(|entry| entry.expect("lists").path()).filter(|path| path != except);
    let state: Option<(i64, PathBuf)> = paths.filter_map(|path| Some((number(&path)?, path))).max();
    state.expect("the member has run").1
}

/// Copies a directory, retrying until no background job changed the files meanwhile, so that the
/// copy is consistent.
fn copy_at_one_moment(from: &Path, to: &Path) {
    for _ in 0..1000 {
        let before = listing(from);
        copy_directory(from, to);
        if listing(from) == before {
            return;
        }
        fs::remove_dir_all(to).expect("removes");
    }
    panic!("{} keeps changing", from.display());
}

/// Returns the names and lengths of all files below a directory.
fn listing(directory: &Path) -> Vec<(PathBuf, u64)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("lists") {
        let path = entry.expect("lists").path();
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() => files.extend(listing(&path)),
            Ok(metadata) => files.push((path, metadata.len())),
            Err(_) => files.push((path, u64::MAX)),
        }
    }
    files.sort();
    files
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).expect("creates");
    for entry in fs::read_dir(from).expect("lists") {
        let (from, to) =
            (entry.as_ref().expect("lists").path(), to.join(entry.expect("lists").file_name()));
        if from.is_dir() {
            copy_directory(&from, &to);
        } else {
            // A background job may remove a file between the listing and the copy.
            let _ = fs::copy(&from, &to);
        }
    }
}

store::engine_conformance!(RocksMember::new());

mod mirrored {
    use super::*;

    /// The checks that need no restart run on both engines at once.
    struct BothEngines {
        rocks: RocksMember,
    }

    impl Engines for BothEngines {
        fn open_current(&self) -> Result<Arc<dyn Engine>, StorageError> {
            let rocks = self.rocks.engines.open_current()?;
            Ok(Arc::new(MirrorEngine::new(rocks, Arc::new(Memory::new()))))
        }

        fn receive(&self) -> Result<Box<dyn store::engine::CheckpointSink>, StorageError> {
            self.rocks.engines.receive()
        }
    }

    impl EngineUnderTest for BothEngines {
        fn engines(&self) -> &dyn Engines {
            self
        }

        fn checkpoint_path(&self) -> PathBuf {
            self.rocks.checkpoint_path()
        }

        fn crash(&mut self, engine: Arc<dyn Engine>) -> Arc<dyn Engine> {
            engine
        }

        fn loses_all_unflushed(&self) -> bool {
            false
        }
    }

    store::engine_conformance!(BothEngines { rocks: RocksMember::new() };
        batch_applies_in_order, batch_spans_spaces, reads_see_the_last_write,
        scan_is_ordered_both_ways, scan_respects_its_bounds, scan_stops_when_the_visitor_breaks,
        delete_range_is_half_open, empty_keys_and_values_are_rows,
        persisted_lags_behind_until_a_flush, checkpoint_holds_the_state_of_its_moment,
        reclaim_keeps_every_row,
    );
}

const CHILD_DIRECTORY: &str = "ENGRAM_TEST_CHILD_DIRECTORY";

/// Writes batches and then aborts. Runs in the child process of the kill test.
fn write_and_abort(directory: &Path) -> ! {
    let engine = Rocks::open(directory, &small()).expect("opens");
    for number in 0..2000_u32 {
        let mut batch = WriteBatch::new();
        for space in Space::ALL {
            batch.put(space, "last", number.to_be_bytes().to_vec());
            batch.put(space, number.to_be_bytes().to_vec(), vec![b'v'; 600]);
        }
        engine.write(batch).expect("writes");
        if number == 700 {
            engine.flush().expect("flushes");
        }
    }
    std::process::abort();
}

/// The 2000 batches overflow the small write buffer, so RocksDB also flushes by itself.
#[test]
fn a_killed_process_leaves_a_prefix_in_all_spaces() {
    if let Some(directory) = std::env::var_os(CHILD_DIRECTORY) {
        write_and_abort(Path::new(&directory));
    }
    let directory = TempDir::new().expect("a temporary directory");
    let path = directory.path().join("db");
    let myself = std::env::current_exe().expect("a test knows its program");
    let status = Command::new(myself)
        .args([
            "--exact",
            "engine_rocks::a_killed_process_leaves_a_prefix_in_all_spaces",
            "--nocapture",
        ])
        .env(CHILD_DIRECTORY, &path)
        .output()
        .expect("runs")
        .status;
    assert!(!status.success(), "the child aborts");
    let engine = Rocks::open(&path, &small()).expect("opens");
    let last = engine.get(Space::Meta, b"last").expect("reads").expect("700 batches were flushed");
    let written = u32::from_be_bytes(last[..].try_into().expect("four bytes"));
    assert!(written >= 700, "{written}");
    for space in Space::ALL {
        assert_eq!(engine.get(space, b"last").expect("reads").as_ref(), Some(&last), "{space:?}");
        for (number, there) in [(written, true), (written + 1, false)] {
            let row = engine.get(space, &number.to_be_bytes()).expect("reads");
            assert_eq!(row.is_some(), there, "{space:?} {number} of {written}");
        }
    }
}

#[test]
fn a_generation_cannot_be_opened_twice_at_the_same_time() {
    let member = RocksMember::new();
    let engine = member.engines.open_current().expect("opens");
    assert!(member.engines.open_current().is_err());
    let stranger = RocksEngines::new(member.directory.path().join("state"), small());
    assert!(stranger.open_current().is_err());
    drop(engine);
    member.engines.open_current().expect("opens again");
}

#[test]
fn a_missing_pointer_file_is_reported_as_damage() {
    let member = RocksMember::new();
    let engine = member.engines.open_current().expect("opens");
    let mut batch = WriteBatch::new();
    batch.put(Space::Meta, "a", "1");
    engine.write(batch).expect("writes");
    drop(engine);
    fs::remove_file(member.directory.path().join("state/CURRENT")).expect("removes");
    assert!(matches!(member.engines.open_current(), Err(StorageError::Damaged(_))));
}

#[test]
fn a_missing_database_directory_is_an_error_and_is_not_recreated() {
    let member = RocksMember::new();
    drop(member.engines.open_current().expect("opens"));
    fs::remove_dir_all(member.directory.path().join("state/1")).expect("removes");
    assert!(member.engines.open_current().is_err());
}

#[test]
fn a_manifest_with_a_flipped_bit_is_rejected_without_hanging() {
    let member = RocksMember::new();
    drop(member.engines.open_current().expect("opens"));
    let intact = member.directory.path().join("state");
    let pointer = fs::read_to_string(intact.join("1/CURRENT")).expect("it names the manifest");
    // Flip each bit of the second record's type byte, which follows its checksum and length.
    let manifest = fs::read(intact.join("1").join(pointer.trim())).expect("a manifest");
    let first_bytes = usize::from(u16::from_le_bytes([manifest[4], manifest[5]]));
    for bit in 0..8 {
        let state = member.new_path("state");
        copy_at_one_moment(&intact, &state);
        let mut flipped = manifest.clone();
        flipped[7 + first_bytes + 6] ^= 1 << bit;
        fs::write(state.join("1").join(pointer.trim()), flipped).expect("writes");
        let (sender, opened) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let opened = RocksEngines::new(state, small()).open_current();
            sender.send(opened.is_ok()).expect("the test waits");
        });
        let opened = opened.recv_timeout(std::time::Duration::from_secs(60));
        assert_eq!(opened, Ok(false), "bit {bit}");
    }
}

#[test]
fn leftovers_of_an_interrupted_install_are_removed_at_the_next_open() {
    let member = RocksMember::new();
    drop(member.engines.open_current().expect("opens"));
    let state = member.directory.path().join("state");
    fs::create_dir_all(state.join("2")).expect("creates");
    fs::create_dir_all(state.join("receiving")).expect("creates");
    fs::write(state.join("receiving/000001.sst"), b"half").expect("writes");
    drop(member.engines.open_current().expect("opens"));
    assert!(state.join("1").exists());
    assert!(!state.join("2").exists() && !state.join("receiving").exists());
}

#[test]
fn a_replaced_generation_is_deleted_when_its_last_reader_is_dropped() {
    let member = RocksMember::new();
    let old = member.engines.open_current().expect("opens");
    let checkpoint = old.checkpoint(&member.checkpoint_path()).expect("checkpoints");
    let mut sink = member.engines.receive().expect("receives");
    for file in checkpoint.files() {
        let bytes = checkpoint.read(&file.name, 0, usize::MAX).expect("reads");
        sink.write(&file.name, 0, &bytes).expect("receives");
    }
    let _new = sink.finish(checkpoint.files()).expect("installs");
    let first = member.directory.path().join("state/1");
    assert!(first.exists());
    drop(old);
    assert!(!first.exists());
}

#[test]
fn file_names_that_escape_the_directory_are_rejected() {
    let member = RocksMember::new();
    let _engine = member.engines.open_current().expect("opens");
    let mut sink = member.engines.receive().expect("receives");
    for name in ["../CURRENT", "", ".", "..", "/etc/passwd", "a/b", ".hidden", "a\0b"] {
        let result = sink.write(name, 0, b"x");
        assert!(matches!(result, Err(StorageError::Received(_))), "{name:?}");
    }
}

/// Makes the next table files of a database land on a full disk, by linking them to `/dev/full`.
fn fill_disk(database: &Path) -> Vec<PathBuf> {
    let tables = fs::read_dir(database).expect("lists").filter_map(|entry| {
        let path = entry.expect("lists").path();
        path.file_stem()?.to_str()?.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().ok()
    });
    let newest: u64 = tables.max().expect("the database has files");
    let links = (newest + 1..newest + 500).map(|number| database.join(format!("{number:06}.sst")));
    let links: Vec<PathBuf> = links.collect();
    for link in &links {
        std::os::unix::fs::symlink("/dev/full", link).expect("links");
    }
    links
}

#[expect(clippy::disallowed_methods, reason = "the test waits for a disk; the engine does not")]
#[test]
fn defragmentation_succeeds_once_a_full_disk_has_free_space_again() {
    let directory = TempDir::new().expect("a temporary directory");
    let path = directory.path().join("db");
    let engine = Rocks::open(&path, &small()).expect("opens");
    let mut batch = WriteBatch::new();
    batch.put(Space::Meta, "a", "1");
    engine.write(batch).expect("writes");
    engine.flush().expect("flushes");

    let links = fill_disk(&path);
    assert!(engine.reclaim().is_err(), "the disk is full");
    for link in links {
        // RocksDB has already removed the links that it tried to write.
        drop(fs::remove_file(link));
    }
    let began = std::time::Instant::now();
    while let Err(error) = engine.reclaim() {
        // RocksDB checks for free space every few seconds.
        assert!(began.elapsed().as_secs() < 60, "{error}");
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    assert_eq!(engine.get(Space::Meta, b"a").expect("reads").as_deref(), Some(&b"1"[..]));
}

/// Deletes a third of 12 MB of rows, and returns the peak extra disk space that a defragmentation
/// uses.
fn bytes_added_by_a_defragmentation() -> u64 {
    let directory = TempDir::new().expect("a temporary directory");
    let path = directory.path().join("db");
    let engine = Rocks::open(&path, &small()).expect("opens");
    let name = |number: u32| number.to_be_bytes().to_vec();
    // Values that do not compress.
    let mut sum = 0;
    let mut next_word = || {
        sum = crc32c::crc32c_append(sum, b"x");
        sum.to_be_bytes()
    };
    for number in 0..1200 {
        let mut batch = WriteBatch::new();
        let value: Vec<u8> = (0..2500).flat_map(|_| next_word()).collect();
        batch.put(Space::KeyValues, name(number), value);
        engine.write(batch).expect("writes");
    }
    engine.reclaim().expect("reclaims");
    let mut batch = WriteBatch::new();
    (0..1200).step_by(3).for_each(|number| batch.delete(Space::KeyValues, name(number)));
    engine.write(batch).expect("writes");
    let file_bytes = || -> u64 {
        let files = fs::read_dir(&path).expect("lists");
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
    };
    let before = file_bytes();
    std::thread::scope(|scope| {
        let rewrite = scope.spawn(|| engine.reclaim().expect("reclaims"));
        let mut most = before;
        while !rewrite.is_finished() {
            most = most.max(file_bytes());
        }
        most - before
    })
}

#[test]
fn defragmentation_needs_no_space_for_a_second_copy_of_the_data() {
    // A busy machine may delete the replaced files late, so one attempt of several must fit.
    assert!((0..5).any(|_| bytes_added_by_a_defragmentation() < 4_000_000));
}

#[test]
fn a_long_scan_visits_every_row_in_order_and_stops_when_the_visitor_breaks() {
    let directory = TempDir::new().expect("a temporary directory");
    let engine = Rocks::open(&directory.path().join("db"), &small()).expect("opens");
    let name = |number: u32| format!("{number:08}").into_bytes();
    let mut batch = WriteBatch::new();
    for number in 0..20_000 {
        batch.put(Space::KeyValues, name(number), vec![b'v'; number as usize % 200]);
    }
    engine.write(batch).expect("writes");
    for last in [0, 3_000, 9_999, 19_999] {
        let mut next = 0;
        let mut visit = |key: &[u8], value: &[u8]| {
            assert_eq!((key, value.len()), (&name(next)[..], next as usize % 200));
            next += 1;
            if next > last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let scanned = engine.scan(Space::KeyValues, &[], None, Direction::Ascending, &mut visit);
        scanned.expect("scans");
        assert_eq!(next, last + 1);
    }
}

#[test]
fn read_jobs_run_concurrently() {
    let directory = TempDir::new().expect("a temporary directory");
    let engine = Rocks::open(&directory.path().join("db"), &small()).expect("opens");
    // Each job blocks on the barrier until the other one runs, so they must run concurrently.
    let barrier = std::sync::Barrier::new(2);
    let ended = AtomicU32::new(0);
    let reading = || {
        barrier.wait();
        ended.fetch_add(1, Ordering::Relaxed);
    };
    engine.run_parallel_reads(vec![Box::new(reading), Box::new(reading)]);
    assert_eq!(ended.into_inner(), 2);
}

#[test]
fn verification_finds_each_damaged_or_deleted_file_behind_the_cache() {
    for (kind, is_deleted) in
        [".sst", "MANIFEST", "CURRENT"].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let directory = TempDir::new().unwrap();
        let engine = Rocks::open(directory.path(), &small()).unwrap();
        let mut batch = WriteBatch::default();
        batch.put(Space::KeyValues, b"key".to_vec(), b"value".to_vec());
        engine.write(batch).and_then(|()| engine.flush()).unwrap();
        let verify =
            || engine.begin_verification().and_then(|()| engine.get(Space::KeyValues, b"key"));
        verify().unwrap();
        let files = fs::read_dir(directory.path()).unwrap().flatten();
        for file in files.filter(|file| file.file_name().to_string_lossy().contains(kind)) {
            let mut bytes = fs::read(file.path()).unwrap();
            bytes[10] ^= 1;
            if is_deleted { fs::remove_file(file.path()) } else { fs::write(file.path(), bytes) }
                .unwrap();
        }
        let result = verify();
        assert!(matches!(result, Err(StorageError::Damaged(_))), "{kind} {is_deleted}: {result:?}");
    }
}

#[test]
fn verification_finds_no_damage_while_files_come_and_go() {
    let directory = TempDir::new().unwrap();
    let engine = Rocks::open(directory.path(), &small()).unwrap();
    std::thread::scope(|scope| {
        // Long keys make the manifest span several blocks.
        let writer = scope.spawn(|| {
            for number in 0..60 {
                let mut batch = WriteBatch::default();
                batch.put(Space::KeyValues, vec![number % 3; 2000], vec![number]);
                engine.write(batch).and_then(|()| engine.reclaim()).unwrap();
            }
        });
        while !writer.is_finished() {
            engine.begin_verification().unwrap();
        }
    });
}

/// Checks that `read_durably` finds each new row while another thread flushes. That thread also
/// writes to a second space, so the two spaces number their memtables differently.
fn assert_durable_beside_other_flushes(
    read_durably: impl Fn(&RocksMember, &dyn Engine) -> Result<Option<bytes::Bytes>, StorageError>,
) {
    let member = RocksMember::new();
    let engine = member.engines.open_current().expect("opens");
    let write = |space, value: Vec<u8>| {
        let mut batch = WriteBatch::new();
        batch.put(space, "row", value);
        engine.write(batch).expect("writes");
    };
    for round in 0..40 {
        write(Space::Meta, Vec::new());
        write(Space::ALL[1 + round % 5], vec![7; 50_000]);
        std::thread::scope(|scope| {
            let other = scope.spawn(|| engine.flush().expect("flushes"));
            while engine.flush_in_progress().is_none() && !other.is_finished() {
                std::thread::yield_now();
            }
            write(Space::Meta, round.to_string().into());
            let found = read_durably(&member, &*engine).expect("reads");
            assert_eq!(found, Some(round.to_string().into()));
        });
    }
}

#[test]
fn flush_that_overlaps_another_makes_all_earlier_writes_durable() {
    assert_durable_beside_other_flushes(|_, engine| {
        engine.flush()?;
        engine.persisted(Space::Meta, b"row")
    });
}

#[test]
fn checkpoint_that_overlaps_a_flush_has_all_earlier_writes() {
    assert_durable_beside_other_flushes(|member, engine| {
        engine.checkpoint(&member.checkpoint_path())?.get(Space::Meta, b"row")
    });
}
