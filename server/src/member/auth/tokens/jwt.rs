//! Signed JWTs that carry the user name, the auth revision and the expiry time.
//!
//! Invariants: only the configured signing method is accepted, so a token cannot choose how it is
//! verified; a token without a user or a revision is invalid. Compat: the claims are etcd's. A JWT
//! cannot be revoked: it is valid until it expires, until the key is replaced, or until a change to
//! users makes its auth revision stale.

use std::sync::Arc;
use std::time::Duration;

use credentials::reload::Reloading;
use credentials::token::{self, Token};
use proto::status::EtcdError;
use serde::Deserialize;
use serde_json::json;

use super::TokenClaims;
use super::keys::JwtKeys;
use crate::clock::since_1970;
use crate::config::{AuthTokenError, JwtOptions};
use crate::member::error::ServeError;

/// Compat: etcd's error for signing a token when only a public key is configured.
const VERIFY_ONLY: &str = "auth: token signing attempted with verify-only key";

/// The claims of a received JWT. Compat: Go parses every JSON number as a float, and a missing
/// `exp` or `nbf` is not checked.
#[derive(Deserialize)]
struct ReceivedClaims {
    exp: Option<f64>,
    nbf: Option<f64>,
    revision: f64,
    username: String,
}

/// Signs and verifies JWTs.
pub(crate) struct JwtTokens {
    keys: Arc<Reloading<JwtKeys>>,
    ttl: Duration,
}

impl JwtTokens {
    /// Loads the key files named in the options, and reloads them when they change.
    ///
    /// *Errors*: a key is missing or invalid; the messages are etcd's.
    pub(crate) fn open(options: &JwtOptions) -> Result<Self, AuthTokenError> {
        let files = options.clone();
        let keys = Reloading::new(move |reader| JwtKeys::load(reader, &files))?;
        Ok(JwtTokens { keys, ttl: options.ttl })
    }

    /// Signs a token for a user at the given auth revision.
    pub(crate) fn sign(&self, username: &str, revision: u64) -> Result<String, ServeError> {
        let keys = self.keys.current();
        let key = keys.signing.as_ref().ok_or(ServeError::Unknown(VERIFY_ONLY))?;
        let exp = since_1970().saturating_add(self.ttl).as_secs();
        let claims = json!({"exp": exp, "revision": revision, "username": username});
        token::sign_with(key, &claims).map_err(|_| ServeError::Unknown("the token is not signed"))
    }

    /// Verifies a token and returns its claims if it is valid and has not expired.
    pub(crate) fn verify(&self, token: &str) -> Result<TokenClaims, EtcdError> {
        let now = since_1970().as_secs_f64().floor();
        let is_current = |claims: &ReceivedClaims| {
            claims.exp.is_none_or(|exp| now <= exp) && claims.nbf.is_none_or(|nbf| nbf <= now)
        };
        let keys = self.keys.current();
        let given = Token::read(token)
            .and_then(|it| ReceivedClaims::deserialize(it.verify_with(&keys.verifying)?).ok())
            .filter(is_current)
            .ok_or(EtcdError::InvalidAuthToken)?;
        // Truncate towards zero, as Go's conversion does. Compat: revision 0 means "no user". No
        // real revision is negative, so a negative value is treated as stale.
        let auth_revision = if given.revision < 0.0 { 1 } else { given.revision as u64 };
        Ok(TokenClaims { username: given.username.into(), auth_revision })
    }
}

#[cfg(test)]
mod tests {
    use credentials::reload::CHECK_INTERVAL;
    use credentials::token_keys::{Method, Signer};

    use super::*;

    // These keys were generated with OpenSSL for the tests only and protect nothing.
    const RSA: &str = include_str!("keys_for_tests/rsa.pem");
    const RSA_PKCS1: &str = include_str!("keys_for_tests/rsa_pkcs1.pem");
    const RSA_PUBLIC: &str = include_str!("keys_for_tests/rsa.pub.pem");
    const OTHER_PUBLIC: &str = include_str!("keys_for_tests/other.pub.pem");
    const EC: &str = include_str!("keys_for_tests/ec_sec1.pem");
    const EC_PUBLIC: &str = include_str!("keys_for_tests/ec.pub.pem");
    const EC_384: &str = include_str!("keys_for_tests/ec384_sec1.pem");
    const EC_521: &str = include_str!("keys_for_tests/ec521_sec1.pem");
    const ED: &str = include_str!("keys_for_tests/ed.pem");
    const ED_PUBLIC: &str = include_str!("keys_for_tests/ed.pub.pem");

    fn open(
        method: Method,
        public: Option<&str>,
        private: Option<&str>,
    ) -> Result<JwtTokens, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, content: Option<&str>| {
            content.map(|content| {
                let path = folder.path().join(name);
                std::fs::write(&path, content).expect("written");
                path
            })
        };
        let options = JwtOptions {
            method,
            public_key: write("public", public),
            private_key: write("private", private),
            ttl: Duration::from_secs(60),
        };
        JwtTokens::open(&options).map_err(|error| error.to_string())
    }

    #[test]
    fn each_jwt_method_accepts_its_own_tokens_and_rejects_other_methods() {
        use Method::*;
        let cases = [
            (HS256, "secret", None),
            (HS384, "secret", None),
            (HS512, "secret", None),
            (RS256, RSA, Some(RSA_PUBLIC)),
            (RS384, RSA_PKCS1, Some(RSA_PUBLIC)),
            (RS512, RSA, None),
            (PS256, RSA, Some(RSA_PUBLIC)),
            (PS384, RSA, None),
            (PS512, RSA_PKCS1, None),
            (ES256, EC, Some(EC_PUBLIC)),
            (ES384, EC_384, None),
            (ES512, EC_521, None),
            (EdDSA, ED, Some(ED_PUBLIC)),
        ];
        let signers = cases.map(|(method, private, public)| {
            let tokens = open(method, public, Some(private));
            tokens.unwrap_or_else(|error| panic!("{method:?}: {error}"))
        });
        for (at, signer) in signers.iter().enumerate() {
            let token = signer.sign("ann", 7).expect("signed");
            let expected = TokenClaims { username: "ann".into(), auth_revision: 7 };
            assert_eq!(signer.verify(&token), Ok(expected), "{:?}", cases[at].0);
            for (other, verifier) in signers.iter().enumerate().filter(|(other, _)| *other != at) {
                let result = verifier.verify(&token);
                let (by, of) = (cases[other].0, cases[at].0);
                assert_eq!(result, Err(EtcdError::InvalidAuthToken), "{by:?} took {of:?}");
            }
        }
    }

    #[test]
    fn a_public_key_alone_verifies_and_does_not_sign() {
        let signer = open(Method::RS256, None, Some(RSA)).expect("a key");
        let verifier = open(Method::RS256, Some(RSA_PUBLIC), None).expect("a key");
        let token = signer.sign("ann", 7).expect("signed");
        assert!(verifier.verify(&token).is_ok());
        assert_eq!(verifier.sign("ann", 7).map_err(|e| e.to_string()), Err(VERIFY_ONLY.to_owned()));
    }

    #[test]
    fn invalid_jwt_keys_are_rejected_with_etcd_messages() {
        let error = |method, public, private| open(method, public, private).err();
        let rs = Method::RS256;
        let missing = Some("auth: missing key data".to_owned());
        assert_eq!(error(rs, None, None), missing);
        assert_eq!(error(Method::HS256, Some("x"), None), missing);
        let mismatch = Some("auth: public and private keys don't match".to_owned());
        assert_eq!(error(rs, Some(OTHER_PUBLIC), Some(RSA)), mismatch);
        let no_rsa = "invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key";
        assert_eq!(error(rs, None, Some("no key")), Some(no_rsa.to_owned()));
        let no_ec = "key is not a valid ECDSA private key";
        assert_eq!(error(Method::ES256, None, Some(RSA)), Some(no_ec.to_owned()));
        let options = JwtOptions {
            method: rs,
            public_key: None,
            private_key: Some("/nowhere/at/all".into()),
            ttl: Duration::from_secs(60),
        };
        let missing = JwtTokens::open(&options).err();
        assert_eq!(missing, Some(AuthTokenError::Options));
    }

    #[test]
    fn expired_forged_and_unsigned_tokens_are_rejected() {
        let tokens = open(Method::HS256, None, Some("secret")).expect("a key");
        let make = |claims: serde_json::Value, method: Method, secret: &str| {
            let key = Signer::from_secret(method, secret.as_bytes()).expect("a method for secrets");
            token::sign_with(&key, &claims).expect("encodes")
        };
        let plain = || Method::HS256;
        let good = serde_json::json!({"username": "ann", "revision": 7, "exp": 9_999_999_999_u64});
        assert!(tokens.verify(&make(good.clone(), plain(), "secret")).is_ok());
        let expired = serde_json::json!({"username": "ann", "revision": 7, "exp": 1});
        let no_username = serde_json::json!({"revision": 7, "exp": 9_999_999_999_u64});
        let no_revision = serde_json::json!({"username": "ann", "exp": 9_999_999_999_u64});
        let unsigned = "eyJhbGciOiJub25lIn0.eyJ1c2VybmFtZSI6InJvb3QiLCJyZXZpc2lvbiI6N30.";
        for wrong in [
            make(expired, plain(), "secret"),
            make(json!({"username": "ann", "revision": 7, "exp": "never"}), plain(), "secret"),
            make(json!({"username": "ann", "revision": 7, "nbf": 1e10}), plain(), "secret"),
            make(no_username, plain(), "secret"),
            make(no_revision, plain(), "secret"),
            make(good.clone(), plain(), "guess"),
            make(good, Method::HS512, "secret"),
            unsigned.to_owned(),
            String::new(),
            "a.b.c".to_owned(),
        ] {
            assert_eq!(tokens.verify(&wrong), Err(EtcdError::InvalidAuthToken), "{wrong}");
        }
    }

    async fn wait_until(claim: &str, is_true: impl Fn() -> bool) {
        let began = std::time::Instant::now();
        let mut pulse = tokio::time::interval(CHECK_INTERVAL / 20);
        while !is_true() {
            assert!(began.elapsed() < 30 * CHECK_INTERVAL, "not in time: {claim}");
            pulse.tick().await;
        }
    }

    #[tokio::test]
    async fn a_new_pair_of_keys_is_loaded_and_an_emptied_file_is_ignored() {
        let folder = tempfile::tempdir().expect("a folder");
        let (public, private) = (folder.path().join("public"), folder.path().join("private"));
        let write =
            |path: &std::path::Path, text: &str| std::fs::write(path, text).expect("written");
        write(&public, EC_PUBLIC);
        write(&private, EC);
        let (public_key, private_key) = (Some(public.clone()), Some(private.clone()));
        let ttl = Duration::from_secs(600);
        let options = JwtOptions { method: Method::ES256, public_key, private_key, ttl };
        let tokens = JwtTokens::open(&options).expect("a pair");
        let old = tokens.sign("ann", 7).expect("signed");

        let first = tokens.keys.current();
        write(&private, "");
        write(&public, &format!("{EC_PUBLIC}\n"));
        wait_until("the files are read", || !Arc::ptr_eq(&first, &tokens.keys.current())).await;
        assert!(tokens.verify(&old).is_ok() && tokens.sign("ann", 7).is_ok());

        let new = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        write(&public, &new.public_key_pem());
        write(&private, &new.serialize_pem());
        wait_until("the old key is rejected", || tokens.verify(&old).is_err()).await;
        assert!(tokens.verify(&tokens.sign("ann", 7).expect("signed")).is_ok());
    }
}
