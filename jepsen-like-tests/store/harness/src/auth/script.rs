//! The scripted part of the authentication comparison. It covers every known corner case, and each
//! step builds on the earlier ones.

use proto::authpb::permission::Type;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request as Op;

use super::step::password;
use super::{AuthCall, AuthStep, CallerKind};

use CallerKind::{Anonymous, Forged, User};

const ROOT: CallerKind = User("root");
const ANN: CallerKind = User("ann");

/// Returns the scripted steps, distributed round-robin over the members.
pub(super) fn steps(members: usize) -> Vec<AuthStep> {
    let parts = [
        while_disabled(),
        switched_on(),
        users_and_roles(),
        permissions(),
        transactions(),
        leases(),
        watches(),
        administration(),
        tokens(),
    ];
    let all = parts.into_iter().flatten().enumerate();
    all.map(|(number, (caller, call))| AuthStep { caller, member: number % members, call })
        .collect()
}

/// Returns the steps with which every run ends.
pub(super) fn last() -> Vec<AuthStep> {
    let calls = [
        AuthCall::Authenticate("root", password("root")),
        AuthCall::UserList,
        AuthCall::RoleList,
        AuthCall::AuthStatus,
        AuthCall::HashKv,
    ];
    calls.into_iter().map(|call| AuthStep { caller: ROOT, member: 0, call }).collect()
}

type Script = Vec<(CallerKind, AuthCall)>;

pub(super) fn add(name: &str) -> AuthCall {
    AuthCall::UserAdd(pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: if name.is_empty() { String::new() } else { password(name) },
        ..Default::default()
    })
}

pub(super) fn add_without_password(name: &str) -> AuthCall {
    AuthCall::UserAdd(pb::AuthUserAddRequest {
        name: name.to_owned(),
        // Compat: etcd ignores the password of a user with `no_password`, so Engram must not store
        // it either.
        password: password(name),
        options: Some(UserAddOptions { no_password: true }),
        ..Default::default()
    })
}

pub(super) fn login(name: &'static str) -> AuthCall {
    AuthCall::Authenticate(name, password(name))
}

fn change(name: &str, password: String, hashed_password: &str) -> AuthCall {
    AuthCall::UserChangePassword(pb::AuthUserChangePasswordRequest {
        name: name.to_owned(),
        password,
        hashed_password: hashed_password.to_owned(),
    })
}

pub(super) fn grant(role: &str, kind: i32, key: &str, range_end: &str) -> AuthCall {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let perm = Some(Permission { perm_type: kind, key, range_end });
    AuthCall::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
        name: role.to_owned(),
        perm,
    })
}

pub(super) fn revoke(role: &str, key: &str, range_end: &str) -> AuthCall {
    AuthCall::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
        role: role.to_owned(),
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
    })
}

pub(super) fn range(key: &str, range_end: &str) -> pb::RangeRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    pb::RangeRequest { key, range_end, ..Default::default() }
}

pub(super) fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: "v".into(), ..Default::default() }
}

pub(super) fn delete(key: &str, range_end: &str) -> pb::DeleteRangeRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    pb::DeleteRangeRequest { key, range_end, prev_kv: false }
}

fn watch(key: &str, range_end: &str, start_revision: i64) -> AuthCall {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    AuthCall::Watch(pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() })
}

fn while_disabled() -> Script {
    let calls = vec![
        AuthCall::AuthStatus,
        AuthCall::AuthDisable,
        AuthCall::AuthEnable,
        login("root"),
        add(""),
        add("root"),
        add("root"),
        AuthCall::AuthEnable,
        AuthCall::UserGet("root"),
        AuthCall::UserGet("nobody"),
        AuthCall::UserGrantRole("root", "root"),
        AuthCall::UserGrantRole("root", "root"),
        AuthCall::UserGrantRole("nobody", "root"),
        AuthCall::UserGrantRole("root", "none"),
        AuthCall::RoleGet("root"),
        AuthCall::RoleAdd("root"),
        AuthCall::RoleGet("root"),
        AuthCall::RoleAdd(""),
        AuthCall::UserRevokeRole("root", "none"),
        AuthCall::UserRevokeRole("nobody", "root"),
        AuthCall::UserDelete("nobody"),
        AuthCall::RoleDelete("nobody"),
        AuthCall::UserAdd(pb::AuthUserAddRequest {
            name: "long".into(),
            password: "x".repeat(73),
            ..Default::default()
        }),
        add("eve"),
        AuthCall::UserDelete("eve"),
        AuthCall::Put(put("before")),
        AuthCall::AuthStatus,
    ];
    let mut script: Script = calls.into_iter().map(|call| (Anonymous, call)).collect();
    // Tokens are not checked while authentication is disabled.
    script.extend([(Forged, AuthCall::Put(put("before"))), (Forged, AuthCall::UserList)]);
    script
}

fn switched_on() -> Script {
    vec![
        (Anonymous, AuthCall::AuthEnable),
        (Anonymous, AuthCall::AuthEnable),
        (Anonymous, AuthCall::AuthStatus),
        (Forged, AuthCall::AuthStatus),
        (Anonymous, login("root")),
        (Anonymous, AuthCall::Authenticate("root", "wrong".into())),
        (Anonymous, AuthCall::Authenticate("nobody", "wrong".into())),
        (Anonymous, AuthCall::Authenticate("", String::new())),
        (ROOT, AuthCall::AuthEnable),
        (ROOT, AuthCall::AuthStatus),
        (Anonymous, AuthCall::UserList),
        (Forged, AuthCall::UserList),
        (ROOT, AuthCall::UserList),
        (ROOT, AuthCall::RoleList),
        (ROOT, AuthCall::UserDelete("root")),
        (ROOT, AuthCall::RoleDelete("root")),
        (ROOT, AuthCall::UserRevokeRole("root", "root")),
        (Anonymous, AuthCall::AuthDisable),
        (Forged, AuthCall::AuthDisable),
        (ROOT, AuthCall::Put(put("a"))),
        (Anonymous, AuthCall::Put(put("a"))),
        (Forged, AuthCall::Put(put("a"))),
        (Anonymous, AuthCall::Range(range("a", ""))),
        (Forged, AuthCall::Range(range("a", ""))),
        (Anonymous, AuthCall::RangeStream(range("a", ""))),
    ]
}

fn users_and_roles() -> Script {
    let mut script: Script = [
        add("ann"),
        add_without_password("bob"),
        add("eve"),
        add("ann"),
        add(""),
        AuthCall::RoleAdd("r1"),
        AuthCall::RoleAdd("r2"),
        AuthCall::RoleAdd("r1"),
        AuthCall::RoleAdd(""),
        AuthCall::UserGrantRole("ann", "r2"),
        AuthCall::UserGrantRole("ann", "r1"),
        AuthCall::UserGrantRole("ann", "r1"),
        AuthCall::UserGrantRole("ann", "none"),
        AuthCall::UserGrantRole("none", "r1"),
        AuthCall::UserGet("ann"),
        AuthCall::UserList,
        AuthCall::RoleList,
        AuthCall::UserRevokeRole("ann", "none"),
        AuthCall::AuthStatus,
    ]
    .into_iter()
    .map(|call| (ROOT, call))
    .collect();
    script.extend([
        (Anonymous, login("ann")),
        (Anonymous, login("bob")),
        (Anonymous, login("eve")),
        (ANN, AuthCall::UserGet("ann")),
        (ANN, AuthCall::UserGet("root")),
        (ANN, AuthCall::UserGet("none")),
        (Anonymous, AuthCall::UserGet("")),
        (ANN, AuthCall::RoleGet("r1")),
        (ANN, AuthCall::RoleGet("root")),
        (ANN, AuthCall::RoleGet("none")),
        (ANN, AuthCall::UserList),
        (ANN, AuthCall::RoleList),
        (ANN, add("mallory")),
        (ANN, AuthCall::UserGrantRole("ann", "root")),
        (ANN, AuthCall::AuthDisable),
        (ANN, change("ann", "new".into(), "")),
        (Anonymous, AuthCall::UserGet("ann")),
        (Forged, AuthCall::UserGet("ann")),
    ]);
    script
}

/// Key ranges that lie inside, across and outside the granted ranges.
const SPANS: [(&str, &str); 19] = [
    ("a", ""),
    ("a", "b"),
    ("a", "c"),
    ("a", "d"),
    ("c", ""),
    ("d", "h"),
    ("d", "i"),
    ("e", "g"),
    ("m", "q"),
    ("x", "\0"),
    ("y", "\0"),
    ("w", "\0"),
    ("\0", "\0"),
    ("zz", ""),
    ("z", "y"),
    ("g", "a"),
    ("q", ""),
    ("p", ""),
    ("p\0", ""),
];

fn permissions() -> Script {
    let (read, write, both) = (Type::Read as i32, Type::Write as i32, Type::Readwrite as i32);
    let none = AuthCall::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
        name: "r1".into(),
        perm: None,
    });
    let mut script: Script = vec![
        none,
        grant("none", read, "a", ""),
        grant("r1", read, "", ""),
        grant("r1", read, "b", "a"),
        grant("r1", read, "b", "b"),
        grant("r1", read, "m", "q"),
        grant("r1", write, "c", ""),
        grant("r1", read, "a", "c"),
        grant("r1", read, "a", "b"),
        grant("r1", both, "a", "b"),
        grant("r1", both, "a", "b"),
        grant("r1", write, "a", "c"),
        grant("r1", 7, "zz", ""),
        grant("r2", both, "x", "\0"),
        grant("r2", read, "d", "f"),
        grant("r2", read, "f", "h"),
        AuthCall::RoleGet("r1"),
        AuthCall::RoleGet("r2"),
        revoke("none", "a", ""),
        revoke("r1", "nothing", ""),
        revoke("r1", "m", ""),
        revoke("r1", "a", "b"),
        AuthCall::RoleGet("r1"),
        AuthCall::AuthStatus,
    ]
    .into_iter()
    .map(|call| (ROOT, call))
    .collect();
    script.push((Anonymous, login("ann")));
    for (key, range_end) in SPANS {
        script.push((ANN, AuthCall::Range(range(key, range_end))));
        script.push((ANN, AuthCall::Delete(delete(key, range_end))));
        let with_previous = pb::DeleteRangeRequest { prev_kv: true, ..delete(key, range_end) };
        script.push((ANN, AuthCall::Delete(with_previous)));
        if range_end.is_empty() {
            script.push((ANN, AuthCall::Put(put(key))));
            script.push((ANN, AuthCall::Put(pb::PutRequest { prev_kv: true, ..put(key) })));
        }
    }
    script.push((ANN, AuthCall::Range(pb::RangeRequest { serializable: true, ..range("q", "") })));
    script.push((ANN, AuthCall::Range(pb::RangeRequest { count_only: true, ..range("\0", "\0") })));
    script
}

/// Returns transactions with each operation on its own, nested, and in the branch that is not
/// taken.
fn transactions() -> Script {
    let mut script = Script::new();
    let operations = || {
        let previous = |key| pb::PutRequest { prev_kv: true, ..put(key) };
        let deleted = |key| pb::DeleteRangeRequest { prev_kv: true, ..delete(key, "") };
        let kept = |key| pb::PutRequest { ignore_value: true, value: "".into(), ..put(key) };
        ["c", "x", "d", "q"].into_iter().flat_map(move |key| {
            [
                Op::RequestRange(range(key, "")),
                Op::RequestPut(put(key)),
                Op::RequestPut(previous(key)),
                Op::RequestPut(kept(key)),
                Op::RequestDeleteRange(delete(key, "")),
                Op::RequestDeleteRange(deleted(key)),
            ]
        })
    };
    for depth in 0..3 {
        for operation in operations() {
            let mut list = vec![pb::RequestOp { request: Some(operation) }];
            for _ in 0..depth {
                let inner = pb::TxnRequest { failure: list, ..Default::default() };
                list = vec![pb::RequestOp { request: Some(Op::RequestTxn(inner)) }];
            }
            let txn = pb::TxnRequest { success: list, ..Default::default() };
            script.push((ANN, AuthCall::Txn(txn)));
        }
    }
    for key in ["d", "c", "q"] {
        let compare = vec![pb::Compare { key: key.into(), ..Default::default() }];
        script.push((ANN, AuthCall::Txn(pb::TxnRequest { compare, ..Default::default() })));
    }
    script.push((Anonymous, AuthCall::Txn(pb::TxnRequest::default())));
    script.push((Forged, AuthCall::Txn(pb::TxnRequest::default())));
    script
}

fn leases() -> Script {
    let leased = |key, lease| AuthCall::Put(pb::PutRequest { lease, ..put(key) });
    vec![
        (Anonymous, AuthCall::LeaseGrant(70)),
        (Forged, AuthCall::LeaseGrant(70)),
        (ANN, AuthCall::LeaseGrant(70)),
        (ROOT, AuthCall::LeaseGrant(71)),
        (ROOT, leased("secret", 71)),
        (ANN, leased("x", 70)),
        (ANN, leased("x", 71)),
        (ANN, leased("x", 99)),
        (ANN, leased("secret", 70)),
        (ANN, AuthCall::LeaseTimeToLive(70, true)),
        (ANN, AuthCall::LeaseTimeToLive(71, true)),
        (ANN, AuthCall::LeaseTimeToLive(71, false)),
        (ANN, AuthCall::LeaseTimeToLive(99, true)),
        (Anonymous, AuthCall::LeaseTimeToLive(70, false)),
        (Forged, AuthCall::LeaseTimeToLive(70, false)),
        (ANN, AuthCall::LeaseKeepAlive(70)),
        (ANN, AuthCall::LeaseKeepAlive(71)),
        (ANN, AuthCall::LeaseKeepAlive(99)),
        (Anonymous, AuthCall::LeaseKeepAlive(70)),
        (Forged, AuthCall::LeaseKeepAlive(70)),
        (ROOT, AuthCall::LeaseKeepAlive(71)),
        (ANN, AuthCall::LeaseLeases),
        (Anonymous, AuthCall::LeaseLeases),
        (ROOT, AuthCall::LeaseLeases),
        (ANN, AuthCall::LeaseRevoke(71)),
        (Anonymous, AuthCall::LeaseRevoke(71)),
        (ANN, AuthCall::LeaseRevoke(99)),
        (ANN, AuthCall::LeaseRevoke(70)),
        (ROOT, AuthCall::LeaseRevoke(71)),
    ]
}

fn watches() -> Script {
    let mut script = Script::new();
    for (key, range_end) in [
        ("d", ""),
        ("d", "h"),
        ("d", "\0"),
        ("x", "\0"),
        ("c", ""),
        ("", ""),
        ("", "\0"),
        ("q", ""),
    ] {
        script.push((ANN, watch(key, range_end, 0)));
    }
    script.extend([
        (Anonymous, watch("d", "", 0)),
        (Forged, watch("d", "", 0)),
        (ANN, watch("q", "", -1)),
        (ROOT, watch("", "\0", 0)),
    ]);
    script
}

fn administration() -> Script {
    let mut script = Script::new();
    for caller in [Anonymous, Forged, ANN, ROOT] {
        let disarm = pb::AlarmRequest { action: 2, member_id: 0, alarm: 1 };
        for call in [
            AuthCall::Status,
            AuthCall::MemberList,
            AuthCall::MemberRemove,
            AuthCall::Alarm(pb::AlarmRequest::default()),
            AuthCall::Alarm(disarm),
            AuthCall::HashKv,
            AuthCall::Defragment,
            AuthCall::MoveLeader,
            AuthCall::Compact(2),
        ] {
            script.push((caller, call));
        }
    }
    script
}

fn tokens() -> Script {
    vec![
        (ROOT, change("none", "x".into(), "")),
        (ROOT, change("bob", "x".into(), "")),
        (Anonymous, AuthCall::Authenticate("bob", "x".into())),
        (ROOT, change("ann", String::new(), "")),
        (ANN, AuthCall::Range(range("d", ""))),
        (Anonymous, login("ann")),
        (Anonymous, AuthCall::Authenticate("ann", String::new())),
        (ROOT, change("ann", "x".repeat(73), "")),
        (ROOT, change("ann", password("ann"), "")),
        (Anonymous, login("ann")),
        (ANN, AuthCall::Range(range("d", ""))),
        (ROOT, AuthCall::RoleDelete("r2")),
        (ANN, AuthCall::Range(range("d", ""))),
        (ROOT, AuthCall::UserGet("ann")),
        (Anonymous, login("ann")),
        (ANN, AuthCall::Range(range("d", ""))),
        (Anonymous, login("root")),
        (ROOT, AuthCall::UserDelete("ann")),
        (ANN, AuthCall::Range(range("d", ""))),
        (ANN, AuthCall::Put(put("d"))),
        (ANN, AuthCall::Status),
        (ANN, AuthCall::LeaseGrant(72)),
        (Anonymous, login("ann")),
        (ROOT, AuthCall::AuthDisable),
        (Anonymous, AuthCall::AuthStatus),
        (ROOT, AuthCall::Put(put("off"))),
        (Anonymous, AuthCall::Put(put("off"))),
        (Anonymous, login("root")),
        (Anonymous, AuthCall::AuthEnable),
        (ROOT, AuthCall::Put(put("off"))),
        (Anonymous, login("root")),
        (ROOT, AuthCall::Put(put("on"))),
        (ROOT, AuthCall::HashKv),
    ]
}
