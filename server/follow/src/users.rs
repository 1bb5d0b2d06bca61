//! Keeps users and roles equal. Until the move is finished, the source applies each change first.
//!
//! No call returns the hash of a password, so a change that bypassed this cluster needs a snapshot.
//!
//! Invariant: a primary never takes users from the source, which may have been wiped or restored.

use std::collections::BTreeMap;

use proto::admin::FollowState;
use proto::archive::AuthStatus;
use proto::authpb::Permission;
use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft_proto::log::MirroredUsers;
use raft_proto::log::command::Request;
use raft_proto::log::mirror::Part;
use store::auth::{AuthState, ROOT};
use tonic::Code;

use crate::error::{FollowError, Result, reject, tolerate};
use crate::follower::{Follower, FollowerSettings};
use crate::link::StoreLink;

/// The users with their roles, and the roles with their permissions.
#[derive(Debug, Default, PartialEq)]
pub struct UserListing {
    users: BTreeMap<String, Vec<String>>,
    /// Releases differ in how they report the permissions of the root role, so those are left out.
    roles: BTreeMap<String, Vec<Permission>>,
}

impl UserListing {
    fn from_state(auth: &AuthState) -> Self {
        let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        Self {
            users: auth.users().map(|it| (text(&it.name), it.roles.clone())).collect(),
            roles: auth.roles().map(|it| (text(&it.name), it.key_permission.clone())).collect(),
        }
        .normalize()
    }

    fn normalize(mut self) -> Self {
        self.roles.entry(ROOT.to_owned()).and_modify(Vec::clear);
        self.roles.values_mut().for_each(|it| it.sort_by_cached_key(prost::Message::encode_to_vec));
        self
    }
}

impl StoreLink {
    /// Lists all users and roles.
    pub async fn users(&self) -> Result<UserListing> {
        let mut listing = UserListing::default();
        for name in self.call::<pb::AuthUserListResponse>("Auth/UserList", ()).await?.users {
            let user: pb::AuthUserGetResponse =
                self.call("Auth/UserGet", pb::AuthUserGetRequest { name: name.clone() }).await?;
            listing.users.insert(name, user.roles);
        }
        for name in self.call::<pb::AuthRoleListResponse>("Auth/RoleList", ()).await?.roles {
            let role: pb::AuthRoleGetResponse =
                self.call("Auth/RoleGet", pb::AuthRoleGetRequest { role: name.clone() }).await?;
            listing.roles.insert(name, role.perm);
        }
        Ok(listing.normalize())
    }

    /// Returns `None` for etcd 3.4, which lacks the call.
    async fn auth_status(&self) -> Result<Option<AuthStatus>> {
        match self.call::<pb::AuthStatusResponse>("Auth/AuthStatus", ()).await {
            Err(FollowError::Source(status)) if status.code() == Code::Unimplemented => Ok(None),
            response => response.map(|it| {
                Some(AuthStatus { enabled: it.enabled, revision: it.auth_revision.max(1) })
            }),
        }
    }

    pub(crate) async fn change_users(&self, request: Request) -> Result {
        match request {
            Request::AuthEnable(it) => self.call("Auth/AuthEnable", it).await,
            Request::AuthDisable(it) => self.call("Auth/AuthDisable", it).await,
            Request::AuthUserAdd(it) => self.call("Auth/UserAdd", it).await,
            Request::AuthUserDelete(it) => self.call("Auth/UserDelete", it).await,
            // Compat: etcd 3.4 would ignore a hash, and accept the empty password from then on.
            Request::AuthUserChangePassword(it)
                if it.password.is_empty() && self.auth_status().await?.is_none() =>
            {
                reject("etcd 3.4 needs the new password, and not its hash")
            }
            Request::AuthUserChangePassword(it) => self.call("Auth/UserChangePassword", it).await,
            Request::AuthUserGrantRole(it) => self.call("Auth/UserGrantRole", it).await,
            Request::AuthUserRevokeRole(it) => self.call("Auth/UserRevokeRole", it).await,
            Request::AuthRoleAdd(it) => self.call("Auth/RoleAdd", it).await,
            Request::AuthRoleDelete(it) => self.call("Auth/RoleDelete", it).await,
            Request::AuthRoleGrantPermission(it) => self.call("Auth/RoleGrantPermission", it).await,
            Request::AuthRoleRevokePermission(it) => {
                self.call("Auth/RoleRevokePermission", it).await
            }
            _ => reject("this call cannot be forwarded to the source"),
        }
    }
}

impl Follower {
    pub(crate) fn auth_status(&self) -> AuthStatus {
        let auth = self.reader.auth();
        AuthStatus { enabled: auth.enabled(), revision: auth.revision() }
    }

    /// Returns whether the users differ, or `None` if only a snapshot can tell whether their
    /// passwords do.
    pub(crate) async fn users_differ(&self, link: &StoreLink) -> Result<Option<bool>> {
        let status = link.auth_status().await?;
        if let Some(status) = status
            && (status != self.auth_status() || status == *self.users_listed_at.lock())
        {
            return Ok(Some(status != self.auth_status()));
        }
        // Equal revisions prove nothing: concurrent changes can reach the clusters in different
        // orders.
        let (theirs, own) = (link.users().await?, self.reader.auth());
        if theirs != UserListing::from_state(&own) {
            return Ok(Some(true));
        }
        if status.is_some() || theirs.users.is_empty() {
            *self.users_listed_at.lock() = status.unwrap_or_default();
            return Ok(Some(false));
        }
        let was_enabled = !own.enabled()
            && !link
                .call::<()>("Auth/Authenticate", ())
                .await
                .is_err_and(|it| it.is(EtcdError::AuthNotEnabled));
        Ok(was_enabled.then_some(true))
    }

    /// Waits until this member has all changes of users that the source has. A change whose
    /// response was lost is missing here until the leader copies it.
    pub(crate) async fn until_users_agree(&self) {
        let differ = || async { self.users_differ(&self.link().await?).await };
        while matches!(differ().await, Ok(Some(true)) | Err(_)) {
            tokio::time::sleep(self.settings.election_timeout / 10).await;
        }
    }

    /// Waits until both clusters have the same users, up to the request timeout.
    pub async fn wait_for_copied_users(&self) -> Result {
        let agreed = tokio::time::timeout(self.settings.request_timeout, self.until_users_agree());
        agreed.await.map_err(|_| EtcdError::Timeout.into())
    }

    /// Copies the users if they differ, or with `if_unsure` also if they might. In a primary, a
    /// difference is an error. Returns false if a concurrent change has outdated the copy.
    pub(crate) async fn copy_users(
        &self,
        link: &StoreLink,
        state: &FollowState,
        if_unsure: bool,
    ) -> Result<bool> {
        let replaces = Some(self.auth_status());
        let is_primary = !state.phase().copies_source();
        let FollowerSettings { election_timeout, request_timeout, .. } = self.settings;
        let mut differs = self.users_differ(link).await?;
        if differs == Some(true) {
            // A member that has forwarded a change is about to apply it here.
            tokio::time::sleep(if is_primary { request_timeout } else { election_timeout }).await;
            differs = self.users_differ(link).await?;
        }
        if !differs.unwrap_or(if_unsure && !is_primary) {
            return Ok(true);
        }
        if replaces != Some(self.auth_status()) {
            return Ok(false);
        }
        if is_primary {
            return Err(FollowError::Diverged("the source has other users or roles".to_owned()));
        }
        let users = self.dialer()?.snapshot(link).await?.users;
        let copied = self.mirror(state, Part::Users(MirroredUsers { replaces, ..users })).await;
        if self.state().sequence != state.sequence {
            return Err(EtcdError::FollowStateChanged.into());
        }
        // Either side may have changed during the download.
        Ok(tolerate(EtcdError::FollowStateChanged, copied)?.is_some()
            && self.users_differ(link).await? != Some(true))
    }
}
