//! The cluster as an issuer of tokens: under which names, with which keys, for whom, for how long.
//!
//! Invariant: the first name signs, all of them are accepted, so that a cluster can be renamed; the
//! same holds for keys. Must not know: what a token claims.

use std::path::{Path, PathBuf};

use credentials::{KeyError, PublicKey, SigningKey, Token, TokenError};
use schema::Value;
use serde_json::json;

/// The issuer where nothing else is said: what pods call this server.
const DEFAULT_ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// How tokens of service accounts are signed and checked.
#[derive(Debug, Clone)]
pub struct TokenOptions {
    /// The names of the issuer: the first signs, all are accepted. None for the default one.
    pub issuers: Vec<String>,
    /// The audiences that this server accepts; empty means the issuer's names.
    pub audiences: Vec<String>,
    /// The key that signs; none for one of our own, kept with the certificates.
    pub signing_key: Option<PathBuf>,
    /// Files with the keys that verify; none for the one that signs.
    pub keys: Vec<PathBuf>,
    /// Where others find the keys; none for this server's own page.
    pub keys_url: Option<String>,
    /// Whether old tokens are compared with the secret that they stand in.
    pub lookup: bool,
    /// Whether the hourly tokens of pods are valid for a year, as long as their pods are there.
    pub extend: bool,
    /// The longest time that a token is valid, in seconds.
    pub seconds_max: Option<i64>,
}

impl Default for TokenOptions {
    fn default() -> Self {
        TokenOptions {
            issuers: Vec::new(),
            audiences: Vec::new(),
            signing_key: None,
            keys: Vec::new(),
            keys_url: None,
            lookup: true,
            extend: true,
            seconds_max: None,
        }
    }
}

/// A key file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// It cannot be read.
    #[error("cannot read the key file {path}: {source}")]
    Unreadable {
        /// Which.
        path: String,
        /// Why not.
        source: std::io::Error,
    },
    /// It holds no key that is wanted.
    #[error("error reading key file {path}: {source}")]
    Content {
        /// Which.
        path: String,
        /// What is wrong.
        source: KeyError,
    },
}

/// The issuer of tokens.
#[derive(Debug)]
pub struct Issuer {
    options: TokenOptions,
    signing: SigningKey,
    keys: Vec<PublicKey>,
}

impl Issuer {
    /// Reads the keys. `own_key` is what signs where no key is given.
    ///
    /// *Errors*: a file cannot be read, or holds no key.
    pub(crate) fn open(mut options: TokenOptions, own_key: &str) -> Result<Self, KeyFileError> {
        if options.issuers.is_empty() {
            options.issuers.push(DEFAULT_ISSUER.to_owned());
        }
        if options.audiences.is_empty() {
            options.audiences.clone_from(&options.issuers);
        }
        let wrong = |path: &Path, source| {
            let path = path.display().to_string();
            KeyFileError::Content { path, source }
        };
        let signing = match &options.signing_key {
            Some(path) => SigningKey::from_pem(&read(path)?).map_err(|error| wrong(path, error))?,
            None => SigningKey::from_pem(own_key)
                .map_err(|error| wrong(Path::new("of our own"), error))?,
        };
        let mut keys = Vec::new();
        for path in &options.keys {
            keys.extend(PublicKey::read_all(&read(path)?).map_err(|error| wrong(path, error))?);
        }
        // Compat: if both files are given, only the configured keys are accepted.
        if options.keys.is_empty() || options.signing_key.is_none() {
            keys.push(signing.public().clone());
        }
        Ok(Issuer { options, signing, keys })
    }

    /// The name in new tokens.
    pub(crate) fn name(&self) -> &str {
        self.options.issuers.first().map_or(DEFAULT_ISSUER, String::as_str)
    }

    /// Whether tokens of this issuer are ours.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.options.issuers.iter().any(|one| one == name)
    }

    /// The audiences that this server accepts.
    pub(crate) fn audiences(&self) -> &[String] {
        &self.options.audiences
    }

    /// How tokens are made and checked.
    pub(crate) fn options(&self) -> &TokenOptions {
        &self.options
    }

    /// Signs claims. *Errors*: the machine has no randomness.
    pub(crate) fn sign(&self, claims: &Value) -> Result<String, rustls::Error> {
        credentials::token::sign(&self.signing, claims)
    }

    /// The claims of a token that one of the keys signed.
    pub(crate) fn verified<'a>(&self, token: &'a Token<'_>) -> Result<&'a Value, TokenError> {
        token.verified(&self.keys)
    }

    /// The discovery document for the keys. `None` unless the issuer is an HTTPS URL without a
    /// query.
    pub(crate) fn configuration(&self, address: &str) -> Option<Value> {
        let url = url::Url::parse(self.name()).ok()?;
        if url.scheme() != "https" || url.query().is_some() || url.fragment().is_some() {
            return None;
        }
        let own = || format!("https://{address}/openid/v1/jwks");
        let mut algorithms: Vec<&str> = self.keys.iter().map(PublicKey::algorithm).collect();
        algorithms.sort_unstable();
        algorithms.dedup();
        Some(json!({
            "issuer": self.name(),
            "jwks_uri": self.options.keys_url.clone().unwrap_or_else(own),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": algorithms,
        }))
    }

    /// The keys that verify.
    pub(crate) fn key_set(&self) -> Value {
        json!({"keys": self.keys.iter().map(PublicKey::to_jwk).collect::<Vec<_>>()})
    }
}

fn read(path: &Path) -> Result<String, KeyFileError> {
    std::fs::read_to_string(path).map_err(|source| {
        let path = path.display().to_string();
        KeyFileError::Unreadable { path, source }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> String {
        rcgen::KeyPair::generate().expect("made").serialize_pem()
    }

    #[test]
    fn keys_of_files_count_alone_when_both_are_given() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, key()).expect("written");
            path
        };
        let (signing, other) = (file("signing"), file("other"));
        let own = key();
        let count = |signing_key: Option<&PathBuf>, keys: &[&PathBuf]| {
            let options = TokenOptions {
                signing_key: signing_key.cloned(),
                keys: keys.iter().map(|path| (*path).clone()).collect(),
                ..TokenOptions::default()
            };
            Issuer::open(options, &own).expect("keys").keys.len()
        };
        assert_eq!(count(None, &[]), 1);
        assert_eq!(count(Some(&signing), &[]), 1);
        assert_eq!(count(Some(&signing), &[&other]), 1);
        assert_eq!(count(Some(&signing), &[&other, &signing]), 2);
        assert_eq!(count(None, &[&other]), 2);
    }

    #[test]
    fn only_an_issuer_with_an_address_has_a_page() {
        let page = |name: &str| {
            let options =
                TokenOptions { issuers: vec![name.to_owned()], ..TokenOptions::default() };
            let issuer = Issuer::open(options, &key()).expect("keys");
            issuer.configuration("a:6443").map(|page| page["jwks_uri"].clone())
        };
        assert_eq!(page("https://b/c"), Some(json!("https://a:6443/openid/v1/jwks")));
        for name in ["http://b", "https://b?c", "https://b#c", "kubernetes/serviceaccount"] {
            assert_eq!(page(name), None, "{name}");
        }
    }

    #[test]
    fn a_file_without_a_key_is_named() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("none");
        let open = || {
            let options =
                TokenOptions { signing_key: Some(path.clone()), ..TokenOptions::default() };
            Issuer::open(options, &key()).expect_err("no key").to_string()
        };
        assert!(open().contains("cannot read the key file"), "{}", open());
        std::fs::write(&path, "x").expect("written");
        assert!(open().ends_with("valid RSA or ECDSA private key"), "{}", open());
    }
}
