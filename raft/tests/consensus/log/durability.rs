//! Tests that entries reported as durable survive any crash, and that unwritten entries never
//! appear.
//!
//! Must not know: openraft.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::support::{ManualLog, Plain, entry};
use bytes::Bytes;
use engram_raft::log::{LogFiles, LogPosition, MemoryLogFiles, inspect_files, on_runtime};
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum LogStep {
    Append { count: u64, length: usize },
    Sync,
    Idle,
    Truncate { back: u64 },
    Purge { share: u64 },
    Vote(u8),
    Commit,
    Crash { keep: u64 },
}

fn step() -> impl Strategy<Value = LogStep> {
    prop_oneof![
        6 => (1..5u64, 0..1500usize).prop_map(|(count, length)| LogStep::Append { count, length }),
        6 => Just(LogStep::Sync),
        1 => Just(LogStep::Idle),
        1 => (0..4u64).prop_map(|back| LogStep::Truncate { back }),
        1 => (0..100u64).prop_map(|share| LogStep::Purge { share }),
        1 => any::<u8>().prop_map(LogStep::Vote),
        1 => Just(LogStep::Commit),
        2 => any::<u64>().prop_map(|keep| LogStep::Crash { keep }),
    ]
}

/// A model of the log's expected contents: all requested entries, and those reported as durable.
#[derive(Default)]
struct LogModel {
    requested: Vec<Plain>,
    durable: Vec<Plain>,
    /// Every state the log went through since the last sync: a crash may leave any of them.
    since_sync: Vec<Vec<Plain>>,
    purged: u64,
    vote: Option<u8>,
    durable_vote: Option<u8>,
    term: u64,
}

impl LogModel {
    fn next_index(&self) -> u64 {
        self.requested.last().map_or(self.purged, |last| last.index) + 1
    }

    fn synced(&mut self) {
        self.durable = self.requested.clone();
        self.since_sync.clear();
        self.durable_vote = self.vote;
    }

    fn changed(&mut self) {
        self.since_sync.push(self.requested.clone());
    }
}

fn ignore() -> engram_raft::log::SyncCallback {
    Box::new(|_| ())
}

/// Checks that the log after a crash matches the last durable state or a later one, and resets the
/// model to the recovered state.
fn check_after_crash(manual_log: &ManualLog, model: &mut LogModel) -> Result<(), TestCaseError> {
    let found = manual_log.all();
    let explained = found == model.durable || model.since_sync.contains(&found);
    prop_assert!(explained, "found {} entries", found.len());
    if model.durable_vote.is_some() {
        let vote = manual_log.log.vote().map(|vote| vote[0]);
        prop_assert!(vote == model.durable_vote || vote == model.vote);
    }
    model.vote = manual_log.log.vote().map(|vote| vote[0]);
    model.requested = found;
    model.term += 1;
    model.synced();
    Ok(())
}

fn run(steps: Vec<LogStep>) -> Result<(), TestCaseError> {
    let mut files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    let mut model = LogModel { term: 1, ..LogModel::default() };
    let mut waiting: Vec<Arc<AtomicBool>> = Vec::new();
    for step in steps {
        match step {
            LogStep::Append { count, length } => {
                let from = model.next_index();
                let entries: Vec<_> =
                    (from..from + count).map(|index| entry(model.term, index, length)).collect();
                for entry in &entries {
                    model.requested.push(entry.clone());
                    model.changed();
                }
                waiting.push(manual_log.append(entries));
            }
            LogStep::Sync => {
                manual_log.sync();
                model.synced();
                prop_assert!(waiting.drain(..).all(|durable| durable.load(Ordering::Acquire)));
            }
            LogStep::Idle => manual_log.driver.run_idle_work(),
            LogStep::Truncate { back } => {
                let keep = model.requested.len().saturating_sub(back as usize);
                model.requested.truncate(keep);
                let last = model.next_index() - 1;
                manual_log.log.truncate_after(Some(last)).expect("an open log");
                model.term += 1;
                model.changed();
            }
            LogStep::Purge { share } => {
                let upto = model.requested.len() as u64 * share / 100;
                if let Some(last) =
                    upto.checked_sub(1).map(|at| model.requested[at as usize].clone())
                {
                    let position = LogPosition { term: last.term, index: last.index };
                    manual_log.log.purge(position).expect("an open log");
                    manual_log.sync();
                    model.requested.drain(..upto as usize);
                    model.purged = last.index;
                    model.synced();
                    waiting.clear();
                }
            }
            LogStep::Vote(vote) => {
                let bytes = Bytes::from(vec![vote; 18]);
                manual_log.log.save_vote(bytes, ignore()).expect("an open log");
                model.vote = Some(vote);
            }
            LogStep::Commit => {
                if let Some(last) = model.requested.last() {
                    let at = LogPosition { term: last.term, index: last.index };
                    manual_log.log.save_committed(at).expect("an open log");
                }
            }
            LogStep::Crash { mut keep } => {
                files = files.fork(|| {
                    keep = keep.rotate_left(7).wrapping_mul(0x9E37_79B9_7F4A_7C15);
                    keep & 1 == 1
                });
                manual_log = ManualLog::open(&files).expect("a crash does not corrupt the log");
                waiting.clear();
                check_after_crash(&manual_log, &mut model)?;
            }
        }
        prop_assert_eq!(&manual_log.all(), &model.requested);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn log_matches_its_model_across_random_crashes(steps in prop::collection::vec(step(), 1..60)) {
        run(steps)?;
    }
}

#[test]
fn nothing_is_acknowledged_before_its_sync() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    let durable = manual_log.append(vec![entry(1, 1, 10)]);
    assert!(!durable.load(Ordering::Acquire));
    assert_eq!(manual_log.all(), [entry(1, 1, 10)], "readable at once");
    manual_log.sync();
    assert!(durable.load(Ordering::Acquire));
}

#[tokio::test(start_paused = true)]
async fn commit_position_is_written_with_the_next_entry_or_when_idle() {
    let files = MemoryLogFiles::new();
    let ManualLog { log, driver, .. } = ManualLog::open(&files).expect("a new log");
    let driving = tokio::spawn(on_runtime(driver, Duration::from_millis(1).into()));
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    for index in 1..=10 {
        log.append([entry(1, index, 40)], ignore()).expect("it follows");
        ticks.tick().await;
        log.save_committed(LogPosition { term: 1, index }).expect("an open log");
        ticks.tick().await;
    }
    for _ in 0..10 {
        ticks.tick().await;
    }
    let mut groups = BTreeSet::new();
    let report = inspect_files(&files, |record| _ = groups.insert(record.offset / 512));
    assert_eq!(report.expect("a valid log").committed, Some(LogPosition { term: 1, index: 10 }));
    assert_eq!(groups.len(), 11, "one for each entry, and one in the pause");
    log.close();
    driving.await.expect("no panic");
}

#[test]
fn disk_error_is_fatal_and_the_sync_is_not_retried() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append(vec![entry(1, 1, 10)]);
    files.fail_after(1);
    manual_log.sync();
    files.crash(|| true);
    let error = manual_log.log.append([entry(1, 2, 10)], ignore()).expect_err("the log has failed");
    assert!(error.to_string().contains("disk failed"), "{error}");
    let again = manual_log.log.save_vote(Bytes::from_static(b"v"), ignore());
    assert!(again.is_err(), "the log stays failed after the disk recovers");
}

#[test]
fn non_contiguous_entry_is_rejected() {
    let files = MemoryLogFiles::new();
    let manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append(vec![entry(1, 5, 10)]);
    let hole = manual_log.log.append([entry(1, 7, 10)], ignore());
    assert!(hole.is_err());
    assert_eq!(manual_log.all().len(), 1);
}

#[test]
fn purged_segments_are_used_again_and_their_old_records_are_not_read() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    for index in 1..=200u64 {
        manual_log.append(vec![entry(1, index, 1000)]);
        manual_log.sync();
        if index % 10 == 0 {
            manual_log.log.purge(LogPosition { term: 1, index: index - 2 }).expect("an open log");
            manual_log.sync();
        }
    }
    let names = files.list().expect("a list");
    assert!(names.len() <= 6, "two segments, spares, no more: {names:?}");
    let again = ManualLog::open(&files.fork(|| false)).expect("a valid log");
    assert_eq!(again.all(), [entry(1, 199, 1000), entry(1, 200, 1000)]);
}

#[test]
fn a_disk_that_fills_while_a_spare_segment_is_created_does_not_stop_the_log() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    files.fill_during_next_create();
    manual_log.driver.run_idle_work();
    let entries = Vec::from_iter((1..=50).map(|index| entry(1, index, 1000)));
    for entry in &entries {
        manual_log.append(vec![entry.clone()]);
        manual_log.sync();
    }
    assert!(files.bytes("spare-1").is_none(), "the short spare has become a segment");
    assert_eq!(ManualLog::open(&files.fork(|| false)).expect("a valid log").all(), entries);
}

#[test]
fn reads_are_bounded_in_bytes_but_give_at_least_one_entry() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append((1..=10).map(|index| entry(1, index, 500)).collect());
    manual_log.sync();
    assert_eq!(manual_log.log.read(1, 11, 1100).expect("entries").len(), 2);
    assert_eq!(manual_log.log.read(1, 11, 1).expect("entries").len(), 1);
    assert_eq!(manual_log.log.read(20, 30, 1).expect("no entries").len(), 0);
}

#[test]
fn an_entry_longer_than_a_segment_gets_a_segment_of_its_length() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append(vec![entry(1, 1, 10), entry(1, 2, 100_000), entry(1, 3, 10)]);
    manual_log.sync();
    let again = ManualLog::open(&files.fork(|| false)).expect("a valid log");
    assert_eq!(again.all(), [entry(1, 1, 10), entry(1, 2, 100_000), entry(1, 3, 10)]);
}

/// After a failed sync, data may be readable from the page cache without being on disk, and the
/// next sync reports success.
#[test]
fn data_lost_by_a_failed_sync_is_rewritten_after_a_restart() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append(vec![entry(1, 1, 10)]);
    files.fail_after(1);
    manual_log.sync();
    drop(manual_log);
    files.heal();
    let mut manual_log =
        ManualLog::open(&files).expect("the process restarts, the machine runs on");
    assert_eq!(manual_log.all(), [entry(1, 1, 10)], "it reads as if it had been written");
    let durable = manual_log.append(vec![entry(1, 2, 10)]);
    manual_log.sync();
    assert!(durable.load(Ordering::Acquire));
    let again = ManualLog::open(&files.fork(|| false)).expect("a valid log");
    assert_eq!(again.all(), [entry(1, 1, 10), entry(1, 2, 10)]);
}

#[test]
fn waiters_get_an_error_when_the_driver_goes_away() {
    let files = MemoryLogFiles::new();
    let ManualLog { log, driver, .. } = ManualLog::open(&files).expect("a new log");
    let got_error = Arc::new(AtomicBool::new(false));
    let raised = Arc::clone(&got_error);
    let done = Box::new(move |result: std::io::Result<()>| {
        raised.store(result.is_err(), Ordering::Release);
    });
    log.append([entry(1, 1, 10)], done).expect("an open log");
    drop(driver);
    assert!(got_error.load(Ordering::Acquire));
    assert!(log.append([entry(1, 2, 10)], ignore()).is_err());
}

#[test]
fn log_entries_that_conflict_with_the_applied_state_are_dropped() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append((1..=9).map(|index| entry(7, index, 10)).collect());
    manual_log.sync();
    let applied = |term, index| LogPosition { term, index };
    assert!(
        !manual_log.log.drop_conflicting(applied(7, 5)).expect("nothing to do"),
        "the same entry"
    );
    assert!(
        !manual_log.log.drop_conflicting(applied(8, 12)).expect("nothing to do"),
        "a gap, no conflict"
    );
    assert_eq!(manual_log.all().len(), 9);
    // The leader of term 8 wrote another entry 6; a crash took it from this log, not from the
    // state.
    assert!(manual_log.log.drop_conflicting(applied(8, 6)).expect("a log that works"));
    manual_log.append(vec![entry(8, 7, 10)]);
    manual_log.sync();
    let files = files.fork(|| false);
    let manual_log = ManualLog::open(&files).expect("a valid log");
    assert_eq!(manual_log.all(), [entry(8, 7, 10)]);
    assert_eq!(manual_log.log.ends().0, Some(applied(8, 6)));
}

#[test]
fn log_that_ends_before_the_applied_state_in_a_later_term_is_dropped() {
    let files = MemoryLogFiles::new();
    let mut manual_log = ManualLog::open(&files).expect("a new log");
    manual_log.append(vec![entry(6, 1, 10), entry(8, 2, 10)]);
    manual_log.sync();
    // The leader of term 9 committed the entries of term 7, and sent them as a snapshot.
    let applied = LogPosition { term: 7, index: 5 };
    assert!(manual_log.log.drop_conflicting(applied).expect("a log that works"));
    manual_log.append(vec![entry(9, 6, 10)]);
    manual_log.sync();
    assert_eq!(manual_log.all(), [entry(9, 6, 10)]);
    assert_eq!(manual_log.log.ends().0, Some(applied));
}
