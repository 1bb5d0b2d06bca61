//! Authenticates requests by proxy headers, client certificate or bearer token. A request without a
//! credential is anonymous.
//!
//! Invariant: an invalid or unreadable credential is rejected, even if anonymous access is enabled.
//! Compat: the authenticators run in the same order as in kube-apiserver.
//!
//! Must not know: token types that are backed by API objects. Each such type implements
//! [`TokenCheck`].

use std::sync::Arc;

use async_trait::async_trait;
use http::HeaderMap;
use rustls::pki_types::UnixTime;

use super::client_certificate::{ClientCaFiles, ClientCertificates};
use super::front_proxy::RequestHeaders;
use super::headers;
use super::tokens::Tokens;
use super::user::User;

/// The error for an invalid credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BadCredential;

/// The reason why a [`TokenCheck`] rejects a token. Each type of token has its own errors.
pub type TokenRejection = Box<dyn std::error::Error + Send + Sync>;

/// A bearer token does not authenticate a user. Compat: a TokenReview shows these messages.
#[derive(Debug, thiserror::Error)]
pub enum InvalidToken {
    /// No authenticator knows the token.
    #[error("invalid bearer token")]
    Unknown,
    /// An authenticator knows the type of the token, and rejects this one.
    #[error("[invalid bearer token, {0}]")]
    Rejected(TokenRejection),
}

/// The user that a token belongs to, and the requested audiences for which the token is valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenOwner {
    /// The authenticated user.
    pub user: User,
    /// The requested audiences that the token is valid for.
    pub audiences: Vec<String>,
    /// Set if the token is of a kind that operators want to retire.
    pub annotation: Option<TokenAnnotation>,
}

/// The key and the value of an audit annotation about a token.
pub type TokenAnnotation = (&'static str, String);

/// An authenticator for one type of bearer token.
#[async_trait]
pub trait TokenCheck: std::fmt::Debug + Send + Sync {
    /// Returns the token's owner if the token is valid for one of the audiences. Returns `None` for
    /// a token of another type.
    ///
    /// *Errors*: the reason why a token of this type is invalid.
    async fn owner(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenRejection>;
}

/// Authenticates requests.
#[derive(Debug)]
pub struct Authenticator {
    tokens: Tokens,
    checks: Vec<Arc<dyn TokenCheck>>,
    /// The audiences that this server accepts.
    audiences: Vec<String>,
    /// Whether requests without a credential are accepted as anonymous.
    anonymous: bool,
    /// The only paths on which anonymous requests are accepted. Empty for all paths.
    anonymous_paths: Vec<String>,
    client_cas: ClientCaFiles,
    request_headers: Option<RequestHeaders>,
}

impl Authenticator {
    /// Creates an authenticator that accepts the static `tokens` and certificates signed by
    /// `client_cas`. If `request_headers` is set, front proxies may also identify users.
    pub fn new(
        tokens: Tokens,
        client_cas: ClientCaFiles,
        request_headers: Option<RequestHeaders>,
        anonymous: bool,
    ) -> Self {
        Authenticator {
            tokens,
            checks: Vec::new(),
            audiences: Vec::new(),
            anonymous,
            anonymous_paths: Vec::new(),
            client_cas,
            request_headers,
        }
    }

    /// Sets whether anonymous requests are accepted, and on which paths. An empty list stands for
    /// all paths.
    pub fn with_anonymous(self, anonymous: bool, anonymous_paths: Vec<String>) -> Self {
        Authenticator { anonymous, anonymous_paths, ..self }
    }

    fn accepts_anonymous(&self, path: &str) -> bool {
        let paths = &self.anonymous_paths;
        self.anonymous && (paths.is_empty() || paths.iter().any(|allowed| allowed == path))
    }

    /// Returns the configuration of the headers in which front proxies identify users.
    pub fn request_headers(&self) -> Option<&RequestHeaders> {
        self.request_headers.as_ref()
    }

    /// Adds authenticators for more token types. `audiences` are the audiences that identify this
    /// server in those tokens.
    pub fn with_checks(self, checks: Vec<Arc<dyn TokenCheck>>, audiences: Vec<String>) -> Self {
        Authenticator { checks, audiences, ..self }
    }

    /// Authenticates a request. Returns its user, and the audit annotation about its token.
    ///
    /// *Errors*: all credentials of the request are invalid, or a required credential is missing.
    pub async fn user(
        &self,
        certificates: &ClientCertificates,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<(User, Option<TokenAnnotation>), BadCredential> {
        let verdict = certificates.verify(self.client_cas.current(), UnixTime::now());
        let mut is_invalid = verdict.user.is_err();
        if let (Some(proxy), Some(names)) = (&verdict.proxy_name, &self.request_headers)
            && !(verdict.is_ambiguous && names.allowed_names.is_empty())
        {
            if !names.allowed_names.is_empty() && !names.allowed_names.contains(proxy) {
                is_invalid = true;
            } else if let Some(user) = names.user(headers).map_err(|_| BadCredential)? {
                return Ok((user, None));
            }
        }
        if let Ok(Some(user)) = &verdict.user {
            return Ok((user.clone(), None));
        }
        let authorization = headers::first(headers, "authorization").map_err(|_| BadCredential)?;
        match bearer_token(authorization) {
            Some(token) => match self.token(token, &[]).await {
                Ok(owner) => Ok((owner.user, owner.annotation)),
                Err(fault) => {
                    tracing::debug!(fault = fault.to_string(), "rejected a bearer token");
                    Err(BadCredential)
                }
            },
            None if is_invalid || !self.accepts_anonymous(path) => Err(BadCredential),
            None => Ok((User::anonymous(), None)),
        }
    }

    /// Authenticates a token for one of the audiences. An empty list stands for this server's own
    /// audiences.
    ///
    /// *Errors*: the reason why the token is invalid, worded as in Kubernetes.
    pub async fn token(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<TokenOwner, InvalidToken> {
        let audiences = if audiences.is_empty() { &self.audiences } else { audiences };
        let known = audiences.iter().filter(|audience| self.audiences.contains(audience));
        let accepted: Vec<String> = known.cloned().collect();
        if let Some(user) = self.tokens.user(token)
            && (!accepted.is_empty() || audiences.is_empty())
        {
            let user = user.clone().authenticated();
            return Ok(TokenOwner { user, audiences: accepted, annotation: None });
        }
        let mut invalid = InvalidToken::Unknown;
        for check in &self.checks {
            match check.owner(token, audiences).await {
                Ok(Some(owner)) => {
                    return Ok(TokenOwner { user: owner.user.authenticated(), ..owner });
                }
                Ok(None) => {}
                Err(rejection) => invalid = InvalidToken::Rejected(rejection),
            }
        }
        Err(invalid)
    }
}

/// Extracts the bearer token from an `Authorization` header. Compat: the token ends at the next
/// space, and two spaces after the scheme mean that there is no token.
fn bearer_token(authorization: &str) -> Option<&str> {
    let mut parts = authorization.trim().split(' ');
    parts.next().filter(|scheme| scheme.eq_ignore_ascii_case("bearer"))?;
    parts.next().filter(|token| !token.is_empty())
}
