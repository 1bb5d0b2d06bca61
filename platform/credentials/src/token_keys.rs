//! The signing methods of JSON Web Tokens, and keys that are bound to one method.
//!
//! Invariants: a key verifies with its own method only, so a token cannot choose how it is checked.
//! `Debug` shows no key. *Source*: RFC 7518, section 3.

use std::fmt;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaEncoding, RsaKeyPair, UnparsedPublicKey,
    VerificationAlgorithm,
};
use aws_lc_rs::{error::Unspecified, hmac};
use rustls::pki_types::PrivateKeyDer;

/// A signing method, named as in the header of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "RFC 7518 defines the names")]
pub enum Method {
    HS256,
    HS384,
    HS512,
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
    ES256,
    ES384,
    ES512,
    EdDSA,
}

/// The type of key that a method needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// A shared secret.
    Hmac,
    /// An RSA key.
    Rsa,
    /// A key on one of the NIST curves.
    Ecdsa,
    /// An Ed25519 key.
    Ed25519,
}

/// The cryptography library's algorithms for a signing method.
enum Primitive {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn RsaEncoding, &'static signature::RsaParameters),
    Ecdsa(&'static signature::EcdsaSigningAlgorithm),
    Ed25519,
}

impl Method {
    /// Returns the signing method with this name. The name `none` is not accepted.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        use Method::{
            ES256, ES384, ES512, EdDSA, HS256, HS384, HS512, PS256, PS384, PS512, RS256, RS384,
            RS512,
        };
        [HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512, EdDSA]
            .into_iter()
            .find(|method| method.name() == name)
    }

    /// Returns the value of the header `alg`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::HS256 => "HS256",
            Self::HS384 => "HS384",
            Self::HS512 => "HS512",
            Self::RS256 => "RS256",
            Self::RS384 => "RS384",
            Self::RS512 => "RS512",
            Self::PS256 => "PS256",
            Self::PS384 => "PS384",
            Self::PS512 => "PS512",
            Self::ES256 => "ES256",
            Self::ES384 => "ES384",
            Self::ES512 => "ES512",
            Self::EdDSA => "EdDSA",
        }
    }

    /// Returns the type of key that the method needs.
    #[must_use]
    pub fn family(self) -> Family {
        match self.primitive() {
            Primitive::Hmac(_) => Family::Hmac,
            Primitive::Rsa(..) => Family::Rsa,
            Primitive::Ecdsa(_) => Family::Ecdsa,
            Primitive::Ed25519 => Family::Ed25519,
        }
    }

    fn primitive(self) -> Primitive {
        use Primitive::{Ecdsa, Hmac, Rsa};
        use signature as lc;
        match self {
            Self::HS256 => Hmac(hmac::HMAC_SHA256),
            Self::HS384 => Hmac(hmac::HMAC_SHA384),
            Self::HS512 => Hmac(hmac::HMAC_SHA512),
            Self::RS256 => Rsa(&lc::RSA_PKCS1_SHA256, &lc::RSA_PKCS1_2048_8192_SHA256),
            Self::RS384 => Rsa(&lc::RSA_PKCS1_SHA384, &lc::RSA_PKCS1_2048_8192_SHA384),
            Self::RS512 => Rsa(&lc::RSA_PKCS1_SHA512, &lc::RSA_PKCS1_2048_8192_SHA512),
            Self::PS256 => Rsa(&lc::RSA_PSS_SHA256, &lc::RSA_PSS_2048_8192_SHA256),
            Self::PS384 => Rsa(&lc::RSA_PSS_SHA384, &lc::RSA_PSS_2048_8192_SHA384),
            Self::PS512 => Rsa(&lc::RSA_PSS_SHA512, &lc::RSA_PSS_2048_8192_SHA512),
            Self::ES256 => Ecdsa(&lc::ECDSA_P256_SHA256_FIXED_SIGNING),
            Self::ES384 => Ecdsa(&lc::ECDSA_P384_SHA384_FIXED_SIGNING),
            Self::ES512 => Ecdsa(&lc::ECDSA_P521_SHA512_FIXED_SIGNING),
            Self::EdDSA => Primitive::Ed25519,
        }
    }
}

/// A key that signs tokens.
pub struct Signer {
    key: PrivateKey,
    verifier: Verifier,
}

enum PrivateKey {
    Hmac(Box<hmac::Key>),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl Signer {
    /// Uses a shared secret. Returns `None` if the method needs a key pair.
    #[must_use]
    pub fn from_secret(method: Method, secret: &[u8]) -> Option<Self> {
        let Primitive::Hmac(algorithm) = method.primitive() else { return None };
        let key = PrivateKey::Hmac(Box::new(hmac::Key::new(algorithm, secret)));
        Some(Signer { key, verifier: Verifier { method, key: secret.to_vec() } })
    }

    /// Uses a private key. Returns `None` if it is malformed or does not fit the method.
    #[must_use]
    pub fn from_key(method: Method, key: &PrivateKeyDer<'_>) -> Option<Self> {
        let der = key.secret_der();
        let (public, key) = match method.primitive() {
            Primitive::Hmac(_) => return None,
            Primitive::Rsa(encoding, _) => {
                let pair =
                    RsaKeyPair::from_pkcs8(der).or_else(|_| RsaKeyPair::from_der(der)).ok()?;
                (pair.public_key().as_ref().to_vec(), PrivateKey::Rsa(pair, encoding))
            }
            Primitive::Ecdsa(curve) => {
                let pair = EcdsaKeyPair::from_private_key_der(curve, der).ok()?;
                (pair.public_key().as_ref().to_vec(), PrivateKey::Ecdsa(pair))
            }
            Primitive::Ed25519 => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok()?;
                (pair.public_key().as_ref().to_vec(), PrivateKey::Ed25519(pair))
            }
        };
        Some(Signer { key, verifier: Verifier { method, key: public } })
    }

    /// Returns the key that verifies this signer's signatures.
    #[must_use]
    pub fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    pub(crate) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let random = SystemRandom::new();
        Ok(match &self.key {
            PrivateKey::Hmac(key) => hmac::sign(key, message).as_ref().to_vec(),
            PrivateKey::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(*encoding, &random, message, &mut signature)?;
                signature
            }
            PrivateKey::Ecdsa(pair) => pair.sign(&random, message)?.as_ref().to_vec(),
            PrivateKey::Ed25519(pair) => pair.try_sign(message)?.as_ref().to_vec(),
        })
    }
}

/// A key that verifies tokens.
#[derive(Clone, PartialEq, Eq)]
pub struct Verifier {
    method: Method,
    /// The shared secret, or the bits of the public key.
    key: Vec<u8>,
}

impl Verifier {
    /// Uses the key of a SubjectPublicKeyInfo. Returns `None` if it is malformed, or if the method
    /// needs a secret.
    #[must_use]
    pub fn from_info(method: Method, info: &[u8]) -> Option<Self> {
        let (_, key) = crate::key_info::split_key_info(info)?;
        (method.family() != Family::Hmac).then_some(Verifier { method, key })
    }

    /// Uses the bits of a public key. `method` must not need a secret.
    pub(crate) fn from_bits(method: Method, key: Vec<u8>) -> Self {
        assert!(method.family() != Family::Hmac, "a public key is not a secret");
        Verifier { method, key }
    }

    /// Returns the only signing method that this key accepts.
    #[must_use]
    pub fn method(&self) -> Method {
        self.method
    }

    pub(crate) fn verifies(&self, message: &[u8], signed: &[u8]) -> bool {
        let algorithm: &'static dyn VerificationAlgorithm = match self.method.primitive() {
            Primitive::Hmac(algorithm) => {
                let key = hmac::Key::new(algorithm, &self.key);
                return hmac::verify(&key, message, signed).is_ok();
            }
            Primitive::Rsa(_, parameters) => parameters,
            Primitive::Ecdsa(curve) => &**curve,
            Primitive::Ed25519 => &signature::ED25519,
        };
        UnparsedPublicKey::new(algorithm, &self.key).verify(message, signed).is_ok()
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signer({})", self.verifier.method.name())
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Verifier({})", self.method.name())
    }
}
