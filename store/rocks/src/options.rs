//! RocksDB's settings, with the reason for each that differs from the default.
//!
//! These must not be added: `enable_pipelined_write` (RocksDB rejects it together with atomic
//! flush), `unordered_write` (a scan would not see a consistent state), and additional flush paths
//! (see `database.rs`).

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType,
    LogLevel, LruCacheOptions, Options,
};
use store::engine::Space;

/// The limits on an engine's memory, files and threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// The size of the cache for decompressed blocks, including indexes and filters. *Units*:
    /// bytes.
    pub block_cache_bytes: usize,
    /// The total size of buffered writes in all spaces at which RocksDB starts a flush. *Units*:
    /// bytes.
    pub write_buffer_bytes: usize,
    /// The maximum number of open table files. RocksDB also needs memory for each open file.
    pub open_files_max: i32,
    /// The number of threads for flushes and compactions. Keep it below 8, so that RocksDB runs one
    /// flush at a time.
    pub background_jobs: i32,
}

impl RocksOptions {
    /// Returns the smaller limits of a checkpoint, which is open beside the member's database.
    pub(crate) fn for_checkpoint(&self) -> Self {
        Self { block_cache_bytes: 4 << 20, open_files_max: 64, ..*self }
    }

    /// Returns the space that a flush and the compaction after it may need, in a database whose
    /// files have this size.
    pub(crate) fn rewrite_bytes(&self, file_bytes: u64) -> u64 {
        (self.write_buffer_bytes as u64 / 5 * 6).min(2 * file_bytes)
    }

    fn table_bytes(&self, space: Space) -> u64 {
        let share = if space == Space::Meta { 8 } else { 1 };
        self.write_buffer_bytes as u64 * 2 / 5 / share
    }

    /// Returns the levels of the history. Deletions wait in the upper levels, where RocksDB weighs
    /// them by the average size of a value (docs/adr/0041-fewer-bytes-for-an-update.md).
    pub(crate) fn history_levels(&self, saves_space: bool, file_bytes: u64) -> Levels {
        // Small tables let a merge skip more rows, but each needs a file descriptor.
        let largest = self.table_bytes(Space::KeyValues);
        let table_bytes = (file_bytes / 512).next_power_of_two().clamp(largest / 4, largest);
        if saves_space {
            // The one upper level only splits the deletions, because no file fits into it.
            // RocksDB multiplies the size of level 0 by the growth. If that overflows, it rewrites
            // the whole level in place.
            Levels { first_bytes: 512, growth: 1e9, table_bytes }
        } else {
            Levels { first_bytes: largest, growth: 4.0, table_bytes }
        }
    }
}

/// The sizes above which RocksDB merges a level into the next, and begins a new table.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Levels {
    pub(crate) first_bytes: u64,
    /// The factor by which each level is larger than the one before it.
    pub(crate) growth: f64,
    pub(crate) table_bytes: u64,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 64 << 20,
            // This exceeds the data applied between two of the flushes that the Raft log requests
            // in order to be truncated.
            write_buffer_bytes: 40 << 20,
            open_files_max: 1024,
            background_jobs: 2,
        }
    }
}

/// Whether opening a database may create it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existence {
    /// The database must exist. A missing database is damage, never a fresh start.
    Required,
    /// The database is created if it is missing.
    Created,
    /// The database must exist and is not written. This is for tools that inspect a stopped member.
    ReadOnly,
}

/// Returns the database-wide RocksDB options.
pub(crate) fn database_options(options: &RocksOptions, existence: Existence) -> Options {
    let mut database = Options::default();
    database.create_if_missing(existence == Existence::Created);
    database.create_missing_column_families(existence == Existence::Created);
    // Without atomic flush, a flush that RocksDB starts by itself would persist one space ahead of
    // another.
    database.set_atomic_flush(true);
    database.set_db_write_buffer_size(options.write_buffer_bytes);
    database.set_max_open_files(options.open_files_max);
    database.set_max_background_jobs(options.background_jobs);
    // Write data back to disk incrementally, so that the Raft log's sync does not wait behind a
    // burst.
    database.set_bytes_per_sync(1 << 20);
    database.set_max_manifest_file_size(16 << 20);
    // Leave file deletion to background threads, so that a reader that drops the last snapshot does
    // not wait.
    database.set_avoid_unnecessary_blocking_io(true);
    database.set_log_level(LogLevel::Warn);
    database.set_max_log_file_size(4 << 20);
    database.set_keep_log_file_num(2);
    database.set_stats_dump_period_sec(0);
    database.set_stats_persist_period_sec(0);
    database
}

/// Returns the column families with their options, starting with RocksDB's unused `default` family.
pub(crate) fn families(options: &RocksOptions, cache: &Cache) -> Vec<ColumnFamilyDescriptor> {
    let spaces = Space::ALL.iter().map(|space| {
        ColumnFamilyDescriptor::new(space.name(), family_options(options, *space, cache))
    });
    let unused = family_options(options, Space::Alarms, cache);
    std::iter::once(ColumnFamilyDescriptor::new(rocksdb::DEFAULT_COLUMN_FAMILY_NAME, unused))
        .chain(spaces)
        .collect()
}

/// Creates a block cache with four shards. By default RocksDB uses one shard per half MiB, and a
/// shard cannot hold a block larger than itself. A single-level index, as in older files, is such a
/// block, so every read would load it again.
pub(crate) fn block_cache(bytes: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(2);
    Cache::new_lru_cache_opts(&options)
}

fn family_options(options: &RocksOptions, space: Space, cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    // Indexes count against the cache's capacity, and the indexes of the newest files are pinned in
    // it.
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // Partition the index into small blocks. A single-block index grows with its file and evicts
    // rows from the cache.
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_format_version(6);
    // With 8 KiB blocks, list pages and scans cost a fifth less than with 4 KiB, and scattered
    // reads cost no more (docs/adr/0002-storage-layout.md).
    table.set_block_size(8 << 10);
    let mut family = if space == Space::Meta { split_by_first_byte() } else { Options::default() };
    match space {
        // Most rows of `Meta` are summaries, which come and go with the history rows.
        Space::KeyValues | Space::Meta => {
            // No bloom filter is used, because it would always report a possible match: the key
            // index knows which rows exist, and rows are written in key order, so files do not
            // overlap.
            family.set_write_buffer_size(options.write_buffer_bytes);
            if space == Space::Meta {
                // Summaries are cheap to rewrite, and each start and MVCC compaction scans them.
                family.add_compact_on_deletion_collector_factory(8192, 4096, 0.5);
                family.set_target_file_size_base(options.table_bytes(space));
            } else {
                let levels = options.history_levels(false, 0);
                family.set_target_file_size_base(levels.table_bytes);
                family.set_max_bytes_for_level_multiplier(levels.growth);
                // A merge that a timer starts would not draw on the disk reserve.
                family.set_ttl(0);
                // While space is saved, RocksDB takes the whole state for pending work. The number
                // of unmerged flushes still slows writers down.
                family.set_soft_pending_compaction_bytes_limit(0);
                family.set_hard_pending_compaction_bytes_limit(0);
            }
            // A RocksDB compaction frees its input only when it ends, so it must fit into the disk
            // reserve; otherwise no defragmentation could free space. With a small first level,
            // the deletions of one flush are split up before they are merged with the files that
            // hold their rows.
            let file_bytes = options.table_bytes(space);
            family.set_max_bytes_for_level_base(file_bytes);
            // The limit exceeds the size of a flush, so that a flushed file can move down the
            // levels without being rewritten.
            family.set_max_compaction_bytes(3 * file_bytes);
        }
        _ => {
            table.set_bloom_filter(10.0, false);
            family.set_write_buffer_size(options.write_buffer_bytes / 8);
        }
    }
    family.set_max_write_buffer_number(4);
    family.set_compression_type(DBCompressionType::Lz4);
    family.set_bottommost_compression_type(DBCompressionType::Lz4);
    family.set_block_based_table_factory(&table);
    family
}

/// Returns options with which a merge keeps the summaries apart from the other rows of `Meta`. The
/// state row sorts after all summaries, so a table with both would overlap every later summary, and
/// each level would rewrite the summaries instead of moving their tables.
fn split_by_first_byte() -> Options {
    let setting = "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=1}";
    Options::default().get_options_from_string(setting).expect("RocksDB has this partitioner")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_that_saves_space_does_not_overflow_and_leaves_one_upper_level() {
        let state_bytes: u64 = 8 << 30;
        let levels = RocksOptions::default().history_levels(true, state_bytes);
        let growth = levels.growth as u64;
        // `PickSizeBasedIntraL0Compaction` multiplies the size of level 0 by twice the growth.
        assert!(state_bytes.checked_mul(2 * growth).is_some(), "{growth} overflows");
        assert!(state_bytes / growth <= levels.first_bytes, "{growth} adds a level");
    }
}
