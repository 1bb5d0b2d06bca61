//! Tokens, which identify a client after it has logged in with its password.
//!
//! Invariant: tokens are never logged. Must not know: passwords or permissions.

mod jwt;
mod keys;
mod simple;

use std::sync::Arc;

use crate::config::{AuthTokenError, AuthTokenOptions};

pub(crate) use jwt::JwtTokens;
pub(crate) use simple::SimpleTokens;

/// The token provider selected by `--auth-token`.
pub(crate) enum TokenKind {
    /// Random tokens that every member keeps in memory.
    Simple,
    /// Signed tokens, which members verify without storing them.
    Jwt(Box<JwtTokens>),
    /// Compat: with an empty `--auth-token`, password login is disabled and only certificates
    /// identify users.
    None,
}

impl TokenKind {
    /// Creates the token provider and loads the keys named in the options.
    ///
    /// *Errors*: etcd's messages, which never include a file's content.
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
    /// The auth revision at which the token was issued.
    pub(crate) auth_revision: u64,
}
