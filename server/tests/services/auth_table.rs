//! Calls every RPC of the descriptors anonymously, with a bad token, as a user and as root.
//!
//! Each table row states which callers are accepted; all others must get the matching error. An RPC
//! without a row fails the test, so a new RPC must declare who may call it.

use std::collections::BTreeSet;

use prost::Message as _;
use proto::authpb::Permission;
use proto::etcdserverpb as pb;
use proto::{v3electionpb as election, v3lockpb as lock};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status};

use crate::auth::{FLAGS, TestCaller, add_user, enable_auth, login};
use crate::support::{TEST_TIMEOUT, TestMember, one_with};

/// The callers that an RPC accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    /// Any caller, with any token.
    Always,
    /// Any caller, except with a bad token.
    Anybody,
    /// Any authenticated user.
    Users,
    /// Only root, and users with a permission that the test user lacks.
    Root,
}

fn bytes(message: impl prost::Message) -> Vec<u8> {
    message.encode_to_vec()
}

fn key(key: &str) -> bytes::Bytes {
    key.to_owned().into()
}

/// Returns the requests to test. Requests that disable authentication come last.
fn rows() -> Vec<(&'static str, Vec<u8>, Audience)> {
    use Audience::{Root, Users};
    let mut rows = data_rows();
    rows.extend([
        (
            "etcdserverpb.Cluster/MemberAdd",
            bytes(pb::MemberAddRequest {
                peer_urls: vec!["http://127.0.0.1:1".into()],
                is_learner: true,
            }),
            Root,
        ),
        ("etcdserverpb.Cluster/MemberRemove", bytes(pb::MemberRemoveRequest { id: 1 }), Root),
        (
            "etcdserverpb.Cluster/MemberUpdate",
            bytes(pb::MemberUpdateRequest { id: 1, ..Default::default() }),
            Root,
        ),
        ("etcdserverpb.Cluster/MemberPromote", bytes(pb::MemberPromoteRequest { id: 1 }), Root),
        ("etcdserverpb.Cluster/MemberList", vec![], Users),
        ("etcdserverpb.Maintenance/Alarm", vec![], Users),
        (
            "etcdserverpb.Maintenance/Alarm",
            bytes(pb::AlarmRequest { action: 2, ..Default::default() }),
            Root,
        ),
        ("etcdserverpb.Maintenance/Status", vec![], Users),
        ("etcdserverpb.Maintenance/Defragment", vec![], Root),
        ("etcdserverpb.Maintenance/Hash", vec![], Root),
        ("etcdserverpb.Maintenance/HashKV", vec![], Root),
        ("etcdserverpb.Maintenance/Snapshot", vec![], Root),
        (
            "etcdserverpb.Maintenance/MoveLeader",
            bytes(pb::MoveLeaderRequest { target_id: 1 }),
            Root,
        ),
        ("etcdserverpb.Maintenance/Downgrade", vec![], Root),
    ]);
    rows.extend(auth_rows());
    rows
}

fn auth_rows() -> Vec<(&'static str, Vec<u8>, Audience)> {
    use Audience::{Always, Anybody, Root};
    vec![
        ("etcdserverpb.Auth/AuthStatus", vec![], Anybody),
        (
            "etcdserverpb.Auth/Authenticate",
            bytes(pb::AuthenticateRequest { name: "root".into(), password: "root".into() }),
            Always,
        ),
        (
            "etcdserverpb.Auth/UserAdd",
            bytes(pb::AuthUserAddRequest { name: "new".into(), ..Default::default() }),
            Root,
        ),
        ("etcdserverpb.Auth/UserGet", bytes(pb::AuthUserGetRequest { name: "root".into() }), Root),
        ("etcdserverpb.Auth/UserList", vec![], Root),
        (
            "etcdserverpb.Auth/UserChangePassword",
            bytes(pb::AuthUserChangePasswordRequest { name: "new".into(), ..Default::default() }),
            Root,
        ),
        (
            "etcdserverpb.Auth/UserGrantRole",
            bytes(pb::AuthUserGrantRoleRequest { user: "new".into(), role: "root".into() }),
            Root,
        ),
        (
            "etcdserverpb.Auth/UserRevokeRole",
            bytes(pb::AuthUserRevokeRoleRequest { name: "new".into(), role: "root".into() }),
            Root,
        ),
        (
            "etcdserverpb.Auth/UserDelete",
            bytes(pb::AuthUserDeleteRequest { name: "new".into() }),
            Root,
        ),
        ("etcdserverpb.Auth/RoleAdd", bytes(pb::AuthRoleAddRequest { name: "new".into() }), Root),
        ("etcdserverpb.Auth/RoleGet", bytes(pb::AuthRoleGetRequest { role: "root".into() }), Root),
        ("etcdserverpb.Auth/RoleList", vec![], Root),
        ("etcdserverpb.Auth/RoleGrantPermission", bytes(permission()), Root),
        (
            "etcdserverpb.Auth/RoleRevokePermission",
            bytes(pb::AuthRoleRevokePermissionRequest {
                role: "new".into(),
                key: key("k"),
                ..Default::default()
            }),
            Root,
        ),
        (
            "etcdserverpb.Auth/RoleDelete",
            bytes(pb::AuthRoleDeleteRequest { role: "new".into() }),
            Root,
        ),
        ("etcdserverpb.Auth/AuthEnable", vec![], Root),
        ("etcdserverpb.Auth/AuthDisable", vec![], Root),
    ]
}

fn data_rows() -> Vec<(&'static str, Vec<u8>, Audience)> {
    use Audience::{Root, Users};
    let range = bytes(pb::RangeRequest { key: key("k"), ..Default::default() });
    let create = pb::WatchCreateRequest { key: key("k"), ..Default::default() };
    let union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let leader = election::LeaderKey { name: key("e"), key: key("e/1"), rev: 1, lease: 1 };
    vec![
        ("etcdserverpb.KV/Range", range.clone(), Root),
        ("etcdserverpb.KV/RangeStream", range.clone(), Root),
        (
            "etcdserverpb.KV/Put",
            bytes(pb::PutRequest { key: key("k"), ..Default::default() }),
            Root,
        ),
        (
            "etcdserverpb.KV/DeleteRange",
            bytes(pb::DeleteRangeRequest { key: key("k"), ..Default::default() }),
            Root,
        ),
        (
            "etcdserverpb.KV/Txn",
            bytes(pb::TxnRequest {
                compare: vec![pb::Compare { key: key("k"), ..Default::default() }],
                ..Default::default()
            }),
            Root,
        ),
        (
            "etcdserverpb.KV/Compact",
            bytes(pb::CompactionRequest { revision: 1, ..Default::default() }),
            Root,
        ),
        ("etcdserverpb.Watch/Watch", bytes(pb::WatchRequest { request_union: union }), Root),
        ("etcdserverpb.Lease/LeaseGrant", bytes(pb::LeaseGrantRequest { ttl: 60, id: 0 }), Users),
        ("etcdserverpb.Lease/LeaseKeepAlive", bytes(pb::LeaseKeepAliveRequest { id: 77 }), Root),
        (
            "etcdserverpb.Lease/LeaseTimeToLive",
            bytes(pb::LeaseTimeToLiveRequest { id: 77, keys: true }),
            Root,
        ),
        (
            "etcdserverpb.Lease/LeaseTimeToLive",
            bytes(pb::LeaseTimeToLiveRequest { id: 77, keys: false }),
            Users,
        ),
        ("etcdserverpb.Lease/LeaseLeases", vec![], Root),
        ("etcdserverpb.Lease/LeaseRevoke", bytes(pb::LeaseRevokeRequest { id: 77 }), Root),
        ("v3lockpb.Lock/Lock", bytes(lock::LockRequest { name: key("l"), lease: 0 }), Root),
        ("v3lockpb.Lock/Unlock", bytes(lock::UnlockRequest { key: key("l/1") }), Root),
        (
            "v3electionpb.Election/Campaign",
            bytes(election::CampaignRequest { name: key("e"), lease: 0, value: key("v") }),
            Root,
        ),
        (
            "v3electionpb.Election/Proclaim",
            bytes(election::ProclaimRequest { leader: Some(leader.clone()), value: key("v") }),
            Root,
        ),
        ("v3electionpb.Election/Leader", bytes(election::LeaderRequest { name: key("e") }), Root),
        ("v3electionpb.Election/Observe", bytes(election::LeaderRequest { name: key("e") }), Root),
        (
            "v3electionpb.Election/Resign",
            bytes(election::ResignRequest { leader: Some(leader) }),
            Root,
        ),
    ]
}

fn permission() -> pb::AuthRoleGrantPermissionRequest {
    let perm = Permission { perm_type: 2, key: key("k"), range_end: key("") };
    pb::AuthRoleGrantPermissionRequest { name: "new".into(), perm: Some(perm) }
}

/// A gRPC codec that passes messages as raw bytes.
#[derive(Clone, Copy, Default)]
struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = BytesCodec;
    type Decoder = BytesCodec;

    fn encoder(&mut self) -> BytesCodec {
        BytesCodec
    }

    fn decoder(&mut self) -> BytesCodec {
        BytesCodec
    }
}

impl Encoder for BytesCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(buffer, &item);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let length = bytes::Buf::remaining(buffer);
        let mut item = vec![0; length];
        bytes::Buf::copy_to_slice(buffer, &mut item);
        Ok(Some(item))
    }
}

/// Calls an RPC as a bidirectional stream, which works for every call type, and returns the first
/// response.
async fn call(
    node: &TestMember,
    caller: &TestCaller,
    path: &str,
    request: Vec<u8>,
) -> Result<Option<Vec<u8>>, Status> {
    let mut client = Grpc::new(node.channel.clone());
    client.ready().await.expect("connected");
    let path = format!("/{path}").parse().expect("a path");
    // Watches and keep-alives end when their client has finished sending.
    let requests = tokio_stream::iter([request]);
    let first = async {
        let response = client.streaming(caller.request(requests), path, BytesCodec).await?;
        response.into_inner().message().await
    };
    tokio::time::timeout(TEST_TIMEOUT, first).await.expect("a response in time")
}

/// Returns the auth error that rejected a caller, or `None` if the caller was accepted, whatever
/// the result of the call.
fn auth_error(path: &str, response: &Result<Option<Vec<u8>>, Status>) -> Option<String> {
    const AUTH_ERRORS: [&str; 3] = [
        "etcdserver: user name is empty",
        "etcdserver: invalid auth token",
        "etcdserver: permission denied",
    ];
    let text = match response {
        Err(status) => status.message().to_owned(),
        // Compat: a client that may not observe gets no error; its stream just ends.
        Ok(None) if path.ends_with("/Observe") => return Some("the end".to_owned()),
        // A rejected watch gets the reason in its first response.
        Ok(Some(first)) if path.ends_with("/Watch") => {
            let response = pb::WatchResponse::decode(first.as_slice()).expect("a watch response");
            response.cancel_reason
        }
        Ok(_) => return None,
    };
    AUTH_ERRORS.into_iter().find(|error| text.ends_with(error)).map(str::to_owned)
}

fn expected(audience: Audience, caller: &str) -> Option<&'static str> {
    match (caller, audience) {
        ("root", _) | (_, Audience::Always) => None,
        ("bad token", _) => Some("etcdserver: invalid auth token"),
        (_, Audience::Anybody) => None,
        ("nobody", _) => Some("etcdserver: user name is empty"),
        (_, Audience::Users) => None,
        (_, Audience::Root) => Some("etcdserver: permission denied"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_accepts_only_authorized_callers() {
    let node = one_with(FLAGS).await;
    let root = enable_auth(&node).await;
    add_user(&node, &root, "user").await;
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 77 };
    let path = "etcdserverpb.Lease/LeaseGrant";
    call(&node, &root, path, bytes(grant)).await.expect("granted");
    let attached = pb::PutRequest { key: key("leased"), lease: 77, ..Default::default() };
    call(&node, &root, "etcdserverpb.KV/Put", bytes(attached)).await.expect("attached");

    let rows = rows();
    let tested: BTreeSet<&str> = rows.iter().map(|row| row.0).collect();
    let described = described_rpcs();
    let missing: Vec<_> = described.iter().filter(|path| !tested.contains(path.as_str())).collect();
    assert!(missing.is_empty(), "these RPCs have no row: {missing:?}");
    assert_eq!(tested.len(), described.len(), "a row names an unknown RPC");
    for (path, request, audience) in rows {
        // Log in again for each row, because some rows change users, which invalidates tokens.
        let (root, user) = (login(&node, "root").await, login(&node, "user").await);
        let bad = TestCaller::token("abcdefghijklmnop.1");
        let callers = [
            ("nobody", TestCaller::anonymous()),
            ("bad token", bad),
            ("user", user),
            ("root", root),
        ];
        for (name, caller) in callers {
            let response = call(&node, &caller, path, request.clone()).await;
            let served = !matches!(&response, Err(status) if status.code() == Code::Unimplemented);
            if served {
                let out = auth_error(path, &response);
                let expected = match expected(audience, name) {
                    Some(_) if path.ends_with("/Observe") => Some("the end"),
                    expected => expected,
                };
                assert_eq!(out.as_deref(), expected, "{path} by {name}: {response:?}");
            }
        }
    }
}

/// Returns every RPC of etcd's published services.
fn described_rpcs() -> BTreeSet<String> {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/messages/proto");
    let names = ["kv", "watch", "lease", "cluster", "maintenance", "auth", "lock", "election"];
    let files: Vec<String> = names.iter().map(|name| format!("etcd/{name}.proto")).collect();
    let set = protox::compile(&files, [root]).expect("the proto files compile");
    let services = set
        .file
        .iter()
        .flat_map(|file| file.service.iter().map(move |service| (file.package(), service)));
    services
        .flat_map(|(package, service)| {
            let name = service.name();
            service.method.iter().map(move |one| format!("{package}.{name}/{}", one.name()))
        })
        .collect()
}
