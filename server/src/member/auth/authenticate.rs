//! Exchanges a password for a token, and hashes the passwords in user requests.

use proto::authpb::User;
use proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, InternalAuthenticateRequest,
};
use proto::status::EtcdError;
use raft_proto::log::command;
use store::{AuthEffect, Response};

use super::passwords::NO_PASSWORD_USER;
use super::tokens::{SimpleTokens, TokenKind};
use crate::member::Member;
use crate::member::error::ServeError;

impl Member {
    /// Checks a user's password and issues a token.
    ///
    /// *Errors*: `AuthNotEnabled`, `AuthFailed`, or an etcd error that is not in etcd's error
    /// table.
    pub(crate) async fn authenticate(
        &self,
        name: String,
        password: String,
    ) -> Result<String, ServeError> {
        self.read_index().await?;
        loop {
            let checked_revision = self.check_password(&name, password.clone()).await?;
            let token = match &self.auth().kind {
                TokenKind::Simple => self.assign_simple_token(&name).await?,
                TokenKind::Jwt(tokens) => tokens.sign(&name, checked_revision)?,
                TokenKind::None => return Err(EtcdError::AuthFailed.into()),
            };
            // Compat: retry if the auth revision changed, because the password may have been
            // changed during the comparison.
            if checked_revision == self.reader().auth_revision() {
                return Ok(token);
            }
        }
    }

    /// Replaces the password in a command, if it has one, with its hash.
    pub(crate) async fn hash_password(
        &self,
        mut request: command::Request,
    ) -> Result<command::Request, ServeError> {
        match &mut request {
            command::Request::AuthUserAdd(user) => self.hash_new_user(user).await?,
            command::Request::AuthUserChangePassword(user) => self.hash_new_password(user).await?,
            _ => {}
        }
        Ok(request)
    }

    /// Replaces the password in a user-add request with its hash. Compat: an empty password is
    /// hashed like any other.
    async fn hash_new_user(&self, request: &mut AuthUserAddRequest) -> Result<(), ServeError> {
        let password = std::mem::take(&mut request.password);
        request.hashed_password = match request.options.is_some_and(|options| options.no_password) {
            true => String::new(),
            false => self.auth().passwords.hash(password).await?,
        };
        Ok(())
    }

    /// Replaces the password in a change-password request with its hash. Compat: without a
    /// password, the hash supplied by the client is used; if that is also empty, no password
    /// matches the user any more.
    async fn hash_new_password(
        &self,
        request: &mut AuthUserChangePasswordRequest,
    ) -> Result<(), ServeError> {
        let password = std::mem::take(&mut request.password);
        if !password.is_empty() {
            request.hashed_password = self.auth().passwords.hash(password).await?;
        }
        Ok(())
    }

    /// Verifies a user's password and returns the auth revision at which it was valid.
    async fn check_password(&self, name: &str, password: String) -> Result<u64, ServeError> {
        let state = self.reader().auth();
        if !state.enabled() {
            return Err(EtcdError::AuthNotEnabled.into());
        }
        let user = state.user(name);
        if user.is_some_and(|user| user.options.is_some_and(|options| options.no_password)) {
            return Err(ServeError::Unknown(NO_PASSWORD_USER));
        }
        match self.auth().passwords.verify(password, user.map(hash_of)).await? {
            true => Ok(state.revision()),
            false => Err(EtcdError::AuthFailed.into()),
        }
    }

    /// Creates a simple token and replicates it to all members through the Raft log.
    async fn assign_simple_token(&self, name: &str) -> Result<String, ServeError> {
        let request = InternalAuthenticateRequest {
            name: name.to_owned(),
            password: String::new(),
            simple_token: SimpleTokens::random_prefix(),
        };
        let request = command::Request::Authenticate(request);
        let applied = self.propose_fenced(request, 0).await?;
        match applied.response {
            Response::Auth(AuthEffect::Token { token, .. }) => Ok(token),
            _ => Err(ServeError::Unknown("the response does not match the request")),
        }
    }
}

fn hash_of(user: &User) -> String {
    String::from_utf8_lossy(&user.password).into_owned()
}
