//! Tests restores to a time in an archive that was written under a wrong clock.

use std::path::Path;
use std::time::Duration;

use engram_archive::*;

use crate::model::*;

const MONTH_MS: i64 = 30 * 24 * 3600 * 1000;

/// Archives values at times after the first snapshot, and returns the time of that snapshot.
fn archive_at(folder: &Path, shares_a_file: bool, values: &[(&str, i64)]) -> i64 {
    let store = OneKeyStore::new(if shares_a_file { 1 << 20 } else { SMALL_BUFFER });
    let archiver = store.start(settings(folder));
    let start_ms = archiver.status().head.snapshot.expect("a snapshot").time_ms;
    for (value, after_ms) in values {
        store.put_at(value.as_bytes(), start_ms + after_ms);
        if !shares_a_file {
            store.wait_for(&archiver);
        }
    }
    wait_until(|| archiver.stop());
    start_ms
}

#[test]
fn a_restore_has_the_writes_after_a_clock_that_was_ahead() {
    for shares_a_file in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let values = [("a", 10), ("ahead", MONTH_MS), ("today", 30), ("last", 50)];
        let start_ms = archive_at(folder.path(), shares_a_file, &values);
        let archive = open(folder.path(), PrivateKeys::default());
        let [during, after] = [20, 40].map(|it| Target::Time(start_ms + it));
        assert_eq!(restore(&archive, None, after), "today");
        assert_eq!(restore(&archive, None, Target::Time(start_ms + 60)), "last");

        let timeline = archive.timelines().unwrap().remove(0);
        let notes = |target| archive.fetch(&timeline, target, &|_, _| ()).unwrap().notes;
        assert!(notes(after).is_empty());
        assert!(notes(during)[0].contains("a clock was wrong after revision 2"));
        let query = JournalQuery {
            since_ms: None,
            until: after,
            timeline: None,
            live_revision: 0,
            wants: &|_| true,
            timeout: Duration::MAX,
        };
        assert_eq!(archive.journal(&query).unwrap().end.revision, 4);
    }
}

#[test]
fn a_time_that_a_timeline_passes_twice_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let values = [("a", 10), ("ahead", 50_000), ("today", 30), ("last", 50)];
    let start_ms = archive_at(folder.path(), false, &values);
    let archive = open(folder.path(), PrivateKeys::default());
    let error = restore(&archive, None, Target::Time(start_ms + 40));
    assert!(error.contains("can mean revision 2 or revision 4"), "{error}");
}

#[test]
fn a_timeline_that_began_under_a_clock_that_was_ahead_has_the_later_times() {
    let (folder, store) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let snapshot_interval = Duration::from_millis(100);
    let archiver = store.start(ArchiveSettings { snapshot_interval, ..settings(folder.path()) });
    let first_ms = archiver.status().head.snapshot.unwrap().time_ms;
    let today = store.archive(&archiver, b"today");
    wait_until(|| archiver.status().head.snapshot.is_some_and(|it| it.index == today.index));
    wait_until(|| archiver.stop());
    for kind in ["snapshots", "checksums"] {
        let file = list_files(folder.path(), kind).remove(0);
        let [right, wrong] = [first_ms, first_ms + MONTH_MS].map(|it| format!("-{it}"));
        std::fs::rename(&file, file.to_str().unwrap().replace(&right, &wrong)).unwrap();
    }
    let archive = open(folder.path(), PrivateKeys::default());
    assert_eq!(restore(&archive, None, Target::Time(now_ms())), "today");
}
