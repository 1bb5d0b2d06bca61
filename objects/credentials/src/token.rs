//! Tokens: JSON Web Tokens in their compact form.
//!
//! Invariant: before the signature is verified, only the issuer claim is readable, to select the
//! keys. An unsigned token, or one whose algorithm does not match its key, is never accepted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::key::{PublicKey, SigningKey};

/// A token that is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It names a key that is not known.
    #[error("invalid signature, no keys found")]
    UnknownKey,
    /// No key made its signature. Compat: the text of kube-apiserver's library.
    #[error("go-jose/go-jose: error in cryptographic primitive")]
    WrongSignature,
}

/// Signs claims.
///
/// *Errors*: the machine has no randomness.
pub fn sign(key: &SigningKey, claims: &Value) -> Result<String, rustls::Error> {
    let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let public = key.public();
    let header = json!({"alg": public.algorithm(), "kid": public.id()}).to_string();
    let message =
        format!("{}.{}", encode(header.as_bytes()), encode(claims.to_string().as_bytes()));
    let mut signature = key.sign(message.as_bytes())?;
    if let Some(half) = public.kind().half_bytes() {
        signature = two_numbers(&signature, half).unwrap_or_default();
    }
    Ok(format!("{message}.{}", encode(&signature)))
}

/// A token that was read and not checked.
#[derive(Debug)]
pub struct Token<'a> {
    message: &'a str,
    algorithm: String,
    key_id: String,
    claims: Value,
    signature: Vec<u8>,
}

impl<'a> Token<'a> {
    /// Reads a token. None when the text is something else.
    #[must_use]
    pub fn read(text: &'a str) -> Option<Self> {
        let (message, signature) = text.rsplit_once('.')?;
        let (header, claims) = message.split_once('.').filter(|(_, rest)| !rest.contains('.'))?;
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
        let header: Value = serde_json::from_slice(&decode(header)?).ok()?;
        let claims: Value = serde_json::from_slice(&decode(claims)?).ok()?;
        let text = |name: &str| header[name].as_str().unwrap_or_default().to_owned();
        let (algorithm, key_id) = (text("alg"), text("kid"));
        let signature = decode(signature)?;
        claims.is_object().then_some(Token { message, algorithm, key_id, claims, signature })
    }

    /// The unverified issuer.
    #[must_use]
    pub fn claimed_issuer(&self) -> &str {
        self.claims["iss"].as_str().unwrap_or_default()
    }

    /// Its claims, if one of the keys signed it.
    ///
    /// *Errors*: none did.
    pub fn verified(&self, keys: &[PublicKey]) -> Result<&Value, TokenError> {
        let named = |key: &&PublicKey| self.key_id.is_empty() || key.id() == self.key_id;
        let mut keys = keys.iter().filter(named).peekable();
        if keys.peek().is_none() {
            return Err(TokenError::UnknownKey);
        }
        if keys.any(|key| self.is_signed_by(key)) {
            Ok(&self.claims)
        } else {
            Err(TokenError::WrongSignature)
        }
    }

    fn is_signed_by(&self, key: &PublicKey) -> bool {
        if self.algorithm != key.algorithm() {
            return false;
        }
        match key.kind().half_bytes() {
            None => key.verifies(self.message.as_bytes(), &self.signature),
            Some(half) if self.signature.len() == 2 * half => {
                key.verifies(self.message.as_bytes(), &one_value(&self.signature, half))
            }
            Some(_) => false,
        }
    }
}

/// A signature of an elliptic curve from the form of certificates into that of tokens: two numbers
/// of a fixed length.
fn two_numbers(signature: &[u8], half: usize) -> Option<Vec<u8>> {
    let numbers = yasna::parse_der(signature, |reader| {
        reader.read_sequence(|reader| {
            let (r, _) = reader.next().read_bigint_bytes()?;
            let (s, _) = reader.next().read_bigint_bytes()?;
            Ok([r, s])
        })
    });
    let mut fixed = Vec::with_capacity(2 * half);
    for number in numbers.ok()? {
        let digits: Vec<u8> = number.into_iter().skip_while(|byte| *byte == 0).collect();
        fixed.resize(fixed.len() + half.checked_sub(digits.len())?, 0);
        fixed.extend(digits);
    }
    Some(fixed)
}

/// The other way.
fn one_value(signature: &[u8], half: usize) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            for number in signature.chunks(half) {
                writer.next().write_bigint_bytes(number, true);
            }
        });
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> [SigningKey; 2] {
        let curve = rcgen::KeyPair::generate().expect("made").serialize_pem();
        let rsa = include_str!("../tests/rsa.pem");
        [&*curve, rsa].map(|pem| SigningKey::from_pem(pem).expect("a key"))
    }

    fn part(value: &Value) -> String {
        URL_SAFE_NO_PAD.encode(value.to_string())
    }

    #[test]
    fn what_a_key_signs_it_verifies_and_no_other_does() {
        let claims = json!({"iss": "me", "sub": "you"});
        let [one, other] = keys();
        // Numbers with leading zeros are one in 128 signatures.
        for _ in 0..300 {
            let text = sign(&one, &claims).expect("signed");
            let token = Token::read(&text).expect("a token");
            assert_eq!(token.claimed_issuer(), "me");
            assert_eq!(token.verified(&[one.public().clone()]), Ok(&claims));
        }
        let text = sign(&other, &claims).expect("signed");
        let token = Token::read(&text).expect("a token");
        let both = [one.public().clone(), other.public().clone()];
        assert_eq!(token.verified(&both), Ok(&claims));
        assert_eq!(token.verified(&both[..1]), Err(TokenError::UnknownKey));
    }

    #[test]
    fn a_forged_token_is_refused() {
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
                format!("{}.{body}.{signature}", part(&json!({"alg": "ES256", "kid": "x"}))),
                TokenError::UnknownKey,
            ),
        ];
        for (text, fault) in table {
            let token = Token::read(&text).expect("the form is right");
            assert_eq!(token.verified(&keys), Err(fault), "{text}");
        }
    }

    #[test]
    fn what_is_no_token_is_not_read() {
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
