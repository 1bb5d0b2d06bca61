//! Tests quotas, the stored limits, the sizes of prefixes, seeding, and the background check.

use std::ops::ControlFlow;
use std::sync::Arc;

use proptest::prelude::*;
use prost::Message as _;
use proto::admin::follow_state::Phase;
use proto::admin::limit_change_request::Change;
use proto::admin::{Client, ClientLimit, FollowState, LimitChangeRequest, PrefixQuota, Repair};
use proto::archive::effect::Kind;
use proto::etcdserverpb::{self as pb, request_op};
use proto::mvccpb::{Event, KeyValue};
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use raft_proto::log::mirror::Part;
use raft_proto::log::{KeptRows, Mirror, MirroredEvents, SourceRow};
use store::engine::{Direction, Memory, Space, WriteBatch};
use store::{Import, ImportedHead, LogId, Reader, StorageError};

use crate::support::session::Session;

fn change(change: Change) -> Request {
    Request::LimitChange(LimitChangeRequest { change: Some(change) })
}

fn quota(prefix: &'static str, max_bytes: u64, report_only: bool) -> Request {
    change(Change::SetQuota(PrefixQuota {
        prefix: prefix.into(),
        max_bytes,
        report_only,
        used_bytes: 7,
    }))
}

fn put(key: &'static str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![0; bytes].into(), ..Default::default() }
}

fn txn(puts: [pb::PutRequest; 2]) -> Request {
    let success =
        puts.map(|put| pb::RequestOp { request: Some(request_op::Request::RequestPut(put)) });
    Request::Txn(pb::TxnRequest { success: success.into(), ..Default::default() })
}

fn request() -> impl Strategy<Value = Request> {
    let key = prop::sample::select(&["a/", "a/1", "a/b/1", "a/b/2", "a0", "b"][..]);
    let bytes = prop::sample::select(&[0, 1, 127, 128, 129, 16_383, 16_384][..]);
    (0..10, key, bytes).prop_map(|(kind, key, bytes)| match kind {
        0 => quota("a/", 20_000, false),
        1 => quota("a/b/", 100, true),
        2 => Request::DeleteRange(pb::DeleteRangeRequest {
            key: key.into(),
            range_end: "b".into(),
            prev_kv: false,
        }),
        3 => Request::LeaseGrant(pb::LeaseGrantRequest { id: 1, ttl: 9 }),
        4 => Request::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 }),
        5 => Request::Put(pb::PutRequest { lease: 1, ..put(key, bytes) }),
        6 => Request::Put(pb::PutRequest { ignore_value: true, ..put(key, 0) }),
        7 => txn([put(key, bytes), put("a/b/3", bytes)]),
        _ => Request::Put(put(key, bytes)),
    })
}

fn block(user: &str) -> Request {
    let client = Some(Client { user: user.to_owned(), ..Client::default() });
    change(Change::SetLimit(ClientLimit { client, blocked: true, ..ClientLimit::default() }))
}

fn new_import() -> Import {
    Import::new(Arc::new(Memory::new()), LogId { term: 0, index: 1 }, Default::default())
        .expect("memory works")
}

fn restore(original: &Reader) -> Reader {
    let mut import = new_import();
    let head = original.export(&mut |name, row| import.change(name, row)).expect("memory works");
    head.leases.iter().for_each(|lease| import.lease(*lease).expect("memory works"));
    head.records.iter().for_each(|(name, value)| import.record(name, value).expect("memory works"));
    import.finish(ImportedHead::default()).expect("memory works").reader()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn quota_and_sizes_count_the_live_keys_and_values(
        entries in prop::collection::vec(prop::collection::vec(request(), 1..5), 1..20)
    ) {
        let mut session = Session::new(Arc::new(Memory::new()));
        for requests in entries {
            session.apply(requests);
            session.reopen();
            for PrefixQuota { prefix, used_bytes, .. } in session.reader().quotas().to_vec() {
                let (key, range_end) = ("a".into(), "z".into());
                let all = pb::RangeRequest { key, range_end, ..Default::default() };
                let rows = session.reader().range(&all).unwrap().encode_to_vec();
                let mut kvs = pb::RangeResponse::decode(&rows[..]).unwrap().kvs;
                kvs.retain(|kv| kv.key.starts_with(&prefix));
                let bytes: usize = kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
                prop_assert_eq!(used_bytes, bytes as u64);
                let sizes = session.reader().prefix_sizes(&prefix).unwrap();
                prop_assert_eq!(sizes.iter().map(|it| it.live_bytes).sum::<u64>(), used_bytes);
            }
        }
        prop_assert_eq!(restore(&session.reader()).quotas(), session.reader().quotas());
    }
}

#[test]
fn restore_keeps_limits_and_quotas_but_no_repair_or_source() {
    let mut session = Session::new(Arc::new(Memory::new()));
    let phase = Phase::Primary.into();
    session.apply(vec![
        Request::Follow(Box::new(FollowState { sequence: 1, phase, ..FollowState::default() })),
        Request::Repair(Repair { sequence: 1, ..Repair::default() }),
        block("ann"),
        quota("a", 100, false),
        Request::Put(put("a1", 48)),
    ]);
    let (original, restored) = (session.reader(), restore(&session.reader()));
    assert_eq!((restored.client_limits().len(), restored.quotas()[0].used_bytes), (1, 50));
    assert_eq!(restored.client_limits(), original.client_limits());
    assert_eq!(restored.hash_restorable().unwrap().1, original.hash_restorable().unwrap().1);
    assert_eq!((restored.repair(), restored.follow_state().phase()), (None, Phase::None));
    assert_eq!(restored.state_machine_version(), store::limits::CONTROLS_VERSION);
}

#[test]
fn rehearsal_hashes_every_record_and_hash_does_once_no_older_member_is_left() {
    for (version, is_in_hash) in [(3, false), (4, true)] {
        let mut session = Session::new(Arc::new(Memory::new()));
        let raise = raft_proto::log::StateMachineVersion { version };
        session.apply(vec![Request::StateMachineVersion(raise)]);
        let hashes = |of: Reader| (of.hash_restorable().unwrap().1, of.hash().unwrap());
        for request in [block("ann"), quota("a", 1, false), quota("a", 2, false)] {
            let before = hashes(session.reader());
            session.apply(vec![request]);
            let after = hashes(session.reader());
            assert_eq!((before.0 != after.0, before.1 != after.1), (true, is_in_hash));
        }
    }
}

#[test]
fn effects_describe_each_change_of_the_records_but_not_of_a_usage() {
    let mut session = Session::new(Arc::new(Memory::new()));
    let mut replayed = std::collections::BTreeMap::new();
    let ann = Client { user: "ann".to_owned(), ..Client::default() };
    for (request, count) in [
        (block("ann"), 1),
        (quota("a", 100, false), 1),
        (Request::Put(put("a1", 48)), 0),
        (quota("a", 100, true), 1),
        (Request::Repair(Repair { sequence: 1, ..Repair::default() }), 0),
        (change(Change::RemoveLimit(ann)), 1),
        (change(Change::RemoveQuota("a".into())), 1),
    ] {
        let effects = session.apply(vec![request]).other_effects;
        assert_eq!(effects.len(), count, "{effects:?}");
        for (_, effect) in effects {
            match effect {
                Kind::Record(it) => replayed.insert(it.name.to_vec(), it.value.to_vec()),
                Kind::DeletedRecord(name) => replayed.remove(&name[..]),
                other => panic!("{other:?}"),
            };
        }
        let head = session.reader().export(&mut |_, _| Ok::<_, StorageError>(())).unwrap();
        assert_eq!(replayed, head.records);
    }
}

#[test]
fn import_rejects_unknown_and_malformed_records() {
    let error = |name: &str, value: &[u8]| new_import().record(name.as_bytes(), value).unwrap_err();
    for name in ["later", "state", "follow"] {
        assert!(matches!(error(name, b""), StorageError::Unsupported(_)), "{name}");
    }
    for (name, value) in [("limit/ ann", &b""[..]), ("quota/a", b"\x0a\x01b"), ("quota/", b"\xff")]
    {
        assert!(matches!(error(name, value), StorageError::Damaged(_)), "{name}");
    }
}

#[test]
fn quota_rejects_only_writes_that_grow_beyond_it() {
    let mut session = Session::new(Arc::new(Memory::new()));
    for (request, is_rejected) in [
        (quota("a", 100, false), false),
        (txn([put("a1", 48), put("a2", 49)]), true),
        (txn([put("a1", 48), put("a2", 48)]), false),
        (Request::Put(put("a", 0)), true),
        (Request::Put(put("b", 500)), false),
        (quota("a", 10, false), false),
        (Request::Put(put("a1", 47)), false),
        (quota("a", 10, true), false),
        (Request::Put(put("a1", 500)), false),
    ] {
        let error = session.apply_one(request.clone()).result.err().map(|error| error.0);
        assert_eq!(error, is_rejected.then_some(EtcdError::PrefixQuotaExceeded), "{request:?}");
    }
}

#[test]
fn limits_are_bounded_and_a_repair_changes_only_in_sequence() {
    let mut session = Session::new(Arc::new(Memory::new()));
    for number in 0..=256 {
        let client = Some(Client { user: format!("u{number}"), ..Client::default() });
        let limit = change(Change::SetLimit(ClientLimit { client, ..Default::default() }));
        assert_eq!(session.apply_one(limit).result.is_ok(), number < 256);
    }
    let repair = |old_id| Request::Repair(Repair { sequence: 1, old_id, ..Repair::default() });
    session.apply(vec![repair(7), repair(8)]);
    let limits = session.reader().client_limits();
    session.reopen();
    assert_eq!(session.reader().client_limits(), limits);
    assert_eq!(session.reader().repair().map(|repair| repair.old_id), Some(7));
}

#[test]
fn missing_row_is_found_in_the_background_and_at_the_next_start() {
    let mut session = Session::new(Arc::new(Memory::new()));
    session.apply(vec![Request::Put(put("a", 1)), Request::Put(put("a", 2))]);
    assert_eq!(session.reader().verify_part(&[], 1000).unwrap(), None);
    let mut batch = WriteBatch::new();
    let delete_first = &mut |name: &[u8], _: &[u8]| {
        batch.delete(Space::KeyValues, name.to_vec());
        ControlFlow::Break(())
    };
    session.engine.scan(Space::KeyValues, &[], None, Direction::Ascending, delete_first).unwrap();
    session.engine.write(batch).unwrap();
    session.reader().verify_part(&[], 1000).unwrap_err();
    assert!(session.reader().damage().is_some());
    assert!(crate::support::session::open(session.engine.clone()).reader().damage().is_some());
}

/// Returns the compacted revision and the rows of a store, as a snapshot has them.
fn export(session: &Session) -> (i64, Vec<(i64, SourceRow)>) {
    let mut rows = Vec::new();
    let head = session.reader().export::<store::StorageError>(&mut |name, row| {
        let number = |at| i64::from_be_bytes(name[at..at + 8].try_into().expect("8 bytes"));
        let kv = KeyValue { mod_revision: number(0), ..KeyValue::decode(row).expect("a row") };
        let event = Some(Event { r#type: (kv.version == 0).into(), kv: Some(kv), prev_kv: None });
        rows.push((number(0), SourceRow { event, sub_revision: number(9) as u32 }));
        Ok(())
    });
    (head.expect("memory works").compacted.0, rows)
}

fn check_seeding(rounds: Vec<[Vec<Request>; 2]>) {
    let [mut source, mut copy] = [(); 2].map(|()| Session::new(Arc::new(Memory::new())));
    let mirror = |part| Request::Mirror(Box::new(Mirror { sequence: 1, part: Some(part) }));
    source.apply(vec![quota("a", 1, true), Request::Put(put("z", 1))]);
    let state = FollowState { sequence: 1, phase: Phase::Seeding.into(), ..Default::default() };
    copy.apply(vec![quota("a", 1, true), Request::Follow(Box::new(state))]);
    for [before, after] in rounds {
        let revision = source.apply(before).revision.0;
        source.apply_one(Request::Compaction(pb::CompactionRequest { revision, physical: false }));
        source.apply(after);
        source.compact_step(2);
        let (compacted, rows) = export(&source);
        let (kept, later) = rows.split_at(rows.partition_point(|it| it.0 <= compacted));
        let kept = Part::Kept(KeptRows { rows: kept.iter().map(|it| it.1.clone()).collect() });
        let events = Part::Events(MirroredEvents {
            events: later.iter().filter_map(|it| it.1.event.clone()).collect(),
        });
        copy.apply([Part::Reset(compacted), kept, events.clone()].map(mirror).into());
        assert_eq!(
            copy.apply_one(mirror(events)).result.is_ok(),
            later.is_empty(),
            "applied twice"
        );
        assert_eq!(
            copy.apply_one(Request::Put(put("a", 1))).result,
            Err(EtcdError::NotPrimary.into())
        );
        let describe = |it: store::Reader| {
            (
                it.hash_kv(store::Revision(0)).ok(),
                it.lease_keys(store::LeaseId(1)),
                it.quotas()[0].used_bytes,
            )
        };
        for _ in 0..2 {
            assert_eq!(describe(copy.reader()), describe(source.reader()));
            copy.reopen();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn each_seeding_yields_the_history_leases_and_quota_usage_of_the_source(
        rounds in prop::collection::vec(
            prop::array::uniform2(prop::collection::vec(request(), 1..12)),
            1..4,
        )
    ) {
        check_seeding(rounds);
    }
}
