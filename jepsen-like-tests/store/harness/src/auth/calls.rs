//! Sends calls to one cluster and returns the responses as text, so that equal responses give equal
//! text.
//!
//! The following are masked: the IDs and the term in headers; tokens, of which only the format is
//! kept; and the server-specific parts of Status, MemberList and lease times.

use std::collections::BTreeMap;

use anyhow::Result;
use proto::etcdserverpb as pb;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use services::etcdserverpb::watch_client::WatchClient;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{AuthCall, AuthStep, CallerKind};
use crate::diff::caller::FORGED_TOKEN;
use crate::diff::mask::{self, text};
use crate::diff::masked::form;
use crate::process::{self, Member};

/// One side of the comparison: a connection to each member, and the tokens that its users received.
pub(super) struct AuthPeer {
    channels: Vec<Channel>,
    tokens: BTreeMap<&'static str, String>,
    /// Every token that the cluster has issued.
    issued: Vec<String>,
}

macro_rules! masked_text {
    ($call:expr) => {
        text($call, |response| mask::header(&mut response.header))
    };
    ($call:expr, $mask:expr) => {
        text($call, $mask)
    };
}

impl AuthPeer {
    pub(super) async fn open(members: &[Member]) -> Result<Self> {
        let mut channels = Vec::new();
        for member in members {
            channels.push(process::dial(member.client_url()).await?);
        }
        Ok(AuthPeer { channels, tokens: BTreeMap::new(), issued: Vec::new() })
    }

    /// Returns every token that the cluster has issued.
    pub(super) fn tokens(&self) -> &[String] {
        &self.issued
    }

    /// Returns whether there are several members.
    pub(super) fn is_cluster(&self) -> bool {
        self.channels.len() > 1
    }

    /// Waits until a member has applied all previously acknowledged writes, by calling AuthStatus,
    /// which is linearizable.
    pub(super) async fn catch_up(&self, member: usize) -> Result<()> {
        let mut client = AuthClient::new(self.channels[member].clone());
        client.auth_status(pb::AuthStatusRequest {}).await?;
        Ok(())
    }

    fn request<T>(&self, caller: CallerKind, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let token = match caller {
            CallerKind::Anonymous => None,
            CallerKind::Forged => Some(FORGED_TOKEN),
            // This suite keeps no older tokens, and the runner has no token of its own.
            CallerKind::Stale(_) | CallerKind::Keeper => None,
            CallerKind::User(name) => self.tokens.get(name).map(String::as_str),
        };
        if let Some(token) = token.and_then(|token| token.parse().ok()) {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// Sends the step's call and returns the response as text.
    pub(super) async fn send(&mut self, step: &AuthStep) -> Result<String> {
        let channel = self.channels[step.member].clone();
        Ok(match &step.call {
            AuthCall::Authenticate(name, password) => {
                self.authenticate(channel, name, password).await
            }
            AuthCall::AuthEnable
            | AuthCall::AuthDisable
            | AuthCall::AuthStatus
            | AuthCall::UserAdd(_)
            | AuthCall::UserGet(_)
            | AuthCall::UserList
            | AuthCall::UserDelete(_)
            | AuthCall::UserChangePassword(_)
            | AuthCall::UserGrantRole(..)
            | AuthCall::UserRevokeRole(..) => self.users(AuthClient::new(channel), step).await,
            AuthCall::RoleAdd(_)
            | AuthCall::RoleGet(_)
            | AuthCall::RoleList
            | AuthCall::RoleDelete(_)
            | AuthCall::RoleGrantPermission(_)
            | AuthCall::RoleRevokePermission(_) => self.roles(AuthClient::new(channel), step).await,
            AuthCall::LeaseGrant(_)
            | AuthCall::LeaseRevoke(_)
            | AuthCall::LeaseKeepAlive(_)
            | AuthCall::LeaseTimeToLive(..)
            | AuthCall::LeaseLeases => self.leases(LeaseClient::new(channel), step).await,
            AuthCall::Watch(create) => self.watch(channel, step.caller, create).await,
            AuthCall::Status
            | AuthCall::MemberList
            | AuthCall::MemberRemove
            | AuthCall::Alarm(_)
            | AuthCall::HashKv
            | AuthCall::Defragment
            | AuthCall::MoveLeader => self.members(channel, step).await,
            _ => self.keys(KvClient::new(channel), step).await,
        })
    }

    async fn authenticate(
        &mut self,
        channel: Channel,
        name: &'static str,
        password: &str,
    ) -> String {
        let request =
            pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        let response = AuthClient::new(channel).authenticate(request).await;
        if let Ok(response) = &response {
            let token = response.get_ref().token.clone();
            self.tokens.insert(name, token.clone());
            self.issued.push(token);
        }
        masked_text!(response, |response| {
            mask::header(&mut response.header);
            response.token = form(&response.token);
        })
    }

    async fn users(&self, mut auth: AuthClient<Channel>, step: &AuthStep) -> String {
        let caller = step.caller;
        match &step.call {
            AuthCall::AuthEnable => {
                masked_text!(auth.auth_enable(self.request(caller, pb::AuthEnableRequest {})).await)
            }
            AuthCall::AuthDisable => {
                masked_text!(
                    auth.auth_disable(self.request(caller, pb::AuthDisableRequest {})).await
                )
            }
            AuthCall::UserAdd(request) => {
                masked_text!(auth.user_add(self.request(caller, request.clone())).await)
            }
            AuthCall::UserGet(name) => {
                let request = pb::AuthUserGetRequest { name: (*name).to_owned() };
                masked_text!(auth.user_get(self.request(caller, request)).await)
            }
            AuthCall::UserList => {
                masked_text!(auth.user_list(self.request(caller, pb::AuthUserListRequest {})).await)
            }
            AuthCall::UserDelete(name) => {
                let request = pb::AuthUserDeleteRequest { name: (*name).to_owned() };
                masked_text!(auth.user_delete(self.request(caller, request)).await)
            }
            AuthCall::UserChangePassword(request) => {
                masked_text!(auth.user_change_password(self.request(caller, request.clone())).await)
            }
            AuthCall::UserGrantRole(user, role) => {
                let (user, role) = ((*user).to_owned(), (*role).to_owned());
                let request = pb::AuthUserGrantRoleRequest { user, role };
                masked_text!(auth.user_grant_role(self.request(caller, request)).await)
            }
            AuthCall::UserRevokeRole(name, role) => {
                let (name, role) = ((*name).to_owned(), (*role).to_owned());
                let request = pb::AuthUserRevokeRoleRequest { name, role };
                masked_text!(auth.user_revoke_role(self.request(caller, request)).await)
            }
            _ => {
                masked_text!(auth.auth_status(self.request(caller, pb::AuthStatusRequest {})).await)
            }
        }
    }

    async fn roles(&self, mut auth: AuthClient<Channel>, step: &AuthStep) -> String {
        let caller = step.caller;
        match &step.call {
            AuthCall::RoleAdd(name) => {
                let request = pb::AuthRoleAddRequest { name: (*name).to_owned() };
                masked_text!(auth.role_add(self.request(caller, request)).await)
            }
            AuthCall::RoleGet(role) => {
                let request = pb::AuthRoleGetRequest { role: (*role).to_owned() };
                masked_text!(auth.role_get(self.request(caller, request)).await)
            }
            AuthCall::RoleDelete(role) => {
                let request = pb::AuthRoleDeleteRequest { role: (*role).to_owned() };
                masked_text!(auth.role_delete(self.request(caller, request)).await)
            }
            AuthCall::RoleGrantPermission(request) => {
                masked_text!(
                    auth.role_grant_permission(self.request(caller, request.clone())).await
                )
            }
            AuthCall::RoleRevokePermission(request) => {
                masked_text!(
                    auth.role_revoke_permission(self.request(caller, request.clone())).await
                )
            }
            _ => {
                masked_text!(auth.role_list(self.request(caller, pb::AuthRoleListRequest {})).await)
            }
        }
    }

    async fn keys(&self, mut kv: KvClient<Channel>, step: &AuthStep) -> String {
        let caller = step.caller;
        match &step.call {
            AuthCall::Put(request) => {
                masked_text!(kv.put(self.request(caller, request.clone())).await)
            }
            AuthCall::Delete(request) => {
                masked_text!(kv.delete_range(self.request(caller, request.clone())).await)
            }
            AuthCall::Txn(request) => {
                masked_text!(kv.txn(self.request(caller, request.clone())).await, mask::txn)
            }
            AuthCall::Compact(revision) => {
                let request = pb::CompactionRequest { revision: *revision, physical: false };
                masked_text!(kv.compact(self.request(caller, request)).await)
            }
            AuthCall::RangeStream(request) => {
                let pieces = kv.range_stream(self.request(caller, request.clone())).await;
                let first = match pieces {
                    Ok(pieces) => pieces.into_inner().message().await,
                    Err(status) => Err(status),
                };
                let first = first.map(|piece| piece.and_then(|piece| piece.range_response));
                masked_text!(first.map(|piece| Response::new(piece.unwrap_or_default())))
            }
            AuthCall::Range(request) => {
                masked_text!(kv.range(self.request(caller, request.clone())).await)
            }
            other => format!("{other:?} is not a KV call"),
        }
    }

    async fn leases(&self, mut lease: LeaseClient<Channel>, step: &AuthStep) -> String {
        let caller = step.caller;
        match step.call {
            AuthCall::LeaseGrant(id) => {
                let request = pb::LeaseGrantRequest { id, ttl: 6000 };
                masked_text!(lease.lease_grant(self.request(caller, request)).await)
            }
            AuthCall::LeaseRevoke(id) => {
                let request = pb::LeaseRevokeRequest { id };
                masked_text!(lease.lease_revoke(self.request(caller, request)).await)
            }
            AuthCall::LeaseKeepAlive(id) => {
                let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id });
                let stream = lease.lease_keep_alive(self.request(caller, requests)).await;
                let first = first_of(stream).await;
                masked_text!(first)
            }
            AuthCall::LeaseTimeToLive(id, keys) => {
                let request = pb::LeaseTimeToLiveRequest { id, keys };
                let response = lease.lease_time_to_live(self.request(caller, request)).await;
                masked_text!(response, mask::time_to_live)
            }
            _ => {
                let request = self.request(caller, pb::LeaseLeasesRequest {});
                masked_text!(lease.lease_leases(request).await, mask::leases)
            }
        }
    }

    async fn members(&self, channel: Channel, step: &AuthStep) -> String {
        let caller = step.caller;
        let mut maintenance = MaintenanceClient::new(channel.clone());
        let mut cluster = ClusterClient::new(channel);
        match &step.call {
            AuthCall::Status => {
                summary(maintenance.status(self.request(caller, pb::StatusRequest {})).await)
            }
            AuthCall::MemberList => {
                let request = pb::MemberListRequest { linearizable: true };
                summary(cluster.member_list(self.request(caller, request)).await)
            }
            AuthCall::MemberRemove => {
                let request = self.request(caller, pb::MemberRemoveRequest { id: 12_345 });
                auth_outcome(cluster.member_remove(request).await)
            }
            AuthCall::Alarm(request) => {
                masked_text!(maintenance.alarm(self.request(caller, *request)).await)
            }
            AuthCall::HashKv => {
                let request = self.request(caller, pb::HashKvRequest { revision: 0 });
                masked_text!(maintenance.hash_kv(request).await)
            }
            AuthCall::Defragment => summary(
                maintenance.defragment(self.request(caller, pb::DefragmentRequest {})).await,
            ),
            _ => {
                let request = pb::MoveLeaderRequest { target_id: 12_345 };
                auth_outcome(maintenance.move_leader(self.request(caller, request)).await)
            }
        }
    }

    async fn watch(
        &self,
        channel: Channel,
        caller: CallerKind,
        create: &pb::WatchCreateRequest,
    ) -> String {
        let union = Some(pb::watch_request::RequestUnion::CreateRequest(create.clone()));
        let request = pb::WatchRequest { request_union: union };
        // Keep the request stream open until the first response, because etcd ends a stream that
        // the client has closed.
        let requests =
            tokio_stream::StreamExt::chain(tokio_stream::once(request), tokio_stream::pending());
        let stream = WatchClient::new(channel).watch(self.request(caller, requests)).await;
        let first = first_of(stream).await;
        masked_text!(first)
    }
}

async fn first_of<T>(
    stream: Result<Response<tonic::Streaming<T>>, Status>,
) -> Result<Response<T>, Status> {
    match stream?.into_inner().message().await? {
        Some(response) => Ok(Response::new(response)),
        None => Err(Status::unknown("the stream ended without a response")),
    }
}

/// Reports only whether a call succeeded, because the content of the response is server-specific.
fn summary<T>(response: Result<Response<T>, Status>) -> String {
    match response {
        Ok(_) => "succeeded".to_owned(),
        Err(status) => mask::error_text(&status),
    }
}

/// Reports only whether the caller passed authentication and authorization, for a call that fails
/// in any case.
fn auth_outcome<T>(response: Result<Response<T>, Status>) -> String {
    let message = response.err().map(|status| mask::error_text(&status)).unwrap_or_default();
    let auth_errors =
        ["user name", "auth token", "permission denied", "auth store", mask::NO_RESPONSE];
    match auth_errors.iter().any(|auth_error| message.contains(auth_error)) {
        true => message,
        false => "authorized".to_owned(),
    }
}
