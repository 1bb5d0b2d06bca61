//! Tests merging, pruning and rehearsals.

use std::fs;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engram_archive::*;

use crate::model::*;

#[test]
fn a_reader_follows_files_that_were_merged_after_it_listed_them() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(2 << 20));
    let archiver = model.start(settings(folder.path()));
    (b'a'..=b'f').for_each(|byte| _ = model.archive(&archiver, &vec![byte; 650_000]));
    let (archive, parts) =
        (open(folder.path(), PrivateKeys::default()), list_files(folder.path(), "changes"));
    let listed = archive.timelines().unwrap().remove(0);
    model.archive(&archiver, &vec![b'g'; 650_000]);
    wait_until(|| archiver.stop());
    for deleted in [3, 5, 1, 4, 2] {
        drop(fs::remove_file(&parts[deleted]));
        assert_eq!(
            archive.fetch(&listed, Target::Revision(6), &|_, _| ()).unwrap().position.revision,
            6
        );
        assert_eq!(restore(&archive, None, Target::Latest), "gggggggg");
        assert!(archive.inspect(&listed, false).unwrap().damage.is_empty());
    }
}

#[test]
fn retention_keeps_a_restorable_chain_and_the_files_of_others() {
    let (folder, lost, model) = (
        tempfile::tempdir().unwrap(),
        OneKeyStore::new(SMALL_BUFFER),
        OneKeyStore::new(SMALL_BUFFER),
    );
    let archiver = lost.start(settings(folder.path()));
    lost.archive(&archiver, b"precious");
    wait_until(|| archiver.stop());
    let archive = open(folder.path(), PrivateKeys::default());
    let old = archive.timelines().unwrap().remove(0);
    let foreign = folder.path().join(&old.name).join("notes.txt");
    fs::write(&foreign, "mine").unwrap();
    wait_until(|| now_ms() > old.complete_until_ms() + 2000);

    let began_ms = now_ms();
    let archiver = model
        .start(ArchiveSettings { retention: Duration::from_secs(2), ..settings(folder.path()) });
    wait_until(|| archive.timelines().unwrap().len() == 1);
    assert!(now_ms() >= began_ms + 2000, "a new cluster must not delete the only backup at once");
    [b"a", b"b"].iter().for_each(|value| _ = model.archive(&archiver, *value));
    wait_until(|| restore(&archive, None, Target::Revision(2)).contains("before the first point"));
    assert_eq!(restore(&archive, None, Target::Latest), "b");
    assert!(foreign.exists());
    assert!(!archiver.status().is_shortened());
}

#[test]
fn the_size_limit_shortens_the_retention() {
    let (folder, model, limit) = (tempfile::tempdir().unwrap(), OneKeyStore::new(100_000), 500_000);
    let archiver =
        model.start(ArchiveSettings { bytes_max: Some(limit), ..settings(folder.path()) });
    let archive = open(folder.path(), PrivateKeys::default());
    assert!(!archiver.status().is_shortened());
    for _ in 0..30 {
        model.archive(&archiver, &Vec::from_iter(rand::random_iter::<u8>().take(40_000)));
        wait_until(|| archive.timelines().unwrap()[0].bytes() <= limit);
    }
    wait_until(|| archiver.status().is_shortened());
    wait_until(|| {
        archive.fetch(&archive.timelines().unwrap()[0], Target::Revision(30), &|_, _| ()).is_ok()
    });
    wait_until(|| archiver.stop());
    for (limit, is_shortened) in [(limit, true), (limit * 10, false)] {
        let archiver =
            model.start(ArchiveSettings { bytes_max: Some(limit), ..settings(folder.path()) });
        wait_until(|| archiver.status().bytes > 0);
        assert_eq!(archiver.status().is_shortened(), is_shortened);
        wait_until(|| archiver.stop());
    }
}

#[test]
fn a_rehearsal_needs_no_private_key_and_a_failed_one_causes_a_new_snapshot() {
    let (folder, model, key) =
        (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER), PrivateKeys::generate());
    let rehearsal_interval = Some(Duration::from_secs(1));
    let archiver = model.start(ArchiveSettings {
        public_keys: key.public(),
        rehearsal_interval,
        ..settings(folder.path())
    });
    model.archive(&archiver, b"a");
    wait_until(|| archiver.status().head.rehearsed_ms > 0);
    assert!(!archiver.status().head.rehearsal_failed);
    fs::write(&list_files(folder.path(), "changes")[0], "damaged").unwrap();
    wait_until(|| archiver.status().head.rehearsal_failed);
    wait_until(|| !archiver.status().head.rehearsal_failed);
    assert_eq!(restore(&open(folder.path(), key), None, Target::Latest), "a");
}

#[test]
fn an_empty_start_neither_prunes_nor_hides_the_archive_of_a_lost_store() {
    let folder = tempfile::tempdir().unwrap();
    let [lost, empty] = [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER));
    let archiver = lost.start(settings(folder.path()));
    (0..5).for_each(|_| _ = lost.archive(&archiver, b"precious"));
    wait_until(|| archiver.stop());
    let archive = open(folder.path(), PrivateKeys::default());
    let old = archive.timelines().unwrap().remove(0);
    let archiver = empty.start(ArchiveSettings { bytes_max: Some(1), ..settings(folder.path()) });
    for target in [Target::Latest, Target::Time(now_ms())] {
        assert!(restore(&archive, None, target).contains("empty or old data"), "{target}");
    }
    wait_for_pruning(&archive, &empty, &archiver, &old);
    assert_eq!(restore(&archive, Some(&old.name), Target::Latest), "precious");
}

#[test]
fn pruning_leaves_a_timeline_that_ran_at_the_same_time() {
    let folder = tempfile::tempdir().unwrap();
    let [other, own] = [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER));
    let others = other.start(settings(folder.path()));
    other.archive(&others, b"a");
    let archive = open(folder.path(), PrivateKeys::default());
    let timeline = archive.timelines().unwrap().remove(0);
    let retention = Duration::from_secs(1);
    let archiver = own.start(ArchiveSettings { retention, ..settings(folder.path()) });
    other.archive(&others, b"precious");
    wait_until(|| others.stop());
    (0..2).for_each(|_| wait_for_pruning(&archive, &own, &archiver, &timeline));
    assert_eq!(restore(&archive, Some(&timeline.name), Target::Latest), "precious");
}

#[test]
fn a_new_public_key_alone_restores_the_latest_state() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    for (key, value) in [(PrivateKeys::generate(), "a"), (PrivateKeys::generate(), "b")] {
        let archiver =
            model.start(ArchiveSettings { public_keys: key.public(), ..settings(folder.path()) });
        model.archive(&archiver, value.as_bytes());
        let archive = open(folder.path(), key);
        wait_until(|| restore(&archive, None, Target::Latest) == value);
        wait_until(|| archiver.stop());
    }
}

#[test]
fn a_truncated_snapshot_is_found_without_reading_it_and_is_replaced_without_a_rehearsal() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let _archiver = model.start(ArchiveSettings {
        snapshot_interval: Duration::from_secs(1),
        ..settings(folder.path())
    });
    let archive = open(folder.path(), PrivateKeys::default());
    wait_until(|| archive.timelines().unwrap()[0].head.snapshot.is_some());
    let file = list_files(folder.path(), "snapshots").remove(0);
    fs::write(&file, &fs::read(&file).unwrap()[..20]).unwrap();
    let listed = archive.timelines().unwrap().remove(0);
    assert!(archive.inspect(&listed, false).unwrap().damage[0].to_string().contains("truncated"));
    wait_until(|| {
        archive.fetch(&archive.timelines().unwrap()[0], Target::Latest, &|_, _| ()).is_ok()
    });
}

#[test]
fn damage_before_the_newest_snapshot_is_reported_until_it_is_repaired() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let snapshot_interval = Duration::from_secs(1);
    let archiver = model.start(ArchiveSettings { snapshot_interval, ..settings(folder.path()) });
    let [_, last] = [b"a", b"b"].map(|value| model.archive(&archiver, value));
    wait_until(|| archiver.status().head.snapshot.is_some_and(|it| it.index == last.index));
    for kind in ["changes", "snapshots"] {
        let (file, moved) = (list_files(folder.path(), kind).remove(0), folder.path().join("x"));
        fs::rename(&file, &moved).unwrap();
        wait_until(|| archiver.status().head.damaged_files == 1);
        let error =
            restore(&open(folder.path(), PrivateKeys::default()), None, Target::Revision(1));
        assert!(kind == "changes" || error.contains("is missing"), "{error}");
        fs::rename(&moved, &file).unwrap();
        wait_until(|| archiver.status().head.damaged_files == 0);
    }
}

#[test]
fn pruning_does_not_rely_on_an_altered_snapshot() {
    let (folder, model, key) =
        (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER), PrivateKeys::generate());
    let snapshot_interval = Duration::from_secs(1);
    let settings =
        ArchiveSettings { public_keys: key.public(), snapshot_interval, ..settings(folder.path()) };
    let archiver = model.start(settings.clone());
    let last = model.archive(&archiver, b"a");
    wait_until(|| archiver.status().head.snapshot.is_some_and(|it| it.index == last.index));
    wait_until(|| archiver.stop());
    let files = list_files(folder.path(), "snapshots");
    let mut bytes = fs::read(&files[1]).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&files[1], bytes).unwrap();
    let _archiver = model.start(ArchiveSettings { bytes_max: Some(1), ..settings });
    wait_until(|| !files[0].exists());
    assert_eq!(restore(&open(folder.path(), key), None, Target::Latest), "a");
}

#[test]
fn the_size_limit_leaves_the_timeline_before_a_restore_for_another_attempt() {
    let from_file = |store: &OneKeyStore| store.bump_revision(1_000_000_000);
    for raise_revision in [OneKeyStore::raise_revision, from_file] {
        let folder = tempfile::tempdir().unwrap();
        let [original, restored] = [(); 2].map(|()| OneKeyStore::new(SMALL_BUFFER));
        let archiver = original.start(settings(folder.path()));
        original.archive(&archiver, b"precious");
        wait_until(|| archiver.stop());
        let archive = open(folder.path(), PrivateKeys::default());
        let old = archive.timelines().unwrap().remove(0);
        raise_revision(&restored);
        let archiver =
            restored.start(ArchiveSettings { bytes_max: Some(1), ..settings(folder.path()) });
        wait_for_pruning(&archive, &restored, &archiver, &old);
        assert_eq!(restore(&archive, None, Target::Revision(2)), "precious");
        assert!(archive.timelines().unwrap()[1].head.origin_ms > old.head.origin_ms);
    }
}

#[test]
fn a_missing_file_of_keys_is_found_without_the_private_key_and_is_written_again() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    model.has_keys.store(true, Ordering::Relaxed);
    let (public_keys, snapshot_interval) =
        (PrivateKeys::generate().public(), Duration::from_secs(1));
    let _archiver =
        model.start(ArchiveSettings { public_keys, snapshot_interval, ..settings(folder.path()) });
    let archive = open(folder.path(), PrivateKeys::default());
    wait_until(|| archive.timelines().unwrap()[0].head.snapshot.is_some());
    let file = folder.path().join(&archive.timelines().unwrap()[0].name).join("keys");
    fs::remove_file(&file).unwrap();
    wait_until(|| file.exists());
}

#[test]
fn a_timeline_that_is_kept_does_not_count_against_the_size_limit() {
    let folder = tempfile::tempdir().unwrap();
    let [original, restored] = [(); 2].map(|()| OneKeyStore::new(100_000));
    original.put(&Vec::from_iter(rand::random_iter::<u8>().take(200_000)));
    let archiver = original.start(settings(folder.path()));
    wait_until(|| archiver.stop());
    restored.raise_revision();
    let (bytes_max, snapshot_interval) = (Some(100_000), Duration::from_secs(1));
    let archiver =
        restored.start(ArchiveSettings { bytes_max, snapshot_interval, ..settings(folder.path()) });
    let points = [b"a", b"b", b"c"].map(|value| {
        let point = restored.archive(&archiver, value);
        wait_until(|| archiver.status().head.snapshot.is_some_and(|it| it.index == point.index));
        point
    });
    let archive = open(folder.path(), PrivateKeys::default());
    assert_eq!(restore(&archive, None, Target::Revision(points[0].revision)), "a");
    assert!(archiver.status().bytes > 200_000 && !archiver.status().is_shortened());
}

#[test]
fn the_first_rehearsal_is_an_hour_after_the_timeline_began() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let rehearsal_interval = Some(Duration::from_secs(24 * 3600));
    let daily = ArchiveSettings { rehearsal_interval, ..settings(folder.path()) };
    let archiver = model.start(daily.clone());
    wait_until(|| archiver.stop());
    let timeline = open(folder.path(), PrivateKeys::default()).timelines().unwrap().remove(0);
    assert_eq!(timeline.head.rehearsed_ms, 0);
    let began = jiff::Timestamp::now() - Duration::from_secs(61 * 60);
    let older = format!("{}-0badcafe", began.strftime("%Y%m%dT%H%M%SZ"));
    fs::rename(folder.path().join(timeline.name), folder.path().join(older)).unwrap();
    let archiver = model.start(daily);
    wait_until(|| archiver.status().head.rehearsed_ms > 0);
    assert!(!archiver.status().head.rehearsal_failed);
}
