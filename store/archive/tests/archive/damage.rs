//! Tests damaged and encrypted files.

use bytes::Bytes;
use engram_archive::*;

use crate::model::*;

/// Returns damaged contents for a file. `None` removes it.
fn list_damage(whole: &[u8], other: &[u8]) -> Vec<Option<Bytes>> {
    let flip = |at: usize| [&whole[..at], &[whole[at] ^ 4], &whole[at + 1..]].concat();
    let (middle, last) = (whole.len() - 30, whole.len() - 1);
    let cut = [0, 9, middle, last].map(|end| whole[..end].to_vec());
    // The header of an encrypted snapshot stays valid base64, and looks like one for another key.
    let other_key = [&whole[..100], if whole[100] == b'A' { b"B" } else { b"A" }, &whole[101..]];
    let others = [[whole, b"x"].concat(), other.to_vec(), other_key.concat()];
    let all = [0, middle, last].map(flip).into_iter().chain(cut).chain(others);
    all.map(|it| Some(it.into())).chain([None]).collect()
}

#[test]
fn any_damaged_file_is_named_with_the_last_point_that_can_be_restored() {
    for keys in [PrivateKeys::default(), PrivateKeys::generate()] {
        let (world, values) = (World::default(), ["first", "a", "b", "c"]);
        let store = world.create_store();
        let writer =
            world.start(&store, ArchiveSettings { public_keys: keys.public(), ..settings() });
        let last_ms = values[1..].iter().map(|it| world.archive(&store, &writer, it).time_ms).max();
        world.step(&writer, MINUTE);
        let (archive, contents) =
            (Archive::in_memory(world.bucket.clone(), keys), world.bucket.files());
        let files = ["/snapshots/", "/batches/"].map(|kind| world.list_files(kind)).concat();
        assert_eq!(files.len(), 4);
        for (at, path) in files.iter().enumerate() {
            for content in list_damage(&contents[path], &contents[&files[(at + 1) % 4]]) {
                let is_named = |error: &str| match path.split_once("/batches/") {
                    Some((folder, name)) if content.is_none() => {
                        error.starts_with(&format!("{folder}/*/{}", &name[..31]))
                    }
                    _ => error.starts_with(path),
                };
                world.bucket.replace(path, content.clone());
                let found = archive.inspect(&archive.timelines().unwrap()[0], true).unwrap();
                let errors = [Target::Latest, Target::Time(last_ms.unwrap() + 1)];
                let errors = errors.map(|target| restore(&archive, None, target));
                for error in errors.into_iter().chain([found.damage[0].to_string()]) {
                    assert!(is_named(&error), "{path}: {error}");
                    assert!(at == 0 || error.contains(&format!("is revision {at},")), "{error}");
                }
                if at > 0 {
                    assert_eq!(
                        restore(&archive, None, Target::Revision(at as i64)),
                        values[at - 1]
                    );
                }
            }
            world.bucket.replace(path, Some(contents[path].clone()));
        }
        assert_eq!(restore(&archive, None, Target::Latest), "c");
    }
}

#[test]
fn a_time_within_a_missing_file_is_rejected_but_the_named_point_and_later_snapshots_are_not() {
    let world = World::default();
    let store = world.create_store();
    let writer = world.start(&store, settings());
    let [a, b, _] = ["a", "b", "c"].map(|value| world.archive(&store, &writer, value));
    world.step(&writer, 6 * HOUR);
    let d = world.archive(&store, &writer, "d");
    world.bucket.replace(&world.list_files("/batches/")[1], None);
    assert_has(world.restore(Target::Time(b.time_ms)), "can be restored is revision 2,");
    assert_eq!(world.restore(Target::Time(a.time_ms)), "a");
    assert_eq!(world.restore(Target::Time(d.time_ms)), "d");
}

#[test]
fn no_damaged_file_or_folder_makes_any_time_or_revision_restore_another_state() {
    let world = World::default();
    let (store, mut points) = (world.create_store(), Vec::new());
    let settings = || ArchiveSettings { snapshot_interval: MINUTE, ..settings() };
    for _ in 0..4 {
        let writer = world.start(&store, settings());
        for _ in 0..6 {
            points.push(world.archive(&store, &writer, &points.len().to_string()));
            world.step(&writer, 25 * SECOND);
        }
        stop(writer);
    }
    assert!(!world.list_files("/changes/").is_empty(), "no merged file spans a snapshot");
    let contents = world.bucket.files();
    let folders = (1..=3).map(|number| (world.list_files(&format!(".{number:06}-")), None));
    let damage = |path: &String| [None, Some(Bytes::new())].map(|it| (vec![path.clone()], it));
    for (paths, content) in contents.keys().flat_map(damage).chain(folders) {
        paths.iter().for_each(|path| world.bucket.replace(path, content.clone()));
        for (value, point) in points.iter().enumerate() {
            for target in [Target::Time(point.time_ms + 1), Target::Revision(point.revision)] {
                if let Ok((found, _)) = fetch(&world.open(), None, target) {
                    assert_eq!(found, value.to_string(), "{target} without {paths:?}");
                }
            }
        }
        paths.iter().for_each(|path| world.bucket.replace(path, Some(contents[path].clone())));
    }
}

#[test]
fn a_restore_warns_if_damage_may_hide_later_changes() {
    let world = World::default();
    let store = world.create_store();
    for value in ["a", "b"] {
        let writer = world.start(&store, settings());
        world.archive(&store, &writer, value);
        stop(writer);
    }
    let list_notes = |target| fetch(&world.open(), None, target).unwrap().1.notes.concat();
    assert_eq!([Target::Latest, Target::Revision(2)].map(list_notes), ["", ""]);
    let (heads, changes): (Vec<_>, Vec<_>) =
        world.list_files(".000002-").into_iter().partition(|it| it.ends_with("/head"));
    changes.iter().for_each(|path| world.bucket.replace(path, None));
    assert_has(list_notes(Target::Revision(2)), "leases, users and limits");
    world.bucket.replace(&heads[0], Some(Bytes::new()));
    assert_has(list_notes(Target::Latest), &heads[0]);
    assert_has(world.list_damage().concat(), &heads[0]);
}

#[test]
fn an_older_snapshot_stands_in_for_a_damaged_one() {
    let world = World::default();
    let store = world.create_store();
    world.archive_every((&store, &world.start(&store, settings())), DAY, 1);
    world.bucket.replace(&world.list_files("/snapshots/")[1], Some(Bytes::new()));
    let (value, state) = fetch(&world.open(), None, Target::Latest).unwrap();
    assert_eq!(value, "filler");
    assert_has(&state.notes[0], "an older snapshot was used");
}

#[test]
fn a_restore_works_without_any_head() {
    let world = World::default();
    let store = world.create_store();
    for value in ["a", "b", "c"] {
        let writer = world.start(&store, settings());
        world.archive(&store, &writer, value);
        stop(writer);
    }
    world.list_files("/head").iter().for_each(|path| world.bucket.replace(path, None));
    assert_eq!(world.restore(Target::Latest), "c");
    assert_eq!(world.list_damage().len(), 3);
    world.archive(&store, &world.start(&store, settings()), "d");
    assert_eq!((world.restore(Target::Latest).as_str(), world.timelines().len()), ("d", 1));
}

#[test]
fn the_keys_of_a_cluster_are_archived_only_under_a_public_key() {
    let [none, one, other] =
        [PrivateKeys::default(), PrivateKeys::generate(), PrivateKeys::generate()];
    for (key, is_local) in [(none, true), (one.clone(), true), (one, false)] {
        let (world, public_keys) = (World::default(), key.public());
        let (store, has_key) = (world.create_store(), !public_keys.is_empty());
        *store.keys.lock() = Some("old keys");
        let writer = world.start(&store, ArchiveSettings { public_keys, is_local, ..settings() });
        *store.keys.lock() = Some("keys");
        world.archive(&store, &writer, "a");
        let [owner, stranger] =
            [key, other.clone()].map(|it| Archive::in_memory(world.bucket.clone(), it));
        let timeline = owner.timelines().unwrap().remove(0);
        assert_eq!(owner.cluster_keys(&timeline).unwrap(), has_key.then(|| b"keys".to_vec()));
        assert_eq!(stranger.cluster_keys(&timeline).is_err(), has_key);
        let found = restore(&stranger, None, Target::Latest);
        assert!(if is_local { found == "a" } else { found.contains("for another key") }, "{found}");
    }
}
