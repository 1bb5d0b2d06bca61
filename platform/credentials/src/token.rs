//! Tokens: JSON Web Tokens in their compact form.
//!
//! Invariant: before the signature is verified, only the issuer claim is readable, to select the
//! keys. An unsigned token, or one whose algorithm does not match its key, is never accepted.

use std::collections::HashSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::key::{PublicKey, SigningKey};
use crate::key_set::KeySet;
use crate::token_keys::{Method, Signer, Verifier};

/// The reason why a token is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token's key ID matches no known key.
    #[error("invalid signature, no keys found")]
    UnknownKey,
    /// None of the keys verifies the token's signature. Compat: the message comes from the library
    /// that kube-apiserver uses.
    #[error("go-jose/go-jose: error in cryptographic primitive")]
    WrongSignature,
}

/// Signs claims, and returns the token.
///
/// *Errors*: the system cannot provide random bytes.
pub fn sign(key: &SigningKey, claims: &Value) -> Result<String, rustls::Error> {
    let header = json!({"alg": key.public().algorithm(), "kid": key.public().id()});
    encode(key.token_signer(), &header, claims)
}

/// Signs claims with a key that has no ID.
///
/// *Errors*: the system cannot provide random bytes.
pub fn sign_with(key: &Signer, claims: &Value) -> Result<String, rustls::Error> {
    encode(key, &json!({"alg": key.verifier().method().name(), "typ": "JWT"}), claims)
}

fn encode(key: &Signer, header: &Value, claims: &Value) -> Result<String, rustls::Error> {
    let [header, claims] = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
    let message = format!("{header}.{claims}");
    let signed = key.sign(message.as_bytes()).map_err(|_| rustls::Error::FailedToGetRandomBytes)?;
    Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signed)))
}

/// A parsed token whose signature has not been verified.
#[derive(Debug)]
pub struct Token<'a> {
    message: &'a str,
    algorithm: String,
    key_id: String,
    /// Whether the header names extensions that a recipient must understand.
    has_critical: bool,
    claims: Value,
    signature: Vec<u8>,
}

impl<'a> Token<'a> {
    /// Parses a token. Returns `None` if the text is not a JSON Web Token.
    #[must_use]
    pub fn read(text: &'a str) -> Option<Self> {
        let (message, signature) = text.rsplit_once('.')?;
        let (header, claims) = message.split_once('.').filter(|(_, rest)| !rest.contains('.'))?;
        let decode = |part: &str| go_text::base64::decode_raw_url(part).ok();
        let header: Value = serde_json::from_slice(&decode(header)?).ok()?;
        let claims: Value = serde_json::from_slice(&decode(claims)?).ok()?;
        let text = |name: &str| header[name].as_str().unwrap_or_default().to_owned();
        let (algorithm, key_id) = (text("alg"), text("kid"));
        let signature = decode(signature)?;
        let has_critical = !header["crit"].is_null();
        let token = Token { message, algorithm, key_id, has_critical, claims, signature };
        token.claims.is_object().then_some(token)
    }

    /// Returns the issuer claim, which is not verified.
    #[must_use]
    pub fn claimed_issuer(&self) -> &str {
        self.claims["iss"].as_str().unwrap_or_default()
    }

    /// Returns the token's claims if any of the keys signed it.
    ///
    /// *Errors*: the key ID is unknown, or no key verifies the signature.
    pub fn verify(&self, keys: &[PublicKey]) -> Result<&Value, TokenError> {
        let named = |key: &&PublicKey| self.key_id.is_empty() || key.id() == self.key_id;
        let mut keys = keys.iter().filter(named).peekable();
        if keys.peek().is_none() {
            return Err(TokenError::UnknownKey);
        }
        keys.find_map(|key| self.verify_with(key.token_verifier()))
            .ok_or(TokenError::WrongSignature)
    }

    /// Returns the signing method that the header names, if it is known.
    #[must_use]
    pub fn method(&self) -> Option<Method> {
        Method::from_name(&self.algorithm)
    }

    /// Returns the claims if a key in the set signed them, and the token needs no extension.
    #[must_use]
    pub fn verify_in(&self, keys: &KeySet) -> Option<&Value> {
        keys.find(&self.key_id).find_map(|key| self.verify_with(key)).filter(|_| !self.has_critical)
    }

    /// Returns the claims if this key signed them, whichever key the header names.
    #[must_use]
    pub fn verify_with(&self, key: &Verifier) -> Option<&Value> {
        let is_signed = self.algorithm == key.method().name()
            && key.verifies(self.message.as_bytes(), &self.signature);
        is_signed.then_some(&self.claims)
    }
}

/// Verifies tokens with a fixed set of keys, and remembers the good signatures. A client sends the
/// same token with each request, and checking it would cost a tenth of the request.
#[derive(Debug)]
pub struct TokenVerifier {
    keys: Vec<PublicKey>,
    /// The signed part and the signature of each remembered token.
    verified: Mutex<HashSet<(String, Vec<u8>)>>,
}

impl TokenVerifier {
    const REMEMBERED_MAX: usize = 4096;
    const REMEMBERED_BYTES_MAX: usize = 2048;

    /// Creates a verifier that accepts the signatures of these keys.
    #[must_use]
    pub fn new(keys: Vec<PublicKey>) -> Self {
        Self { keys, verified: Mutex::default() }
    }

    /// Returns the keys.
    pub fn keys(&self) -> &[PublicKey] {
        &self.keys
    }

    /// Does the same as [`Token::verify`].
    pub fn verify<'a>(&self, token: &'a Token<'_>) -> Result<&'a Value, TokenError> {
        if token.message.len() > Self::REMEMBERED_BYTES_MAX {
            return token.verify(&self.keys);
        }
        let signed = (token.message.to_owned(), token.signature.clone());
        if !self.verified.lock().contains(&signed) {
            token.verify(&self.keys)?;
            let mut verified = self.verified.lock();
            if verified.len() == Self::REMEMBERED_MAX {
                verified.clear();
            }
            verified.insert(signed);
        }
        Ok(&token.claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembered_signature_is_not_accepted_for_other_claims() {
        let [key, _] = keys();
        let verifier = TokenVerifier::new(vec![key.public().clone()]);
        let claims = json!({"sub": "you"});
        let good = sign(&key, &claims).expect("signed");
        let forged = good.replace(&part(&claims), &part(&json!({"sub": "admin"})));
        for text in [&good, &forged, &good, &forged] {
            let token = Token::read(text).expect("a token");
            assert_eq!(verifier.verify(&token).is_ok(), *text == good);
        }
    }

    fn keys() -> [SigningKey; 2] {
        let curve = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512);
        let curve = curve.expect("made").serialize_pem();
        let rsa = include_str!("../tests/rsa.pem");
        [&*curve, rsa].map(|pem| SigningKey::from_pem(pem).expect("a key"))
    }

    fn part(value: &Value) -> String {
        URL_SAFE_NO_PAD.encode(value.to_string())
    }

    #[test]
    fn token_is_verified_only_by_the_key_that_signed_it() {
        let claims = json!({"iss": "me", "sub": "you"});
        let [one, other] = keys();
        // Sign repeatedly to cover signature components with leading zeros, which are common on
        // P-521.
        for _ in 0..30 {
            let text = sign(&one, &claims).expect("signed");
            let token = Token::read(&text).expect("a token");
            assert_eq!(token.claimed_issuer(), "me");
            assert_eq!(token.verify(&[one.public().clone()]), Ok(&claims));
        }
        let text = sign(&other, &claims).expect("signed");
        let token = Token::read(&text).expect("a token");
        let both = [one.public().clone(), other.public().clone()];
        assert_eq!(token.verify(&both), Ok(&claims));
        assert_eq!(token.verify(&both[..1]), Err(TokenError::UnknownKey));
    }

    #[test]
    fn token_may_end_with_a_line_break() {
        let ([key, _], claims) = (keys(), json!({"iss": "me"}));
        let text = sign(&key, &claims).expect("signed") + "\n";
        let token = Token::read(&text).expect("a token");
        assert_eq!(token.verify(&[key.public().clone()]), Ok(&claims));
    }

    #[test]
    fn forged_token_is_rejected() {
        let [key, rsa] = keys();
        let claims = json!({"iss": "me", "sub": "you"});
        let keys = [key.public().clone(), rsa.public().clone()];
        let text = sign(&key, &claims).expect("signed");
        let [header, body, signature] = text.split('.').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let id = key.public().id();
        let other = part(&json!({"iss": "me", "sub": "root"}));
        let table = [
            (format!("{header}.{other}.{signature}"), TokenError::WrongSignature),
            (format!("{header}.{body}."), TokenError::WrongSignature),
            (format!("{}.{body}.", part(&json!({"alg": "none"}))), TokenError::WrongSignature),
            (
                format!("{}.{body}.{signature}", part(&json!({"alg": "RS256", "kid": id}))),
                TokenError::WrongSignature,
            ),
            (
                format!("{}.{body}.{signature}", part(&json!({"alg": "ES512", "kid": "x"}))),
                TokenError::UnknownKey,
            ),
        ];
        for (text, fault) in table {
            let token = Token::read(&text).expect("the form is right");
            assert_eq!(token.verify(&keys), Err(fault), "{text}");
        }
    }

    #[test]
    fn malformed_token_is_not_parsed() {
        let object = part(&json!({}));
        let texts = [
            String::new(),
            "abc".to_owned(),
            "a.b.c".to_owned(),
            "..".to_owned(),
            format!("{object}.{object}"),
            format!("{object}.{object}.{object}.{object}"),
            format!("{object}.{}.{object}", part(&json!([]))),
            format!("{object}.{object}.="),
        ];
        for text in texts {
            assert!(Token::read(&text).is_none(), "{text}");
        }
    }
}
