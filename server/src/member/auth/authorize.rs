//! Identifies the user behind a caller, and checks whether that user may make a call.
//!
//! Invariant: a rejection is based on sufficiently recent state. If this member does not know a
//! token, or would reject a write, it catches up with the leader and checks again.

use std::sync::Arc;

use http::HeaderValue;
use proto::status::EtcdError;
use raft_proto::log::command;
use store::auth::{AuthCaller, Call, ROOT};

use super::caller::CallerCredential;
use super::tokens::{SimpleTokens, TokenClaims, TokenKind};
use super::{Caller, CallerIdentity};
use crate::member::Member;
use crate::member::error::ServeError;

/// Compat: the prefix of a token in an HTTP header.
const BEARER: &str = "Bearer ";
/// An auth revision that never becomes old. Permissions are still checked at apply time.
const ANY_AUTH_REVISION: u64 = u64::MAX;

/// The result of authenticating a caller.
enum User {
    Anonymous,
    /// A user identified by name, who is checked against the current auth revision.
    Named(Arc<str>),
    /// A user from a JWT, who is checked against the auth revision stated in the token.
    Claimed(TokenClaims),
}

impl Member {
    /// Authorizes a call and returns the caller's identity. A denial is audited if its method is.
    ///
    /// *Errors*: etcd's errors for a missing user, an unknown token, an old auth revision, and
    /// denied permission.
    pub(crate) async fn authorize(
        &self,
        caller: &Caller,
        call: Call<'_>,
    ) -> Result<CallerIdentity, ServeError> {
        self.check_access(caller, call).await.inspect_err(|it| self.audit.log_denial(caller, it))
    }

    async fn check_access(
        &self,
        caller: &Caller,
        call: Call<'_>,
    ) -> Result<CallerIdentity, ServeError> {
        if matches!(call, Call::Administration)
            && !caller.is_member()
            && self.follower.awaits_users()
        {
            return Err(EtcdError::Seeding.into());
        }
        if !self.reader().auth_enabled() || caller.is_member() {
            return Ok(CallerIdentity::default());
        }
        let user = self.user(caller).await?;
        let mut identity = self.check_permission(user, &call)?;
        // A change to any user fails the calls in flight, and only clients with a token retry them.
        // Root's certificate, which API servers use, cannot lose its permissions.
        if matches!(caller.credential(), CallerCredential::CommonName(name) if **name == *ROOT) {
            identity.auth_revision = ANY_AUTH_REVISION;
        }
        Ok(identity)
    }

    /// Like [`Member::authorize`], for a request that will be proposed. This member may not have
    /// applied the grant that allows the request yet, so a rejection is rechecked after catching
    /// up.
    pub(crate) async fn authorize_proposal(
        &self,
        caller: &Caller,
        call: Call<'_>,
    ) -> Result<CallerIdentity, ServeError> {
        match self.authorize(caller, call).await {
            Err(ServeError::Etcd(rejection)) if may_be_stale(rejection) => {
                Box::pin(self.read_index()).await?;
                self.authorize(caller, call).await
            }
            decided => decided,
        }
    }

    /// Returns the error to report for a rejected command. Compat: etcd reports an active alarm
    /// before it checks permissions, except for a lease request without a user.
    pub(crate) fn rejection_error(
        &self,
        rejection: EtcdError,
        request: &command::Request,
    ) -> EtcdError {
        use command::Request;
        let after_alarms = match request {
            Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) => may_be_stale(rejection),
            Request::LeaseRevoke(_) => may_be_stale(rejection) && rejection != EtcdError::UserEmpty,
            _ => false,
        };
        match after_alarms {
            true => self.reader().check_alarms(request).err().unwrap_or(rejection),
            false => rejection,
        }
    }

    /// Rejects a read result if the auth revision changed during the read. Compat: etcd does the
    /// same.
    pub(crate) fn check_auth_revision(&self, identity: &CallerIdentity) -> Result<(), EtcdError> {
        let known = identity.auth_revision;
        match known != 0 && known < self.reader().auth_revision() {
            true => Err(EtcdError::AuthOldRevision),
            false => Ok(()),
        }
    }

    fn check_permission(&self, user: User, call: &Call<'_>) -> Result<CallerIdentity, EtcdError> {
        match user {
            User::Anonymous => {
                self.reader().permit(AuthCaller::default(), call)?;
                Ok(CallerIdentity::default())
            }
            User::Named(username) => {
                let auth_revision = self.reader().permit_now(&username, call)?;
                Ok(CallerIdentity { username, auth_revision, successor_id: 0 })
            }
            User::Claimed(TokenClaims { username, auth_revision }) => {
                let requester = AuthCaller { username: &username, auth_revision };
                self.reader().permit(requester, call)?;
                Ok(CallerIdentity { username, auth_revision, successor_id: 0 })
            }
        }
    }

    /// Writes the caller's user into the call's record, if the credentials are valid.
    pub(crate) async fn identify(&self, caller: &Caller) {
        if self.reader().auth_enabled() {
            drop(self.user(caller).await);
        }
    }

    async fn user(&self, caller: &Caller) -> Result<User, ServeError> {
        let user = match caller.credential() {
            CallerCredential::Member | CallerCredential::Anonymous => User::Anonymous,
            CallerCredential::CommonName(name) => User::Named(Arc::clone(name)),
            CallerCredential::Token(value) => self.user_of_token(text_of(value)?).await?,
        };
        if let User::Named(name) | User::Claimed(TokenClaims { username: name, .. }) = &user {
            caller.update_record(|record| record.set_user(name));
        }
        Ok(user)
    }

    async fn user_of_token(&self, token: &str) -> Result<User, ServeError> {
        match &self.auth().kind {
            TokenKind::Jwt(tokens) => Ok(User::Claimed(tokens.verify(token)?)),
            TokenKind::None => Err(EtcdError::InvalidAuthToken.into()),
            TokenKind::Simple => {
                if let Some(name) = self.simple_tokens().user_of(token) {
                    return Ok(User::Named(name));
                }
                let index = SimpleTokens::index_of(token).ok_or(EtcdError::InvalidAuthToken)?;
                // Compat: etcd waits for the token's entry, forever if it never arrives. A read
                // index is enough, because any issued token is at or below the leader's commit
                // index. Order: the store's own index advances before the token is recorded; the
                // applied index used here advances afterwards.
                if index > self.consensus().metrics().applied_index {
                    Box::pin(self.read_index()).await?;
                }
                let name = self.simple_tokens().user_of(token);
                Ok(User::Named(name.ok_or(EtcdError::InvalidAuthToken)?))
            }
        }
    }
}

fn text_of(value: &HeaderValue) -> Result<&str, EtcdError> {
    let text = value.to_str().map_err(|_| EtcdError::InvalidAuthToken)?;
    Ok(text.strip_prefix(BEARER).unwrap_or(text))
}

/// Returns whether a rejection may be caused by stale auth state on this member.
fn may_be_stale(rejection: EtcdError) -> bool {
    matches!(
        rejection,
        EtcdError::PermissionDenied
            | EtcdError::UserEmpty
            | EtcdError::UserNotFound
            | EtcdError::AuthOldRevision
    )
}
