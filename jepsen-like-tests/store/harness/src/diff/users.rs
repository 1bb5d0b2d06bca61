//! Generates random requests on users, roles and permissions.
//!
//! Invariant: `root` keeps its role and its password, because the conversation could not continue
//! otherwise.
//!
//! Must not know: which user sends the requests.

use std::collections::VecDeque;

use bytes::Bytes;
use proto::authpb::permission::Type;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb as pb;

use super::call::DiffCall;
use super::caller::{CallerKind, KEEPER, USERS, password};
use super::generate::DiffStep;
use super::turn::TurnGenerator;

const ROLES: [&str; 4] = ["root", "r1", "r2", "r3"];

/// The key ranges used in permissions. Their start keys are distinct, because etcd leaves the order
/// of permissions with equal keys unspecified.
const GRANTS: [(&str, &str); 6] =
    [("a", ""), ("b", "d"), ("c", ""), ("d", "f"), ("e", "\0"), ("lock/", "lock0")];

fn user(name: &str) -> DiffStep {
    let (name, password) = (name.to_owned(), password(name));
    let request = pb::AuthUserAddRequest { name, password, ..Default::default() };
    DiffStep::Other(DiffCall::new("etcdserverpb.Auth/UserAdd", &request))
}

fn role(name: &str) -> DiffStep {
    let request = pb::AuthRoleAddRequest { name: name.to_owned() };
    DiffStep::Other(DiffCall::new("etcdserverpb.Auth/RoleAdd", &request))
}

fn grant_role(user: &str, role: &str) -> DiffStep {
    let request = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    DiffStep::Other(DiffCall::new("etcdserverpb.Auth/UserGrantRole", &request))
}

fn grant_permission(role: &str, kind: i32, key: &str, range_end: &str) -> DiffStep {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let perm = Some(Permission { perm_type: kind, key, range_end });
    let request = pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm };
    DiffStep::Other(DiffCall::new("etcdserverpb.Auth/RoleGrantPermission", &request))
}

/// Returns the step that enables authentication.
pub(super) fn enable() -> DiffStep {
    DiffStep::Other(DiffCall { rpc: "etcdserverpb.Auth/AuthEnable", request: Bytes::new() })
}

/// Returns the initial steps, which create users with and without permissions and enable
/// authentication.
pub(super) fn prelude() -> VecDeque<(CallerKind, DiffStep)> {
    let mut steps: Vec<DiffStep> = USERS.into_iter().chain([KEEPER]).map(user).collect();
    steps.extend(ROLES.into_iter().map(role));
    steps.extend([
        grant_role("root", "root"),
        grant_role(KEEPER, "root"),
        grant_role("ann", "r1"),
        grant_role("bob", "r2"),
        grant_permission("r1", Type::Readwrite as i32, "b", "h"),
        grant_permission("r2", Type::Read as i32, "\0", "\0"),
        grant_permission("r2", Type::Write as i32, "c", ""),
        enable(),
    ]);
    steps.into_iter().map(|step| (CallerKind::Anonymous, step)).collect()
}

/// Generates one auth management request. The user `root` is involved only if `with_root` is set.
pub(super) fn administration(turns: &mut TurnGenerator, with_root: bool) -> DiffStep {
    let name = if with_root { turns.pick(&USERS) } else { turns.pick(&USERS[1..]) };
    let role_name = turns.pick(&ROLES);
    let (key, range_end) = turns.pick(&GRANTS);
    let is_root = name == "root";
    let (user_name, role_text) = (name.to_owned(), role_name.to_owned());
    let call = match turns.below(24) {
        0 | 1 => return user(name),
        2 if !is_root => {
            let options = Some(UserAddOptions { no_password: true });
            let request = pb::AuthUserAddRequest { name: user_name, options, ..Default::default() };
            DiffCall::new("etcdserverpb.Auth/UserAdd", &request)
        }
        3 if !is_root => {
            let request = pb::AuthUserDeleteRequest { name: user_name };
            DiffCall::new("etcdserverpb.Auth/UserDelete", &request)
        }
        4 => {
            let request = pb::AuthUserChangePasswordRequest {
                name: user_name,
                password: password(name),
                ..Default::default()
            };
            DiffCall::new("etcdserverpb.Auth/UserChangePassword", &request)
        }
        5..8 if role_name != "root" || is_root => return grant_role(name, role_name),
        8 | 9 if !is_root => {
            let request = pb::AuthUserRevokeRoleRequest { name: user_name, role: role_text };
            DiffCall::new("etcdserverpb.Auth/UserRevokeRole", &request)
        }
        10 => return role(role_name),
        11 if role_name != "root" => {
            let request = pb::AuthRoleDeleteRequest { role: role_text };
            DiffCall::new("etcdserverpb.Auth/RoleDelete", &request)
        }
        12..15 => {
            let kind = turns.pick(&[0, 1, 2, 2]);
            return grant_permission(role_name, kind, key, range_end);
        }
        15 | 16 => {
            let (key, range_end) = (key.into(), range_end.into());
            let request = pb::AuthRoleRevokePermissionRequest { role: role_text, key, range_end };
            DiffCall::new("etcdserverpb.Auth/RoleRevokePermission", &request)
        }
        17 => {
            DiffCall::new("etcdserverpb.Auth/UserGet", &pb::AuthUserGetRequest { name: user_name })
        }
        18 => {
            DiffCall::new("etcdserverpb.Auth/RoleGet", &pb::AuthRoleGetRequest { role: role_text })
        }
        19 => DiffCall { rpc: "etcdserverpb.Auth/UserList", request: Bytes::new() },
        20 => DiffCall { rpc: "etcdserverpb.Auth/RoleList", request: Bytes::new() },
        21 => DiffCall { rpc: "etcdserverpb.Auth/AuthStatus", request: Bytes::new() },
        22 if turns.one_in(3) => {
            DiffCall { rpc: "etcdserverpb.Auth/AuthDisable", request: Bytes::new() }
        }
        _ => return enable(),
    };
    DiffStep::Other(call)
}
