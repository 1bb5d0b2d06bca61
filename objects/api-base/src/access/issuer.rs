//! The issuer of service account tokens: its names, keys, audiences and token lifetime.
//!
//! Invariant: new tokens carry the first issuer name, but all names are accepted, so that the
//! issuer can be renamed. Likewise, one key signs and several keys may verify. The keys follow
//! their files, and nothing that is derived from them is cached. Must not know: the claims of a
//! token.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use credentials::reload::{FileError, FileReader, Reloading};
use credentials::{KeyError, PublicKey, SigningKey, Token, TokenError, TokenVerifier};
use schema::Value;
use serde_json::json;

/// The default issuer name, which is the URL at which pods reach this server.
const DEFAULT_ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The options for signing and verifying service account tokens.
#[derive(Debug, Clone)]
pub struct TokenOptions {
    /// The issuer names. New tokens carry the first name, and all names are accepted. An empty list
    /// selects the default issuer.
    pub issuers: Vec<String>,
    /// The audiences that this server accepts. An empty list selects the issuer names.
    pub audiences: Vec<String>,
    /// The path of the signing key. `None` selects a generated key that is stored with the
    /// certificates.
    pub signing_key: Option<PathBuf>,
    /// The paths of the verification keys. An empty list selects the public half of the signing
    /// key.
    pub keys: Vec<PathBuf>,
    /// The URL at which other parties can fetch the public keys. `None` selects this server's own
    /// JWKS endpoint.
    pub keys_url: Option<String>,
    /// Whether legacy tokens are compared with the Secret in which they are stored.
    pub lookup: bool,
    /// Whether the one-hour tokens of pods are extended to a year. Such a token is valid only while
    /// its pod exists.
    pub extend: bool,
    /// The maximum lifetime of a token, in seconds.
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

/// The error for a key file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read.
    #[error("cannot read the key file {path}: {source}")]
    Unreadable {
        /// The path of the file.
        path: String,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The file contains no key of the required type.
    #[error("error reading key file {path}: {source}")]
    Content {
        /// The path of the file.
        path: String,
        /// The error from parsing the key.
        source: KeyError,
    },
    /// The server would reject the tokens that a new signing key signs.
    #[error("the new signing key is not among the keys of --service-account-key-file")]
    Unverifiable,
}

/// The issuer that signs and verifies service account tokens.
#[derive(Debug)]
pub struct Issuer {
    options: TokenOptions,
    keys: Arc<Reloading<IssuerKeys>>,
}

impl Issuer {
    /// Loads the keys. `own_key` is the file of the signing key if the options name none.
    ///
    /// *Errors*: a file cannot be read or contains no key.
    pub fn open(mut options: TokenOptions, own_key: &Path) -> Result<Self, KeyFileError> {
        if options.issuers.is_empty() {
            options.issuers.push(DEFAULT_ISSUER.to_owned());
        }
        if options.audiences.is_empty() {
            options.audiences.clone_from(&options.issuers);
        }
        let (files, own_key) = (options.clone(), own_key.to_owned());
        let keys = Reloading::new(move |reader| IssuerKeys::load(reader, &files, &own_key))?;
        Ok(Issuer { options, keys })
    }

    /// Returns the issuer name for new tokens.
    pub fn name(&self) -> &str {
        self.options.issuers.first().map_or(DEFAULT_ISSUER, String::as_str)
    }

    /// Returns whether `name` is one of the accepted issuer names.
    pub fn accepts_issuer(&self, name: &str) -> bool {
        self.options.issuers.iter().any(|one| one == name)
    }

    /// Returns the audiences that this server accepts.
    pub fn audiences(&self) -> &[String] {
        &self.options.audiences
    }

    /// Returns the options for signing and verifying tokens.
    pub fn options(&self) -> &TokenOptions {
        &self.options
    }

    /// Signs the claims and returns the token. *Errors*: the system's random number generator
    /// failed.
    pub fn sign(&self, claims: &Value) -> Result<String, rustls::Error> {
        credentials::token::sign(&self.keys.current().signing, claims)
    }

    /// Verifies a token's signature against the issuer's keys and returns the token's claims.
    pub fn verify<'a>(&self, token: &'a Token<'_>) -> Result<&'a Value, TokenError> {
        self.keys.current().verifying.verify(token)
    }

    /// Returns the OpenID discovery document, or `None` unless the issuer is an HTTPS URL without a
    /// query or fragment.
    pub fn configuration(&self, address: &str) -> Option<Value> {
        let url = url::Url::parse(self.name()).ok()?;
        if url.scheme() != "https" || url.query().is_some() || url.fragment().is_some() {
            return None;
        }
        let own = || format!("https://{address}/openid/v1/jwks");
        let keys = self.keys.current();
        let mut algorithms: Vec<&str> =
            keys.verifying.keys().iter().map(PublicKey::algorithm).collect();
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

    /// Returns the verification keys as a JSON Web Key Set.
    pub fn key_set(&self) -> Value {
        let keys = self.keys.current();
        json!({"keys": keys.verifying.keys().iter().map(PublicKey::to_jwk).collect::<Vec<_>>()})
    }
}

/// The keys of an issuer, as they were last loaded.
struct IssuerKeys {
    signing: SigningKey,
    verifying: TokenVerifier,
}

impl IssuerKeys {
    /// Reads the keys. A new signing key waits until its tokens would be accepted, but the removal
    /// of a verification key never waits for the signing key.
    fn load(
        reader: &mut FileReader,
        options: &TokenOptions,
        own_key: &Path,
    ) -> Result<Self, KeyFileError> {
        let path = options.signing_key.as_deref().unwrap_or(own_key);
        // A file that has become unusable keeps its keys, and does not block the other files.
        for file in options.keys.iter().filter(|file| *file != path) {
            reader.check_change(file, |it| read_key_file(it, file, PublicKey::read_all).map(drop));
        }
        reader.check_change(path, |reader| {
            let Self { signing, verifying } = Self::read(reader, options, path)?;
            let is_verifiable =
                verifying.keys().iter().any(|key| key.id() == signing.public().id());
            if is_verifiable { Ok(()) } else { Err(KeyFileError::Unverifiable) }
        });
        Self::read(reader, options, path)
    }

    fn read(
        reader: &mut FileReader,
        options: &TokenOptions,
        signing_key: &Path,
    ) -> Result<Self, KeyFileError> {
        let signing = read_key_file(reader, signing_key, SigningKey::from_pem)?;
        let mut verifying = Vec::new();
        for path in &options.keys {
            verifying.extend(read_key_file(reader, path, PublicKey::read_all)?);
        }
        // Compat: if both a signing key and verification keys are configured, only the configured
        // verification keys are accepted.
        if options.keys.is_empty() || options.signing_key.is_none() {
            verifying.push(signing.public().clone());
        }
        Ok(IssuerKeys { signing, verifying: TokenVerifier::new(verifying) })
    }
}

fn read_key_file<T>(
    reader: &mut FileReader,
    path: &Path,
    parse: fn(&str) -> Result<T, KeyError>,
) -> Result<T, KeyFileError> {
    let (text, path) = (reader.read_text(path), path.display().to_string());
    match text {
        Ok(text) => parse(&text).map_err(|source| KeyFileError::Content { path, source }),
        Err(FileError::Read(_, source)) => Err(KeyFileError::Unreadable { path, source }),
        Err(other) => Err(KeyFileError::Unreadable { path, source: std::io::Error::other(other) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> String {
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem()
    }

    #[test]
    fn signing_key_is_not_trusted_implicitly_if_both_key_flags_are_set() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = |name: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, key()).expect("written");
            path
        };
        let (signing, other) = (file("signing"), file("other"));
        let own = file("own");
        let count = |signing_key: Option<&PathBuf>, keys: &[&PathBuf]| {
            let options = TokenOptions {
                signing_key: signing_key.cloned(),
                keys: keys.iter().map(|path| (*path).clone()).collect(),
                ..TokenOptions::default()
            };
            Issuer::open(options, &own).expect("keys").keys.current().verifying.keys().len()
        };
        assert_eq!(count(None, &[]), 1);
        assert_eq!(count(Some(&signing), &[]), 1);
        assert_eq!(count(Some(&signing), &[&other]), 1);
        assert_eq!(count(Some(&signing), &[&other, &signing]), 2);
        assert_eq!(count(None, &[&other]), 2);
    }

    #[test]
    fn only_an_https_issuer_has_a_discovery_document() {
        let own = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&own, key()).expect("written");
        let page = |name: &str| {
            let options =
                TokenOptions { issuers: vec![name.to_owned()], ..TokenOptions::default() };
            let issuer = Issuer::open(options, own.path()).expect("keys");
            issuer.configuration("a:6443").map(|page| page["jwks_uri"].clone())
        };
        assert_eq!(page("https://b/c"), Some(json!("https://a:6443/openid/v1/jwks")));
        for name in ["http://b", "https://b?c", "https://b#c", "kubernetes/serviceaccount"] {
            assert_eq!(page(name), None, "{name}");
        }
    }

    #[test]
    fn missing_or_invalid_key_file_is_reported() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("none");
        let open = || {
            let options =
                TokenOptions { signing_key: Some(path.clone()), ..TokenOptions::default() };
            Issuer::open(options, Path::new("unused")).expect_err("no key").to_string()
        };
        assert!(open().contains("cannot read the key file"), "{}", open());
        std::fs::write(&path, "x").expect("written");
        assert!(open().ends_with("valid RSA or ECDSA private key"), "{}", open());
    }

    #[tokio::test]
    async fn keys_follow_their_files_and_a_new_signing_key_waits_until_it_is_verifiable() {
        let folder = tempfile::tempdir().expect("a folder");
        let (signing, verifying) = (folder.path().join("key"), folder.path().join("pub"));
        let write = |path: &Path, text: &str| std::fs::write(path, text).expect("written");
        let all = [key(), key(), key()];
        let [old, new, other] = all.each_ref().map(String::as_str);
        write(&signing, old);
        write(&verifying, old);
        let (signing_key, keys) = (Some(signing.clone()), vec![verifying.clone()]);
        let options = TokenOptions { signing_key, keys, ..TokenOptions::default() };
        let issuer = Issuer::open(options, Path::new("unused")).expect("keys");
        let publish = async |keys: &[&str]| {
            write(&verifying, &keys.concat());
            let keys = PublicKey::read_all(&keys.concat()).expect("keys");
            let wanted = json!({"keys": Vec::from_iter(keys.iter().map(PublicKey::to_jwk))});
            let began = std::time::Instant::now();
            let mut pulse = tokio::time::interval(std::time::Duration::from_millis(50));
            while issuer.key_set() != wanted {
                assert!(began.elapsed().as_secs() < 30, "the key set does not follow its file");
                pulse.tick().await;
            }
        };
        let sign = || issuer.sign(&json!({})).expect("signed");
        let accepts = |token: &str| issuer.verify(&Token::read(token).expect("a token")).is_ok();
        let old_token = sign();

        write(&signing, &new[..100]);
        publish(&[old, other]).await;
        write(&signing, new);
        publish(&[old]).await;
        assert!(accepts(&sign()), "the old key still signs");
        publish(&[old, new]).await;
        let new_token = sign();
        assert!(accepts(&old_token) && accepts(&new_token));
        publish(&[new]).await;
        assert!(!accepts(&old_token) && accepts(&new_token));
    }

    #[tokio::test]
    async fn a_missing_key_file_does_not_stop_the_other_files_from_reloading() {
        let folder = tempfile::tempdir().expect("a folder");
        let [own, deleted, changed] = ["own", "deleted", "changed"].map(|name| {
            let path = folder.path().join(name);
            std::fs::write(&path, key()).expect("written");
            path
        });
        let keys = vec![deleted.clone(), changed.clone()];
        let options = TokenOptions { keys, ..TokenOptions::default() };
        let issuer = Issuer::open(options, &own).expect("keys");
        std::fs::remove_file(deleted).expect("removed");
        std::fs::write(changed, key() + &key()).expect("written");
        let began = std::time::Instant::now();
        let mut pulse = tokio::time::interval(std::time::Duration::from_millis(50));
        while issuer.keys.current().verifying.keys().len() != 4 {
            assert!(began.elapsed().as_secs() < 30, "the changed file is not reloaded");
            pulse.tick().await;
        }
    }
}
