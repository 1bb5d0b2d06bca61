//! Tests archives in which a leader of release 0.3.0 writes format 1, before and during an upgrade.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use engram_archive::*;
use prost::Message;
use proto::archive::{ChangesHeader, Position, TimelineHead};
use sha2::{Digest as _, Sha256};

use crate::model::*;

/// A timeline as release 0.3.0 writes it. That release ignores the folders of format 2.
struct OldTimeline<'a> {
    world: &'a World,
    name: &'static str,
    head: TimelineHead,
    /// The changes of the store that the timeline does not have yet.
    pending: Vec<u8>,
}

fn encode_record(record: &impl Message) -> Vec<u8> {
    let mut bytes = [&b"ENGRARC\x01"[..], &record.encode_length_delimited_to_vec()].concat();
    bytes.resize(224, 0);
    bytes.extend(Sha256::digest(&bytes));
    bytes
}

fn name(Position { index, revision, digest, .. }: Position) -> String {
    format!("{index:012}-{revision}-{digest:016x}")
}

impl<'a> OldTimeline<'a> {
    fn begin(world: &'a World, store: &OneKeyStore, name: &'static str) -> Self {
        let (end, now_ms) = (store.position(), world.now_ms());
        let head = TimelineHead {
            end: Some(end),
            began_ms: now_ms,
            origin_ms: now_ms,
            first_revision: end.revision,
            cluster_id: 1,
            ..TimelineHead::default()
        };
        let mut timeline = Self { world, name, head, pending: Vec::new() };
        timeline.take_snapshot(store);
        timeline
    }

    fn write(&self, file: &str, bytes: Vec<u8>) {
        self.world.bucket.replace(&format!("{}/{file}", self.name), Some(bytes.into()));
    }

    fn take_snapshot(&mut self, store: &OneKeyStore) {
        let (position, time_ms) = (store.position(), self.world.now_ms());
        let open = |_, fill: &dyn Fn(&mut dyn Write) -> Result<()>| {
            let mut plain = Vec::new();
            fill(&mut plain)?;
            let file = format!("snapshots/{}-{time_ms}", name(position));
            self.write(&file, zstd::encode_all(&plain[..], 1)?);
            Ok(())
        };
        store.snapshot(&open).expect("a snapshot");
        self.head.snapshot = Some(Position { time_ms, ..position });
        self.write("head", encode_record(&self.head));
    }

    /// Puts a value, which the member of release 0.3.0 keeps in its buffer.
    fn put(&mut self, store: &OneKeyStore, value: &str) -> Position {
        self.world.pass(SECOND);
        let (position, change) = store.put_at(value.as_bytes(), self.world.now_ms());
        self.pending.extend(change);
        position
    }

    fn upload(&mut self, store: &OneKeyStore) {
        let body = zstd::encode_all(&std::mem::take(&mut self.pending)[..], 1).expect("memory");
        let (start, end) = (self.head.end, Some(store.position()));
        let (body_bytes, body_sha256) = (body.len() as u64, Sha256::digest(&body).to_vec().into());
        let header = encode_record(&ChangesHeader { start, end, body_bytes, body_sha256 });
        self.write(&format!("changes/{}", name(start.expect("an end"))), [header, body].concat());
        self.head.end = end;
        self.write("head", encode_record(&self.head));
    }

    fn archive(&mut self, store: &OneKeyStore, value: &str) -> Position {
        let position = self.put(store, value);
        self.upload(store);
        position
    }
}

const OLD: &str = "20200913T122640Z-0badcafe";

fn create() -> (World, Arc<OneKeyStore>) {
    let world = World::default();
    let store = world.create_store();
    (world, store)
}

#[test]
fn leaders_of_both_releases_can_alternate_and_the_files_of_the_older_still_expire() {
    // The member of the new release has either the old timeline's end, or has restarted after it.
    for has_restarted in [false, true] {
        let ((world, store), mut points) = (create(), Vec::new());
        let mut old = OldTimeline::begin(&world, &store, OLD);
        for round in 0..3 {
            points.push(old.archive(&store, &format!("old {round}")));
            if has_restarted {
                store.buffer.reset(old.put(&store, "skipped"));
            }
            let writer = world.start(&store, settings());
            points.push(old.put(&store, &format!("new {round}")));
            world.step(&writer, SECOND);
            assert_eq!(world.restore(Target::Latest), format!("new {round}"));
            stop(writer);
        }
        points.push(old.archive(&store, "old 3"));
        assert_eq!(world.restore(Target::Latest), "old 3");
        let writer = world.start(&store, settings());
        assert_eq!((world.timelines().len(), world.list_damage().len()), (1, 0));
        for (at, point) in points.iter().enumerate() {
            let value = format!("{} {}", ["old", "new"][at % 2], at / 2);
            assert_eq!(world.restore(Target::Revision(point.revision)), value);
            assert_eq!(world.restore(Target::Time(point.time_ms)), value);
        }
        world.archive_every((&store, &writer), DAY, 6);
        assert_eq!(world.restore(Target::Revision(1)), "first");
        world.archive_every((&store, &writer), DAY, 3);
        assert_eq!(world.list_files("/head").len(), 1, "only the writer's folder is left");
        assert_eq!(world.list_files(&format!("{OLD}/")), [""; 0]);
    }
}

#[test]
fn a_timeline_that_the_older_release_begins_during_an_upgrade_follows_that_of_the_newer() {
    let (world, store) = create();
    stop(world.start(&store, settings()));
    store.lose_changes();
    world.pass(SECOND);
    OldTimeline::begin(&world, &store, OLD).archive(&store, "old");
    assert_eq!(world.restore(Target::Latest), "old");
    let writer = world.start(&store, settings());
    world.archive(&store, &writer, "new");
    assert_eq!((world.restore(Target::Latest).as_str(), world.timelines().len()), ("new", 2));
    world.archive_every((&store, &writer), DAY, 9);
    assert_eq!(world.list_files("/head").len(), 1);
}

#[test]
fn a_merged_file_stands_in_for_its_deleted_parts_but_a_file_of_a_copy_continues_nothing() {
    let ((world, store), values) = (create(), ["a", "b", "c", "d"]);
    let mut parts = OldTimeline::begin(&world, &store, OLD);
    let (twin, copy) = (world.create_store(), world.create_store());
    let mut merged = OldTimeline::begin(&world, &twin, OLD);
    let mut copys = OldTimeline::begin(&world, &copy, OLD);
    for value in values {
        parts.archive(&store, value);
        merged.put(&twin, value);
    }
    parts.take_snapshot(&store);
    merged.upload(&twin);
    parts.archive(&store, "e");
    let files = world.list_files("/changes/");
    world.bucket.replace(&world.list_files("/snapshots/")[1], None);
    for deleted in [2, 3, 1] {
        world.bucket.replace(&files[deleted], None);
        assert_eq!(world.restore(Target::Latest), "e");
    }
    copys.head.end = Some(copy.put(b"a"));
    (0..9).for_each(|_| _ = copys.put(&copy, "copy"));
    copys.upload(&copy);
    assert_has(world.restore(Target::Latest), "can be restored is revision 6");
}

#[test]
fn a_late_upload_of_the_newer_release_does_not_hide_its_earlier_points() {
    let (world, store) = create();
    let writer = world.start(&store, settings());
    let early = world.archive(&store, &writer, "early");
    world.archive(&store, &writer, "last");
    let mut old = OldTimeline::begin(&world, &store, OLD);
    old.put(&store, "in both");
    world.step(&writer, SECOND);
    stop(writer);
    old.archive(&store, "old");
    assert_eq!(world.restore(Target::Latest), "old");
    assert_eq!(world.restore(Target::Revision(early.revision)), "early");
}

#[test]
fn the_older_release_finds_a_head_that_it_rejects_once_all_members_are_upgraded() {
    let (world, store) = create();
    OldTimeline::begin(&world, &store, OLD).archive(&store, "old");
    for is_upgraded in [false, true] {
        store.is_upgraded.store(is_upgraded, Ordering::Relaxed);
        let writer = world.start(&store, settings());
        world.archive(&store, &writer, "new");
        stop(writer);
        let files = world.bucket.files();
        let visible = files.iter().filter(|it| it.0.ends_with("/head") && !it.0.contains('.'));
        let too_new = visible.filter(|it| it.1.starts_with(b"ENGRARC\x02")).count();
        assert_eq!(too_new, usize::from(is_upgraded));
        assert_eq!((world.restore(Target::Latest).as_str(), world.timelines().len()), ("new", 1));
    }
}
