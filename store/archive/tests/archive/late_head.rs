//! Tests a former leader whose new timeline reaches the archive after its successor has listed it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use engram_archive::*;

use crate::model::*;

fn begin_without_snapshot(world: &World, store: &Arc<OneKeyStore>) {
    store.lose_changes();
    store.can_snapshot.store(false, Ordering::Relaxed);
    drop(world.start(store, settings()));
    store.can_snapshot.store(true, Ordering::Relaxed);
}

/// Begins a timeline without a snapshot, and holds its files back until `meanwhile` has run.
fn begin_late(world: &World, store: &Arc<OneKeyStore>, meanwhile: impl FnOnce()) {
    let before = world.bucket.files();
    begin_without_snapshot(world, store);
    let mut late = world.bucket.files();
    late.retain(|path, _| !before.contains_key(path));
    assert!(!late.is_empty());
    late.keys().for_each(|path| world.bucket.replace(path, None));
    meanwhile();
    late.into_iter().for_each(|(path, content)| world.bucket.replace(&path, Some(content)));
}

fn archive_after_gap(world: &World, store: &Arc<OneKeyStore>, value: &str) {
    store.lose_changes();
    let writer = world.start(store, settings());
    world.archive(store, &writer, value);
    stop(writer);
}

#[test]
fn a_gap_after_a_late_head_needs_no_choice_of_a_timeline() {
    for (successors, days) in [(1, 0), (2, 0), (1, 10)] {
        let world = World::default();
        let store = world.create_store();
        stop(world.start(&store, settings()));
        begin_late(&world, &store, || {
            (0..successors).for_each(|_| archive_after_gap(&world, &store, "old"));
        });
        let writer = world.start(&store, settings());
        world.archive_every((&store, &writer), DAY, days);
        stop(writer);
        for value in ["new", "newer"] {
            archive_after_gap(&world, &store, value);
            assert_eq!(world.restore(Target::Latest), value);
        }
    }
}

#[test]
fn the_timelines_before_a_late_head_stay_and_the_later_ones_are_pruned() {
    let world = World::default();
    let store = world.create_store();
    stop(world.start(&store, settings()));
    begin_late(&world, &store, || archive_after_gap(&world, &store, "old"));
    let files = world.bucket.files();
    for value in ["new", "newer"] {
        archive_after_gap(&world, &store, value);
    }
    store.lose_changes();
    let writer = world.start(&store, ArchiveSettings { bytes_max: Some(1), ..settings() });
    world.archive_every((&store, &writer), DAY, 9);
    assert!(files.keys().all(|path| world.bucket.files().contains_key(path)));
    assert_eq!((world.timelines().len(), &*world.restore(Target::Latest)), (4, "filler"));
}

#[test]
fn a_former_leader_takes_no_snapshot_for_a_timeline_that_its_successor_has_missed() {
    let world = World::default();
    let [former, store] = [(); 2].map(|()| world.create_store());
    stop(world.start(&former, settings()));
    former.lose_changes();
    world.bucket.limit_size(Some(world.bucket.bytes()));
    let writer = world.start(&former, settings());
    world.bucket.limit_size(None);
    former.is_replaced.store(true, Ordering::Relaxed);
    store.lose_changes();
    archive_after_gap(&world, &store, "new");
    world.step(&writer, MINUTE);
    assert_eq!((world.timelines().len(), &*world.restore(Target::Latest)), (3, "new"));
}

/// Returns a store with its writer. A copy whose first timeline has no snapshot has passed it.
fn pass_with_copy(world: &World) -> (Arc<OneKeyStore>, ArchiveWriter) {
    let [original, copy] = [(); 2].map(|()| world.create_store());
    stop(world.start(&original, settings()));
    (0..30).for_each(|_| copy.lose_changes());
    begin_without_snapshot(world, &copy);
    original.lose_changes();
    let writer = world.start(&original, settings());
    world.archive_every((&original, &writer), DAY, 9);
    archive_after_gap(world, &copy, "copy");
    (original, writer)
}

#[test]
fn a_restore_needs_a_choice_if_a_kept_timeline_goes_on() {
    let world = World::default();
    let (original, writer) = pass_with_copy(&world);
    world.archive_every((&original, &writer), 10 * MINUTE, 1);
    assert_has(world.restore(Target::Latest), "--timeline");
}

#[test]
fn the_store_of_a_kept_timeline_does_not_prune_a_copy_after_a_restart() {
    let world = World::default();
    let (original, writer) = pass_with_copy(&world);
    stop(writer);
    original.buffer.reset(original.position());
    world.archive_every((&original, &world.start(&original, settings())), DAY, 9);
    let read = |it: &Timeline| restore(&world.open(), Some(&it.name), Target::Latest);
    assert!(world.timelines().iter().any(|it| read(it) == "copy"));
}

#[test]
fn a_restored_store_prunes_the_earlier_timelines_although_some_were_kept() {
    let world = World::default();
    let [store, restored] = [(); 2].map(|()| world.create_store());
    stop(world.start(&store, settings()));
    begin_late(&world, &store, || archive_after_gap(&world, &store, "old"));
    archive_after_gap(&world, &store, "new");
    restored.raise_revision();
    restored.buffer.reset(restored.position());
    world.archive_every((&restored, &world.start(&restored, settings())), DAY, 9);
    assert_eq!((world.timelines().len(), &*world.restore(Target::Latest)), (1, "filler"));
}

#[test]
fn a_local_archive_gets_its_first_snapshot_without_a_quorum() {
    let world = World::default();
    let store = world.create_store();
    let local = ArchiveSettings { is_local: true, ..settings() };
    let writer = world.create_writer(&store, local, world.bucket.clone());
    writer.upload();
    store.has_quorum.store(false, Ordering::Relaxed);
    world.step(&writer, MINUTE);
    assert_eq!(world.restore(Target::Latest), "first");
}

#[test]
fn a_leader_that_is_elected_again_stores_no_snapshot_before_its_head() {
    let world = World::default();
    let store = world.create_store();
    world.bucket.limit_size(Some(0));
    let writer = world.start(&store, settings());
    store.leads.store(false, Ordering::Relaxed);
    writer.upload();
    store.leads.store(true, Ordering::Relaxed);
    world.bucket.limit_size(None);
    writer.maintain();
    assert_eq!(world.list_files(""), [""; 0]);
    world.step(&writer, SECOND);
    assert_eq!(world.restore(Target::Latest), "first");
}

#[test]
fn a_restore_needs_a_choice_if_the_store_of_a_kept_timeline_begins_one_without_a_snapshot() {
    let world = World::default();
    let (original, writer) = pass_with_copy(&world);
    stop(writer);
    original.can_snapshot.store(false, Ordering::Relaxed);
    archive_after_gap(&world, &original, "live");
    assert_has(world.restore(Target::Latest), "--timeline");
}

#[test]
fn a_former_leader_that_has_seen_its_successors_timeline_begins_none() {
    let world = World::default();
    let [former, store] = [(); 2].map(|()| world.create_store());
    stop(world.start(&former, settings()));
    archive_after_gap(&world, &store, "new");
    (0..5).for_each(|_| former.lose_changes());
    former.is_replaced.store(true, Ordering::Relaxed);
    world.step(&world.start(&former, settings()), MINUTE);
    assert_eq!(world.timelines().len(), 2);
}
