//! JSON Web Key Sets, in which OpenID providers publish their public keys.
//!
//! Invariant: a key set never yields a shared secret, because its content is public. *Source*: RFC
//! 7517, and RFC 7518, section 6.

use serde_json::Value;

use crate::token_keys::{Method, Verifier};

/// The maximum number of keys that are read. A token without a key ID is tried with each key.
const KEYS_MAX: usize = 256;

/// The public keys of a token issuer, with their IDs.
#[derive(Debug, Default)]
pub struct KeySet(Vec<(String, Verifier)>);

impl KeySet {
    /// The signing methods that a key set can verify.
    pub const METHODS: [Method; 9] = {
        use Method::{ES256, ES384, ES512, PS256, PS384, PS512, RS256, RS384, RS512};
        [RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512]
    };

    /// Reads a key set, and skips the keys that cannot verify tokens. Returns `None` if the
    /// document has no list of keys.
    #[must_use]
    pub fn from_json(document: &Value) -> Option<Self> {
        let mut found = Vec::new();
        for key in document["keys"].as_array()?.iter().take(KEYS_MAX) {
            let Some((methods, bits)) = read_key(key) else { continue };
            let id = key["kid"].as_str().unwrap_or_default();
            let verifiers = methods.iter().map(|method| Verifier::from_bits(*method, bits.clone()));
            found.extend(verifiers.map(|verifier| (id.to_owned(), verifier)));
        }
        Some(Self(found))
    }

    /// Returns the keys with an ID, or all keys if the ID is empty.
    pub(crate) fn find<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a Verifier> {
        self.0.iter().filter(move |(known, _)| id.is_empty() || known == id).map(|(_, key)| key)
    }
}

/// Returns the signing methods of a key, and the key in the form of a SubjectPublicKeyInfo's bits.
fn read_key(key: &Value) -> Option<(&'static [Method], Vec<u8>)> {
    let number = |name: &str| {
        go_text::base64::decode_raw_url(key[name].as_str()?.trim_end_matches('=')).ok()
    };
    let methods: &[Method] = match (key["kty"].as_str()?, key["crv"].as_str()) {
        _ if key["use"] == "enc" => return None,
        ("RSA", _) => {
            let numbers = [number("n")?, number("e")?];
            let bits = yasna::construct_der(|writer| {
                writer.write_sequence(|writer| {
                    numbers.iter().for_each(|it| writer.next().write_bigint_bytes(it, true));
                });
            });
            return Some((&KeySet::METHODS[..6], bits));
        }
        ("EC", Some("P-256")) => &[Method::ES256],
        ("EC", Some("P-384")) => &[Method::ES384],
        ("EC", Some("P-521")) => &[Method::ES512],
        _ => return None,
    };
    Some((methods, [vec![4], number("x")?, number("y")?].concat()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::token::{sign, sign_with};
    use crate::token_keys::Signer;
    use crate::{SigningKey, Token, pem};

    const RSA: &str = include_str!("../tests/rsa.pem");

    fn verifies(keys: &[Value], token: &str) -> bool {
        let keys = KeySet::from_json(&json!({"keys": keys})).expect("a key set");
        Token::read(token).expect("a token").verify_in(&keys).is_some()
    }

    #[test]
    fn key_set_verifies_only_tokens_that_its_keys_signed() {
        use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512};
        let curves = [&PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384, &PKCS_ECDSA_P521_SHA512];
        let pems =
            curves.map(|it| rcgen::KeyPair::generate_for(it).expect("a key").serialize_pem());
        let pems = pems.iter().map(String::as_str).chain([RSA]);
        let keys: Vec<_> = pems.map(|pem| SigningKey::from_pem(pem).expect("a key")).collect();
        for (index, key) in keys.iter().enumerate() {
            let token = sign(key, &json!({})).expect("signed");
            let mut published: Vec<Value> = keys.iter().map(|it| it.public().to_jwk()).collect();
            assert!(verifies(&published, &token));
            published[index]["use"] = "enc".into();
            assert!(!verifies(&published, &token));
        }
    }

    #[test]
    fn rsa_key_of_a_key_set_verifies_every_rsa_method() {
        let published = [SigningKey::from_pem(RSA).expect("a key").public().to_jwk()];
        let key = pem::private_key(RSA.as_bytes()).expect("PEM");
        for method in &KeySet::METHODS[..6] {
            let signer = Signer::from_key(*method, &key).expect("an RSA key");
            assert!(verifies(&published, &sign_with(&signer, &json!({})).expect("signed")));
        }
    }

    #[test]
    fn secrets_and_malformed_keys_in_a_key_set_verify_nothing() {
        let published = [
            json!({"kty": "oct", "k": "YWJj", "alg": "HS256"}),
            json!({"kty": "RSA", "n": "", "e": "AA"}),
            json!({"kty": "EC", "crv": "P-256", "x": "AA", "y": ""}),
            json!(7),
        ];
        let key = pem::private_key(RSA.as_bytes()).expect("PEM");
        let secret = Signer::from_secret(Method::HS256, b"abc");
        for signer in [secret, Signer::from_key(Method::RS256, &key)] {
            let token = sign_with(&signer.expect("a key"), &json!({})).expect("signed");
            assert!(!verifies(&published, &token));
        }
    }
}
