//! Tests logs that lack segments whose purge was never recorded, as a crash of a release before
//! 0.4.0 could leave them.
//!
//! Must not know: openraft.

use engram_raft::log::{LogError, LogFiles, LogPosition, LogStart, MemoryLogFiles, inspect_files};

use super::support::{ManualLog, OWNER, entry};

/// Returns a log of the entries 1 to 60 that was purged up to entry 20 and lacks one more segment,
/// and the index of its first entry.
fn log_with_an_unrecorded_purge() -> (MemoryLogFiles, u64) {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    for index in 1..=60 {
        manual_log.append(vec![entry(1, index, 40)]);
        manual_log.sync();
    }
    manual_log.log.purge(LogPosition { term: 1, index: 20 }).expect("an open log");
    manual_log.sync();
    files.remove("0000000000000002.log").expect("the first segment that is left");
    files.sync_directory().expect("a sync");
    let missing = inspect_files(&files, |_| ()).expect("valid groups").missing.expect("a gap");
    assert_eq!(missing.start, 21);
    (files, missing.end)
}

fn open_at(files: &MemoryLogFiles, term: u64, index: u64) -> Result<ManualLog, LogError> {
    let start = LogStart { applied: Some(LogPosition { term, index }), ..LogStart::default() };
    ManualLog::open_with(files, OWNER, start)
}

#[test]
fn log_opens_if_the_state_has_applied_its_missing_entries() {
    let (files, first) = log_with_an_unrecorded_purge();
    for applied in [first - 1, first, 60, 70] {
        let files = files.fork(|| false);
        open_at(&files, 1, applied).expect("the state has the entries").sync();
        let again = ManualLog::open(&files.fork(|| false)).expect("the purge is recorded");
        assert_eq!(again.all(), Vec::from_iter((applied + 1..=60).map(|at| entry(1, at, 40))));
        assert_eq!(again.log.ends().0, Some(LogPosition { term: 1, index: applied }));
    }
}

#[test]
fn missing_entries_that_the_state_has_not_applied_are_corruption() {
    let (files, first) = log_with_an_unrecorded_purge();
    assert!(matches!(ManualLog::open(&files), Err(LogError::Damaged { .. })));
    assert!(matches!(open_at(&files, 1, first - 2), Err(LogError::Damaged { .. })));
}

#[test]
fn entries_after_a_gap_are_dropped_if_they_conflict_with_the_state() {
    let (files, first) = log_with_an_unrecorded_purge();
    let manual_log = open_at(&files, 2, first + 1).expect("the state has the entries");
    assert!(manual_log.all().is_empty());
}
