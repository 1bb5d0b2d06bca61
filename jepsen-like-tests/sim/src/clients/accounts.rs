//! A client that changes a guest's user and role, and checks its access between the changes.
//!
//! A change with an unknown outcome ends the use of that guest, so the model is always exact.
//! Invariants checked: every response of the Auth service matches the model. While authentication
//! is enabled, the guest reads its key exactly if it has the permission. Its watches deliver no
//! event that follows the loss of the permission.
//!
//! Must not know: which faults are active.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use proto::authpb::{Permission, UserAddOptions};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{self as pb, request_op};
use proto::status::EtcdError;
use tokio::time::timeout;
use tonic::Streaming;

use super::SimLoad;
use super::kv_model::revision_of;
use super::rpc::{CallFailure, Retry, RpcClient, RpcReply, expect_equal, once};
use crate::cluster::SimCluster;
use crate::rare::RareState;
use crate::requests;

const OPENING_TIMEOUT: Duration = Duration::from_millis(600);
/// The time for which a watch is read, which exceeds most faults.
const WATCH_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn run(load: Arc<SimLoad>, mut rpc: RpcClient) {
    let mut turn = rpc.dice.below(LOSSES.len());
    let prefix = if rpc.world().is_source { "direct-guest" } else { "guest" };
    for number in 0.. {
        let mut guest = Guest {
            rpc: rpc.fork(),
            name: format!("{prefix}{number}"),
            model: GuestModel::default(),
        };
        loop {
            rpc.pause(500).await;
            if !load.goes_on().await {
                return;
            }
            turn += 1;
            if guest.gain_and_lose(LOSSES[turn % LOSSES.len()]).await.is_none() {
                break;
            }
        }
    }
}

#[derive(Clone, Copy)]
enum GuestChange {
    AddUser,
    AddRole,
    GrantRole,
    GrantPermission,
    ChangePassword,
    DeleteUser,
    DeleteRole,
    RevokeRole,
    RevokePermission,
}

/// The changes that take the guest's access away.
const LOSSES: [GuestChange; 4] = [
    GuestChange::DeleteUser,
    GuestChange::DeleteRole,
    GuestChange::RevokeRole,
    GuestChange::RevokePermission,
];

#[derive(Clone, Copy, Default)]
struct GuestModel {
    /// Whether the user has the role, if the user exists.
    user: Option<bool>,
    /// Whether the role has the permission, if the role exists.
    role: Option<bool>,
}

impl GuestModel {
    /// Returns the next change that the guest needs to get access.
    fn missing(self) -> Option<GuestChange> {
        match (self.user, self.role) {
            (None, _) => Some(GuestChange::AddUser),
            (_, None) => Some(GuestChange::AddRole),
            (Some(false), _) => Some(GuestChange::GrantRole),
            (_, Some(false)) => Some(GuestChange::GrantPermission),
            _ => None,
        }
    }

    fn apply(self, change: GuestChange) -> Result<Self, EtcdError> {
        use GuestChange as C;
        let user = self.user.ok_or(EtcdError::UserNotFound);
        let role = self.role.ok_or(EtcdError::RoleNotFound);
        match change {
            C::AddUser => Ok(Self { user: Some(false), ..self }),
            C::AddRole => Ok(Self { role: Some(false), ..self }),
            C::GrantRole => user.and(role).map(|_| Self { user: Some(true), ..self }),
            C::GrantPermission => role.map(|_| Self { role: Some(true), ..self }),
            C::ChangePassword => user.map(|_| self),
            C::DeleteUser => user.map(|_| Self { user: None, ..self }),
            C::DeleteRole => role.map(|_| Self { user: self.user.map(|_| false), role: None }),
            C::RevokeRole if user? => Ok(Self { user: Some(false), ..self }),
            C::RevokeRole => Err(EtcdError::RoleNotGranted),
            C::RevokePermission if role? => Ok(Self { role: Some(false), ..self }),
            C::RevokePermission => Err(EtcdError::PermissionNotGranted),
        }
    }
}

/// A user, a role and a key with the same name.
struct Guest {
    rpc: RpcClient,
    name: String,
    model: GuestModel,
}

impl Guest {
    /// Gives the guest access and takes it away. Returns `None` if a change has failed.
    async fn gain_and_lose(&mut self, loss: GuestChange) -> Option<()> {
        self.gain().await?;
        // A member that is cut off during this pause may learn of the changes from a snapshot.
        let watches = self.open_watches().await;
        let longest_ms = *self.rpc.dice.pick(&[0, 2_000]);
        self.rpc.pause(longest_ms).await;
        // One member makes both changes, so it has applied the loss before the write.
        let process = self.rpc.pin().await;
        self.change(loss).await?;
        let lost_at = process.reader().auth();
        let put = request_op::Request::RequestPut(requests::put(&self.name, "secret", 0));
        let written = self.rpc.execute(&put, Retry::Never).await.result;
        self.rpc.pinned = None;
        let is_still_lost =
            lost_at.enabled() && process.reader().auth_revision() == lost_at.revision();
        if let Some(written) = written.ok().filter(|_| is_still_lost) {
            for watch in watches {
                tokio::spawn(check_watch_ends_before(
                    self.rpc.fork(),
                    watch,
                    revision_of(&written),
                ));
            }
            if self.rpc.dice.chance(600) {
                self.gain().await?;
            }
        }
        let other = *self.rpc.dice.pick(&[GuestChange::ChangePassword, loss]);
        self.change(other).await?;
        let mut reader = Self { rpc: self.rpc.fork(), name: self.name.clone(), ..*self };
        tokio::join!(self.check_access(), reader.check_reads());
        Some(())
    }

    async fn gain(&mut self) -> Option<()> {
        while let Some(change) = self.model.missing() {
            self.change(change).await?;
        }
        Some(())
    }

    async fn change(&mut self, change: GuestChange) -> Option<()> {
        let (rpc, request) = self.build_request(change);
        let reply = self.rpc.call_encoded(rpc, request.into(), Retry::IfNotAccepted).await;
        let expected = self.model.apply(change);
        self.compare(&reply, expected.map(drop), |_| ());
        self.model = expected.unwrap_or(self.model);
        matches!(reply.result, Ok(_) | Err(CallFailure::Rejected(_))).then_some(())
    }

    fn build_request(&self, change: GuestChange) -> (&'static str, Vec<u8>) {
        use GuestChange as C;
        let (name, role) = (self.name.clone(), self.name.clone());
        match change {
            C::AddUser => {
                let options = Some(UserAddOptions { no_password: true });
                let request = pb::AuthUserAddRequest { name, options, ..Default::default() };
                ("Auth/UserAdd", request.encode_to_vec())
            }
            C::AddRole => ("Auth/RoleAdd", pb::AuthRoleAddRequest { name }.encode_to_vec()),
            C::GrantRole => {
                let request = pb::AuthUserGrantRoleRequest { user: name, role };
                ("Auth/UserGrantRole", request.encode_to_vec())
            }
            C::GrantPermission => {
                let request =
                    pb::AuthRoleGrantPermissionRequest { name, perm: Some(self.permission()) };
                ("Auth/RoleGrantPermission", request.encode_to_vec())
            }
            C::ChangePassword => {
                let request = pb::AuthUserChangePasswordRequest { name, ..Default::default() };
                ("Auth/UserChangePassword", request.encode_to_vec())
            }
            C::DeleteUser => {
                ("Auth/UserDelete", pb::AuthUserDeleteRequest { name }.encode_to_vec())
            }
            C::DeleteRole => {
                ("Auth/RoleDelete", pb::AuthRoleDeleteRequest { role }.encode_to_vec())
            }
            C::RevokeRole => (
                "Auth/UserRevokeRole",
                pb::AuthUserRevokeRoleRequest { name, role }.encode_to_vec(),
            ),
            C::RevokePermission => {
                let Permission { key, range_end, .. } = self.permission();
                let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
                ("Auth/RoleRevokePermission", request.encode_to_vec())
            }
        }
    }

    /// Returns the permission to read the guest's key.
    fn permission(&self) -> Permission {
        Permission { key: self.name.clone().into(), ..Default::default() }
    }

    fn compare<R, T: PartialEq + std::fmt::Debug>(
        &self,
        reply: &RpcReply<R>,
        expected: Result<T, EtcdError>,
        extract: impl FnOnce(&R) -> T,
    ) {
        if !expected.as_ref().is_err_and(|error| reply.is_rejected_with(error.message())) {
            self.rpc.check(reply, |response| expect_equal(Ok(extract(response)), expected));
        }
    }

    async fn check_reads(&mut self) {
        let GuestModel { user, role } = self.model;
        let name = self.name.clone();

        let request = pb::AuthUserGetRequest { name: name.clone() };
        let reply = self.rpc.call("Auth/UserGet", &request, Retry::Never).await;
        let roles = user.map(|has_role| Vec::from_iter(has_role.then(|| name.clone())));
        let roles = roles.ok_or(EtcdError::UserNotFound);
        self.compare(&reply, roles, |it: &pb::AuthUserGetResponse| it.roles.clone());

        let request = pb::AuthRoleGetRequest { role: name.clone() };
        let reply = self.rpc.call("Auth/RoleGet", &request, Retry::Never).await;
        let granted = role.map(|may_read| Vec::from_iter(may_read.then(|| self.permission())));
        let granted = granted.ok_or(EtcdError::RoleNotFound);
        self.compare(&reply, granted, |it: &pb::AuthRoleGetResponse| it.perm.clone());

        let reply = self.rpc.call("Auth/UserList", &(), Retry::Never).await;
        let is_listed = |it: &pb::AuthUserListResponse| it.users.contains(&name);
        self.compare(&reply, Ok(user.is_some()), is_listed);

        let reply = self.rpc.call("Auth/RoleList", &(), Retry::Never).await;
        let is_listed = |it: &pb::AuthRoleListResponse| it.roles.contains(&name);
        self.compare(&reply, Ok(role.is_some()), is_listed);

        let enabled = enabled_auth_revision(&self.rpc.cluster);
        let reply = self.rpc.call("Auth/AuthStatus", &(), Retry::Never).await;
        self.rpc.check(&reply, |status: &pb::AuthStatusResponse| {
            let now = reply.process.reader().auth();
            let possible = (enabled, enabled > 0)..=(now.revision(), now.enabled());
            let actual = (status.auth_revision, status.enabled);
            ensure!(possible.contains(&actual), "{actual:?} is not within {possible:?}");
            Ok(())
        });
    }

    fn connect_as_guest(&mut self) -> RpcClient {
        let mut guest = self.rpc.fork();
        guest.user.clone_from(&self.name);
        guest.pinned.clone_from(&self.rpc.pinned);
        guest
    }

    async fn check_access(&mut self) {
        let mut guest = self.connect_as_guest();
        let sent_at = guest.world().ledger.lock().newest_index();
        let reply = guest.call::<()>("Kv/Range", &requests::range(&self.name), Retry::Never).await;
        let may_read = self.model.missing().is_none();
        let is_denied = reply.is_rejected_with(EtcdError::PermissionDenied.message());
        guest.check_rejection(&reply, is_denied && !may_read);
        if reply.result.is_ok() && !may_read && guest.world().ledger.lock().has_auth_since(sent_at)
        {
            guest.world().report(format_args!("{} read without a permission", self.name));
        }
    }

    /// Opens a watch of the guest on each member that responds in time.
    async fn open_watches(&mut self) -> Vec<RpcReply<Streaming<Bytes>>> {
        let cluster = Arc::clone(&self.rpc.cluster);
        let create = pb::WatchCreateRequest { key: self.name.clone().into(), ..Default::default() };
        let request =
            &pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let openings = (0..cluster.size()).filter_map(|it| cluster.process(it)).map(|process| {
            let mut guest = self.connect_as_guest();
            guest.pinned = Some(process);
            timeout(OPENING_TIMEOUT, async move {
                let mut watch = guest.open("Watch/Watch", once(request)).await;
                let created: pb::WatchResponse = guest.receive(&mut watch, OPENING_TIMEOUT).await?;
                (!created.canceled).then_some(watch)
            })
        });
        join_all(Vec::from_iter(openings)).await.into_iter().flatten().flatten().collect()
    }
}

/// Reads a watch, at once or later, and checks that it ends before the write at `revision`.
async fn check_watch_ends_before(
    mut rpc: RpcClient,
    mut watch: RpcReply<Streaming<Bytes>>,
    revision: i64,
) {
    let longest_ms = *rpc.dice.pick(&[0, 1_500]);
    rpc.pause(longest_ms).await;
    while let Some(next) = rpc.receive::<pb::WatchResponse>(&mut watch, WATCH_TIMEOUT).await {
        if next.canceled {
            return rpc.world().reach(RareState::WatchLostPermission);
        }
        let mut written = next.events.iter().flat_map(|event| &event.kv);
        if let Some(secret) = written.find(|kv| kv.mod_revision >= revision) {
            rpc.world().report(format_args!("a watch got {secret:?} after it lost its permission"));
        }
    }
}

/// Returns the highest auth revision at which a member has authentication enabled, or 0.
fn enabled_auth_revision(cluster: &SimCluster) -> u64 {
    let processes = (0..cluster.size()).filter_map(|member| cluster.process(member));
    let enabled =
        processes.filter(|it| it.reader().auth_enabled() && !it.observer.is_disregarded());
    enabled.map(|process| process.reader().auth_revision()).max().unwrap_or(0)
}
