//! Counts the requests that `docs/reference/backup.md` lists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engram_archive::*;
use parking_lot::Mutex;

use crate::model::*;

type Counts = Arc<Mutex<BTreeMap<BucketRequest, u64>>>;

fn count_requests(world: &World, forbids_deletion: bool) -> (MemoryBucket, Counts) {
    let counts = Counts::default();
    let counted = Arc::clone(&counts);
    let bucket = world.bucket.with_faults(move |request, _| {
        *counted.lock().entry(request).or_default() += 1;
        (forbids_deletion && request == BucketRequest::Delete).then_some(BucketFault::Failed)
    });
    (bucket, counts)
}

/// Runs three members for an hour, or idle for a snapshot interval, and returns the PUT, LIST and
/// GET requests per day.
fn count_per_day(upload_interval: Duration, is_writing: bool) -> [u64; 3] {
    let world = World::default();
    let (bucket, counts) = count_requests(&world, false);
    let stores = [(); 3].map(|()| world.create_store());
    stores[1..].iter().for_each(|it| it.leads.store(false, Ordering::Relaxed));
    let settings = ArchiveSettings { upload_interval, ..settings() };
    let writers =
        stores.each_ref().map(|it| world.create_writer(it, settings.clone(), bucket.clone()));
    let (tick, hours) = if is_writing { (upload_interval / 5, 1) } else { (SECOND, 6) };
    let start = 5 * MINUTE;
    for count in 0..(start + hours * HOUR).div_duration_f64(tick) as u32 {
        if tick * count == start {
            counts.lock().clear();
        }
        world.pass(tick);
        for (store, writer) in stores.iter().zip(&writers) {
            if is_writing {
                store.put(b"value");
            }
            assert!(writer.upload() && writer.maintain(), "{:?}", writer.status().error);
        }
    }
    let counts = counts.lock();
    [BucketRequest::Put, BucketRequest::List, BucketRequest::Get]
        .map(|it| counts.get(&it).unwrap_or(&0) * u64::from(24 / hours))
}

#[test]
fn the_reference_gives_the_requests_per_day() {
    let page = include_str!("../../../../docs/reference/backup.md");
    let mut rows = String::new();
    for (interval, is_writing) in
        [(SECOND, false), (SECOND, true), (10 * SECOND, true), (MINUTE, true)]
    {
        let [puts, lists, gets] = count_per_day(interval, is_writing);
        let load = if is_writing { "steady small writes" } else { "idle" };
        rows += &format!("| {load} | {} s | {puts} | {lists} | {gets} |\n", interval.as_secs());
    }
    assert!(page.contains(&rows), "the page lacks:\n{rows}");
}

#[test]
fn a_heartbeat_costs_a_local_archive_one_file_and_a_pause_is_still_confirmed() {
    let world = World::default();
    let ((bucket, counts), store) = (count_requests(&world, false), world.create_store());
    let settings = ArchiveSettings { is_local: true, ..settings() };
    let writer = world.create_writer(&store, settings, bucket);
    world.archive(&store, &writer, "value");
    counts.lock().clear();
    let wait = |seconds| {
        for _ in 0..seconds {
            world.pass(SECOND);
            assert!(writer.upload());
        }
    };
    for _ in 0..60 {
        store.put(b"heartbeat");
        wait(11);
    }
    let puts = counts.lock()[&BucketRequest::Put];
    assert!((60..=66).contains(&puts), "{puts} files");
    wait(15);
    let timeline = &world.timelines()[0];
    assert_eq!(timeline.end, store.position());
    assert!(timeline.complete_until_ms() >= timeline.end.time_ms + 15_000);
}

/// Returns the requests of a new leader up to its first upload, after former leaders and uploads.
fn count_resumption(leaders: usize, uploads: usize, forbids_deletion: bool) -> u64 {
    let world = World::default();
    let ((bucket, counts), store) =
        (count_requests(&world, forbids_deletion), world.create_store());
    for _ in 0..leaders {
        let writer = world.create_writer(&store, settings(), bucket.clone());
        world.archive(&store, &writer, "value");
    }
    let writer = world.create_writer(&store, settings(), bucket.clone());
    world.step(&writer, SECOND);
    for _ in 0..uploads {
        store.put(b"value");
        world.pass(SECOND);
        assert!(writer.upload());
    }
    store.put(b"next");
    world.pass(SECOND);
    counts.lock().clear();
    assert!(world.create_writer(&store, settings(), bucket).upload());
    assert_eq!(world.timelines()[0].end, store.position());
    counts.lock().values().sum()
}

#[test]
fn resuming_costs_the_same_for_any_number_of_files_also_without_deletions() {
    for (leaders, uploads, forbids_deletion) in [(0, 10, false), (30, 4000, true)] {
        assert_eq!(count_resumption(leaders, uploads, forbids_deletion), 5, "{uploads}");
    }
}
