//! Counts the bytes that updates write to table files, and the space that deleted rows keep.

use std::collections::BTreeMap;
use std::path::PathBuf;

use engram_store_rocks::{Rocks, RocksOptions};
use store::engine::{Engine, Space, WriteBatch};
use tempfile::TempDir;

const KEYS: u64 = 6000;
const VALUE_BYTES: u64 = 500;
const ROWS_PER_FLUSH: u64 = 100;

/// A small model of the history, in which an update adds a row and deletes an older one.
struct History {
    engine: Rocks,
    directory: TempDir,
    rows: u64,
    random: u32,
    /// The sizes of all table files that outlasted the merges after a flush.
    tables: BTreeMap<PathBuf, u64>,
}

impl History {
    fn fill() -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        let options = RocksOptions { write_buffer_bytes: 256 << 10, ..RocksOptions::default() };
        let engine = Rocks::open(directory.path(), &options).expect("opens");
        let mut history = Self { engine, directory, rows: 0, random: 0, tables: BTreeMap::new() };
        history.add_rows(KEYS, VALUE_BYTES);
        history.engine.reclaim().expect("reclaims");
        history.flush();
        history
    }

    fn draw(&mut self) -> u32 {
        self.random = crc32c::crc32c_append(self.random, b"x");
        self.random
    }

    fn add_rows(&mut self, count: u64, bytes: u64) {
        for _ in 0..count {
            let value: Vec<u8> = (0..bytes / 4).flat_map(|_| self.draw().to_be_bytes()).collect();
            let mut batch = WriteBatch::new();
            batch.put(Space::KeyValues, self.rows.to_be_bytes().to_vec(), value);
            self.engine.write(batch).expect("writes");
            self.rows += 1;
            if self.rows.is_multiple_of(ROWS_PER_FLUSH) {
                self.flush();
            }
        }
    }

    fn delete_rows(&mut self, rows: impl IntoIterator<Item = u64>) {
        let mut batch = WriteBatch::new();
        rows.into_iter().for_each(|row| batch.delete(Space::KeyValues, row.to_be_bytes().to_vec()));
        self.engine.write(batch).expect("writes");
        self.flush();
    }

    fn flush(&mut self) {
        self.engine.flush().expect("flushes");
        self.engine.wait_for_merges().expect("merges");
        self.engine.measure_files();
        let paths = self.directory.path().read_dir().expect("lists").flatten().map(|it| it.path());
        let tables = paths.filter(|path| path.extension().is_some_and(|it| it == "sst"));
        self.tables.extend(tables.filter_map(|it| Some((it.clone(), it.metadata().ok()?.len()))));
    }

    #[track_caller]
    fn assert_smaller_than(&mut self, bytes: u64) {
        self.flush();
        assert!(self.engine.file_bytes() < bytes, "{}", self.engine.file_bytes());
    }
}

#[test]
fn update_writes_its_value_to_tables_fewer_than_five_times() {
    const UPDATES: u64 = 400;
    const COMPACTIONS: u64 = 20;
    let mut history = History::fill();
    let before: u64 = history.tables.values().sum();
    let mut rows = Vec::from_iter(0..KEYS);
    for _ in 0..COMPACTIONS {
        let superseded = Vec::from_iter((history.rows..history.rows + UPDATES).map(|row| {
            // Four of five updates go to a few busy keys.
            let key = u64::from(history.draw()) % if row % 5 == 0 { KEYS } else { 200 };
            std::mem::replace(&mut rows[key as usize], row)
        }));
        history.add_rows(UPDATES, VALUE_BYTES);
        history.delete_rows(superseded);
        history.assert_smaller_than(KEYS * VALUE_BYTES * 8 / 5);
    }
    let each = (history.tables.values().sum::<u64>() - before) / (COMPACTIONS * UPDATES);
    assert!(each < 5 * VALUE_BYTES, "{each} bytes for each update");
}

#[test]
fn deleting_most_rows_frees_their_space_without_a_defragmentation() {
    let mut history = History::fill();
    history.delete_rows((0..KEYS).filter(|row| row % 10 != 0));
    history.assert_smaller_than(KEYS * VALUE_BYTES / 5);
}

#[test]
fn engine_that_saves_space_frees_even_one_deleted_row() {
    let mut history = History::fill();
    let before = history.engine.file_bytes();
    history.add_rows(1, 200_000);
    history.engine.reclaim().expect("reclaims");
    history.delete_rows([KEYS]);
    history.engine.set_saving_space(true);
    history.assert_smaller_than(before + 50_000);
}

#[test]
fn engine_that_saves_space_copies_no_files_that_a_checkpoint_keeps() {
    let mut history = History::fill();
    history.delete_rows((0..KEYS).step_by(20));
    let folder = TempDir::new().expect("a temporary directory");
    let checkpoint = history.engine.checkpoint(&folder.path().join("copy")).expect("created");
    let (written, size): (u64, _) = (history.tables.values().sum(), history.engine.file_bytes());
    history.engine.set_saving_space(true);
    history.add_rows(ROWS_PER_FLUSH, 0);
    let added = history.tables.values().sum::<u64>() - written;
    assert!(added < size / 4, "{added} bytes beside {size}");
    drop(checkpoint);
    history.assert_smaller_than(size / 50 * 49);
}

#[test]
fn checkpoint_suspends_prompt_merges_that_are_no_longer_wanted() {
    let mut history = History::fill();
    history.engine.set_saving_space(true);
    history.flush();
    history.engine.set_saving_space(false);
    let (written, size): (u64, _) = (history.tables.values().sum(), history.engine.file_bytes());
    let mut batch = WriteBatch::new();
    (0..KEYS).step_by(20).for_each(|it| batch.delete(Space::KeyValues, it.to_be_bytes().to_vec()));
    history.engine.write(batch).expect("writes");
    let folder = TempDir::new().expect("a temporary directory");
    let _checkpoint = history.engine.checkpoint(&folder.path().join("copy")).expect("created");
    history.engine.wait_for_merges().expect("merges");
    history.flush();
    let added = history.tables.values().sum::<u64>() - written;
    assert!(added < size / 4, "{added} bytes beside {size}");
}

#[test]
fn new_summaries_move_down_the_levels_without_being_rewritten() {
    let mut history = History::fill();
    let before: u64 = history.tables.values().sum();
    let size_before = history.engine.file_bytes();
    for flush in 0..200 {
        let mut batch = WriteBatch::new();
        for row in flush * ROWS_PER_FLUSH..(flush + 1) * ROWS_PER_FLUSH {
            let summary: Vec<u8> = (0..25).flat_map(|_| history.draw().to_be_bytes()).collect();
            batch.put(Space::Meta, [&[0], &row.to_be_bytes()[..]].concat(), summary);
        }
        batch.put(Space::Meta, "state", flush.to_string());
        history.engine.write(batch).expect("writes");
        history.flush();
    }
    let written = history.tables.values().sum::<u64>() - before;
    let size = history.engine.file_bytes() - size_before;
    // A summary is written by its flush, and by the merge that separates it from the state row.
    assert!(written < size * 5 / 2, "{written} bytes for {size}");
}
