//! Tests the load tables, the client limits and the audit log.

use std::time::Duration;

use engram_server::{ClientService, client_service};
use futures::future::join_all;
use futures::{Stream, StreamExt as _, stream};
use proto::admin::limit_change_request::Change;
use proto::admin::{self, Client, ClientLimit, LimitChangeRequest, LoadRow};
use proto::{authpb, etcdserverpb as pb};
use services::admin::admin_client::AdminClient;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::support::{TestMember, cluster_with, eventually, one_with, serve_when_ready, start};

const FLAGS: &str = "--bcrypt-cost 4 --heartbeat-interval 100 --election-timeout 1000";
const BLOCKED: &str = "etcdserver: client is blocked";

fn user(node: &TestMember, name: &str) -> ClientService {
    client_service(&node.member).as_user(name)
}

/// Adds the users `root`, `app` and `other`, who may use all keys, and enables authentication.
async fn add_users(service: ClientService) {
    let mut auth = AuthClient::new(service);
    for name in ["root", "app", "other"] {
        let (name, password) = (|| name.to_owned(), "sesame".to_owned());
        auth.user_add(pb::AuthUserAddRequest { name: name(), password, ..Default::default() })
            .await
            .expect("added");
        auth.role_add(pb::AuthRoleAddRequest { name: name() }).await.expect("added");
        let perm =
            Some(authpb::Permission { perm_type: 2, key: "/".into(), range_end: "0".into() });
        auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: name(), perm })
            .await
            .expect("granted");
        auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: name(), role: name() })
            .await
            .expect("granted");
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("enabled");
}

async fn set_limit(
    service: ClientService,
    [user, address]: [&str; 2],
    limit: ClientLimit,
) -> Result<(), Status> {
    let client = Some(Client { user: user.to_owned(), address: address.to_owned() });
    let change = Some(Change::SetLimit(ClientLimit { client, ..limit }));
    AdminClient::new(service).limit_change(LimitChangeRequest { change }).await.map(drop)
}

fn block() -> ClientLimit {
    ClientLimit { blocked: true, ..ClientLimit::default() }
}

fn put_request() -> pb::PutRequest {
    pb::PutRequest {
        key: "/a/b/c".into(),
        value: "sesame".repeat(200).into(),
        ..Default::default()
    }
}

async fn put(service: ClientService) -> Result<(), Status> {
    KvClient::new(service).put(put_request()).await.map(drop)
}

fn watch_requests() -> impl Stream<Item = pb::WatchRequest> {
    let create = pb::WatchCreateRequest { key: "/a/b/c".into(), ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    stream::iter([pb::WatchRequest { request_union }]).chain(stream::pending())
}

async fn watch(service: ClientService) -> tonic::Streaming<pb::WatchResponse> {
    let mut events =
        WatchClient::new(service).watch(watch_requests()).await.expect("open").into_inner();
    assert!(events.message().await.expect("open").is_some_and(|it| it.created && !it.canceled));
    events
}

async fn log_in(node: &TestMember, name: &str, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    Ok(AuthClient::new(node.channel.clone()).authenticate(request).await?.into_inner().token)
}

#[tokio::test]
async fn load_of_another_member_is_shown_by_user_address_prefix_and_key() {
    let nodes = cluster_with(2, FLAGS).await;
    nodes[0].put("/a/b/c", "").await;
    add_users(user(&nodes[0], "root")).await;
    let _unread = watch(user(&nodes[0], "other")).await;
    put(user(&nodes[0], "app")).await.unwrap();
    let load = AdminClient::new(user(&nodes[1], "root"))
        .load(admin::LoadRequest {})
        .await
        .unwrap()
        .into_inner();
    let row = |by: &str, name: &str| -> &LoadRow {
        let mut rows =
            load.tables.iter().filter(|table| table.by == by).flat_map(|table| &table.rows);
        rows.find(|row| row.name == name).unwrap_or_else(|| panic!("{name}: {load:?}"))
    };
    let app = row("user", "app");
    assert!(
        app.received_bytes_per_minute > 900 * app.calls_per_minute && app.time_us_per_minute > 0
    );
    assert!(row("address", "127.0.0.1").calls_per_minute > 0);
    for row in [row("user", "other"), row("prefix", "/a/b/"), row("key", "/a/b/c")] {
        assert!(row.watch_streams == 1 && row.watch_lag_ms > 0, "{row:?}");
    }
    assert!(
        load.slowest
            .iter()
            .any(|it| it.client == "app local" && it.request == "Put key:\"/a/b/c\"")
    );
}

#[tokio::test]
async fn every_call_of_the_admin_service_needs_the_root_role() {
    let node = one_with(FLAGS).await;
    add_users(user(&node, "root")).await;
    let mut client = AdminClient::new(user(&node, "app"));
    let errors = [
        client.overview(admin::OverviewRequest {}).await.err(),
        client.history(admin::HistoryRequest {}).await.err(),
        client.load(admin::LoadRequest {}).await.err(),
        client.versions(admin::VersionsRequest::default()).await.err(),
        client.sizes(admin::SizesRequest::default()).await.err(),
        client.limit_list(admin::LimitListRequest {}).await.err(),
        client.repair_reset(admin::RepairResetRequest {}).await.err(),
        client.follow(admin::FollowRequest::default()).await.err(),
        client.replay(admin::ReplayRequest::default()).await.err(),
        set_limit(user(&node, "app"), ["other", ""], block()).await.err(),
    ];
    assert_eq!(errors.map(|error| Some(error?.code())), [Some(Code::PermissionDenied); 10]);
}

#[tokio::test]
async fn block_closes_streams_on_every_member_and_spares_the_administrator() {
    let nodes = cluster_with(2, FLAGS).await;
    add_users(user(&nodes[1], "root")).await;
    let (mut events, root) = (watch(user(&nodes[1], "app")).await, || user(&nodes[0], "root"));
    put(root()).await.unwrap();
    events.message().await.unwrap();
    set_limit(root(), ["app", ""], block()).await.unwrap();
    let closed =
        tokio::time::timeout(crate::support::TEST_TIMEOUT, events.message()).await.unwrap();
    assert_eq!(closed.unwrap_err().message(), BLOCKED);
    assert_eq!(put(user(&nodes[1], "app")).await.unwrap_err().message(), BLOCKED);
    assert_eq!(log_in(&nodes[1], "app", "sesame").await.unwrap_err().message(), BLOCKED);
    put(user(&nodes[1], "other")).await.unwrap();

    for client in [["root", ""], ["", ""], ["app", "::1"], ["", "host"], ["", "10.0.0.1:80"]] {
        assert_eq!(
            set_limit(root(), client, block()).await.unwrap_err().code(),
            Code::InvalidArgument
        );
    }
    set_limit(root(), ["", "::ffff:127.9.9.9/104"], block()).await.unwrap();
    assert_eq!(log_in(&nodes[0], "other", "sesame").await.unwrap_err().message(), BLOCKED);
    let (token, mut request) =
        (log_in(&nodes[0], "root", "sesame").await.unwrap(), tonic::Request::new(put_request()));
    request.metadata_mut().insert("token", token.parse().unwrap());
    nodes[0].kv().put(request).await.unwrap();
}

#[tokio::test]
async fn rate_delays_writes_and_watches_but_neither_renewals_nor_other_users() {
    let node = one_with(FLAGS).await;
    add_users(user(&node, "root")).await;
    tokio::time::pause();
    let (mut leases, mut events) =
        (LeaseClient::new(user(&node, "app")), watch(user(&node, "other")).await);
    leases.lease_grant(pb::LeaseGrantRequest { id: 1, ttl: 60 }).await.unwrap();
    let calls = ClientLimit { calls_per_second: 10, ..ClientLimit::default() };
    set_limit(user(&node, "root"), ["app", ""], calls).await.unwrap();
    let began = Instant::now();
    let (flood, unaffected) =
        tokio::join!(join_all((0..40).map(|_| put(user(&node, "app")))), async {
            put(user(&node, "other")).await.unwrap();
            let renewals =
                leases.lease_keep_alive(stream::iter([pb::LeaseKeepAliveRequest { id: 1 }; 99]));
            assert_eq!(renewals.await.unwrap().into_inner().map(Result::unwrap).count().await, 99);
            began.elapsed()
        });
    assert!(flood.iter().all(Result::is_ok) && began.elapsed() > Duration::from_millis(2900));
    assert!(unaffected < Duration::from_millis(100), "{unaffected:?}");

    let bytes = ClientLimit { bytes_per_second: 10_000, ..ClientLimit::default() };
    set_limit(user(&node, "root"), ["other", ""], bytes).await.unwrap();
    let (began, mut received) = (Instant::now(), 0);
    while received < 42 {
        received += events.message().await.unwrap().unwrap().events.len();
        if received == 41 {
            put(user(&node, "root")).await.unwrap();
        }
    }
    assert!(began.elapsed() > Duration::from_secs(3));
}

#[tokio::test]
async fn first_limit_waits_until_every_member_is_known_to_support_it() {
    // The third member never starts. Otherwise the leader would raise the version by itself.
    let network = raft::MemoryNetwork::new();
    let started = vec![start(&network, 3, 0, FLAGS).await, start(&network, 3, 1, FLAGS).await];
    let nodes = serve_when_ready(started).await;
    let leader = Vec::from_iter(nodes.iter().filter(|it| it.member.leadership().is_leader));
    let change = Some(Change::RemoveQuota("/".into()));
    let removed =
        AdminClient::new(user(leader[0], "root")).limit_change(LimitChangeRequest { change }).await;
    assert_eq!(removed.unwrap_err().code(), Code::NotFound);
    let error = set_limit(user(leader[0], "root"), ["app", ""], block()).await.unwrap_err();
    assert!(error.message().contains("needs all members"), "{error}");
    assert_eq!(leader[0].member.reader().state_machine_version(), 1);
}

#[tokio::test]
async fn audit_log_has_changes_and_logins_without_values_or_passwords() {
    let (node, file) = (one_with(FLAGS).await, tempfile::NamedTempFile::new().unwrap());
    node.member.start_audit_log(Box::new(file.reopen().unwrap()));
    add_users(user(&node, "root")).await;
    let token = log_in(&node, "app", "sesame").await.unwrap();
    log_in(&node, "app", "sesame!").await.unwrap_err();
    put(user(&node, "app")).await.unwrap();
    put(user(&node, "stranger")).await.unwrap_err();
    set_limit(user(&node, "app"), ["other", ""], block()).await.unwrap_err();
    let read = || async {
        std::fs::read_to_string(&file).ok().filter(|it| it.matches('\n').count() == 18)
    };
    let text = eventually("all lines", read).await;
    assert!(["sesame", "JDJ", "$2", &token].iter().all(|secret| !text.contains(secret)), "{text}");
    let lines = text.lines().skip(13).map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        Vec::from_iter(
            ["action", "name", "user", "key", "result"].iter().filter_map(|it| line[it].as_str()),
        )
        .join(" ")
    });
    let expected = [
        "login app ok",
        "login app etcdserver: authentication failed, invalid user ID or password",
        "put app /a/b/c ok",
        "put stranger /a/b/c etcdserver: permission denied",
        "limit-set app etcdserver: permission denied",
    ];
    assert_eq!(Vec::from_iter(lines), expected);
}

#[tokio::test]
async fn client_in_debt_can_log_in_and_release_and_its_new_watch_waits() {
    let node = one_with(FLAGS).await;
    add_users(user(&node, "root")).await;
    let mut leases = LeaseClient::new(user(&node, "app"));
    leases.lease_grant(pb::LeaseGrantRequest { id: 1, ttl: 600 }).await.unwrap();
    let bytes = ClientLimit { bytes_per_second: 20, ..ClientLimit::default() };
    set_limit(user(&node, "root"), ["app", ""], bytes).await.unwrap();
    put(user(&node, "app")).await.unwrap();
    log_in(&node, "app", "sesame").await.unwrap();
    tokio::time::pause();
    assert_eq!(put(user(&node, "app")).await.unwrap_err().code(), Code::ResourceExhausted);
    leases.lease_revoke(pb::LeaseRevokeRequest { id: 1 }).await.unwrap();
    let began = Instant::now();
    watch(user(&node, "app")).await;
    assert!(began.elapsed() > Duration::from_secs(20));
}
