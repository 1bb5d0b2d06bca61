//! Proofs that a client has the private key for which it requests a certificate: a signature over a
//! text that both sides know.
//!
//! Compat: accepts the same proofs as kube-apiserver. *Source*:
//! `ValidatePodCertificateRequestCreate`.

use aws_lc_rs::signature::{
    RSA_PSS_2048_8192_SHA256, RsaParameters, RsaPssSaltLength, UnparsedPublicKey,
};
use rustls::pki_types::alg_id;

use crate::key_info::{rsa_numbers, split_key_info, verifier};

/// The accepted RSA key sizes: large enough to be secure, and small enough to verify quickly.
const MODULUS_BITS: [usize; 2] = [3072, 4096];
/// The longest public exponent that Go reads. *Units*: bytes.
const EXPONENT_BYTES_MAX: usize = 4;

/// The reason why a public key is not acceptable for a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestedKeyError {
    /// The data is not a SubjectPublicKeyInfo, or the key is on an unknown curve.
    #[error("malformed")]
    Malformed,
    /// The key is on the named curve, which is not accepted.
    #[error("curve {0}")]
    Curve(&'static str),
    /// The key is an RSA key with this number of bits, which is not accepted.
    #[error("{0}-bit modulus")]
    Modulus(usize),
    /// The key is not an Ed25519, ECDSA or RSA key.
    #[error("unknown kind")]
    Kind,
}

/// The public key of a certificate request, of an accepted type and size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestedKey {
    kind: Vec<u8>,
    bits: Vec<u8>,
}

impl RequestedKey {
    /// Reads a SubjectPublicKeyInfo.
    ///
    /// *Errors*: it is malformed, or its key is not acceptable.
    pub fn from_info(info: &[u8]) -> Result<Self, RequestedKeyError> {
        let (kind, bits) = split_key_info(info).ok_or(RequestedKeyError::Malformed)?;
        if *kind == *alg_id::RSA_ENCRYPTION {
            let (modulus, exponent) = rsa_numbers(&bits).ok_or(RequestedKeyError::Malformed)?;
            if exponent.len() > EXPONENT_BYTES_MAX {
                return Err(RequestedKeyError::Malformed);
            }
            let length = modulus.len() * 8;
            if !MODULUS_BITS.contains(&length) {
                return Err(RequestedKeyError::Modulus(length));
            }
        } else if ![alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ECDSA_P521, alg_id::ED25519]
            .iter()
            .any(|known| **known == *kind)
        {
            return Err(unsupported_key_error(&kind));
        }
        Ok(Self { kind, bits })
    }

    /// Returns whether `proof` is this key's signature of `message`. ECDSA and RSA signatures use
    /// SHA-256, and RSA uses PSS padding.
    #[must_use]
    pub fn is_proved_by(&self, message: &[u8], proof: &[u8]) -> bool {
        let by = match &self.kind {
            kind if **kind == *alg_id::RSA_ENCRYPTION => {
                return is_signed_by_rsa(&self.bits, message, proof);
            }
            kind if **kind == *alg_id::ED25519 => alg_id::ED25519,
            _ => alg_id::ECDSA_SHA256,
        };
        verifier(&self.kind, &by)
            .is_some_and(|verifier| verifier.verify_signature(&self.bits, message, proof).is_ok())
    }
}

/// Returns the error for a key whose algorithm identifier is not accepted.
fn unsupported_key_error(kind: &[u8]) -> RequestedKeyError {
    /// The OID `id-ecPublicKey`, with its tag and length.
    const ECDSA: &[u8] = &[0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
    /// The known but unaccepted curves, by the last component of their OIDs 1.3.132.0.x.
    const CURVES: [(u8, &str); 1] = [(33, "P-224")];
    let Some(curve) = kind.strip_prefix(ECDSA) else { return RequestedKeyError::Kind };
    let named = |last: u8| curve == [0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, last];
    let known = CURVES.into_iter().find(|(last, _)| named(*last));
    known.map_or(RequestedKeyError::Malformed, |(_, name)| RequestedKeyError::Curve(name))
}

/// Returns whether an RSA key signed a message with PSS padding and SHA-256.
///
/// Compat: accepts the two salt lengths that Go has constants for. Go's default is the longest
/// possible salt.
fn is_signed_by_rsa(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    static LONGEST_SALT: RsaParameters =
        RSA_PSS_2048_8192_SHA256.copy_with_pss_salt_length(RsaPssSaltLength::Max);
    [&LONGEST_SALT, &RSA_PSS_2048_8192_SHA256]
        .into_iter()
        .any(|form| UnparsedPublicKey::new(form, key).verify(message, signature).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pem: &str) -> Result<RequestedKey, RequestedKeyError> {
        let block = crate::pem::blocks(pem.as_bytes()).next();
        RequestedKey::from_info(&block.expect("a block").expect("PEM").contents)
    }

    /// Public keys with signatures of the text `uid-1`, created by `openssl dgst -sha256 -sign`.
    /// The RSA signatures use `-sigopt rsa_padding_mode:pss`, with a salt of digest length or of
    /// maximum length.
    const PROOFS: [(&str, &[u8]); 5] = [
        (
            include_str!("../tests/possession/rsa.pub"),
            include_bytes!("../tests/possession/rsa.short"),
        ),
        (
            include_str!("../tests/possession/rsa.pub"),
            include_bytes!("../tests/possession/rsa.long"),
        ),
        (
            include_str!("../tests/possession/p256.pub"),
            include_bytes!("../tests/possession/p256.sig"),
        ),
        (
            include_str!("../tests/possession/p384.pub"),
            include_bytes!("../tests/possession/p384.sig"),
        ),
        (include_str!("../tests/possession/ed.pub"), include_bytes!("../tests/possession/ed.sig")),
    ];

    #[test]
    fn proof_is_valid_only_for_its_key_and_message() {
        for (at, (key, proof)) in PROOFS.into_iter().enumerate() {
            let key = read(key).expect("good enough");
            assert!(key.is_proved_by(b"uid-1", proof), "{at}");
            assert!(!key.is_proved_by(b"uid-2", proof), "{at}: another text");
            assert!(!key.is_proved_by(b"uid-1", &proof[1..]), "{at}: cut");
            assert!(!key.is_proved_by(b"uid-1", &[]), "{at}: none");
            let mut changed = proof.to_vec();
            changed[9] ^= 1;
            assert!(!key.is_proved_by(b"uid-1", &changed), "{at}: changed");
            let other = read(PROOFS[(at + 2) % PROOFS.len()].0).expect("good enough");
            assert!(!other.is_proved_by(b"uid-1", proof), "{at}: another key");
        }
    }

    #[test]
    fn weak_or_unknown_keys_are_rejected_with_specific_errors() {
        let weak = include_str!("../tests/possession/weak.pub");
        let parts: Vec<&str> = weak.split_inclusive("-----END PUBLIC KEY-----\n").collect();
        let faults: Vec<_> = parts.into_iter().map(|key| read(key).err()).collect();
        let wanted = [
            Some(RequestedKeyError::Modulus(2048)),
            Some(RequestedKeyError::Curve("P-224")),
            // P-521 is accepted.
            None,
            Some(RequestedKeyError::Malformed),
            Some(RequestedKeyError::Kind),
        ];
        assert_eq!(faults, wanted);
        assert_eq!(RequestedKey::from_info(b"x"), Err(RequestedKeyError::Malformed));
    }
}
