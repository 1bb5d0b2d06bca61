//! Logs failed logins, and changes to users and roles, on the member that received the request.
//!
//! Invariant: no log line contains a password, a password hash or a token.

use proto::status::EtcdError;
use raft_proto::log::command::Request;

use super::Caller;
use crate::log_text::escape_for_log;
use crate::member::error::ServeError;
use crate::metrics::call_record::CallRecord;

/// A request to change users or roles, or to enable or disable authentication.
pub(crate) struct AuthChange {
    /// The log message that describes the change.
    action: &'static str,
    user: Option<String>,
    role: Option<String>,
    permission: Option<String>,
}

impl AuthChange {
    /// Describes a command of the Auth service.
    pub(crate) fn from_request(request: &Request) -> Self {
        let mut permission = None;
        let (action, user, role) = match request {
            Request::AuthEnable(_) => ("enabled authentication", None, None),
            Request::AuthDisable(_) => ("disabled authentication", None, None),
            Request::AuthUserAdd(add) => ("added a user", Some(&add.name), None),
            Request::AuthUserDelete(delete) => ("deleted a user", Some(&delete.name), None),
            Request::AuthUserChangePassword(change) => {
                ("changed a password of a user", Some(&change.name), None)
            }
            Request::AuthUserGrantRole(grant) => {
                ("granted a role to a user", Some(&grant.user), Some(&grant.role))
            }
            Request::AuthUserRevokeRole(revoke) => {
                ("revoked a role from a user", Some(&revoke.name), Some(&revoke.role))
            }
            Request::AuthRoleAdd(add) => ("created a role", None, Some(&add.name)),
            Request::AuthRoleDelete(delete) => ("deleted a role", None, Some(&delete.role)),
            Request::AuthRoleGrantPermission(grant) => {
                permission = grant.perm.as_ref().map(|granted| {
                    let range = describe_range(&granted.key, &granted.range_end);
                    format!("{} {range}", granted.perm_type().as_str_name())
                });
                ("granted a permission to a role", None, Some(&grant.name))
            }
            Request::AuthRoleRevokePermission(revoke) => {
                permission = Some(describe_range(&revoke.key, &revoke.range_end));
                ("revoked a permission from a role", None, Some(&revoke.role))
            }
            _ => ("changed users or roles", None, None),
        };
        Self { action, user: user.map(escape_for_log), role: role.map(escape_for_log), permission }
    }

    /// Describes the change for the audit log.
    pub(crate) fn describe(&self) -> serde_json::Value {
        let Self { action, user, role, permission } = self;
        serde_json::json!({
            "action": "auth", "change": action, "name": user, "role": role, "permission": permission
        })
    }

    /// Logs the outcome of the change. After a timeout, the change may still have been applied.
    pub(crate) fn log(&self, caller: &Caller, error: Option<&ServeError>) {
        let Self { action, user, role, permission } = self;
        let remote = caller.record().map(CallRecord::remote);
        let by = caller.record().map(CallRecord::user);
        match error {
            None => tracing::info!(
                "user-name" = user,
                "role-name" = role,
                permission,
                remote,
                user = by,
                "{action}"
            ),
            Some(error) => tracing::warn!(
                "user-name" = user, "role-name" = role, permission, remote, user = by, action,
                %error, "a change of users or roles was not confirmed"
            ),
        }
    }
}

fn describe_range(key: &[u8], range_end: &[u8]) -> String {
    format!("key:\"{}\" range_end:\"{}\"", escape_for_log(key), escape_for_log(range_end))
}

/// Logs a login that failed because of its user name or password.
pub(crate) fn log_failed_login(caller: &Caller, user: &str, error: &ServeError) {
    if matches!(error, ServeError::Etcd(EtcdError::AuthFailed) | ServeError::Unknown(_)) {
        let (user, remote) = (escape_for_log(user), caller.record().map(CallRecord::remote));
        tracing::warn!(user, remote, %error, "invalid authentication was requested");
    }
}
