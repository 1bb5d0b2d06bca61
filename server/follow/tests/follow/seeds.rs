//! Tests the second seed of a standby that a compaction has overtaken.

use std::sync::Arc;

use proto::admin::FollowState;
use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb::{AlarmMember, AlarmType, DeleteRangeRequest};
use raft_proto::log::command::Request;

use crate::source::{Condition, Damage, MemoryStore, MockSource};
use crate::standby::{QUOTA_BYTES, Standby};

/// Returns a standby at revision 2, whose source has written `new` and is compacted at revision 4.
async fn overtaken_standby() -> (Arc<MockSource>, Standby) {
    let source = MockSource::new(1);
    let standby = Standby::seeded(&source, 1).await;
    source.members[0].put("other", 1);
    source.members[0].put("new", 1);
    source.members[0].compact();
    (source, standby)
}

/// Checks that the standby rejects its source's snapshot, and is still of use without the source.
async fn assert_keeps_its_copy(source: &MockSource, standby: &Standby, reason: &str) {
    standby.run().await;
    assert!(standby.has("precious"), "{reason}: {:?}", standby.state());
    let problems = standby.problems.lock().clone();
    assert!(problems.iter().any(|it| it.contains(reason)), "{reason}: {problems:?}");
    source.conditions.lock()[0] = Condition::Stopped;
    assert_eq!(standby.command(Action::Promote, false).await, Ok(()));
    assert!(standby.has("precious"));
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_loses_its_source_in_the_middle_of_a_seed_keeps_its_copy() {
    let (source, standby) = overtaken_standby().await;
    let before = standby.store.reader().hash().expect("memory works");
    standby.run_until(|| standby.state().has_staged_rows).await;
    source.conditions.lock()[0] = Condition::Stopped;
    assert!(standby.has("precious") && !standby.has("new"));
    assert_eq!(standby.store.reopen().hash().ok(), Some(before));
    assert_eq!(standby.command(Action::Promote, false).await, Ok(()));
    standby.store.put("later", 1);
    assert_eq!(standby.store.reopen().key_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn every_seed_yields_the_history_of_the_source_although_some_are_interrupted() {
    let mut number = 1_u64;
    let mut below = |limit: u64| {
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (number >> 33) % limit
    };
    let source = MockSource::new(1);
    let (standby, member) = (Standby::seeded(&source, 1).await, &source.members[0]);
    for round in 0..80 {
        // A compaction at the next revision leaves no other revision for the tombstones.
        for (count, compacts) in [(below(6), true), (below(3), false)] {
            for _ in 0..count {
                let key = format!("key{}", below(6));
                if below(3) == 0 { member.delete(&key) } else { member.put(&key, 1 + round) }
            }
            if compacts {
                member.put(&format!("key{}", below(6)), 1);
                member.compact();
            }
        }
        member.remove_rows(below(30) as usize);
        standby.store.remove_rows(below(10) as usize);
        if below(4) == 0 {
            standby.run_until(|| standby.state().has_staged_rows).await;
            continue;
        }
        standby.run_until(|| standby.store.reader().revision() == member.reader().revision()).await;
        standby.assert_equals(&source);
        assert_eq!(standby.store.reader().key_count(), member.reader().key_count());
    }
    [&*standby.store, member].iter().for_each(|store| store.remove_rows(10_000));
    let rows = |store: &MemoryStore| {
        let mut rows = Vec::new();
        let exported = store.reopen().export::<store::StorageError>(&mut |name, row| {
            // Only a tombstone has a longer name.
            rows.extend((name.len() == 17).then(|| (name.to_vec(), row.to_vec())));
            Ok(())
        });
        exported.map(|_| rows).expect("memory works")
    };
    assert_eq!(rows(&standby.store), rows(member));
}

#[tokio::test(start_paused = true)]
async fn resume_continues_a_seed_that_an_alarm_has_stopped() {
    let (_source, standby) = overtaken_standby().await;
    let stopped = FollowState {
        sequence: standby.state().sequence + 1,
        phase: Phase::Seeding.into(),
        alarm: "the hashes differ".to_owned(),
        ..standby.state()
    };
    standby.store.apply(Request::Follow(Box::new(stopped))).unwrap();
    assert_eq!(standby.command(Action::Resume, false).await, Ok(()));
    standby.run().await;
    assert!(standby.has("new"));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_with_changes_after_its_compaction_replaces_the_copy() {
    let (source, standby) = overtaken_standby().await;
    let delete = DeleteRangeRequest { key: "new".into(), range_end: "p".into(), prev_kv: false };
    source.members[0].put("new", 2);
    source.members[0].apply(Request::DeleteRange(delete)).unwrap();
    source.members[0].put("new", QUOTA_BYTES * 9 / 10);
    standby.run().await;
    assert!(standby.has("new") && !standby.has("other"), "{:?}", standby.state());
}

#[tokio::test(start_paused = true)]
async fn a_standby_keeps_its_copy_if_the_snapshot_does_not_fit() {
    // The small rows exceed the quota only together with the bytes that it counts for each row.
    for (count, bytes) in [(1, QUOTA_BYTES), (QUOTA_BYTES / 50, 1)] {
        let (source, standby) = overtaken_standby().await;
        (0..count).for_each(|at| source.members[0].put(&format!("key{at}"), bytes));
        assert!(source.members[0].reader().sizes().in_use_bytes > QUOTA_BYTES as u64);
        assert_keeps_its_copy(&source, &standby, "exceed --quota-backend-bytes").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_keeps_its_copy_if_the_snapshot_is_incomplete_or_damaged() {
    let cases: [(Damage, &str); 5] = [
        (|rows| rows[4] = None, "a page is damaged"),
        (|rows| rows.truncate(4), "it ends at revision 5, before 6"),
        (|rows| rows.swap(0, 1), "damaged at revision 2"),
        (|rows| drop(rows.remove(3)), "damaged at revision 6"),
        // The next version of `new` lacks its predecessor.
        (|rows| drop(rows.remove(2)), "damaged at revision 5"),
    ];
    for (damage, reason) in cases {
        let (source, standby) = overtaken_standby().await;
        source.members[0].put("new", 2);
        source.members[0].put("last", 1);
        *source.damage.lock() = damage;
        assert_keeps_its_copy(&source, &standby, reason).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_keeps_its_copy_if_the_source_reports_corruption() {
    let (source, standby) = overtaken_standby().await;
    source.alarms.lock().push(AlarmMember { member_id: 1, alarm: AlarmType::Corrupt.into() });
    assert_keeps_its_copy(&source, &standby, "CORRUPT alarm").await;
}

#[tokio::test(start_paused = true)]
async fn a_standby_keeps_its_copy_if_the_source_has_lost_its_data_and_overtaken_it_again() {
    let (source, standby) = overtaken_standby().await;
    source.members[0].wipe();
    ["a", "b", "c"].iter().for_each(|key| source.members[0].put(key, 1));
    source.members[0].compact();
    standby.run().await;
    assert!(standby.has("precious"));
    assert!(standby.state().alarm.contains("another history"), "{:?}", standby.state());
}
