//! Continue tokens, which mark the position at which a paginated list resumes.
//!
//! *Source*: Kubernetes' `metadata.continue` is the base64url encoding of
//! `{"v":"meta.k8s.io/v1","rv":N,"start":"name\u0000"}`, where `start` is relative to the listed
//! prefix and a revision of −1 means the latest revision.
//!
//! Invariant: no token, even a forged one, gives access to keys outside the listed prefix.
//!
//! Must not know: the listed resource.

use api_base::status::quoted;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use super::CacheError;
use crate::storage::Revision;

const VERSION: &str = "meta.k8s.io/v1";

/// The position at which a paginated list resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContinueToken {
    /// The revision of the list. `None` means the latest revision.
    pub(super) revision: Option<Revision>,
    /// The first key of the next page, relative to the listed prefix.
    pub(super) start: String,
}

#[derive(Serialize)]
struct EncodedToken<'a> {
    v: &'a str,
    rv: i64,
    start: &'a str,
}

#[derive(Deserialize)]
struct DecodedToken {
    #[serde(default)]
    v: String,
    #[serde(default)]
    rv: i64,
    #[serde(default)]
    start: String,
}

/// The reason why a continue token is invalid. Compat: the messages are kube-apiserver's.
#[derive(Debug, thiserror::Error)]
enum ContinueTokenError {
    #[error(transparent)]
    Base64(#[from] values::base64::Base64Error),
    #[error("unexpected end of JSON input")]
    Truncated,
    #[error("invalid character '{}' looking for beginning of value", escape(.0))]
    NotAnObject(char),
    #[error(transparent)]
    Json(serde_json::Error),
    #[error("server does not recognize this encoded version {0}")]
    Version(String),
    #[error("incorrect encoded start resourceVersion (version {VERSION})")]
    NoRevision,
    #[error("encoded start key empty (version {VERSION})")]
    NoStart,
    /// Holds a start key that could escape the listed prefix.
    #[error("{0}")]
    UncleanStart(String),
}

impl ContinueToken {
    /// Creates a token that resumes the list after `key`.
    pub(super) fn after(key: &str, revision: Revision) -> Self {
        ContinueToken { revision: Some(revision), start: format!("{key}\0") }
    }

    pub(super) fn encode(&self) -> String {
        let rv = self.revision.map_or(-1, Revision::signed);
        let token = EncodedToken { v: VERSION, rv, start: &self.start };
        URL_SAFE_NO_PAD.encode(serde_json::to_string(&token).expect("strings and a number"))
    }

    /// Decodes a token.
    ///
    /// *Errors*: 400 with kube-apiserver's message.
    pub(super) fn decode(text: &str) -> Result<Self, CacheError> {
        Self::read(text).map_err(|reason| {
            let prefix = "invalid continue token: continue key is not valid";
            CacheError::BadRequest(format!("{prefix}: {reason}"))
        })
    }

    fn read(text: &str) -> Result<Self, ContinueTokenError> {
        let json = values::base64::decode_raw_url(text)?;
        let token: DecodedToken =
            serde_json::from_slice(&json).map_err(|error| json_error(&json, error))?;
        if token.v != VERSION {
            return Err(ContinueTokenError::Version(token.v));
        }
        if token.rv == 0 {
            return Err(ContinueTokenError::NoRevision);
        }
        if token.start.is_empty() {
            return Err(ContinueTokenError::NoStart);
        }
        let start = token.start.strip_prefix('/').unwrap_or(&token.start).to_owned();
        // Compat: reject any key that Go's `path.Clean` would change, because such a key could
        // escape the prefix.
        if start.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err(ContinueTokenError::UncleanStart(token.start));
        }
        let revision = (token.rv > 0).then(|| Revision::from_signed(token.rv));
        Ok(ContinueToken { revision, start })
    }
}

/// Escapes a character as Go does, without the quotes.
fn escape(letter: &char) -> String {
    quoted(letter.encode_utf8(&mut [0; 4])).trim_matches('"').to_owned()
}

/// Returns the error for invalid JSON. Compat: its message matches Go's in the common cases.
fn json_error(json: &[u8], error: serde_json::Error) -> ContinueTokenError {
    if error.is_eof() {
        return ContinueTokenError::Truncated;
    }
    match json.iter().find(|byte| !byte.is_ascii_whitespace()) {
        Some(byte) if *byte != b'{' => ContinueTokenError::NotAnObject(char::from(*byte)),
        _ => ContinueTokenError::Json(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_error(json: &str) -> String {
        ContinueToken::decode(&URL_SAFE_NO_PAD.encode(json)).expect_err("rejected").to_string()
    }

    #[test]
    fn token_uses_the_kubernetes_format_and_round_trips() {
        let token = ContinueToken::after("default/web", Revision(7));
        let text = token.encode();
        let json = URL_SAFE_NO_PAD.decode(&text).expect("base64");
        let wanted = r#"{"v":"meta.k8s.io/v1","rv":7,"start":"default/web\u0000"}"#;
        assert_eq!(String::from_utf8(json).expect("text"), wanted);
        assert_eq!(ContinueToken::decode(&text), Ok(token));
        let newest = ContinueToken { revision: None, start: "a".to_owned() };
        assert_eq!(ContinueToken::decode(&newest.encode()), Ok(newest));
    }

    #[test]
    fn malformed_and_path_escaping_tokens_are_rejected() {
        let head = "invalid continue token: continue key is not valid";
        let cases = [
            (
                r#"{"v":"meta.k8s.io/v1","rv":0,"start":"a"}"#,
                ": incorrect encoded start resourceVersion (version meta.k8s.io/v1)",
            ),
            (
                r#"{"v":"meta.k8s.io/v1","rv":1,"start":""}"#,
                ": encoded start key empty (version meta.k8s.io/v1)",
            ),
            (
                r#"{"v":"v2","rv":1,"start":"a"}"#,
                ": server does not recognize this encoded version v2",
            ),
            (r#"{"v":"meta.k8s.io/v1","rv":1,"start":"../secrets/x"}"#, ": ../secrets/x"),
            (r#"{"v":"meta.k8s.io/v1","rv":1,"start":"a//b"}"#, ": a//b"),
            (r#"{"v":"meta.k8s.io/v1","rv":1,"start":"a/"}"#, ": a/"),
            (r#"{"v":"meta.k8s.io/v1","rv":1"#, ": unexpected end of JSON input"),
            ("hello", ": invalid character 'h' looking for beginning of value"),
        ];
        for (json, tail) in cases {
            assert_eq!(decode_error(json), format!("{head}{tail}"), "{json}");
        }
        let message = ContinueToken::decode("nonsense").expect_err("rejected").to_string();
        assert_eq!(
            message,
            format!("{head}: invalid character '\\u009e' looking for beginning of value")
        );
        let cases = [
            ("a*b", "illegal base64 data at input byte 1"),
            ("x", "illegal base64 data at input byte 0"),
            ("e30=", "illegal base64 data at input byte 3"),
            ("forged", "invalid character '~' looking for beginning of value"),
        ];
        for (text, reason) in cases {
            let message = ContinueToken::decode(text).expect_err("rejected").to_string();
            assert_eq!(message, format!("{head}: {reason}"), "{text}");
        }
    }
}
