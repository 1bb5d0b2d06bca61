//! Tests that exporting a state and importing it elsewhere preserves the history, hash, leases and
//! users.

use std::sync::Arc;

use bytes::Bytes;
use proto::authpb::{Role, User};
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest,
};
use raft_proto::log::command::Request;
use store::engine::Memory;
use store::{
    CompactProgress, ExportedHead, Import, ImportedHead, LogId, Revision, StorageError, Store,
};

use crate::support::session::Session;

const AT: LogId = LogId { term: 0, index: 1 };

fn put(key: &str, value: &str, lease: i64) -> Request {
    let (key, value) = (Bytes::copy_from_slice(key.as_bytes()), value.to_owned().into());
    Request::Put(PutRequest { key, value, lease, ..PutRequest::default() })
}

fn session() -> Session {
    let mut session = Session::new(Arc::new(Memory::new()));
    session.apply(vec![Request::LeaseGrant(LeaseGrantRequest { id: 77, ttl: 600 })]);
    for round in 0..20 {
        let value = round.to_string();
        session.apply(vec![put("a", &value, 0), put("b", &value, 77), put("c", &value, 0)]);
    }
    let gone = DeleteRangeRequest { key: "c".into(), ..DeleteRangeRequest::default() };
    session.apply(vec![Request::DeleteRange(gone)]);
    session.apply(vec![put("d", "last", 0)]);
    session
}

type ExportedRows = Vec<(Vec<u8>, Vec<u8>)>;

fn export_all(session: &Session) -> (ExportedRows, ExportedHead) {
    let mut rows = ExportedRows::new();
    let head = session.reader().export(&mut |name, value| {
        rows.push((name.to_vec(), value.to_vec()));
        Ok::<_, StorageError>(())
    });
    (rows, head.expect("memory works"))
}

fn import_all(rows: &ExportedRows, head: &ExportedHead) -> Result<Store, StorageError> {
    let mut import = Import::new(Arc::new(Memory::new()), AT, "members".into())?;
    for (name, value) in rows {
        import.change(name, value)?;
    }
    head.leases.iter().try_for_each(|lease| import.lease(*lease))?;
    import.user(&User { name: "root".into(), ..User::default() })?;
    import.role(&Role { name: "root".into(), ..Role::default() })?;
    let known = |revision: Revision| Some(revision).filter(|revision| revision.0 >= 0);
    import.finish(ImportedHead {
        compacted: known(head.compacted),
        finished: known(head.finished),
        auth_enabled: true,
        auth_revision: 9,
    })
}

fn everything(revision: i64) -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..RangeRequest::default() }
}

#[test]
fn imported_state_equals_the_exported_state() {
    let mut session = session();
    for compacted in [None, Some(10), Some(62)] {
        if let Some(revision) = compacted {
            session
                .apply(vec![Request::Compaction(CompactionRequest { revision, physical: false })]);
        }
        let (rows, head) = export_all(&session);
        let store = import_all(&rows, &head).expect("the same rows");
        let (restored, original) = (store.reader(), session.reader());
        assert_eq!(restored.revision(), original.revision());
        assert_eq!(restored.compacted_revision(), original.compacted_revision());
        assert_eq!(restored.leases(), original.leases());
        assert_eq!(restored.lease_keys(head.leases[0].id), original.lease_keys(head.leases[0].id));
        for revision in [0, 62, 63] {
            let at = everything(revision);
            let kvs = |reader: &store::Reader| reader.range(&at).expect("kept").kvs;
            assert_eq!(kvs(&restored), kvs(&original), "at {revision}");
            // Skip the compaction revision: only the process that compacted remembers its earlier
            // hash, as in etcd.
            if Some(revision) != compacted {
                let hash = |of: &store::Reader| of.hash_kv(Revision(revision)).expect("kept");
                assert_eq!(
                    hash(&restored),
                    hash(&original),
                    "at {revision}, compacted {compacted:?}"
                );
            }
        }
        assert_eq!(store.applied().log_id, Some(AT));
        assert_eq!(store.applied().membership.map(|stored| stored.bytes), Some("members".into()));
    }
}

#[test]
fn imported_store_resumes_an_unfinished_compaction() {
    let mut session = session();
    session.apply(vec![Request::Compaction(CompactionRequest { revision: 40, physical: false })]);
    let (rows, head) = export_all(&session);
    assert!(head.finished < head.compacted);
    let mut store = import_all(&rows, &head).expect("the same rows");
    let before = store.reader().hash_kv(Revision(0)).expect("kept");
    let progress = store.compact_step(usize::MAX).expect("memory works");
    assert!(matches!(progress, CompactProgress::Finished { rows, .. } if rows > 0), "{progress:?}");
    assert_eq!(store.reader().hash_kv(Revision(0)).expect("kept"), before);
}

#[test]
fn importing_different_rows_gives_a_different_digest() {
    let (rows, head) = export_all(&session());
    let whole = import_all(&rows, &head).expect("the same rows").applied().digest;
    assert_eq!(import_all(&rows, &head).expect("the same rows").applied().digest, whole);
    let mut fewer = rows.clone();
    fewer.remove(3);
    assert_ne!(import_all(&fewer, &head).expect("a valid history").applied().digest, whole);
}

#[test]
fn imported_placeholder_row_raises_the_revision_but_is_not_a_visible_key() {
    let (mut rows, head) = export_all(&session());
    let name = [&1000_i64.to_be_bytes()[..], b"_", &[0; 8]].concat();
    rows.push((name, Vec::new()));
    let reader = import_all(&rows, &head).expect("etcdutl writes such a row").reader();
    assert_eq!(reader.revision(), Revision(1000));
    let keys = reader.range(&everything(0)).expect("reads the latest").kvs.len();
    assert_eq!(keys, 3, "a, b and d");
}

#[test]
fn import_rejects_malformed_rows() {
    let (rows, head) = export_all(&session());
    let name = [&1000_i64.to_be_bytes()[..], b"_", &[0; 8]].concat();
    // The malformed rows: value encoded before key, wrong revision, invalid protobuf, missing key,
    // invalid name.
    let malformed: [(&[u8], &[u8]); 5] = [
        (&name, b"\x2a\x01v\x0a\x01k\x18\xe8\x07"),
        (&name, b"\x0a\x01k\x18\x07"),
        (&name, b"\xff"),
        (&name, b"\x18\xe8\x07"),
        (&name[..5], b""),
    ];
    for (name, value) in malformed {
        let mut rows = rows.clone();
        rows.push((name.to_vec(), value.to_vec()));
        let error = import_all(&rows, &head).err().expect("the row is malformed");
        assert!(matches!(error, StorageError::Damaged(_)), "{value:02x?}: {error}");
    }
}

#[test]
fn import_into_a_non_empty_engine_fails() {
    let engine = Arc::new(Memory::new());
    let import = Import::new(engine.clone(), AT, Bytes::new()).expect("empty");
    drop(import.finish(ImportedHead::default()).expect("an empty history"));
    assert!(Import::new(engine, AT, Bytes::new()).is_err());
}

#[test]
fn unfinished_import_can_be_neither_opened_nor_imported_into() {
    // The longer name fills a batch, so the import writes it before it finishes.
    for name_bytes in [1, 5 << 20] {
        let engine = Arc::new(Memory::new());
        let mut import = Import::new(engine.clone(), AT, Bytes::new()).expect("empty");
        let user = User { name: vec![b'u'; name_bytes].into(), ..User::default() };
        import.user(&user).expect("a valid user");
        drop(import);
        let opened = Store::open(engine.clone(), Default::default());
        assert!(matches!(opened, Err(StorageError::Damaged(_))), "{name_bytes}");
        assert!(Import::new(engine, AT, Bytes::new()).is_err(), "{name_bytes}");
    }
}

#[test]
fn export_excludes_concurrent_writes_and_equal_states_have_equal_hashes() {
    let (mut one, other) = (session(), session());
    assert_eq!(one.reader().hash().expect("kept"), other.reader().hash().expect("kept"));
    let mut seen = 0;
    let reader = one.reader();
    let head = reader.export(&mut |_, _| {
        seen += 1;
        if seen == 1 {
            one.apply(vec![put("late", "x", 0)]);
        }
        Ok::<_, StorageError>(())
    });
    let head = head.expect("memory works");
    assert_eq!((seen, head.revision), (62, Revision(63)), "the late put is not in it");
    assert_ne!(one.reader().hash().expect("kept"), other.reader().hash().expect("kept"));
}
