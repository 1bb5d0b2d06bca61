//! Users, tokens and permissions as clients see them.

use std::time::Duration;

use proto::authpb::permission::Type;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb as pb;
use services::etcdserverpb::auth_client::AuthClient;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::support::{
    MemberDisks, PublishGate, SteppedClock, TestMember, cluster_with, cluster_with_gates,
    eventually, one_on_with, one_with,
};

pub(crate) const FLAGS: &str = "--bcrypt-cost 4";

/// The caller: a token, or `None` for an anonymous one.
#[derive(Clone, Default)]
pub(crate) struct TestCaller(pub(crate) Option<String>);

impl TestCaller {
    pub(crate) fn anonymous() -> Self {
        TestCaller(None)
    }

    pub(crate) fn token(token: &str) -> Self {
        TestCaller(Some(token.to_owned()))
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.0 {
            let token = token.parse().expect("a token is ASCII");
            request.metadata_mut().insert("token", token);
        }
        request
    }
}

pub(crate) fn auth(node: &TestMember) -> AuthClient<Channel> {
    AuthClient::new(node.channel.clone())
}

pub(crate) async fn login(node: &TestMember, name: &str) -> TestCaller {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: name.to_owned() };
    let response = auth(node).authenticate(request).await.expect("the password is right");
    TestCaller(Some(response.into_inner().token))
}

pub(crate) async fn add_user(node: &TestMember, caller: &TestCaller, name: &str) {
    let request = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: name.to_owned(),
        ..Default::default()
    };
    auth(node).user_add(caller.request(request)).await.expect("added");
}

pub(crate) async fn grant(
    node: &TestMember,
    caller: &TestCaller,
    (user, kind, key, range_end): (&str, Type, &str, &str),
) {
    let role = format!("{user}-role");
    let request = pb::AuthRoleAddRequest { name: role.clone() };
    let _may_be_there = auth(node).role_add(caller.request(request)).await;
    let perm = Permission {
        perm_type: kind as i32,
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
    };
    let request = pb::AuthRoleGrantPermissionRequest { name: role.clone(), perm: Some(perm) };
    auth(node).role_grant_permission(caller.request(request)).await.expect("granted");
    let request = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role };
    auth(node).user_grant_role(caller.request(request)).await.expect("granted");
}

/// Enables authentication and returns the root user's token.
pub(crate) async fn enable_auth(node: &TestMember) -> TestCaller {
    let anonymous = TestCaller::anonymous();
    add_user(node, &anonymous, "root").await;
    let request = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth(node).user_grant_role(request).await.expect("granted");
    auth(node).auth_enable(pb::AuthEnableRequest {}).await.expect("switched on");
    login(node, "root").await
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() }
}

fn range(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

fn error_message<T: std::fmt::Debug>(response: Result<T, Status>) -> String {
    response.expect_err("rejected").message().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auth_status_is_available_without_credentials() {
    let node = one_with(FLAGS).await;
    let status = auth(&node).auth_status(pb::AuthStatusRequest {}).await.expect("a status");
    let status = status.into_inner();
    assert_eq!((status.enabled, status.auth_revision), (false, 1));
    let rejected = error_message(auth(&node).auth_enable(pb::AuthEnableRequest {}).await);
    assert_eq!(rejected, "etcdserver: root user does not exist");
    enable_auth(&node).await;
    let status = auth(&node).auth_status(pb::AuthStatusRequest {}).await.expect("a status");
    assert!(status.into_inner().enabled);
}

#[tokio::test(start_paused = true)]
async fn authenticate_returns_a_valid_token_for_the_correct_password() {
    let node = one_with(FLAGS).await;
    let credentials = |name: &str, password: &str| pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let off = error_message(auth(&node).authenticate(credentials("root", "root")).await);
    assert_eq!(off, "etcdserver: authentication is not enabled");
    let root = enable_auth(&node).await;
    let token = root.0.clone().expect("a token");
    let (letters, index) = token.split_once('.').expect("letters, a dot, an index");
    assert!(letters.len() == 16 && index.parse::<u64>().is_ok(), "{token}");

    let failed = "etcdserver: authentication failed, invalid user ID or password";
    assert_eq!(error_message(auth(&node).authenticate(credentials("root", "wrong")).await), failed);
    assert_eq!(
        error_message(auth(&node).authenticate(credentials("nobody", "wrong")).await),
        failed
    );
    let options = Some(UserAddOptions { no_password: true });
    let request = pb::AuthUserAddRequest { name: "cert".into(), options, ..Default::default() };
    auth(&node).user_add(root.request(request)).await.expect("added");
    let rejected = auth(&node).authenticate(credentials("cert", "")).await.expect_err("rejected");
    assert_eq!(rejected.code(), Code::Unknown);

    node.kv().put(root.request(put("k"))).await.expect("root may");
    let bearer = |value: String| {
        let mut request = Request::new(range("k"));
        let value = value.parse().expect("ASCII");
        request.metadata_mut().insert("authorization", value);
        request
    };
    node.kv().range(bearer(token.clone())).await.expect("the authorization header works");
    node.kv().range(bearer(format!("Bearer {token}"))).await.expect("the Bearer prefix works");
    let wrong =
        error_message(node.kv().range(TestCaller::token("abc.1").request(range("k"))).await);
    assert_eq!(wrong, "etcdserver: invalid auth token");
    // A token with an index that the log will never reach is rejected without waiting.
    let mut kv = node.kv();
    let future = kv.range(TestCaller::token("abcdefghijklmnop.99999999").request(range("k")));
    let future = tokio::time::timeout(Duration::from_secs(5), future).await.expect("at once");
    assert_eq!(error_message(future), "etcdserver: invalid auth token");
    assert_eq!(error_message(node.kv().range(range("k")).await), "etcdserver: user name is empty");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_and_permission_changes_apply_on_every_member() {
    let nodes = cluster_with(3, FLAGS).await;
    enable_auth(&nodes[0]).await;
    for round in 0..3 {
        for node in &nodes {
            let root = login(node, "root").await;
            for other in &nodes {
                other.kv().put(root.request(put("k"))).await.expect("known everywhere");
            }
        }
        add_user(&nodes[round], &login(&nodes[2], "root").await, &format!("user-{round}")).await;
        let name = format!("user-{round}");
        let user = login(&nodes[(round + 1) % 3], &name).await;
        let (from, to) = (&nodes[round], &nodes[(round + 2) % 3]);
        assert_eq!(
            error_message(to.kv().put(user.request(put("u"))).await),
            "etcdserver: permission denied"
        );
        grant(from, &login(from, "root").await, (&name, Type::Write, "u", "")).await;
        to.kv().put(user.request(put("u"))).await.expect("a grant elsewhere is seen here at once");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_valid_on_a_member_that_has_stored_its_entry_but_not_yet_published_it() {
    let gates: [PublishGate; 3] = Default::default();
    let nodes = cluster_with_gates(&gates, &format!("{FLAGS} --election-timeout 1000")).await;
    let root = enable_auth(&nodes[0]).await;
    let status = nodes[0].maintenance().status(root.request(pb::StatusRequest {})).await;
    let status = status.expect("a status").into_inner();
    let at = usize::from(status.leader == status.header.expect("a header").member_id);
    let follower = &nodes[at];
    // After a linearizable read, the follower has published all earlier entries.
    follower.kv().range(root.request(range("k"))).await.expect("read");

    let closed = gates[at].lock().await;
    let root = login(&nodes[2], "root").await;
    let (_, index) = root.0.as_deref().and_then(|it| it.split_once('.')).expect("an index");
    let index: u64 = index.parse().expect("a number");
    eventually("the entry is stored", || async {
        (follower.member.reader().applied_index() >= index).then_some(())
    })
    .await;
    let mut request = std::pin::pin!(add_user(follower, &root, "ann"));
    let early = tokio::time::timeout(Duration::from_millis(200), &mut request).await;
    assert!(early.is_err(), "the request waits for the token");
    drop(closed);
    request.await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_expire_when_idle_and_on_password_change_or_user_deletion() {
    let clock = std::sync::Arc::new(SteppedClock::default());
    let disks = MemberDisks::new(clock.clone());
    let node = one_on_with(&disks, "--bcrypt-cost 4 --auth-token-ttl 10").await;
    let root = enable_auth(&node).await;
    for _ in 0..3 {
        clock.step(Duration::from_secs(9));
        node.kv().range(root.request(range("k"))).await.expect("use keeps it alive");
    }
    clock.step(Duration::from_secs(11));
    let ended = node.kv().range(root.request(range("k"))).await;
    assert_eq!(error_message(ended), "etcdserver: invalid auth token");

    let root = login(&node, "root").await;
    add_user(&node, &root, "ann").await;
    let ann = login(&node, "ann").await;
    node.maintenance().status(ann.request(pb::StatusRequest {})).await.expect("any user");
    let request = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "ann".into(),
        ..Default::default()
    };
    auth(&node).user_change_password(root.request(request)).await.expect("changed");
    let ended = node.maintenance().status(ann.request(pb::StatusRequest {})).await;
    assert_eq!(error_message(ended), "etcdserver: invalid auth token");
    let ann = login(&node, "ann").await;
    let request = pb::AuthUserDeleteRequest { name: "ann".into() };
    auth(&node).user_delete(root.request(request)).await.expect("deleted");
    let ended = node.maintenance().status(ann.request(pb::StatusRequest {})).await;
    assert_eq!(error_message(ended), "etcdserver: invalid auth token");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_user_and_role_cannot_be_removed_while_auth_is_enabled() {
    let node = one_with(FLAGS).await;
    let root = enable_auth(&node).await;
    let wrong = "etcdserver: invalid auth management";
    let request = pb::AuthUserDeleteRequest { name: "root".into() };
    assert_eq!(error_message(auth(&node).user_delete(root.request(request)).await), wrong);
    let request = pb::AuthRoleDeleteRequest { role: "root".into() };
    assert_eq!(error_message(auth(&node).role_delete(root.request(request)).await), wrong);
    let request = pb::AuthUserRevokeRoleRequest { name: "root".into(), role: "root".into() };
    assert_eq!(error_message(auth(&node).user_revoke_role(root.request(request)).await), wrong);
    auth(&node).auth_disable(root.request(pb::AuthDisableRequest {})).await.expect("switched off");
    node.kv().put(put("k")).await.expect("open again");
    let request = pb::AuthUserDeleteRequest { name: "root".into() };
    auth(&node).user_delete(request).await.expect("deleted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_root_users_can_read_only_their_own_user_and_roles() {
    let node = one_with(FLAGS).await;
    let root = enable_auth(&node).await;
    add_user(&node, &root, "ann").await;
    grant(&node, &root, ("ann", Type::Read, "k", "")).await;
    let ann = login(&node, "ann").await;
    let user = |name: &str| pb::AuthUserGetRequest { name: name.to_owned() };
    let role = |role: &str| pb::AuthRoleGetRequest { role: role.to_owned() };
    let own = auth(&node).user_get(ann.request(user("ann"))).await.expect("itself").into_inner();
    assert_eq!(own.roles, ["ann-role"]);
    let own =
        auth(&node).role_get(ann.request(role("ann-role"))).await.expect("its role").into_inner();
    assert_eq!(own.perm.len(), 1);
    let denied = "etcdserver: permission denied";
    assert_eq!(error_message(auth(&node).user_get(ann.request(user("root"))).await), denied);
    assert_eq!(error_message(auth(&node).role_get(ann.request(role("root"))).await), denied);
    assert_eq!(
        error_message(auth(&node).user_list(ann.request(pb::AuthUserListRequest {})).await),
        denied
    );
}
