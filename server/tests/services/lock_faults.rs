//! Locks and elections whose calls are cancelled, cut off and repeated.

use engram_server::ConnectionInfo;
use proto::admin::limit_change_request::Change;
use proto::admin::{Client, ClientLimit, LimitChangeRequest};
use proto::etcdserverpb as pb;
use proto::v3electionpb::CampaignRequest;
use proto::v3lockpb::{LockRequest, UnlockRequest};
use services::admin::admin_client::AdminClient;
use services::v3electionpb::election_client::ElectionClient;
use services::v3lockpb::lock_client::LockClient;
use store::LeaseId;
use tokio::task::JoinHandle;
use tonic::Request;

use crate::paused::{PausedCluster, pass_ms};

type Call = JoinHandle<tonic::Result<()>>;

#[derive(Clone, Copy, Debug)]
enum QueueKind {
    Lock,
    Election,
}

impl QueueKind {
    /// Starts a call that requires a leader, and lets it join the queue `q`.
    async fn join(self, cluster: &PausedCluster, at: usize, lease: i64) -> Call {
        let (service, name) = (cluster.service(at), "q".into());
        let call = tokio::spawn(async move {
            match self {
                QueueKind::Lock => {
                    let request = require_leader(LockRequest { name, lease });
                    LockClient::new(service).lock(request).await.map(drop)
                }
                QueueKind::Election => {
                    let value = "value".into();
                    let request = require_leader(CampaignRequest { name, lease, value });
                    ElectionClient::new(service).campaign(request).await.map(drop)
                }
            }
        });
        pass_ms(200).await;
        call
    }

    /// Starts a cluster with the leases 1 to 3, of which lease 1 is at the head of the queue.
    async fn start(self) -> PausedCluster {
        let cluster = PausedCluster::start(3).await;
        for lease in 1..=3 {
            cluster.grant(0, lease, 600).await;
        }
        finish(self.join(&cluster, 0, 1).await).await.expect("the queue is empty");
        cluster
    }
}

fn require_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().expect("valid"));
    request
}

async fn finish(call: Call) -> tonic::Result<()> {
    pass_ms(200).await;
    assert!(call.is_finished(), "the call still waits");
    call.await.expect("no panic")
}

async fn delete_key(cluster: &PausedCluster, lease: i64) {
    let request = pb::DeleteRangeRequest { key: format!("q/{lease}").into(), ..Default::default() };
    cluster.kv(0).delete_range(request).await.expect("deleted");
}

fn has_key(cluster: &PausedCluster, lease: i64) -> bool {
    !cluster.members[0].reader().lease_keys(LeaseId(lease)).is_empty()
}

/// Queues lease 2 on member 1 and lease 3 behind it, then cuts off member 1 and cancels its call.
/// Returns the call of lease 3.
async fn abandon_on_isolated_member(queue: QueueKind, cluster: &PausedCluster) -> Call {
    let second = queue.join(cluster, 1, 2).await;
    let third = queue.join(cluster, 0, 3).await;
    cluster.isolate(1);
    second.abort();
    third
}

async fn heal(cluster: &PausedCluster) {
    cluster.network.restore_all_links();
    pass_ms(8000).await;
}

#[tokio::test(start_paused = true)]
async fn late_cleanup_of_a_cancelled_call_does_not_delete_the_holders_key() {
    for queue in [QueueKind::Lock, QueueKind::Election] {
        let cluster = queue.start().await;
        let third = abandon_on_isolated_member(queue, &cluster).await;
        delete_key(&cluster, 1).await;
        finish(queue.join(&cluster, 0, 2).await).await.expect("its turn");
        heal(&cluster).await;
        assert!(has_key(&cluster, 2) && !third.is_finished(), "{queue:?} has two holders");
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_call_keeps_its_place_despite_the_late_cleanup_of_the_first_call() {
    for queue in [QueueKind::Lock, QueueKind::Election] {
        let cluster = queue.start().await;
        let third = abandon_on_isolated_member(queue, &cluster).await;
        let repeated = queue.join(&cluster, 0, 2).await;
        heal(&cluster).await;
        delete_key(&cluster, 1).await;
        finish(repeated).await.expect("its turn");
        assert!(!third.is_finished(), "{queue:?} has two holders");
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_call_that_arrives_late_leaves_the_key_of_the_repeated_call_alone() {
    for queue in [QueueKind::Lock, QueueKind::Election] {
        let cluster = queue.start().await;
        cluster.isolate(1);
        queue.join(&cluster, 1, 2).await.abort();
        let repeated = queue.join(&cluster, 0, 2).await;
        let revision = cluster.members[0].reader().revision();
        heal(&cluster).await;
        assert_eq!(cluster.members[0].reader().revision(), revision, "{queue:?}");
        delete_key(&cluster, 1).await;
        finish(repeated).await.expect("its turn");
    }
}

#[tokio::test(start_paused = true)]
async fn simultaneous_calls_with_one_lease_all_get_their_turn() {
    let cluster = QueueKind::Lock.start().await;
    let calls =
        futures::future::join_all((0..20).map(|_| QueueKind::Lock.join(&cluster, 0, 2))).await;
    delete_key(&cluster, 1).await;
    for call in calls {
        finish(call).await.expect("its turn");
    }
}

#[tokio::test(start_paused = true)]
async fn late_cleanup_deletes_a_key_that_still_waits() {
    let cluster = QueueKind::Lock.start().await;
    let _third = abandon_on_isolated_member(QueueKind::Lock, &cluster).await;
    pass_ms(500).await;
    heal(&cluster).await;
    assert!(!has_key(&cluster, 2));
}

#[tokio::test(start_paused = true)]
async fn waiter_whose_key_was_deleted_does_not_get_the_turn() {
    for (queue, expected) in [
        (QueueKind::Lock, "mutex: session is expired"),
        (QueueKind::Election, "election: not leader"),
    ] {
        let cluster = queue.start().await;
        let second = queue.join(&cluster, 0, 2).await;
        let third = queue.join(&cluster, 0, 3).await;
        delete_key(&cluster, 2).await;
        let _at_the_end = queue.join(&cluster, 0, 2).await;
        delete_key(&cluster, 1).await;
        finish(third).await.expect("its turn");
        assert_eq!(finish(second).await.expect_err("a second holder").message(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_call_of_the_holder_creates_no_revision() {
    for queue in [QueueKind::Lock, QueueKind::Election] {
        let cluster = queue.start().await;
        let revision = cluster.members[0].reader().revision();
        finish(queue.join(&cluster, 0, 1).await).await.expect("its own");
        assert_eq!(cluster.members[0].reader().revision(), revision);
    }
}

#[tokio::test(start_paused = true)]
async fn waiter_that_loses_its_leader_is_told_that_the_outcome_is_unknown() {
    let cluster = QueueKind::Lock.start().await;
    let second = QueueKind::Lock.join(&cluster, 1, 2).await;
    cluster.isolate(1);
    pass_ms(6000).await;
    let error = finish(second).await.expect_err("the member has no leader");
    assert!(has_key(&cluster, 2));
    assert!(error.message().starts_with("etcdserver: request timed out"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn block_does_not_reject_an_unlock_that_was_proposed() {
    let cluster = QueueKind::Lock.start().await;
    let set_limit = |address: &str| {
        let client = Some(Client { address: address.to_owned(), ..Default::default() });
        let change = Change::SetLimit(ClientLimit { client, blocked: true, ..Default::default() });
        let mut admin = AdminClient::new(cluster.service(0));
        async move { admin.limit_change(LimitChangeRequest { change: Some(change) }).await }
    };
    // The first limit may have to raise the state machine version.
    set_limit("192.0.2.1").await.expect("set");
    cluster.set_sync_ms(400);
    let unlock = async {
        pass_ms(200).await;
        let mut info = ConnectionInfo::default();
        info.remote = Some("192.0.2.2:1000".parse().expect("an address"));
        let mut request = Request::new(UnlockRequest { key: "q/1".into() });
        request.extensions_mut().insert(info);
        LockClient::new(cluster.service(0)).unlock(request).await
    };
    let (blocked, unlocked) = tokio::join!(set_limit("192.0.2.2"), unlock);
    blocked.expect("set");
    pass_ms(2000).await;
    assert!(!has_key(&cluster, 1));
    unlocked.expect("the key was deleted");
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_its_turn_although_a_compaction_has_hidden_the_unlock() {
    let cluster = PausedCluster::with_flags(&[1000], "--watch-stream-buffer-bytes 1000000").await;
    let mut locks = LockClient::new(cluster.service(0));
    cluster.grant(0, 1, 600).await;
    cluster.grant(0, 2, 600).await;
    locks.lock(LockRequest { name: "q".into(), lease: 1 }).await.expect("the queue is empty");
    let mut waiter = Box::pin(locks.lock(LockRequest { name: "q".into(), lease: 2 }));
    tokio::select! {
        _ = &mut waiter => panic!("the lock has two holders"),
        () = pass_ms(200) => {}
    }
    // The waiter does not run meanwhile, so its watch falls behind.
    let value = vec![7; 600_000].into();
    let put = pb::PutRequest { key: "q/1".into(), value, lease: 1, ..Default::default() };
    for _ in 0..4 {
        cluster.kv(0).put(put.clone()).await.expect("written");
    }
    delete_key(&cluster, 1).await;
    let revision = cluster.members[0].reader().revision().0;
    cluster.kv(0).compact(pb::CompactionRequest { revision, physical: true }).await.expect("done");
    waiter.await.expect("its turn");
}
