//! The unverified credentials of a call. They are verified on use, because a token may expire or
//! become known while a stream is open.
//!
//! Must not know: tokens and users.

use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use proto::metadata;
use tonic::Request;

use super::CallerIdentity;
use crate::metrics::call_record::CallRecord;

/// Compat: etcd's gateway adds this header; its certificate does not identify the caller
/// (CVE-2018-16886).
const GATEWAY_HEADER: &str = "grpcgateway-accept";

/// The credentials of a call and its log record. Cloning is cheap and copies no bytes.
#[derive(Clone)]
pub(crate) struct Caller {
    credential: CallerCredential,
    record: Option<Arc<CallRecord>>,
    author: Option<Arc<str>>,
    successor_id: u64,
}

#[derive(Clone)]
pub(crate) enum CallerCredential {
    /// An internal call by this member itself.
    Member,
    /// No credentials were sent.
    Anonymous,
    /// An auth token, exactly as it was received.
    Token(HeaderValue),
    /// The common name of a verified certificate.
    CommonName(Arc<str>),
}

impl Caller {
    const fn new(credential: CallerCredential) -> Self {
        Self { credential, record: None, author: None, successor_id: 0 }
    }

    /// Adds the user on whose behalf the client claims to write. No permission depends on it.
    pub(crate) fn with_author<T>(self, request: &Request<T>) -> Self {
        let name = request.metadata().get_bin(metadata::AUTHOR).and_then(|it| it.to_bytes().ok());
        let author = name.map(|it| {
            String::from_utf8_lossy(&it[..it.len().min(metadata::AUTHOR_BYTES_MAX)]).into()
        });
        Self { author, ..self }
    }

    pub(crate) fn author(&self) -> &str {
        self.author.as_deref().unwrap_or_default()
    }

    /// Returns the client in whose turn the call is served: its connection, and the user for whom
    /// an API server writes. A member's own calls have 0. So does a replay, which must not overtake
    /// the requests of its earlier connections.
    pub(crate) fn client(&self) -> u64 {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let record = self.record().filter(|_| self.successor_id == 0);
        record.map_or(0, |record| hasher.hash_one((record.origin.remote, &self.author)))
    }

    /// Returns the cluster whose replay the client claims to send, or 0. This keeps a former
    /// primary from accepting writes by mistake, and grants no permission.
    pub(crate) fn successor_id(&self) -> u64 {
        self.successor_id
    }

    /// Returns the caller for the member's internal tasks, which is always authorized. Never use it
    /// for a client's request.
    pub(crate) const fn member() -> Self {
        Self::new(CallerCredential::Member)
    }

    /// Returns a caller without credentials, which is rejected wherever authentication is required.
    pub(crate) const fn anonymous() -> Self {
        Self::new(CallerCredential::Anonymous)
    }

    /// Extracts a client's credentials from its request headers. `common_name` comes from the
    /// client's verified certificate if `--client-cert-auth` is set. Compat: the `token` header
    /// takes precedence over `authorization`, and both over the certificate.
    pub(crate) fn from_headers(headers: &HeaderMap, common_name: Option<&Arc<str>>) -> Self {
        let token = headers.get(metadata::TOKEN).or_else(|| headers.get(metadata::AUTHORIZATION));
        let credential = match (token, common_name) {
            (Some(token), _) => CallerCredential::Token(token.clone()),
            (None, Some(name)) if !headers.contains_key(GATEWAY_HEADER) => {
                CallerCredential::CommonName(Arc::clone(name))
            }
            (None, _) => CallerCredential::Anonymous,
        };
        let successor = headers.get(metadata::SUCCESSOR).and_then(|it| it.to_str().ok());
        let successor_id = successor.and_then(|it| u64::from_str_radix(it, 16).ok()).unwrap_or(0);
        Self { successor_id, ..Self::new(credential) }
    }

    /// Returns the caller that the dispatcher stored in the request, or an anonymous caller if it
    /// stored none.
    pub(crate) fn from_request<T>(request: &Request<T>) -> Self {
        Self::from_extensions(request.extensions())
    }

    pub(crate) fn from_extensions(extensions: &http::Extensions) -> Self {
        let caller = extensions.get().cloned().unwrap_or(Self::anonymous());
        Self { record: extensions.get().cloned(), ..caller }
    }

    /// Returns the call's log record, or `None` for an internal call.
    pub(crate) fn record(&self) -> Option<&CallRecord> {
        self.record.as_deref()
    }

    /// Updates the call's log record, if it has one.
    pub(crate) fn update_record(&self, update: impl FnOnce(&CallRecord)) {
        if let Some(record) = self.record() {
            update(record);
        }
    }

    /// Returns the user name that owns this caller's watches. With authentication off no name is
    /// required, but a certificate's name is kept, so that the watch continues when authentication
    /// is enabled.
    pub(crate) fn owner(&self, identity: CallerIdentity) -> Arc<str> {
        match &self.credential {
            CallerCredential::CommonName(name) => Arc::clone(name),
            _ => identity.username,
        }
    }

    pub(crate) fn is_member(&self) -> bool {
        matches!(self.credential, CallerCredential::Member)
    }

    pub(super) fn credential(&self) -> &CallerCredential {
        &self.credential
    }
}

/// The debug output never includes a token.
impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.credential {
            CallerCredential::Member => f.write_str("the member"),
            CallerCredential::Anonymous => f.write_str("anonymous"),
            CallerCredential::Token(_) => f.write_str("a token"),
            CallerCredential::CommonName(name) => write!(f, "certificate of {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(headers: &[(&'static str, &'static str)], name: Option<&str>) -> String {
        let mut map = HeaderMap::new();
        for (key, value) in headers {
            map.insert(*key, HeaderValue::from_static(value));
        }
        let caller = Caller::from_headers(&map, name.map(Arc::from).as_ref());
        assert!(!format!("{caller:?}").contains("secret"), "{caller:?}");
        match caller.credential() {
            CallerCredential::Token(token) => format!("token {}", token.to_str().expect("ASCII")),
            _ => format!("{caller:?}"),
        }
    }

    #[test]
    fn a_token_wins_over_a_certificate() {
        assert_eq!(of(&[], None), "anonymous");
        assert_eq!(of(&[], Some("ann")), "certificate of ann");
        assert_eq!(of(&[("token", "secret1")], Some("ann")), "token secret1");
        assert_eq!(of(&[("authorization", "Bearer secret2")], None), "token Bearer secret2");
        assert_eq!(
            of(&[("authorization", "secret2"), ("token", "secret1")], None),
            "token secret1"
        );
    }

    #[test]
    fn gateway_certificate_does_not_identify_a_user() {
        assert_eq!(of(&[("grpcgateway-accept", "*/*")], Some("gateway")), "anonymous");
    }
}
