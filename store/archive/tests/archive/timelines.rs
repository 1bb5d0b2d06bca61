//! Tests which writers continue a timeline, and which begin a new one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engram_archive::*;

use crate::model::*;

/// Returns a client of the bucket whose writes have a fault while the returned switch is on.
fn break_writes(world: &World, fault: BucketFault) -> (MemoryBucket, Arc<AtomicBool>) {
    let is_on = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&is_on);
    let bucket = world.bucket.with_faults(move |request, _| {
        (request >= BucketRequest::Put && is_on.load(Ordering::Relaxed)).then_some(fault)
    });
    (bucket, switch)
}

#[test]
fn a_new_leader_uploads_the_changes_that_the_old_leader_did_not() {
    let world = World::default();
    let [old, new] = [(); 2].map(|()| world.create_store());
    let writer = world.start(&old, settings());
    new.put(b"a");
    world.archive(&old, &writer, "a");
    let points = ["b", "c"].map(|value| (world.pass(SECOND), new.put(value.as_bytes())).1);
    world.start(&new, settings());
    assert_eq!(world.timelines().len(), 1);
    let time_ms = points[0].time_ms;
    assert_eq!([time_ms - 1, time_ms].map(|it| world.restore(Target::Time(it))), ["a", "b"]);
    assert_has(world.restore(Target::Time(0)), "before the first point");
    assert_has(world.restore(Target::Revision(5)), "the last point before it is revision 4");
}

#[test]
fn a_late_upload_of_a_former_leader_is_part_of_the_timeline_unless_its_history_differs() {
    for (value, count) in [("a", 1), ("other", 2)] {
        let world = World::default();
        let [old, new] = [(); 2].map(|()| world.create_store());
        let (bucket, is_late) = break_writes(&world, BucketFault::Late);
        let writer = world.create_writer(&old, settings(), bucket);
        world.step(&writer, SECOND);
        is_late.store(true, Ordering::Relaxed);
        world.archive(&old, &writer, value);
        ["a", "b", "c"].iter().for_each(|value| _ = new.put(value.as_bytes()));
        world.start(&new, settings());
        while world.bucket.deliver_late(0) {}
        assert_eq!(world.timelines().len(), count);
        assert_eq!(world.restore(Target::Latest) == "c", count == 1);
    }
}

#[test]
fn a_former_leader_that_closes_a_gap_leaves_no_rival_timeline_after_the_pruning() {
    for fault in [BucketFault::Failed, BucketFault::Late] {
        let world = World::default();
        let [old, new] = [(); 2].map(|()| world.create_store());
        stop(world.start(&old, settings()));
        let (bucket, is_broken) = break_writes(&world, fault);
        is_broken.store(true, Ordering::Relaxed);
        let former = world.create_writer(&old, settings(), bucket);
        world.step(&former, SECOND);
        new.lose_changes();
        let writer = world.start(&new, settings());
        world.archive(&new, &writer, "a");
        ["lost", "gap", "a"].iter().for_each(|value| _ = old.put(value.as_bytes()));
        is_broken.store(false, Ordering::Relaxed);
        stop(former);
        world.archive_every((&new, &writer), DAY, 10);
        while world.bucket.deliver_late(0) {}
        assert_eq!(world.restore(Target::Latest), "filler");
    }
}

#[test]
fn two_copies_of_one_store_are_never_mixed_even_if_one_has_merged_its_files() {
    let world = World::default();
    let [original, copy] = [(); 2].map(|()| world.create_store());
    let writer = world.start(&original, settings());
    copy.put(b"shared");
    world.archive(&original, &writer, "shared");
    let (bucket, is_rejected) = break_writes(&world, BucketFault::Failed);
    is_rejected.store(true, Ordering::Relaxed);
    let copys = world.create_writer(&copy, settings(), bucket);
    world.step(&copys, SECOND);
    (3..310).for_each(|at| _ = world.archive(&original, &writer, &format!("one {at}")));
    assert_eq!(world.list_files("/changes/").len(), 1, "the original has merged its files");
    (3..330).for_each(|at| _ = copy.put(format!("two {at}").as_bytes()));
    is_rejected.store(false, Ordering::Relaxed);
    world.step(&copys, SECOND);
    let read = |it: &Timeline| {
        [2, 3, 309].map(|at| restore(&world.open(), Some(&it.name), Target::Revision(at)))
    };
    assert_eq!(
        Vec::from_iter(world.timelines().iter().map(read)),
        [["shared", "one 3", "one 309"], ["shared", "two 3", "two 309"]]
    );
    for target in [Target::Latest, Target::Time(world.now_ms()), Target::Revision(3)] {
        assert_has(world.restore(target), "choose one with --timeline");
    }
    assert_eq!(world.list_damage(), [""; 0]);

    let name = world.timelines().remove(1).name;
    world.archive_every((&original, &writer), DAY, 10);
    assert_eq!(restore(&world.open(), Some(&name), Target::Latest), "two 329", "it is not pruned");
    assert_eq!(world.list_damage(), [""; 0]);
}

#[test]
fn lost_changes_begin_a_new_timeline_and_a_journal_reports_the_gap() {
    let world = World::default();
    let store = world.create_store();
    let writer = world.start(&store, settings());
    world.archive(&store, &writer, "a");
    store.lose_changes();
    world.archive(&store, &writer, "b");
    assert_eq!(world.restore(Target::Latest), "b");
    assert_has(world.restore(Target::Revision(3)), "before it is revision 2");
    let journal = world.open().journal(&query_journal(Some(0), Target::Latest)).unwrap();
    assert_eq!(
        Vec::from_iter(journal.keys[&b"k"[..]].iter().map(|it| journal.value(it).unwrap())),
        ["first", "a", "b"]
    );
    assert_has(&journal.notes[0], "one change without an author");
}

#[test]
fn a_trial_that_outlives_the_original_is_not_restored_without_its_name_whatever_its_clock_shows() {
    for (has_gap, error_ms) in [(false, 0), (true, 0), (false, DAY_MS), (true, -DAY_MS)] {
        let world = World::default();
        let [original, trial] = [(); 2].map(|()| world.create_store());
        let writer = world.start(&original, settings());
        trial.set_clock_error(error_ms);
        trial.raise_revision();
        let trials = world.start(&trial, ArchiveSettings { bytes_max: Some(1), ..settings() });
        let last = world.archive(&original, &writer, "precious");
        stop(writer);
        if has_gap {
            trial.lose_changes();
        }
        world.archive_every((&trial, &trials), DAY, 10);
        assert_has(world.restore(Target::Latest), "as in a trial");
        assert_eq!(world.restore(Target::Revision(last.revision)), "precious");
        let all = world.timelines();
        assert!(all.iter().all(|it| it.list_successors(&all).is_empty()));
        for live_revision in [last.revision, trial.position().revision] {
            let query = JournalQuery { live_revision, ..query_journal(None, Target::Latest) };
            assert_eq!(world.open().journal(&query).unwrap().end.revision, live_revision);
        }
    }
}

#[test]
fn a_restored_store_follows_the_stopped_original_whatever_its_clock_shows() {
    for error_ms in [0, DAY_MS, -DAY_MS] {
        let world = World::default();
        let [original, restored] = [(); 2].map(|()| world.create_store());
        stop(world.start(&original, settings()));
        restored.set_clock_error(error_ms);
        restored.raise_revision();
        world.start(&restored, settings());
        assert_eq!(world.restore(Target::Latest), "restored");
    }
}

#[test]
fn a_member_without_the_public_key_is_reported_and_writes_nothing_unencrypted() {
    let world = World::default();
    let (store, public_keys) = (world.create_store(), PrivateKeys::generate().public());
    stop(world.start(&store, ArchiveSettings { public_keys, ..settings() }));
    store.put(b"secret");
    let find_error = || world.start(&store, settings()).status().error.unwrap_or_default();
    for (leads, text) in [(false, "another --backup-public-key"), (true, "is encrypted")] {
        store.leads.store(leads, Ordering::Relaxed);
        assert_has(find_error(), text);
    }
    world.bucket.replace(&world.list_files("/head")[0], None);
    assert_has(find_error(), "is encrypted");
    assert_eq!(world.bucket.files().len(), 2, "only the snapshot and its checksum");
}

#[test]
fn a_follower_reports_a_leader_whose_uploads_it_does_not_see() {
    let (world, other) = (World::default(), World::default());
    let [leader, follower] = [(); 2].map(|()| world.create_store());
    follower.leads.store(false, Ordering::Relaxed);
    let leaders = world.create_writer(&leader, settings(), other.bucket.clone());
    let writer = world.start(&follower, settings());
    (0..40).for_each(|_| [&leaders, &writer].iter().for_each(|it| world.step(it, SECOND / 2)));
    assert_has(writer.status().error.unwrap_or_default(), "do not arrive here");
}

#[test]
fn a_timeline_without_a_snapshot_is_named_instead_of_being_passed_over() {
    let world = World::default();
    let store = world.create_store();
    let writer = world.start(&store, settings());
    store.lose_changes();
    store.can_snapshot.store(false, Ordering::Relaxed);
    world.step(&writer, SECOND);
    assert_has(world.restore(Target::Latest), "reaches revision 3 but has no snapshot");
}

#[test]
fn an_encrypted_trial_does_not_stop_the_backup_of_the_original() {
    let world = World::default();
    let [original, trial] = [(); 2].map(|()| world.create_store());
    stop(world.start(&original, settings()));
    trial.raise_revision();
    world.start(
        &trial,
        ArchiveSettings { public_keys: PrivateKeys::generate().public(), ..settings() },
    );
    for has_gap in [false, true] {
        if has_gap {
            original.lose_changes();
        }
        let last = world.archive(&original, &world.start(&original, settings()), "a");
        assert_eq!(world.restore(Target::Revision(last.revision)), "a");
    }
}

#[test]
fn servers_that_stop_seconds_after_a_restore_do_not_make_it_a_trial() {
    for (overlap_s, is_trial) in [(6, false), (60, true)] {
        let world = World::default();
        let stores = [(); 2].map(|()| world.create_store());
        stores[1].raise_revision();
        let [former, restored] = stores.each_ref().map(|store| {
            *store.keys.lock() = Some("keys");
            world.start(store, settings())
        });
        for _ in 0..overlap_s {
            world.archive(&stores[0], &former, "late");
            world.step(&restored, SECOND / 100);
        }
        stop(former);
        world.step(&restored, MINUTE);
        let all = world.timelines();
        assert_eq!(Timeline::choose_to_restore(&all, None, Target::Latest).is_err(), is_trial);
        assert_eq!(all[0].list_successors(&all).is_empty(), is_trial);
    }
}

#[test]
fn servers_whose_head_was_stale_at_a_restore_do_not_make_it_a_trial() {
    let world = World::default();
    let stores = [(); 2].map(|()| world.create_store());
    stores.iter().for_each(|store| *store.keys.lock() = Some("keys"));
    let former = world.start(&stores[0], settings());
    world.pass(5 * MINUTE);
    stores[1].raise_revision();
    let restored = world.start(&stores[1], settings());
    world.archive(&stores[0], &former, "late");
    stop(former);
    world.archive_every((&stores[1], &restored), SECOND, 20);
    assert_eq!(world.restore(Target::Latest), "filler");
}

#[test]
fn a_trial_that_is_started_again_after_the_original_has_died_stays_a_trial() {
    let world = World::default();
    let [original, trial] = [(); 2].map(|()| world.create_store());
    [&original, &trial].iter().for_each(|store| *store.keys.lock() = Some("keys"));
    let writer = world.start(&original, settings());
    trial.raise_revision();
    stop(world.start(&trial, settings()));
    let points = world.archive_every((&original, &writer), DAY, 2);
    stop(writer);
    world.archive_every((&trial, &world.start(&trial, settings())), DAY, 10);
    assert_has(world.restore(Target::Latest), "as in a trial");
    assert_eq!(world.restore(Target::Revision(points[1].revision)), "filler");
}

#[test]
fn the_retention_of_a_timeline_counts_from_its_gap_and_not_from_its_last_head() {
    let world = World::default();
    let store = world.create_store();
    let writer = world.start(&store, ArchiveSettings { retention: DAY, ..settings() });
    let last = world.archive(&store, &writer, "last");
    world.pass(12 * HOUR);
    store.lose_changes();
    world.step(&writer, SECOND);
    world.archive_every((&store, &writer), HOUR, 20);
    assert_eq!(world.restore(Target::Revision(last.revision)), "last");
    world.archive_every((&store, &writer), HOUR, 6);
    assert_eq!(world.timelines().len(), 1);
}

#[test]
fn a_busier_copy_of_the_store_does_not_hide_the_next_timeline_of_the_original() {
    let world = World::default();
    let [original, copy] = [(); 2].map(|()| world.create_store());
    let writer = world.start(&original, settings());
    copy.lose_changes();
    let copys = world.start(&copy, settings());
    world.archive_every((&original, &writer), MINUTE, 3);
    world.archive_every((&copy, &copys), DAY, 20);
    original.lose_changes();
    let last = world.archive(&original, &writer, "precious");
    assert_eq!(world.restore(Target::Revision(last.revision)), "precious");
}

#[test]
fn a_missing_folder_is_reported_with_the_last_point_before_it() {
    for (days, latest) in [(0, "can be restored is revision 2"), (1, "is missing between")] {
        let world = World::default();
        let store = world.create_store();
        let points = [("a", 0), ("b", 0), ("c", days)].map(|(value, days)| {
            let writer = world.start(&store, settings());
            let point = world.archive(&store, &writer, value);
            world.archive_every((&store, &writer), DAY, days);
            stop(writer);
            point
        });
        world.list_files(".000002-").iter().for_each(|path| world.bucket.replace(path, None));
        for target in [Target::Time(points[1].time_ms), Target::Revision(points[2].revision)] {
            assert_has(world.restore(target), "can be restored is revision 2");
        }
        let (later, target) = (world.timelines().remove(1), Target::Revision(points[2].revision));
        assert_has(restore(&world.open(), Some(&later.name), target), ".000002-");
        assert_has(world.restore(Target::Latest), latest);
        assert_has(world.list_damage().concat(), ".000002-");
        let name = world.timelines().remove(0).name;
        assert_eq!(restore(&world.open(), Some(&name), Target::Latest), "a");
        assert_eq!(world.restore(Target::Revision(2)), "a");
        assert_eq!(world.restore(Target::Time(points[0].time_ms)), "a");
        assert_eq!(world.list_damage().len(), 1);
    }
}

#[test]
fn a_trial_that_began_during_a_missing_folder_is_not_restored_without_its_name() {
    let world = World::default();
    let [original, trial] = [(); 2].map(|()| world.create_store());
    trial.raise_revision();
    for value in ["a", "b", "c"] {
        let writer = world.start(&original, settings());
        world.archive(&original, &writer, value);
        if value == "b" {
            stop(world.start(&trial, settings()));
        }
        stop(writer);
    }
    world.list_files(".000002-").iter().for_each(|path| world.bucket.replace(path, None));
    assert_has(world.restore(Target::Latest), "can be restored is revision 2");
}

#[test]
fn a_timeline_without_a_snapshot_is_named_even_if_its_changes_raise_no_revision() {
    let world = World::default();
    let store = world.create_store();
    let writer = world.start(&store, settings());
    store.can_snapshot.store(false, Ordering::Relaxed);
    store.bump_revision(-1);
    store.buffer.reset(store.position());
    world.step(&writer, SECOND);
    store.bump_revision(-1);
    world.step(&writer, SECOND);
    assert_has(world.restore(Target::Latest), "has no snapshot");
}

#[test]
fn a_new_writer_does_not_confirm_the_end_with_a_time_of_its_predecessor() {
    let world = World::default();
    let store = world.create_store();
    let writer = world.start(&store, settings());
    store.set_clock_error(DAY_MS);
    world.step(&writer, MINUTE);
    store.set_clock_error(0);
    world.archive(&store, &writer, "a");
    world.start(&store, settings());
    assert!(world.timelines()[0].complete_until_ms() <= world.now_ms());
}

#[test]
fn a_planned_stop_retries_its_last_upload_for_a_bounded_time() {
    for (outage_s, value) in [(3, "pending"), (60, "first")] {
        let world = World::default();
        let (store, (bucket, is_down)) =
            (world.create_store(), break_writes(&world, BucketFault::Failed));
        let writer = world.create_writer(&store, settings(), bucket);
        world.step(&writer, SECOND);
        store.put(b"pending");
        // A member gives up its leadership before it stops its writer.
        store.leads.store(false, Ordering::Relaxed);
        let waited_s = (0..).find(|second| {
            is_down.store(*second < outage_s, Ordering::Relaxed);
            world.step(&writer, SECOND);
            writer.stop()
        });
        assert!(waited_s <= Some(11));
        assert_eq!(world.restore(Target::Latest), value);
    }
}

#[test]
fn the_threads_of_a_writer_archive_to_a_folder_and_upload_the_rest_when_they_stop() {
    let (folder, store) = (tempfile::tempdir().unwrap(), World::default().create_store());
    let url = ArchiveUrl::Folder(folder.path().to_owned());
    let settings = ArchiveSettings { url: url.clone(), ..settings() };
    let archiver = Archiver::start(settings, store.buffer.clone(), store.clone()).unwrap();
    let wait_until = |check: &dyn Fn() -> bool| {
        let pause = |_: &_| check() || (std::thread::park_timeout(SECOND / 100), false).1;
        assert!((0..6000).find(pause).is_some(), "timed out");
    };
    wait_until(&|| archiver.status().bytes > 0);
    // The clock of the store stands still, so only the stop uploads this change.
    store.put(b"pending");
    wait_until(&|| archiver.stop());
    let archive = Archive::open(&url, PrivateKeys::default(), std::env::temp_dir()).unwrap();
    assert_eq!(restore(&archive, None, Target::Latest), "pending");
}

#[test]
fn a_gap_after_a_missing_folder_needs_no_choice_of_a_timeline() {
    let world = World::default();
    let store = world.create_store();
    for value in ["a", "b", "c"] {
        let writer = world.start(&store, settings());
        world.archive(&store, &writer, value);
        world.archive_every((&store, &writer), DAY, usize::from(value == "c"));
        stop(writer);
    }
    world.list_files(".000002-").iter().for_each(|path| world.bucket.replace(path, None));
    store.lose_changes();
    world.archive(&store, &world.start(&store, settings()), "new");
    assert_eq!(world.restore(Target::Latest), "new");
}
