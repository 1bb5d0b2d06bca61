//! Tests which writers continue a timeline, and which begin a new one.

use std::sync::atomic::Ordering;
use std::time::Duration;

use engram_archive::*;

use crate::model::*;

#[test]
fn a_new_leader_uploads_the_changes_that_the_old_leader_did_not() {
    let (folder, old, new) =
        (tempfile::tempdir().unwrap(), OneKeyStore::new(1 << 20), OneKeyStore::new(1 << 20));
    let archiver = old.start(settings(folder.path()));
    old.put(b"a");
    wait_until(|| archiver.stop());
    let points = ["a", "b", "c"].map(|value| {
        let before = now_ms();
        wait_until(|| now_ms() > before + 1);
        new.put(value.as_bytes())
    });
    let _archiver = new.start(settings(folder.path()));
    let archive = open(folder.path(), PrivateKeys::default());
    assert_eq!(archive.timelines().unwrap().len(), 1);
    let at = |target| restore(&archive, None, target);
    assert_eq!(
        [at(Target::Time(points[1].time_ms - 1)), at(Target::Time(points[1].time_ms))],
        ["a", "b"]
    );
    assert!(at(Target::Time(0)).contains("before the first point"));
    assert!(at(Target::Revision(5)).contains("the last point before it is revision 4"));
}

#[test]
fn two_copies_of_one_cluster_never_write_the_same_timeline() {
    let (folder, copies) =
        (tempfile::tempdir().unwrap(), [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER)));
    let archivers = copies.each_ref().map(|copy| copy.start(settings(folder.path())));
    for (at, value) in ["one 2", "two 2", "one 3", "two 3"].iter().enumerate() {
        copies[at % 2].archive(&archivers[at % 2], value.as_bytes());
    }
    let archive = open(folder.path(), PrivateKeys::default());
    let read =
        |it: &Timeline| [2, 3].map(|at| restore(&archive, Some(&it.name), Target::Revision(at)));
    assert_eq!(
        Vec::from_iter(archive.timelines().unwrap().iter().map(read)),
        [["one 2", "one 3"], ["two 2", "two 3"]]
    );
    for target in [Target::Latest, Target::Revision(2), Target::Revision(3)] {
        assert!(restore(&archive, None, target).contains("choose one with --timeline"), "{target}");
    }
}

#[test]
fn an_overflow_begins_a_new_timeline_and_a_journal_reports_the_gap() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let archiver = model.start(settings(folder.path()));
    model.archive(&archiver, b"a");
    model.leads.store(false, Ordering::Relaxed);
    wait_until(|| archiver.status().head.end.is_none());
    (0..10).for_each(|_| _ = model.put(b"lost"));
    model.put(b"b");
    model.leads.store(true, Ordering::Relaxed);
    model.wait_for(&archiver);
    let archive = open(folder.path(), PrivateKeys::default());
    assert_eq!(restore(&archive, None, Target::Latest), "b");
    assert!(restore(&archive, None, Target::Revision(5)).contains("before it is revision 2"));
    let query = JournalQuery {
        since_ms: Some(0),
        until: Target::Latest,
        timeline: None,
        live_revision: 0,
        wants: &|_| true,
        timeout: Duration::MAX,
    };
    let journal = archive.journal(&query).unwrap();
    assert_eq!(
        Vec::from_iter(journal.keys[&b"k"[..]].iter().map(|it| journal.value(it).unwrap())),
        ["first", "a", "b"]
    );
    assert!(journal.notes[0].contains("one change without an author"));
}

#[test]
fn a_trial_that_outlives_the_original_is_not_restored_without_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let [original, trial] = [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER));
    let archiver = original.start(settings(folder.path()));
    original.archive(&archiver, b"a");
    trial.raise_revision();
    let trials = trial.start(ArchiveSettings { bytes_max: Some(1), ..settings(folder.path()) });
    [b"b", b"c"].iter().for_each(|value| _ = original.archive(&archiver, *value));
    wait_until(|| archiver.stop());
    let archive = open(folder.path(), PrivateKeys::default());
    wait_for_pruning(&archive, &trial, &trials, &archive.timelines().unwrap()[0]);
    let mut all = archive.timelines().unwrap();
    all[1].head.confirmed_ms = now_ms() + 3_600_000;
    let error = Timeline::choose_to_restore(&all, None, Target::Latest).unwrap_err();
    assert!(error.to_string().contains("as in a trial"), "{error}");
}

#[test]
fn a_member_without_the_public_key_is_reported_and_writes_nothing_unencrypted() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let public_keys = PrivateKeys::generate().public();
    let archiver = model.start(ArchiveSettings { public_keys, ..settings(folder.path()) });
    wait_until(|| archiver.stop());
    model.put(b"secret");
    for (leads, text) in [(false, "another --backup-public-key"), (true, "is encrypted")] {
        model.leads.store(leads, Ordering::Relaxed);
        let archiver = model.spawn(settings(folder.path()));
        wait_until(|| archiver.status().error.is_some_and(|it| it.contains(text)));
        wait_until(|| archiver.stop());
    }
    std::fs::remove_file(
        list_files(folder.path(), "snapshots")[0].ancestors().nth(2).unwrap().join("head"),
    )
    .unwrap();
    let archiver = model.spawn(settings(folder.path()));
    wait_until(|| archiver.status().error.is_some_and(|it| it.contains("is encrypted")));
    assert!(list_files(folder.path(), "changes").is_empty());
}

#[test]
fn a_later_timeline_of_a_trial_is_not_restored_without_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let [original, trial] = [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER));
    original.put(b"a");
    let archiver = original.start(settings(folder.path()));
    trial.raise_revision();
    let trials = trial.start(settings(folder.path()));
    original.archive(&archiver, b"precious");
    wait_until(|| archiver.stop() && trials.stop());
    trial.lose_changes();
    let _trials = trial.start(settings(folder.path()));
    let archive = open(folder.path(), PrivateKeys::default());
    let mut all = archive.timelines().unwrap();
    assert!(all[0].list_successors(&all).is_empty());
    // The trial runs on, and prunes its first timeline.
    all.remove(1);
    all[1].head.confirmed_ms = now_ms() + 3_600_000;
    let error = Timeline::choose_to_restore(&all, None, Target::Latest).unwrap_err();
    assert!(error.to_string().contains("as in a trial"), "{error}");
}

#[test]
fn a_timeline_without_a_snapshot_is_named_instead_of_being_passed_over() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let archiver = model.start(settings(folder.path()));
    wait_until(|| archiver.stop());
    model.lose_changes();
    model.can_snapshot.store(false, Ordering::Relaxed);
    let archiver = model.spawn(settings(folder.path()));
    let archive = open(folder.path(), PrivateKeys::default());
    wait_until(|| archiver.status().error.is_some() && archive.timelines().unwrap().len() == 2);
    let error = restore(&archive, None, Target::Latest);
    assert!(error.contains("reaches revision 3 but has no snapshot"), "{error}");
}

#[test]
fn an_encrypted_trial_does_not_stop_the_backup_of_the_original() {
    let folder = tempfile::tempdir().unwrap();
    let [original, trial] = [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER));
    original.put(b"a");
    let archiver = original.start(settings(folder.path()));
    wait_until(|| archiver.stop());
    trial.raise_revision();
    let public_keys = PrivateKeys::generate().public();
    let _trials = trial.start(ArchiveSettings { public_keys, ..settings(folder.path()) });
    for has_gap in [false, true] {
        if has_gap {
            original.lose_changes();
        }
        let archiver = original.start(settings(folder.path()));
        original.archive(&archiver, b"a");
        wait_until(|| archiver.stop());
    }
}

#[test]
fn servers_that_stop_seconds_after_a_restore_do_not_make_it_a_trial() {
    let folder = tempfile::tempdir().unwrap();
    let stores = [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER));
    stores[0].put(b"a");
    stores[1].raise_revision();
    let archivers = stores.each_ref().map(|store| {
        store.has_keys.store(true, Ordering::Relaxed);
        store.start(settings(folder.path()))
    });
    archivers.iter().for_each(|archiver| wait_until(|| archiver.stop()));
    let mut all = open(folder.path(), PrivateKeys::default()).timelines().unwrap();
    let restored_ms = all[1].head.began_ms;
    all[1].head.confirmed_ms = restored_ms + 3_600_000;
    for (overlap_ms, is_trial) in [(6_000, false), (60_000, true)] {
        all[0].head.confirmed_ms = restored_ms + overlap_ms;
        assert_eq!(Timeline::choose_to_restore(&all, None, Target::Latest).is_err(), is_trial);
        assert_eq!(all[0].list_successors(&all).is_empty(), is_trial);
    }
}
