//! etcd's Auth service: users, roles, permissions, enabling and disabling auth, and password login.
//!
//! Invariants: changes go through the log and reads are linearizable, as in etcd; passwords reach
//! the log only as hashes.

use std::sync::Arc;

use proto::etcdserverpb as pb;
use proto::status::EtcdError;
use raft_proto::log::command::Request as Command;
use services::etcdserverpb::auth_server::Auth;
use store::auth::{AuthState, Call, ROOT};
use tonic::{Request, Response, Status};

use crate::member::Member;
use crate::member::audit::actions;
use crate::member::auth::{AuthChange, Caller, log_failed_login};
use crate::member::error::ServeError;

/// The Auth service of one member.
pub(crate) struct AuthService(pub(crate) Arc<Member>);

impl AuthService {
    async fn change(&self, caller: &Caller, command: Command) -> Result<Header, Status> {
        let (member, caller) = (Arc::clone(&self.0), caller.clone());
        // A separate task ensures that the change is logged even if the client disconnects
        // meanwhile.
        let proposal = raft::tasks::spawn(async move {
            let change = AuthChange::from_request(&command);
            let result = member.propose(&caller, command).await.map(drop);
            change.log(&caller, result.as_ref().err());
            result
        });
        proposal.await.unwrap_or(Err(EtcdError::Stopped.into()))?;
        Ok(Some(self.0.header()))
    }

    /// Authorizes the call and returns the current users and roles.
    async fn read(&self, caller: &Caller, call: Call<'_>) -> Result<AuthState, Status> {
        self.0.read_index().await.map_err(ServeError::from)?;
        self.0.authorize(caller, call).await?;
        Ok(self.0.reader().auth())
    }
}

type Header = Option<pb::ResponseHeader>;

/// Implements the Auth service. Generates the RPCs that propose one command and respond with only a
/// header.
macro_rules! auth_service {
    ($($method:ident, $request:ident, $response:ident, $command:ident;)+ => $($rest:tt)+) => {
        #[tonic::async_trait]
        #[outline::bodies]
        impl Auth for AuthService {
            $(async fn $method(
                &self,
                request: Request<pb::$request>,
            ) -> Result<Response<pb::$response>, Status> {
                let (caller, request) = (Caller::from_request(&request), request.into_inner());
                let header = self.change(&caller, Command::$command(request)).await?;
                Ok(Response::new(pb::$response { header }))
            })+

            $($rest)+
        }
    };
}

auth_service! {
    auth_enable, AuthEnableRequest, AuthEnableResponse, AuthEnable;
    auth_disable, AuthDisableRequest, AuthDisableResponse, AuthDisable;
    user_add, AuthUserAddRequest, AuthUserAddResponse, AuthUserAdd;
    user_change_password, AuthUserChangePasswordRequest, AuthUserChangePasswordResponse,
        AuthUserChangePassword;
    user_delete, AuthUserDeleteRequest, AuthUserDeleteResponse, AuthUserDelete;
    user_grant_role, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthUserGrantRole;
    user_revoke_role, AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse, AuthUserRevokeRole;
    role_add, AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleAdd;
    role_delete, AuthRoleDeleteRequest, AuthRoleDeleteResponse, AuthRoleDelete;
    role_grant_permission, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse,
        AuthRoleGrantPermission;
    role_revoke_permission, AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse,
        AuthRoleRevokePermission;
    =>
    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        let state = self.read(&Caller::from_request(&request), Call::AuthStatus).await?;
        Ok(Response::new(pb::AuthStatusResponse {
            header: Some(self.0.header()),
            enabled: state.enabled(),
            auth_revision: state.revision(),
        }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        let caller = Caller::from_request(&request);
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let entry = self.0.audit.begin(&caller, || actions::login(&name));
        let token = entry.end(async {
            self.0.admit_login(&caller, &name).await?;
            self.0.authenticate(name.clone(), password).await
        }.await);
        let token = token.inspect_err(|error| log_failed_login(&caller, &name, error))?;
        caller.update_record(|record| record.set_user(&name.into()));
        Ok(Response::new(pb::AuthenticateResponse { header: Some(self.0.header()), token }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        let state = self.read(&caller, Call::UserGet(&request.name)).await?;
        let user = state.user(&request.name).ok_or(ServeError::Etcd(EtcdError::UserNotFound))?;
        let roles = user.roles.clone();
        Ok(Response::new(pb::AuthUserGetResponse { header: Some(self.0.header()), roles }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        let state = self.read(&Caller::from_request(&request), Call::Administration).await?;
        let users = state.users().map(|user| name_to_string(&user.name)).collect();
        Ok(Response::new(pb::AuthUserListResponse { header: Some(self.0.header()), users }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        let (caller, request) = (Caller::from_request(&request), request.into_inner());
        let state = self.read(&caller, Call::RoleGet(&request.role)).await?;
        let role = state.role(&request.role).ok_or(ServeError::Etcd(EtcdError::RoleNotFound))?;
        // Compat: the root role is reported with full access, regardless of the permissions granted
        // to it.
        let perm = match request.role == ROOT {
            true => vec![full_access_permission()],
            false => role.key_permission.clone(),
        };
        Ok(Response::new(pb::AuthRoleGetResponse { header: Some(self.0.header()), perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        let state = self.read(&Caller::from_request(&request), Call::Administration).await?;
        let roles = state.roles().map(|role| name_to_string(&role.name)).collect();
        Ok(Response::new(pb::AuthRoleListResponse { header: Some(self.0.header()), roles }))
    }
}

fn full_access_permission() -> proto::authpb::Permission {
    proto::authpb::Permission {
        perm_type: proto::authpb::permission::Type::Readwrite as i32,
        key: bytes::Bytes::new(),
        range_end: bytes::Bytes::from_static(b"\0"),
    }
}

/// Converts a stored name to a string. Nothing is lost, because names were received as UTF-8.
fn name_to_string(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}
