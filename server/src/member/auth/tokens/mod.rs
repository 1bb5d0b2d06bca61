//! Tokens, which identify a client after it has logged in with its password.
//!
//! Invariant: no token is written into a log line.
//! Must not know: passwords, and what users may do.

mod jwt;
mod keys;
mod simple;

use std::sync::Arc;

use crate::config::{AuthTokenError, AuthTokenOptions};

pub(crate) use jwt::JwtTokens;
pub(crate) use simple::SimpleTokens;

/// What `--auth-token` chose.
pub(crate) enum TokenKind {
    /// Random words that all members remember.
    Simple,
    /// Signed statements that no member remembers.
    Jwt(Box<JwtTokens>),
    /// Compat: an empty `--auth-token`: passwords are of no use, certificates are.
    None,
}

impl TokenKind {
    /// Reads the keys that the options name.
    ///
    /// *Errors*: etcd's texts, which name no file's content.
    pub(crate) fn open(options: &AuthTokenOptions) -> Result<Self, AuthTokenError> {
        Ok(match options {
            AuthTokenOptions::Simple => TokenKind::Simple,
            AuthTokenOptions::Jwt(options) => TokenKind::Jwt(Box::new(JwtTokens::open(options)?)),
            AuthTokenOptions::None => TokenKind::None,
        })
    }
}

/// The claims of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TokenClaims {
    pub(crate) username: Arc<str>,
    /// The auth revision at which the token was given.
    pub(crate) auth_revision: u64,
}
