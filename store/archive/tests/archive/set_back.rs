//! Tests a store that has an earlier state of an archived history, because it was wiped and has
//! repeated the first entries, or because its disk was set back to a copy.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use engram_archive::*;

use crate::model::*;

/// Returns a store that ends with "old", its writer, and a copy that lacks the last two puts. A
/// copy from a stop is at the end of a folder, so its writer continues the same timeline.
fn create_copy(
    world: &World,
    is_from_stop: bool,
) -> (Arc<OneKeyStore>, ArchiveWriter, Arc<OneKeyStore>) {
    let [original, copy] = [(); 2].map(|()| world.create_store());
    let start = || world.start(&original, ArchiveSettings { retention: HOUR, ..settings() });
    let mut writer = start();
    world.archive(&original, &writer, "same");
    copy.put(b"same");
    if is_from_stop {
        stop(writer);
        writer = start();
    }
    world.archive(&original, &writer, "older");
    world.archive(&original, &writer, "old");
    (original, writer, copy)
}

#[track_caller]
fn assert_ends(world: &World, values: &[&str]) {
    let read = |it: &Timeline| restore(&world.open(), Some(&it.name), Target::Latest);
    let ends = Vec::from_iter(world.timelines().iter().map(read));
    assert!(values.iter().all(|value| ends.iter().any(|it| it == value)), "{ends:?}");
}

#[test]
fn the_first_write_of_a_copy_can_be_restored_at_once() {
    for is_from_stop in [false, true] {
        let world = World::default();
        let (_, old_writer, copy) = create_copy(&world, is_from_stop);
        stop(old_writer);
        let writer = world.start(&copy, settings());
        world.archive(&copy, &writer, "new");
        assert_ends(&world, &["old", "new"]);
        assert_eq!((writer.status().error, writer.status().gap.as_secs()), (None, 0));
    }
}

#[test]
fn a_copy_does_not_rely_on_a_snapshot_that_is_gone() {
    let world = World::default();
    let (_, old_writer, copy) = create_copy(&world, true);
    stop(old_writer);
    world.list_files("/snapshots/").iter().for_each(|it| world.bucket.replace(it, None));
    world.archive(&copy, &world.start(&copy, settings()), "new");
    assert_ends(&world, &["new"]);
}

#[test]
fn a_copy_replaces_the_snapshot_that_the_original_has_pruned() {
    for is_from_stop in [false, true] {
        let world = World::default();
        let (original, old_writer, copy) = create_copy(&world, is_from_stop);
        let writer = world.start(&copy, settings());
        for _ in 0..4 {
            world.archive_every((&original, &old_writer), HOUR, 1);
            world.step(&writer, SECOND);
        }
        stop(old_writer);
        world.archive(&copy, &writer, "new");
        // A running writer notices a lost file in its next survey.
        world.step(&writer, 10 * MINUTE);
        assert_ends(&world, &["filler", "new"]);
    }
}

#[test]
fn a_copy_does_not_prune_the_original_after_a_gap_of_its_own() {
    for is_from_stop in [false, true] {
        let world = World::default();
        let (_, old_writer, copy) = create_copy(&world, is_from_stop);
        stop(old_writer);
        let writer = world.start(&copy, ArchiveSettings { bytes_max: Some(1), ..settings() });
        world.archive(&copy, &writer, "new");
        copy.lose_changes();
        world.archive_every((&copy, &writer), MINUTE, 30);
        assert_ends(&world, &["old", "filler"]);
        assert_eq!(world.list_damage(), [""; 0]);
    }
}

#[test]
fn a_copy_prunes_only_its_own_history_if_a_longer_timeline_ran_beside_it() {
    for (is_restarted, is_original_last) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let world = World::default();
        let [original, copy] = [(); 2].map(|()| world.create_store());
        stop(world.start(&original, settings()));
        original.lose_changes();
        let old_writer = world.start(&original, settings());
        for value in ["same", "oldest", "older", "old"] {
            world.archive(&original, &old_writer, value);
        }
        stop(old_writer);
        copy.lose_changes();
        copy.buffer.reset(copy.put(b"same"));
        let start = || world.start(&copy, ArchiveSettings { bytes_max: Some(1), ..settings() });
        let mut writer = start();
        world.archive(&copy, &writer, "new");
        if is_original_last {
            let old_writer = world.start(&original, settings());
            world.archive(&original, &old_writer, "old");
            stop(old_writer);
        }
        // Each further gap must not leave another timeline behind.
        for _ in 0..3 {
            let mut running = Some(writer);
            running.take_if(|_| is_restarted).into_iter().for_each(stop);
            (0..2).for_each(|_| copy.lose_changes());
            writer = running.unwrap_or_else(start);
            world.archive_every((&copy, &writer), MINUTE, 30);
        }
        assert_ends(&world, &["old", "filler"]);
        let ends = Vec::from_iter(world.timelines().iter().map(|it| it.end.index));
        assert_eq!(ends.len(), if is_restarted { 3 } else { 2 }, "{ends:?}");
    }
}

#[test]
fn a_copy_that_passes_the_original_on_a_full_volume_does_not_prune_the_originals_history() {
    let (world, short) = (World::default(), ArchiveSettings { retention: HOUR, ..settings() });
    let (original, old_writer, copy) = create_copy(&world, true);
    let writer = world.start(&copy, short);
    world.archive_every((&original, &old_writer), HOUR, 1);
    stop(old_writer);
    let snapshots = world.list_files("/snapshots/");
    world.bucket.limit_size(Some(world.bucket.bytes()));
    world.archive_every((&copy, &writer), HOUR, 6);
    assert_eq!(world.list_files("/snapshots/"), snapshots);
    assert!(writer.status().gap >= HOUR);
    world.bucket.limit_size(None);
    copy.put(b"new");
    world.step(&writer, MINUTE);
    assert_ends(&world, &["filler", "new"]);
}

#[test]
fn a_restore_does_not_prefer_the_history_that_a_store_has_left_at_the_index_of_a_gap() {
    let world = World::default();
    let [original, copy] = [(); 2].map(|()| world.create_store());
    stop(world.start(&original, settings()));
    original.lose_changes();
    let old_writer = world.start(&original, settings());
    world.archive(&original, &old_writer, "old");
    stop(old_writer);
    copy.put(b"newer");
    copy.put(b"new");
    stop(world.start(&copy, settings()));
    assert_ends(&world, &["old", "new"]);
    assert_has(world.restore(Target::Latest), "--timeline");
}

#[test]
fn a_restore_needs_a_timeline_after_a_store_was_set_back_to_before_a_gap() {
    let world = World::default();
    let [original, copy] = [(); 2].map(|()| world.create_store());
    stop(world.start(&original, settings()));
    original.lose_changes();
    let old_writer = world.start(&original, settings());
    world.archive(&original, &old_writer, "old");
    stop(old_writer);
    world.archive(&copy, &world.start(&copy, settings()), "new");
    assert_ends(&world, &["old", "new"]);
    let result = world.restore(Target::Latest);
    assert!(result.contains("--timeline"), "{result}");
}

#[test]
fn a_full_volume_is_pruned_although_a_former_leader_has_passed_the_writers_folder() {
    let (world, short) = (World::default(), ArchiveSettings { retention: HOUR, ..settings() });
    let [old, new] = [(); 2].map(|()| world.create_store());
    let old_writer = world.start(&old, short.clone());
    new.lose_changes();
    let writer = world.start(&new, short);
    for value in ["lost", "gap", "a"] {
        old.put(value.as_bytes());
    }
    stop(old_writer);
    new.put(b"a");
    world.bucket.limit_size(Some(world.bucket.bytes()));
    world.archive_every((&new, &writer), HOUR, 6);
    assert_eq!(world.restore(Target::Latest), "filler", "{:?}", writer.status().error);
}

#[test]
fn a_copy_without_a_snapshot_does_not_prune_the_original_after_a_gap() {
    let world = World::default();
    let [original, copy] = [(); 2].map(|()| world.create_store());
    stop(world.start(&original, settings()));
    (0..2).for_each(|_| original.lose_changes());
    let old_writer = world.start(&original, settings());
    world.archive(&original, &old_writer, "old");
    stop(old_writer);
    copy.lose_changes();
    copy.can_snapshot.store(false, Ordering::Relaxed);
    let writer = world.start(&copy, ArchiveSettings { bytes_max: Some(1), ..settings() });
    (0..3).for_each(|_| copy.lose_changes());
    copy.can_snapshot.store(true, Ordering::Relaxed);
    world.archive_every((&copy, &writer), MINUTE, 30);
    assert_ends(&world, &["old", "filler"]);
}

#[test]
fn the_records_of_two_branches_do_not_multiply_at_each_gap() {
    let world = World::default();
    let (_, old_writer, copy) = create_copy(&world, true);
    stop(old_writer);
    for _ in 0..10 {
        let writer = world.start(&copy, settings());
        world.archive(&copy, &writer, "new");
        stop(writer);
        (0..3).for_each(|_| copy.lose_changes());
    }
    let all = world.timelines();
    let records = Vec::from_iter(all.iter().map(|it| it.head.predecessors.len()));
    assert!(records.iter().all(|count| *count < all.len()), "{records:?}");
}

#[test]
fn a_copy_that_began_together_with_the_original_does_not_prune_it_after_a_restart() {
    let world = World::default();
    let [original, copy] = [(); 2].map(|()| world.create_store());
    stop(world.start(&original, settings()));
    (0..2).for_each(|_| original.lose_changes());
    copy.lose_changes();
    copy.can_snapshot.store(false, Ordering::Relaxed);
    // On a full volume, both writers list the archive before either has stored a head.
    world.bucket.limit_size(Some(world.bucket.bytes()));
    let [writer, old_writer] = [&copy, &original].map(|it| world.start(it, settings()));
    world.bucket.limit_size(None);
    world.step(&writer, MINUTE);
    world.archive(&original, &old_writer, "old");
    [old_writer, writer].into_iter().for_each(stop);
    (0..20).for_each(|_| copy.lose_changes());
    copy.can_snapshot.store(true, Ordering::Relaxed);
    world.archive_every((&copy, &world.start(&copy, settings())), DAY, 9);
    assert_ends(&world, &["old", "filler"]);
}
