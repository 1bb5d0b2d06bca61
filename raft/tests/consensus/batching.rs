//! Counts the syncs and the commands for which a request waits. The clock is virtual.

use std::time::Duration;

use engram_raft::Consensus;
use futures::future::join_all;
use proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use raft_proto::log::Command;
use raft_proto::log::command::Request;
use tokio::time::Instant;

use crate::cluster::{TestCluster, put, put_revision, sleep_virtual};

const SYNC: Duration = Duration::from_millis(200);

async fn start_with_slow_disks(size: usize) -> TestCluster {
    let mut cluster = TestCluster::new(size);
    cluster.nodes.iter_mut().for_each(|node| node.sync_takes = SYNC);
    cluster.start_all().await;
    cluster.leader().await;
    sleep_virtual(50 * SYNC).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn all_puts_that_arrive_before_a_sync_share_it() {
    for size in [1, 3] {
        let cluster = &start_with_slow_disks(size).await;
        let (leader, began) = (cluster.leader().await, Instant::now());
        let puts = (0..48).map(|number| async move {
            // The second put of a pair follows the first within the spacing of batches.
            sleep_virtual(SYNC / 50 * (number / 2)).await;
            for _ in 0..number % 2 * 10 {
                tokio::task::yield_now().await;
            }
            cluster.put(leader, "key", "value").await.expect("accepted");
            began.elapsed().as_millis() / SYNC.as_millis()
        });
        assert_eq!(join_all(puts).await, [1; 48], "the syncs of each put on {size} members");
    }
}

#[tokio::test(start_paused = true)]
async fn linearizable_reads_wait_for_no_sync_of_a_concurrent_put() {
    let cluster = start_with_slow_disks(3).await;
    let writes = async {
        for _ in 0..5 {
            cluster.put(0, "key", "value").await.expect("accepted");
        }
    };
    let reads = async {
        for round in 0..60 {
            sleep_virtual(SYNC / 13).await;
            let began = Instant::now();
            cluster.get(round % 3, "key").await;
            assert!(began.elapsed() < SYNC / 10, "read {round} took {:?}", began.elapsed());
        }
    };
    tokio::join!(writes, reads);
}

#[tokio::test(start_paused = true)]
async fn follower_with_a_slow_disk_reads_a_put_that_it_has_not_synced() {
    let mut cluster = TestCluster::settled(3).await;
    let (leader, slow) = (cluster.leader().await, cluster.follower().await);
    cluster.stop(slow).await;
    cluster.nodes[slow].sync_takes = SYNC;
    cluster.start(slow).await.expect("the member starts");
    sleep_virtual(50 * SYNC).await;
    let began = Instant::now();
    cluster.put(leader, "key", "value").await.expect("accepted");
    assert_eq!(cluster.get(slow, "key").await.as_deref(), Some("value"));
    assert!(began.elapsed() < SYNC / 10, "{:?}", began.elapsed());
}

/// Proposes a put for a client, and returns its revision.
async fn put_as(member: &Consensus, client: u64, bytes: usize) -> i64 {
    let mut command = put("key", &"v".repeat(bytes));
    command.header.get_or_insert_default().client = client;
    put_revision(&member.propose(command).await.expect("accepted"))
}

#[tokio::test(start_paused = true)]
async fn small_put_overtakes_the_queued_flood_of_another_client() {
    let cluster = start_with_slow_disks(3).await;
    for number in [cluster.leader().await, cluster.follower().await] {
        let member = cluster.consensus(number);
        let flood = join_all((0..50).map(|_| put_as(member, 1, 200_000)));
        let (flood, (small, barrier)) = tokio::join!(flood, async {
            sleep_virtual(SYNC / 2).await;
            tokio::join!(put_as(member, 2, 10), put_as(member, 0, 10))
        });
        let count_before = |revision| flood.iter().filter(|it| **it < revision).count();
        // Three batches of five are uncommitted, and the next one may be filled by arrival.
        assert!(count_before(small) <= 20, "{}", count_before(small));
        assert_eq!(count_before(barrier), 50, "a command without a client overtakes nothing");
    }
}

#[tokio::test(start_paused = true)]
async fn large_put_waits_for_twice_the_queue_that_it_has_found() {
    let cluster = start_with_slow_disks(1).await;
    let member = cluster.consensus(0);
    let flood = join_all((1..=100).map(|client| async move {
        for _ in 0..4 {
            put_as(member, client, 100_000).await;
        }
    }));
    // The large put does not fit beside a revocation.
    let revocations = join_all((0..200).map(|number| async move {
        sleep_virtual(SYNC / 10 * number).await;
        let request = Some(Request::LeaseRevoke(LeaseRevokeRequest { id: 1 }));
        member.propose(Command { header: None, request }).await.expect("accepted");
    }));
    let (_, _, revision) = tokio::join!(flood, revocations, async {
        sleep_virtual(SYNC / 2).await;
        put_as(member, 1000, 1_400_000).await
    });
    assert!(revision <= 200, "{revision}");
}

#[tokio::test(start_paused = true)]
async fn queued_revocations_do_not_starve_a_put_that_fits_beside_none_of_them() {
    let mut cluster = TestCluster::new(1);
    cluster.nodes[0].config.pipeline.batch_bytes_max = 1;
    cluster.nodes[0].config.pipeline.uncommitted_bytes_max = 1;
    cluster.start_all().await;
    let member = cluster.consensus(cluster.leader().await);
    let revocations = join_all((0..20).map(|_| async {
        let request = Some(Request::LeaseRevoke(LeaseRevokeRequest { id: 1 }));
        member.propose(Command { header: None, request }).await.expect("accepted").revision.0
    }));
    let (revision, seen) = futures::future::join(put_as(member, 1, 10), revocations).await;
    assert!(seen.iter().filter(|it| **it < revision).count() <= 2, "{seen:?}");
}

/// A leader that resumes its leases relies on this, or it could renew a lease that is about to end.
#[tokio::test(start_paused = true)]
async fn own_command_follows_more_queued_revocations_than_a_batch_prefers() {
    let mut cluster = TestCluster::new(1);
    cluster.nodes[0].config.pipeline.urgent_commands_max = 1;
    cluster.start_all().await;
    let member = cluster.consensus(cluster.leader().await);
    let propose = |request| async move {
        let outcome = member.propose(Command { header: None, request: Some(request) }).await;
        outcome.expect("accepted").result.is_ok()
    };
    let grant = || Request::LeaseGrant(LeaseGrantRequest { id: 3, ttl: 60 });
    assert!(propose(grant()).await);
    let revocations = (1..=3).map(|id| Request::LeaseRevoke(LeaseRevokeRequest { id }));
    let results = join_all(revocations.chain([grant()]).map(propose)).await;
    assert_eq!(results, [false, false, true, true]);
}
