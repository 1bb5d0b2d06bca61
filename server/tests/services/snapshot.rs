//! Maintenance.Snapshot: an etcd database file sent in chunks, followed by its checksum.

use bbolt::etcd::{contents, each_change};
use bbolt::{BboltError, Database, check_trailer};
use proto::etcdserverpb as pb;

use crate::support::{TestMember, cluster, eventually, one, one_with};

/// Downloads a snapshot and returns the whole file and the size of each chunk.
async fn download_snapshot(node: &TestMember) -> (Vec<u8>, Vec<usize>) {
    let mut stream =
        node.maintenance().snapshot(pb::SnapshotRequest {}).await.expect("begun").into_inner();
    let (mut file, mut pieces, mut remaining) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(piece) = stream.message().await.expect("sent") {
        assert_eq!(piece.version, "3.7.0");
        file.extend_from_slice(&piece.blob);
        pieces.push(piece.blob.len());
        remaining.push(piece.remaining_bytes);
    }
    let sizes: Vec<u64> = pieces.iter().map(|length| *length as u64).collect();
    let (sum, data) = sizes.split_last().expect("the checksum comes last");
    assert_eq!((*sum, remaining.pop()), (32, Some(0)));
    let total: u64 = data.iter().sum();
    let mut sent = 0;
    for (length, remaining) in data.iter().zip(remaining) {
        sent += length;
        assert_eq!(remaining, total - sent, "each chunk reports the remaining bytes");
    }
    (file, pieces)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_a_valid_etcd_database_with_history_leases_and_members() {
    let node = one().await;
    let grant = pb::LeaseGrantRequest { id: 5, ttl: 600 };
    node.lease().lease_grant(grant).await.expect("granted");
    node.put("a", "1").await;
    node.put_with_lease("leased", "1", 5).await;
    node.put("a", &"x".repeat(100_000)).await;
    let request = pb::DeleteRangeRequest { key: "leased".into(), ..Default::default() };
    node.kv().delete_range(request).await.expect("deleted");
    let (file, pieces) = download_snapshot(&node).await;
    check_trailer(&file.as_slice()).expect("the checksum is that of the file");
    assert!(pieces[..pieces.len() - 2].iter().all(|length| *length == 128 * 1024), "{pieces:?}");
    let database = Database::open(&file[..file.len() - 32]).expect("a database");
    database.check().expect("sound");
    let mut changes = Vec::new();
    each_change(&database, &mut |change| {
        changes.push((change.main, change.tombstone));
        Ok::<_, BboltError>(())
    })
    .expect("etcd's rows");
    assert_eq!(changes, [(2, false), (3, false), (4, false), (5, true)]);
    let contents = contents(&database).expect("etcd's rows");
    assert_eq!((contents.leases[0].id, contents.leases[0].ttl_s), (5, 600));
    assert_eq!(contents.members[0].name, "n0");
    assert_eq!((contents.storage_version.as_str(), contents.compacted()), ("3.7.0", None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disconnected_client_frees_its_snapshot_slot() {
    let node = one().await;
    node.put("a", &"x".repeat(1_000_000)).await;
    for _ in 0..12 {
        let request = pb::SnapshotRequest {};
        let mut stream = node.maintenance().snapshot(request).await.expect("begun").into_inner();
        stream.message().await.expect("a piece").expect("there are more");
    }
    download_snapshot(&node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_stops_reading_frees_its_slot_and_gets_an_error() {
    let node = one_with("--max-concurrent-snapshots 1 --max-snapshot-idle-seconds 1").await;
    // The snapshot must be larger than all queues and windows between the member and the client.
    for _ in 0..12 {
        node.put("a", &"x".repeat(1_000_000)).await;
    }
    let begin = async || node.maintenance().snapshot(pb::SnapshotRequest {}).await.expect("begun");
    let mut stalled = begin().await.into_inner();
    // The call returns once it has the only slot.
    let second = tokio::time::timeout(std::time::Duration::from_secs(100), begin()).await;
    drop(second.expect("the slot is freed"));
    let error = loop {
        match stalled.message().await {
            Ok(chunk) => assert!(chunk.is_some(), "a truncated snapshot ended without an error"),
            Err(error) => break error,
        }
    };
    assert_eq!(error.code(), tonic::Code::DeadlineExceeded, "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_return_the_same_hash() {
    let nodes = cluster(3).await;
    nodes[0].put("a", "1").await;
    let compact = pb::CompactionRequest { revision: 2, physical: false };
    nodes[1].kv().compact(compact).await.expect("compacted");
    eventually("all members hash alike", || async {
        let mut hashes = Vec::new();
        for node in &nodes {
            let response = node.maintenance().hash(pb::HashRequest {}).await.expect("hashed");
            let response = response.into_inner();
            let header = response.header.expect("a header");
            assert_eq!(header.member_id, node.member.ids().member_id);
            hashes.push(response.hash);
        }
        hashes.iter().all(|hash| *hash == hashes[0]).then_some(())
    })
    .await;
}
