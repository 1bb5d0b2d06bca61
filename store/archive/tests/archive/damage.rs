//! Tests damaged and encrypted files.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engram_archive::*;

use crate::model::*;

/// Returns damaged contents for a file. `None` removes it.
fn list_damage(whole: &[u8], other: &[u8]) -> Vec<Option<Vec<u8>>> {
    let flip = |at: usize| [&whole[..at], &[whole[at] ^ 4], &whole[at + 1..]].concat();
    let (middle, last) = (whole.len() - 30, whole.len() - 1);
    let cut = [0, 9, middle, last].map(|end| whole[..end].to_vec());
    // The header of an encrypted snapshot stays valid base64, and looks like one for another key.
    let other_key = [&whole[..100], if whole[100] == b'A' { b"B" } else { b"A" }, &whole[101..]];
    let others = [[whole, b"x"].concat(), other.to_vec(), other_key.concat()];
    [0, middle, last]
        .map(flip)
        .into_iter()
        .chain(cut)
        .chain(others)
        .map(Some)
        .chain([None])
        .collect()
}

fn replace(path: &Path, content: Option<Vec<u8>>) {
    content.map_or_else(|| fs::remove_file(path), |bytes| fs::write(path, bytes)).expect("a file");
}

#[test]
fn any_damaged_file_is_named_with_the_last_point_that_can_be_restored() {
    for keys in [PrivateKeys::default(), PrivateKeys::generate()] {
        let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
        let archiver =
            model.start(ArchiveSettings { public_keys: keys.public(), ..settings(folder.path()) });
        let values = ["first", "a", "b", "c"];
        values[1..].iter().for_each(|value| _ = model.archive(&archiver, value.as_bytes()));
        wait_until(|| archiver.stop());
        let archive = open(folder.path(), keys);
        let files = ["snapshots", "changes"].map(|kind| list_files(folder.path(), kind)).concat();
        assert_eq!(files.len(), 4);
        for (at, path) in files.iter().enumerate() {
            let (whole, name) =
                (fs::read(path).unwrap(), path.strip_prefix(&folder).unwrap().to_str().unwrap());
            for content in list_damage(&whole, &fs::read(&files[(at + 1) % 4]).unwrap()) {
                replace(path, content);
                let found = archive.inspect(&archive.timelines().unwrap()[0], true).unwrap();
                for error in [restore(&archive, None, Target::Latest), found.damage[0].to_string()]
                {
                    assert!(error.starts_with(name), "{name}: {error}");
                    assert!(
                        at == 0 || error.contains(&format!("restored is revision {at},")),
                        "{error}"
                    );
                }
                if at > 0 {
                    assert_eq!(
                        restore(&archive, None, Target::Revision(at as i64)),
                        values[at - 1]
                    );
                }
            }
            replace(path, Some(whole));
        }
        assert_eq!(restore(&archive, None, Target::Latest), "c");
    }
}

#[test]
fn an_older_snapshot_stands_in_for_a_damaged_one() {
    let (folder, model) = (tempfile::tempdir().unwrap(), OneKeyStore::new(SMALL_BUFFER));
    let archiver = model
        .start(ArchiveSettings { snapshot_interval: Duration::ZERO, ..settings(folder.path()) });
    model.archive(&archiver, b"a");
    wait_until(|| list_files(folder.path(), "snapshots").len() == 2);
    wait_until(|| archiver.stop());
    replace(&list_files(folder.path(), "snapshots")[1], Some(Vec::new()));
    assert_eq!(restore(&open(folder.path(), PrivateKeys::default()), None, Target::Latest), "a");
}

#[test]
fn the_keys_of_a_cluster_are_archived_only_under_a_public_key() {
    for (key, is_local) in [
        (PrivateKeys::default(), true),
        (PrivateKeys::generate(), true),
        (PrivateKeys::generate(), false),
    ] {
        let (folder, model, has_key) = (
            tempfile::tempdir().unwrap(),
            OneKeyStore::new(SMALL_BUFFER),
            !key.public().is_empty(),
        );
        model.has_keys.store(true, Ordering::Relaxed);
        let _archiver = model.start(ArchiveSettings {
            public_keys: key.public(),
            is_local,
            ..settings(folder.path())
        });
        let (owner, stranger) = (
            open(folder.path(), key.to_file().parse().unwrap_or_default()),
            open(folder.path(), PrivateKeys::generate()),
        );
        let timeline = owner.timelines().unwrap().remove(0);
        assert_eq!(owner.cluster_keys(&timeline).unwrap(), has_key.then(|| b"keys".to_vec()));
        assert_eq!(stranger.cluster_keys(&timeline).is_err(), has_key);
        assert!(restore(&stranger, None, Target::Latest).contains(if is_local {
            "first"
        } else {
            "for another key"
        }));
    }
}
