//! Watches whose users lose a permission, and regain it before the member can read that state.

use pb::watch_request::RequestUnion;
use proto::authpb::UserAddOptions;
use proto::etcdserverpb as pb;
use proto::v3lockpb::{LockRequest, UnlockRequest};
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::watch_client::WatchClient;
use services::v3lockpb::lock_client::LockClient;
use tonic::{Code, Streaming};

use crate::paused::{PausedCluster, pass_ms};
use crate::support::TEST_TIMEOUT;

/// The member that serves the watches.
const FOLLOWER: usize = 2;

/// Starts a cluster in which root, ann and bob may read everything.
async fn start(flags: &str) -> PausedCluster {
    let cluster = PausedCluster::with_flags(&[1000; 3], flags).await;
    let mut auth = AuthClient::new(cluster.service(0));
    for name in ["root", "ann", "bob"] {
        let options = Some(UserAddOptions { no_password: true });
        let request = pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() };
        auth.user_add(request).await.expect("added");
        grant(&cluster, name).await;
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("enabled");
    pass_ms(500).await;
    cluster
}

async fn grant(cluster: &PausedCluster, user: &str) {
    let request = pb::AuthUserGrantRoleRequest { user: user.into(), role: "root".into() };
    let mut auth = AuthClient::new(cluster.service(0).as_user("root"));
    auth.user_grant_role(request).await.expect("granted");
}

async fn revoke(cluster: &PausedCluster, user: &str) {
    let request = pb::AuthUserRevokeRoleRequest { name: user.into(), role: "root".into() };
    let mut auth = AuthClient::new(cluster.service(0).as_user("root"));
    auth.user_revoke_role(request).await.expect("revoked");
}

async fn put(cluster: &PausedCluster, key: &'static str) {
    let request = pb::PutRequest { key: key.into(), ..Default::default() };
    KvClient::new(cluster.service(0).as_user("root")).put(request).await.expect("accepted");
}

/// Watches the key `secret` from the first revision.
async fn watch(cluster: &PausedCluster, user: &str) -> Streaming<pb::WatchResponse> {
    let create =
        pb::WatchCreateRequest { key: "secret".into(), start_revision: 1, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut client = WatchClient::new(cluster.service(FOLLOWER).as_user(user));
    let opened = client.watch(futures::stream::iter([request])).await;
    let mut stream = opened.expect("opened").into_inner();
    assert!(!next(&mut stream).await.expect("created").canceled);
    stream
}

async fn next(stream: &mut Streaming<pb::WatchResponse>) -> tonic::Result<pb::WatchResponse> {
    let response = tokio::time::timeout(TEST_TIMEOUT, stream.message()).await.expect("in time");
    Ok(response?.expect("not the end"))
}

async fn expect_event(mut stream: Streaming<pb::WatchResponse>) {
    assert_eq!(next(&mut stream).await.expect("no error").events.len(), 1);
}

async fn expect_denial(mut stream: Streaming<pb::WatchResponse>) {
    let response = next(&mut stream).await.expect("no error");
    assert!(response.cancel_reason.ends_with("permission denied"), "{response:?}");
}

/// Connects the follower again, after the others have purged the entries that it has missed.
async fn catch_up_from_snapshot(cluster: &PausedCluster) {
    for _ in 0..5 {
        put(cluster, "other").await;
    }
    tokio::time::sleep(raft::Retention::default().flush_interval).await;
    pass_ms(2000).await;
    cluster.network.restore_all_links();
}

#[tokio::test(start_paused = true)]
async fn a_member_that_catches_up_cancels_only_the_watch_that_lost_its_permission() {
    let cluster = start("").await;
    let (ann, bob) = (watch(&cluster, "ann").await, watch(&cluster, "bob").await);
    cluster.isolate(FOLLOWER);
    revoke(&cluster, "ann").await;
    put(&cluster, "secret").await;
    grant(&cluster, "ann").await;
    cluster.network.restore_all_links();
    expect_denial(ann).await;
    expect_event(bob).await;
    pass_ms(500).await;
    expect_event(watch(&cluster, "ann").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_is_undone_in_the_same_entry_cancels_a_watch() {
    let cluster = &start("").await;
    let (ann, bob) = (watch(cluster, "ann").await, watch(cluster, "bob").await);
    cluster.set_sync_ms(200);
    // The first two writes fill the pipeline, so the others share one entry.
    let writes = (0..5).map(|step| async move {
        pass_ms(10 * step).await;
        match step {
            0 | 1 => put(cluster, "other").await,
            2 => revoke(cluster, "ann").await,
            3 => put(cluster, "secret").await,
            _ => grant(cluster, "ann").await,
        }
    });
    futures::future::join_all(writes).await;
    expect_denial(ann).await;
    expect_event(bob).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_may_hide_a_loss_makes_the_client_resume_its_watch() {
    let cluster = start("--snapshot-count 1").await;
    let (mut ann, root) = (watch(&cluster, "ann").await, watch(&cluster, "root").await);
    cluster.isolate(FOLLOWER);
    revoke(&cluster, "ann").await;
    put(&cluster, "secret").await;
    grant(&cluster, "ann").await;
    catch_up_from_snapshot(&cluster).await;
    assert_eq!(next(&mut ann).await.expect_err("the stream ends").code(), Code::Unavailable);
    expect_event(root).await;
    expect_event(watch(&cluster, "ann").await).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_with_one_change_cancels_only_the_watch_that_lost_its_permission() {
    let cluster = start("--snapshot-count 1").await;
    let (ann, bob) = (watch(&cluster, "ann").await, watch(&cluster, "bob").await);
    cluster.isolate(FOLLOWER);
    revoke(&cluster, "ann").await;
    put(&cluster, "secret").await;
    catch_up_from_snapshot(&cluster).await;
    expect_denial(ann).await;
    expect_event(bob).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_its_lock_after_a_snapshot_with_several_changes_of_permissions() {
    let cluster = start("--snapshot-count 1").await;
    let service = |member| cluster.service(member).as_user("bob");
    let lock = async |member, lease| {
        let request = pb::LeaseGrantRequest { id: lease, ttl: 100_000 };
        LeaseClient::new(service(member)).lease_grant(request).await.expect("granted");
        let request = LockRequest { name: "lock".into(), lease };
        LockClient::new(service(member)).lock(request).await.expect("locked").into_inner().key
    };
    let key = lock(0, 1).await;
    let release = async {
        pass_ms(500).await;
        cluster.isolate(FOLLOWER);
        revoke(&cluster, "ann").await;
        grant(&cluster, "ann").await;
        catch_up_from_snapshot(&cluster).await;
        pass_ms(5000).await;
        LockClient::new(service(0)).unlock(UnlockRequest { key }).await.expect("unlocked");
    };
    assert_eq!(tokio::join!(lock(FOLLOWER, 2), release).0, "lock/2");
}
