//! The client's auth token, which is obtained with the password, if there is one, and renewed when
//! it expires.
//!
//! Invariant: a password never appears in a message, an error or debug output.

use std::sync::{Arc, PoisonError, RwLock};

use http::HeaderValue;
use proto::etcdserverpb::AuthenticateRequest;
use proto::status::EtcdError;
use services::etcdserverpb::auth_client::AuthClient;
use tonic::Status;
use tonic::transport::Channel;

use crate::ToolError;
use crate::catalogue::Id;
use crate::error::is_error;

/// The credentials with which the client authenticates when it opens a channel.
#[derive(Clone, Default)]
pub(crate) enum Login {
    /// No credentials.
    #[default]
    Anonymous,
    /// A user with a password.
    Password { user: String, password: String },
    /// An existing token, such as a JWT.
    Token(String),
}

impl std::fmt::Debug for Login {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(match self {
            Self::Anonymous => "Anonymous",
            Self::Password { .. } => "Password",
            Self::Token(_) => "Token",
        })
    }
}

/// The auth token that is sent with each request. All clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    login: Arc<Login>,
    token: Arc<RwLock<Option<HeaderValue>>>,
}

impl Credentials {
    /// Logs in on this channel.
    ///
    /// Compat: as in etcd's client, a password is ignored if authentication is disabled.
    ///
    /// *Errors*: the server's authentication error.
    pub(crate) async fn log_in(login: &Login, channel: &Channel) -> Result<Self, ToolError> {
        let credentials = Self { login: Arc::new(login.clone()), token: Arc::default() };
        match login {
            Login::Anonymous => {}
            Login::Token(token) => credentials.store_token(token)?,
            Login::Password { .. } => credentials.renew(channel).await?,
        }
        Ok(credentials)
    }

    /// Returns whether there is a password with which to log in again.
    pub(crate) fn can_renew(&self) -> bool {
        matches!(*self.login, Login::Password { .. })
    }

    /// Logs in again to get a new token. Does nothing if there is no password.
    pub(crate) async fn renew(&self, channel: &Channel) -> Result<(), ToolError> {
        let Login::Password { user, password } = &*self.login else { return Ok(()) };
        let request = AuthenticateRequest { name: user.clone(), password: password.clone() };
        match AuthClient::new(channel.clone()).authenticate(request).await {
            Ok(response) => self.store_token(&response.into_inner().token),
            Err(status) if is_error(&status, EtcdError::AuthNotEnabled) => Ok(()),
            Err(status) => Err(status.into()),
        }
    }

    fn store_token(&self, token: &str) -> Result<(), ToolError> {
        let mut token = HeaderValue::try_from(token)
            .map_err(|_| ToolError::new(Id::NoUser, "the token is not a valid header value"))?;
        token.set_sensitive(true);
        *self.token.write().unwrap_or_else(PoisonError::into_inner) = Some(token);
        Ok(())
    }

    /// Adds the token to a request's headers.
    pub(crate) fn add_to_headers(&self, headers: &mut http::HeaderMap) {
        if let Some(token) = &*self.token.read().unwrap_or_else(PoisonError::into_inner) {
            headers.insert(proto::metadata::TOKEN, token.clone());
        }
    }
}

/// Returns whether a new token may fix the error: the old token has expired, the users have changed
/// since it was issued, or authentication was enabled after the login.
///
/// *Source*: etcd's client (`retry_interceptor.go`).
pub(crate) fn is_stale_token(status: &Status) -> bool {
    // The reason for a cancelled watch has the form of Go's gRPC errors.
    let message = status.message().split_once(" desc = ").map_or(status.message(), |it| it.1);
    matches!(
        EtcdError::from_message(message),
        Some(EtcdError::InvalidAuthToken | EtcdError::AuthOldRevision | EtcdError::UserEmpty)
    )
}

#[cfg(test)]
mod tests {
    use super::{Credentials, Login, is_stale_token};
    use tonic::Status;

    #[test]
    fn only_token_errors_are_classified_as_stale() {
        let cases = [
            ("etcdserver: invalid auth token", true),
            ("etcdserver: revision of auth store is old", true),
            ("etcdserver: user name is empty", true),
            ("rpc error: code = Unauthenticated desc = etcdserver: invalid auth token", true),
            ("a call to the source failed: etcdserver: invalid auth token", false),
            ("etcdserver: permission denied", false),
            ("etcdserver: authentication failed, invalid user ID or password", false),
        ];
        for (text, stale) in cases {
            assert_eq!(is_stale_token(&Status::unknown(text)), stale, "{text}");
        }
    }

    #[test]
    fn debug_output_hides_the_password_and_token() {
        let login = Login::Password { user: "u".to_owned(), password: "secret".to_owned() };
        let credentials = Credentials { login: login.into(), ..Credentials::default() };
        credentials.store_token("very.secret").expect("a token");
        assert!(!format!("{credentials:?}").contains("secret"), "{credentials:?}");
        let mut headers = http::HeaderMap::new();
        credentials.add_to_headers(&mut headers);
        assert_eq!(headers["token"], "very.secret");
    }
}
