//! Measures how many bytes a single read loads from disk.

use engram_store_rocks::{Rocks, RocksOptions};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use store::engine::{Engine, Space, WriteBatch};
use tempfile::TempDir;

const ROWS: u32 = 40_000;

/// Each row is as large as a block, so the file's index has an entry for every row. Only parts of
/// that index fit into the cache.
#[test]
fn a_read_of_a_row_does_not_load_the_index_of_its_whole_file() {
    let directory = TempDir::new().expect("a temporary directory");
    let options = RocksOptions { block_cache_bytes: 1 << 20, ..RocksOptions::default() };
    let engine = Rocks::open(&directory.path().join("db"), &options).expect("opens");
    for first in (0..ROWS).step_by(1000) {
        let mut batch = WriteBatch::new();
        for number in first..first + 1000 {
            batch.put(Space::KeyValues, number.to_be_bytes().to_vec(), vec![b'v'; 4096]);
        }
        engine.write(batch).expect("writes");
    }
    engine.reclaim().expect("compacts");

    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    let mut read = |number: u32| {
        counters.reset();
        engine.get(Space::KeyValues, &number.to_be_bytes()).expect("reads").expect("is there");
        counters.metric(PerfMetric::BlockReadByte)
    };
    let most = (0..100).map(|turn| read(turn * 7919 % ROWS)).max();
    assert!(most < Some(16 << 10), "a read of one row took {most:?} bytes from the disk");
}
