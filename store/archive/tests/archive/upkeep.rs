//! Tests merging, pruning and rehearsals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engram_archive::*;

use crate::model::*;

fn start(settings: ArchiveSettings) -> (World, Arc<OneKeyStore>, ArchiveWriter) {
    let world = World::default();
    let store = world.create_store();
    let writer = world.start(&store, settings);
    (world, store, writer)
}

fn flip_last_bit(bucket: &MemoryBucket, path: &str) {
    let mut bytes = bucket.files()[path].to_vec();
    *bytes.last_mut().expect("a byte") ^= 1;
    bucket.replace(path, Some(bytes.into()));
}

#[test]
fn a_reader_follows_files_that_were_merged_after_it_listed_them() {
    let (world, store, writer) = start(settings());
    let points = ["a", "b", "c"].map(|value| world.archive(&store, &writer, value));
    let (archive, listed) = (world.open(), world.timelines().remove(0));
    world.archive_every((&store, &writer), SECOND, 297);
    assert_eq!(["/batches/", "/changes/"].map(|it| world.list_files(it).len()), [0, 1]);
    for target in [Target::Revision(3), Target::Time(points[1].time_ms)] {
        assert_eq!(archive.fetch(&listed, target, &|_, _| ()).unwrap().position.revision, 3);
    }
    assert!(archive.inspect(&listed, false).unwrap().damage.is_empty());
}

#[test]
fn batches_stay_if_the_bucket_alters_their_merged_file() {
    let world = World::default();
    let (store, files) = (world.create_store(), world.bucket.clone());
    let bucket = world.bucket.with_faults(move |request, path| {
        if request == BucketRequest::Get && path.contains("/changes/") {
            flip_last_bit(&files, path);
        }
        None
    });
    let writer = world.create_writer(&store, settings(), bucket);
    world.step(&writer, SECOND);
    world.archive_every((&store, &writer), SECOND, 310);
    assert_eq!(world.list_files("/batches/").len(), 310);
    assert_eq!(world.restore(Target::Revision(311)), "filler");
}

#[test]
fn retention_keeps_every_point_of_its_period_and_the_files_of_others() {
    let (world, lost, writer) = start(settings());
    world.archive(&lost, &writer, "precious");
    stop(writer);
    let foreign = world.list_files("/head")[0].replace("head", "notes.txt");
    world.bucket.replace(&foreign, Some("mine".into()));
    world.pass(30 * DAY);
    let store = world.create_store();
    store.raise_revision();
    let writer = world.start(&store, settings());
    let mut points = world.archive_every((&store, &writer), DAY, 6);
    assert_eq!(world.restore(Target::Revision(2)), "precious", "it stays for the retention");
    points.extend(world.archive_every((&store, &writer), DAY, 4));
    assert_eq!(world.timelines().len(), 1);
    assert_has(world.restore(Target::Revision(points[1].revision)), "before the first point");
    assert_eq!(world.restore(Target::Revision(points[2].revision)), "filler");
    assert_eq!(world.list_files(foreign.split('/').next().unwrap()), [foreign]);
    assert!(!writer.status().is_shortened());
    assert_eq!(world.list_damage(), [""; 0]);
}

#[test]
fn the_size_limit_shortens_the_retention() {
    let limited = |limit| ArchiveSettings { bytes_max: Some(limit), ..settings() };
    let ((world, store, writer), limit) = (start(limited(500_000)), 500_000);
    assert!(!writer.status().is_shortened());
    for _ in 0..30 {
        store.put(&draw_bytes(40_000));
        world.step(&writer, SECOND);
        assert!(world.bucket.bytes() as u64 <= limit);
    }
    assert!(writer.status().is_shortened());
    assert!(fetch(&world.open(), None, Target::Revision(30)).is_ok());
    world.step(&writer, MINUTE);
    drop(writer);
    for (limit, is_shortened) in [(limit, true), (limit * 10, false)] {
        assert_eq!(world.start(&store, limited(limit)).status().is_shortened(), is_shortened);
    }
}

#[test]
fn a_full_volume_is_pruned_but_keeps_its_last_chain() {
    let short = ArchiveSettings { retention: DAY, ..settings() };
    let limited = ArchiveSettings { bytes_max: Some(20_000), ..settings() };
    for (settings, is_freed) in [(short.clone(), true), (limited, true), (short, false)] {
        let (world, store, writer) = start(crate::model::settings());
        store.put(&draw_bytes(10_000));
        for _ in 0..5 {
            store.put(&draw_bytes(10_000));
            world.step(&writer, 6 * HOUR);
        }
        let last = store.position().revision;
        world.bucket.limit_size(Some(if is_freed { world.bucket.bytes() } else { 0 }));
        store.lose_changes();
        let writer = world.start(&store, settings);
        for _ in 0..30 {
            // The buffer overflows again and again.
            store.lose_changes();
            world.step(&writer, HOUR);
        }
        if is_freed {
            assert_eq!(world.restore(Target::Latest), "gap");
        } else {
            assert_eq!(world.list_files("/snapshots/").len(), 1);
            assert_eq!(
                fetch(&world.open(), None, Target::Latest).unwrap().1.position.revision,
                last
            );
        }
    }
}

#[test]
fn a_rehearsal_needs_no_private_key_and_a_failed_one_causes_a_new_snapshot() {
    let (key, rehearsal_interval) = (PrivateKeys::generate(), Some(MINUTE));
    let (world, store, writer) =
        start(ArchiveSettings { public_keys: key.public(), rehearsal_interval, ..settings() });
    world.archive(&store, &writer, "a");
    for (is_damaged, has_failed) in [(false, false), (true, true), (false, false)] {
        if is_damaged {
            flip_last_bit(&world.bucket, &world.list_files("/batches/")[0]);
        }
        world.step(&writer, MINUTE);
        let head = writer.status().head;
        assert_eq!((head.rehearsed_ms, head.rehearsal_failed), (world.now_ms(), has_failed));
    }
    assert_eq!(restore(&Archive::in_memory(world.bucket.clone(), key), None, Target::Latest), "a");
}

#[test]
fn a_rehearsal_that_cannot_reach_the_bucket_has_no_result_and_is_repeated() {
    let (world, is_down) = (World::default(), Arc::new(AtomicBool::new(false)));
    let (store, switch) = (world.create_store(), Arc::clone(&is_down));
    let bucket = world.bucket.with_faults(move |_, path| {
        let fails = path.contains("/snapshots/") && is_down.load(Ordering::Relaxed);
        fails.then_some(BucketFault::Failed)
    });
    let daily = ArchiveSettings { rehearsal_interval: Some(DAY), ..settings() };
    let writer = world.create_writer(&store, daily, bucket);
    world.step(&writer, SECOND);
    world.step(&writer, HOUR - MINUTE);
    assert_eq!(writer.status().head.rehearsed_ms, 0, "the first rehearsal is after an hour");
    for is_down in [true, false] {
        switch.store(is_down, Ordering::Relaxed);
        world.step(&writer, MINUTE);
        let ArchiveStatus { head, error, .. } = writer.status();
        assert!(!head.rehearsal_failed);
        assert_eq!((error.is_some(), head.rehearsed_ms == 0), (is_down, is_down));
    }
}

#[test]
fn the_size_limit_leaves_the_timeline_of_another_store_and_does_not_count_it() {
    let from_file = |store: &OneKeyStore| store.bump_revision(1_000_000_000);
    for (restore_data, latest) in [
        (OneKeyStore::raise_revision as fn(&OneKeyStore), "filler"),
        (from_file, "filler"),
        (|_| (), "empty or old data"),
    ] {
        let (world, original, writer) = start(settings());
        (0..9).for_each(|_| _ = original.put(&draw_bytes(20_000)));
        let last = world.archive(&original, &writer, "precious");
        stop(writer);
        let store = world.create_store();
        restore_data(&store);
        let writer =
            world.start(&store, ArchiveSettings { bytes_max: Some(100_000), ..settings() });
        world.archive_every((&store, &writer), DAY, 3);
        assert_has(world.restore(Target::Latest), latest);
        assert_has(world.restore(Target::Time(world.now_ms())), latest);
        assert_eq!(world.restore(Target::Revision(last.revision)), "precious");
        assert!(writer.status().bytes > 180_000 && !writer.status().is_shortened());
    }
}

#[test]
fn pruning_leaves_an_idle_store_that_runs_at_the_same_time() {
    let (world, other, others) = start(settings());
    world.archive(&other, &others, "precious");
    let store = world.create_store();
    store.raise_revision();
    let writer = world.start(&store, settings());
    world.step(&others, MINUTE);
    world.archive_every((&store, &writer), DAY, 10);
    assert_eq!(world.restore(Target::Revision(2)), "precious");
}

#[test]
fn a_new_public_key_alone_restores_the_latest_state() {
    let world = World::default();
    let store = world.create_store();
    for (key, value) in [(PrivateKeys::generate(), "a"), (PrivateKeys::generate(), "b")] {
        let writer =
            world.start(&store, ArchiveSettings { public_keys: key.public(), ..settings() });
        world.archive(&store, &writer, value);
        assert_eq!(
            restore(&Archive::in_memory(world.bucket.clone(), key), None, Target::Latest),
            value
        );
        stop(writer);
    }
}

#[test]
fn a_truncated_file_of_the_newest_chain_causes_a_new_snapshot_without_a_rehearsal() {
    for kind in ["/snapshots/", "/batches/"] {
        let (world, store, writer) = start(settings());
        world.archive(&store, &writer, "a");
        world.bucket.replace(&world.list_files(kind)[0], Some(Bytes::from_static(b"cut")));
        assert_has(world.restore(Target::Latest), "truncated");
        world.step(&writer, 10 * MINUTE);
        assert_eq!(world.restore(Target::Latest), "a");
    }
}

#[test]
fn damage_before_the_newest_snapshot_is_reported_until_it_is_repaired() {
    let (world, store, writer) = start(settings());
    world.archive_every((&store, &writer), 6 * HOUR, 2);
    for kind in ["/batches/", "/snapshots/"] {
        let path = world.list_files(kind).remove(0);
        for (content, count) in [(None, 1), (Some(world.bucket.files()[&path].clone()), 0)] {
            world.bucket.replace(&path, content);
            world.step(&writer, 6 * HOUR);
            assert_eq!(writer.status().head.damaged_files, count);
        }
    }
}

#[test]
fn pruning_does_not_rely_on_an_altered_snapshot() {
    let (world, store, writer) = start(settings());
    world.archive_every((&store, &writer), DAY, 1);
    stop(writer);
    let files = world.list_files("/snapshots/");
    flip_last_bit(&world.bucket, &files[1]);
    world.start(&store, ArchiveSettings { bytes_max: Some(1), ..settings() });
    assert!(!world.bucket.files().contains_key(&files[0]));
    assert_eq!(world.restore(Target::Latest), "filler");
}

#[test]
fn a_repaired_snapshot_no_longer_counts_as_altered() {
    let (world, store, writer) = start(settings());
    world.archive_every((&store, &writer), DAY, 7);
    let path = world.list_files("/snapshots/").remove(1);
    for count in [1, 0] {
        flip_last_bit(&world.bucket, &path);
        world.step(&writer, DAY + HOUR);
        assert_eq!(writer.status().head.damaged_files, count);
        if count == 1 {
            assert_eq!(world.restore(Target::Revision(1)), "first");
        }
    }
}

#[test]
fn a_missing_file_of_keys_is_found_without_the_private_key_and_is_written_again() {
    let (world, key) = (World::default(), PrivateKeys::generate());
    let store = world.create_store();
    *store.keys.lock() = Some("keys");
    let writer = world.start(&store, ArchiveSettings { public_keys: key.public(), ..settings() });
    world.bucket.replace(&world.list_files("/keys")[0], None);
    let found = world.open().inspect(&world.timelines()[0], false).unwrap();
    assert_has(found.damage[0].to_string(), "keys is missing");
    world.step(&writer, 6 * HOUR);
    let archive = Archive::in_memory(world.bucket.clone(), key);
    assert_eq!(archive.cluster_keys(&world.timelines()[0]).unwrap().unwrap(), b"keys");
}
