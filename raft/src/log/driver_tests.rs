//! Tests of records that are queued while the driver is at work.

use std::sync::Arc;

use super::{
    Driver, FUZZ_OWNER, Log, LogLimits, LogPosition, LogStart, MemoryLogFiles, inspect_files,
};
use crate::types::{Entry, Payload, log_id};

fn open(files: &MemoryLogFiles) -> (Log<Entry>, Driver<Entry>) {
    let limits = LogLimits { segment_bytes: 8 << 10, ..LogLimits::default() };
    let opened = Log::open(Arc::new(files.clone()), FUZZ_OWNER, limits, LogStart::default());
    let (log, driver, _) = opened.expect("a valid log");
    (log, driver)
}

fn append(log: &Log<Entry>, index: u64) {
    let entry = Entry { log_id: log_id(1, index), payload: Payload::Blank };
    log.append([entry], Box::new(drop)).expect("an open log");
}

fn position(index: u64) -> LogPosition {
    LogPosition { term: 1, index }
}

/// Purges a log of 100 entries up to entry 20, runs `meanwhile` during the sync, and crashes.
/// Returns the indexes that are left.
fn crash_after_a_purge(meanwhile: impl FnOnce(&Log<Entry>)) -> Vec<u64> {
    let files = MemoryLogFiles::new();
    let (log, mut driver) = open(&files);
    for index in 0..100 {
        append(&log, index);
        driver.step_untimed();
    }
    log.purge(position(20)).expect("an open log");
    driver.step(|sync| {
        meanwhile(&log);
        sync();
    });
    assert!(files.bytes("0000000000000001.log").is_none(), "the purged segment was released");
    let (log, _driver) = open(&files.fork(|| false));
    let entries = log.read(log.first_index(), u64::MAX, usize::MAX).expect("valid entries");
    entries.iter().map(|entry| entry.log_id.index).collect()
}

#[test]
fn queued_purge_releases_no_segment() {
    let left = crash_after_a_purge(|log| log.purge(position(70)).expect("an open log"));
    assert_eq!(left, Vec::from_iter(21..100));
}

#[test]
fn queued_truncation_releases_no_segment() {
    let left = crash_after_a_purge(|log| log.truncate_after(Some(20)).expect("an open log"));
    assert_eq!(left, Vec::from_iter(21..100));
}

#[test]
fn commit_position_is_not_written_ahead_of_queued_entries() {
    let files = MemoryLogFiles::new();
    let (log, mut driver) = open(&files);
    let committed = || inspect_files(&files, |_| ()).expect("a valid log").committed;
    // The entry and its commit arrive after the driver has found the queue empty.
    append(&log, 0);
    log.save_committed(position(0)).expect("an open log");
    driver.idle();
    assert_eq!(committed(), None);
    driver.step_untimed();
    assert_eq!(committed(), Some(position(0)));
}
