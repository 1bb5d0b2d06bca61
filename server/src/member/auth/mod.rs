//! Authentication and authorization.
//!
//! The dispatcher stores a [`Caller`] (a token, a certificate's common name, or no credentials) in
//! the request's extensions. [`Member::authorize`] identifies the user and checks the call against
//! the user's permissions. Commands carry the user and the auth revision in their header, and are
//! checked again when they are applied.
//!
//! Invariants: access is denied by default. Every proposal and read takes a caller, so no path to
//! the data skips the check. Passwords and tokens are never logged. Must not know: which
//! permissions the state grants; that is `store::auth`.
//!
//! [`Member::authorize`]: crate::member::Member::authorize

mod audit;
mod authenticate;
mod authorize;
mod caller;
mod history;
mod passwords;
mod tokens;

use std::sync::Arc;

pub(crate) use audit::{AuthChange, log_failed_login};
pub(crate) use caller::Caller;
pub(crate) use history::{AuthCursor, AuthHistory};
pub(crate) use tokens::SimpleTokens;

use crate::config::{AuthTokenError, ServerConfig};
use passwords::Passwords;
use tokens::TokenKind;

/// The token provider and password hasher that a member uses to authenticate callers.
pub(crate) struct Auth {
    kind: TokenKind,
    passwords: Passwords,
}

impl Auth {
    /// Sets up authentication from the configuration. *Errors*: the JWT keys are unusable; the
    /// messages are etcd's.
    pub(crate) fn open(config: &ServerConfig) -> Result<Self, AuthTokenError> {
        let kind = TokenKind::open(&config.auth_token)?;
        Ok(Auth {
            kind,
            passwords: Passwords::new(config.bcrypt_cost, config.limits.concurrent_password_checks),
        })
    }
}

/// An authenticated caller, as a command's header records it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallerIdentity {
    /// The user name. Empty if the caller is anonymous or authentication is off.
    pub(crate) username: Arc<str>,
    /// The auth revision at which the user was authenticated, or 0 if there is no user.
    pub(crate) auth_revision: u64,
    /// The cluster that replays the call into this one, or 0.
    pub(crate) successor_id: u64,
}
