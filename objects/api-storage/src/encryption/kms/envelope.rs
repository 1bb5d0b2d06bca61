//! The stored format of KMS v2: an encrypted value with the encrypted secret that decrypts it.
//!
//! ```text
//! k8s:enc:kms:v2:NAME: | Envelope, in protobuf
//! Envelope data:         32 random bytes | nonce, 12 bytes | AES-256-GCM of the value
//! encryption key:        HKDF-Expand with SHA-256, of the seed and the 32 random bytes
//! ```
//!
//! Compat: the format is byte for byte that of kube-apiserver. Before 1.29, the secret was the
//! key itself and there were no random bytes. Such values can also be decrypted.

use std::collections::BTreeMap;

use aws_lc_rs::hkdf;
use prost::Message;
use values::formats;

use super::client::WrappedSecret;
use super::error::KmsError;
use crate::encryption::cipher::{Cipher, OpenError};

/// The length in bytes of a seed, of the random bytes stored with each value, and of the derived
/// key.
pub(super) const SEED_BYTES: usize = 32;
const FIELD_BYTES_MAX: usize = 1024;
const ANNOTATIONS_BYTES_MAX: usize = 32 * 1024;

#[derive(Message)]
struct Envelope {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(string, tag = "2")]
    key_id: String,
    #[prost(bytes = "vec", tag = "3")]
    ciphertext: Vec<u8>,
    #[prost(btree_map = "string, bytes", tag = "4")]
    annotations: BTreeMap<String, Vec<u8>>,
    /// The type of the encrypted secret: 0 for a key, 1 for a seed.
    #[prost(int32, tag = "5")]
    secret_type: i32,
}

/// A stored value that has been parsed but not yet decrypted.
pub(super) struct SealedValue {
    data: Vec<u8>,
    pub(super) wrapped: WrappedSecret,
    pub(super) has_seed: bool,
}

/// Encrypts a value for a storage path, using a fresh key derived from `seed`.
pub(super) fn seal(seed: &[u8], wrapped: &WrappedSecret, value: &[u8], path: &str) -> Vec<u8> {
    let mut data = rand::random::<[u8; SEED_BYTES]>().to_vec();
    derive(seed, &data).seal(value, path, &mut data);
    let WrappedSecret { ciphertext, key_id, annotations } = wrapped.clone();
    Envelope { data, key_id, ciphertext, annotations, secret_type: 1 }.encode_to_vec()
}

impl SealedValue {
    pub(super) fn read(stored: &[u8]) -> Result<Self, KmsError> {
        let Envelope { data, key_id, ciphertext, annotations, secret_type } =
            Envelope::decode(stored)?;
        if !(0..=1).contains(&secret_type) {
            return Err(KmsError::SecretType(secret_type));
        }
        let wrapped = WrappedSecret { ciphertext, key_id, annotations };
        check(&wrapped)?;
        Ok(Self { data, wrapped, has_seed: secret_type == 1 })
    }

    /// Decrypts the value with the secret that the plugin has decrypted.
    pub(super) fn open(&self, secret: &[u8], path: &str) -> Result<Vec<u8>, KmsError> {
        let opened = if self.has_seed {
            let parts = self.data.split_at_checked(SEED_BYTES).ok_or(OpenError::TooShort);
            parts.and_then(|(info, sealed)| derive(secret, info).open(sealed, path))
        } else {
            Cipher::gcm(secret).ok_or(KmsError::KeySize)?.open(&self.data, path)
        };
        Ok(opened?)
    }
}

fn derive(seed: &[u8], info: &[u8]) -> Cipher {
    let (seed, info) = (hkdf::Prk::new_less_safe(hkdf::HKDF_SHA256, seed), [info]);
    let mut key = [0; SEED_BYTES];
    let filled = seed.expand(&info, hkdf::HKDF_SHA256).and_then(|output| output.fill(&mut key));
    filled.ok().and_then(|()| Cipher::gcm(&key)).expect("SHA-256 gives the 32 bytes of a key")
}

/// Rejects an encrypted secret that kube-apiserver would not accept when reading it back.
pub(super) fn check(wrapped: &WrappedSecret) -> Result<(), KmsError> {
    let WrappedSecret { ciphertext, key_id, annotations } = wrapped;
    for (field, bytes) in [("encrypted DEK source", ciphertext.len()), ("keyID", key_id.len())] {
        if !(1..=FIELD_BYTES_MAX).contains(&bytes) {
            return Err(KmsError::FieldSize { field, bytes, bytes_max: FIELD_BYTES_MAX });
        }
    }
    let mut bytes = 0;
    for (name, value) in annotations {
        let domain = name.strip_suffix('.').unwrap_or(name);
        if !domain.contains('.') || !formats::dns_subdomain(domain).is_empty() {
            return Err(KmsError::AnnotationName(name.clone()));
        }
        bytes += name.len() + value.len();
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        return Err(KmsError::AnnotationsSize { bytes, bytes_max: ANNOTATIONS_BYTES_MAX });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrapped() -> WrappedSecret {
        WrappedSecret { ciphertext: vec![9], key_id: "k".into(), annotations: BTreeMap::new() }
    }

    #[test]
    fn decryption_needs_the_complete_value_and_the_same_path_and_seed() {
        let stored = seal(&[1; 32], &wrapped(), b"{}", "/a");
        let open = |stored: &[u8], seed, path| SealedValue::read(stored)?.open(&[seed; 32], path);
        assert_eq!(open(&stored, 1, "/a"), Ok(b"{}".to_vec()));
        assert!(open(&stored, 2, "/a").is_err() && open(&stored, 1, "/b").is_err());
        assert!((0..stored.len()).all(|end| open(&stored[..end], 1, "/a").is_err()));
    }

    #[test]
    fn legacy_value_that_uses_the_secret_as_its_key_is_decrypted() {
        let mut data = Vec::new();
        Cipher::gcm(&[1; 32]).expect("a key").seal(b"{}", "/a", &mut data);
        let WrappedSecret { ciphertext, key_id, annotations } = wrapped();
        let stored = Envelope { data, key_id, ciphertext, annotations, secret_type: 0 };
        let read = SealedValue::read(&stored.encode_to_vec()).expect("valid");
        assert_eq!(read.open(&[1; 32], "/a"), Ok(b"{}".to_vec()));
    }
}
