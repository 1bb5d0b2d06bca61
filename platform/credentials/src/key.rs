//! Keys: RSA, and the elliptic curves P-256, P-384 and P-521.
//!
//! Invariant: an error never reveals a key's content. Compat: reads the keys that kube-apiserver
//! reads.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::certificate::Certificate;
use crate::key_info::{Algorithm, encode_key_info, rsa_numbers, split_key_info};
use crate::pem::{self, Block, PemError};
use crate::token_keys::{Method, Signer, Verifier};

/// An error for PEM data that contains no usable key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The data contains no private key of a supported type.
    #[error("data does not contain a valid RSA or ECDSA private key")]
    NotPrivate,
    /// The data contains no public key of a supported type.
    #[error("data does not contain any valid RSA or ECDSA public keys")]
    NotPublic,
    /// The file is damaged, or the key is encrypted.
    #[error(transparent)]
    Pem(PemError),
}

impl Algorithm {
    /// Returns the JWT signing method for this algorithm.
    fn method(self) -> Method {
        match self {
            Self::Rsa => Method::RS256,
            Self::P256 => Method::ES256,
            Self::P384 => Method::ES384,
            Self::P521 => Method::ES512,
        }
    }
}

/// A public key that verifies signatures.
#[derive(Debug, Clone)]
pub struct PublicKey {
    algorithm: Algorithm,
    bits: Vec<u8>,
    id: String,
    token_verifier: Verifier,
}

impl PublicKey {
    /// Reads a SubjectPublicKeyInfo.
    fn from_info(info: &[u8]) -> Option<Self> {
        let (kind, bits) = split_key_info(info)?;
        let algorithm = Algorithm::ALL.into_iter().find(|one| *one.key_identifier() == *kind)?;
        let token_verifier = Verifier::from_info(algorithm.method(), info)?;
        let id = URL_SAFE_NO_PAD.encode(Sha256::digest(info));
        Some(PublicKey { algorithm, bits, id, token_verifier })
    }

    /// Reads all public keys from PEM text, including the keys in certificates and the public parts
    /// of private keys.
    ///
    /// *Errors*: the text contains no such key.
    pub fn read_all(pem: &str) -> Result<Vec<Self>, KeyError> {
        let blocks = pem::file_blocks(pem.as_bytes()).map_err(KeyError::Pem)?;
        let mut keys = Vec::new();
        for block in blocks {
            keys.extend(Self::from_block(block)?);
        }
        if keys.is_empty() { Err(KeyError::NotPublic) } else { Ok(keys) }
    }

    fn from_block(block: Block) -> Result<Option<Self>, KeyError> {
        Ok(match block.label.as_str() {
            "PUBLIC KEY" => Self::from_info(&block.contents),
            "RSA PUBLIC KEY" => Self::from_info(&encode_key_info(Algorithm::Rsa, &block.contents)),
            "CERTIFICATE" => {
                Certificate::from_der(&block.contents).and_then(|it| Self::from_info(&it.key))
            }
            _ if block.is_private_key() => match block.into_private_key() {
                Err(PemError::Encrypted) => return Err(KeyError::Pem(PemError::Encrypted)),
                key => key.ok().and_then(|key| SigningKey::from_der(&key)).map(|key| key.public),
            },
            _ => None,
        })
    }

    /// Returns the SubjectPublicKeyInfo.
    #[must_use]
    pub fn to_der(&self) -> Vec<u8> {
        encode_key_info(self.algorithm, &self.bits)
    }

    /// Returns the key ID that tokens carry, which is a hash of the key.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the JWT name of the key's algorithm, such as `RS256`.
    #[must_use]
    pub fn algorithm(&self) -> &'static str {
        self.algorithm.method().name()
    }

    pub(crate) fn kind(&self) -> Algorithm {
        self.algorithm
    }

    /// Returns whether the certificate is for this key.
    #[must_use]
    pub fn matches(&self, certificate: &Certificate) -> bool {
        split_key_info(&certificate.key).is_some_and(|(_, bits)| self.bits == bits)
    }

    pub(crate) fn token_verifier(&self) -> &Verifier {
        &self.token_verifier
    }

    /// Returns the key as a JSON Web Key.
    #[must_use]
    pub fn to_jwk(&self) -> Value {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let (algorithm, id) = (self.algorithm(), &self.id);
        let Some((curve, half)) = self.algorithm.curve() else {
            let (modulus, exponent) = rsa_numbers(&self.bits).unwrap_or_default();
            return json!({"use": "sig", "kty": "RSA", "kid": id, "alg": algorithm,
                "n": encode(&modulus), "e": encode(&exponent)});
        };
        // Skip the first byte, which marks an uncompressed point with both coordinates.
        let (x, y) =
            self.bits.get(1..).unwrap_or_default().split_at_checked(half).unwrap_or_default();
        json!({"use": "sig", "kty": "EC", "kid": id, "crv": curve, "alg": algorithm,
            "x": encode(x), "y": encode(y)})
    }
}

/// A private key that signs tokens and certificates.
#[derive(Debug, Clone)]
pub struct SigningKey {
    signer: Arc<dyn rustls::sign::SigningKey>,
    token_signer: Arc<Signer>,
    public: PublicKey,
}

impl SigningKey {
    /// Reads the first private key of a PEM text, in any of the three forms that OpenSSL writes.
    ///
    /// *Errors*: the text has no private key, or the key is neither RSA nor of a known curve.
    pub fn from_pem(pem: &str) -> Result<Self, KeyError> {
        match pem::private_key(pem.as_bytes()) {
            Ok(der) => Self::from_der(&der).ok_or(KeyError::NotPrivate),
            Err(PemError::NoKey) => Err(KeyError::NotPrivate),
            Err(error) => Err(KeyError::Pem(error)),
        }
    }

    fn from_der(der: &PrivateKeyDer<'_>) -> Option<Self> {
        let signer = aws_lc_rs::sign::any_supported_type(der).ok()?;
        let public = PublicKey::from_info(signer.public_key()?.as_ref())?;
        let token_signer = Arc::new(Signer::from_key(public.algorithm.method(), der)?);
        Some(SigningKey { signer, token_signer, public })
    }

    pub(crate) fn token_signer(&self) -> &Signer {
        &self.token_signer
    }

    /// Returns the public key that verifies this key's signatures.
    #[must_use]
    pub fn public(&self) -> &PublicKey {
        &self.public
    }

    /// Signs a message, in the signature format of X.509 certificates.
    ///
    /// *Errors*: the system cannot provide random bytes.
    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signer = self.signer.choose_scheme(&[self.public.algorithm.scheme()]);
        signer.expect("the algorithm is the key's own").sign(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_key_and_public_key_pem_yield_the_same_key_id() {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("made");
        let key = SigningKey::from_pem(&pair.serialize_pem()).expect("a key");
        let both = format!("{}{}", pair.public_key_pem(), pair.serialize_pem());
        let read = PublicKey::read_all(&both).expect("two keys");
        let ids: Vec<&str> = read.iter().map(PublicKey::id).collect();
        assert_eq!(ids, [key.public().id(), key.public().id()]);
        assert_eq!(key.public().id().len(), 43);
        let jwk = key.public().to_jwk();
        assert_eq!((&jwk["crv"], &jwk["alg"]), (&json!("P-256"), &json!("ES256")));
        assert_eq!(jwk["x"].as_str().map(str::len), Some(43));
    }

    #[test]
    fn rsa_key_has_the_expected_algorithm_exponent_and_modulus_size() {
        let pem = include_str!("../tests/rsa.pem");
        let key = SigningKey::from_pem(pem).expect("a key");
        assert_eq!(key.public().algorithm(), "RS256");
        let jwk = key.public().to_jwk();
        assert_eq!(jwk["e"], "AQAB");
        // 342 base64 characters encode a modulus of 2048 bits.
        assert_eq!(jwk["n"].as_str().map(str::len), Some(342));
    }

    #[test]
    fn text_without_a_key_is_rejected() {
        let request =
            "-----BEGIN CERTIFICATE REQUEST-----\nAA==\n-----END CERTIFICATE REQUEST-----";
        let cut = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----\n";
        for text in ["", "x", request, cut] {
            assert_eq!(SigningKey::from_pem(text).map(drop), Err(KeyError::NotPrivate), "{text}");
            assert_eq!(PublicKey::read_all(text).map(drop), Err(KeyError::NotPublic), "{text}");
        }
    }
}
