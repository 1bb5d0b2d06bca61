//! Authentication and authorization.
//!
//! The dispatch puts a [`Caller`] (a token, a certificate's name, or nothing) into the request's
//! extensions. [`Member::authorize`] finds the user behind it and checks the call against the
//! user's permissions. Commands carry the user and the auth revision in their header, and are
//! checked against the state again when they are applied.
//!
//! Invariants: default deny. Every proposal and read takes a caller, so no path to the data skips
//! the check. Passwords and tokens are never logged.
//! Must not know: what the state grants to whom; that is `store::auth`.
//!
//! [`Member::authorize`]: crate::member::Member::authorize

mod audit;
mod authenticate;
mod authorize;
mod caller;
mod passwords;
mod tokens;

use std::sync::Arc;

pub(crate) use audit::{AuthChange, log_failed_login};
pub(crate) use caller::Caller;
pub(crate) use tokens::SimpleTokens;

use crate::config::{AuthTokenError, ServerConfig};
use passwords::Passwords;
use tokens::TokenKind;

/// What a member needs to find users behind calls.
pub(crate) struct Auth {
    kind: TokenKind,
    passwords: Passwords,
}

impl Auth {
    /// As the flags say. *Errors*: keys that cannot be used, in etcd's words.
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
    /// Empty if the caller is anonymous or authentication is off.
    pub(crate) username: Arc<str>,
    /// The auth revision at which the user was known; 0 if there is no user.
    pub(crate) auth_revision: u64,
}
