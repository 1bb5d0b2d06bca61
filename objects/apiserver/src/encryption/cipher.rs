//! The ciphers that encrypt values, and the stored layout of their nonces.
//!
//! Compat: byte for byte kube-apiserver's `aesgcm`, `aescbc` and `secretbox`.

use aes::{Aes128, Aes192, Aes256};
use aes_gcm::aead::consts::U12;
use aes_gcm::aead::generic_array::GenericArray;
use aes_gcm::{AeadInPlace, AesGcm, KeyInit, aead};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipher, BlockDecryptMut, BlockEncryptMut, KeyIvInit};
use cbc::{Decryptor, Encryptor};
use crypto_secretbox::XSalsa20Poly1305;
use rand::RngCore as _;

/// What AES works on at a time. *Units*: bytes.
const BLOCK: usize = 16;
/// Why a value cannot be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum OpenError {
    #[error("the stored data was shorter than the required size")]
    TooShort,
    /// Another key sealed it, or it was changed, or it was moved here from another place.
    #[error("cipher: message authentication failed")]
    Authentication,
    #[error("the stored data is not a multiple of the block size")]
    Blocks,
    #[error("invalid padding on input")]
    Padding,
}

/// A cipher that detects whether a value was changed after it was sealed.
pub(super) trait AeadCipher: Send + Sync {
    fn seal(&self, nonce: &[u8], place: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error>;
    fn open(&self, nonce: &[u8], place: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error>;
}

impl<A: AeadInPlace + Send + Sync> AeadCipher for A {
    fn seal(&self, nonce: &[u8], place: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error> {
        self.encrypt_in_place(GenericArray::from_slice(nonce), place, value)
    }

    fn open(&self, nonce: &[u8], place: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error> {
        self.decrypt_in_place(GenericArray::from_slice(nonce), place, value)
    }
}

/// A cipher with its key.
pub(super) enum Cipher {
    /// AES-GCM: fast, and a value that was moved to another place is not taken. One key is good for
    /// some billion writes.
    Gcm(Box<dyn AeadCipher>),
    /// AES-CBC: not authenticated.
    Cbc(Vec<u8>),
    /// XSalsa20 and Poly1305; the place does not count.
    Secretbox(Box<dyn AeadCipher>),
}

impl std::fmt::Debug for Cipher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Gcm(_) => "aesgcm",
            Self::Cbc(_) => "aescbc",
            Self::Secretbox(_) => "secretbox",
        })
    }
}

impl Cipher {
    /// AES-GCM; none for a key that is not 16, 24 or 32 bytes long.
    pub(super) fn gcm(key: &[u8]) -> Option<Self> {
        let cipher: Box<dyn AeadCipher> = match key.len() {
            16 => Box::new(AesGcm::<Aes128, U12>::new(GenericArray::from_slice(key))),
            24 => Box::new(AesGcm::<Aes192, U12>::new(GenericArray::from_slice(key))),
            32 => Box::new(AesGcm::<Aes256, U12>::new(GenericArray::from_slice(key))),
            _ => return None,
        };
        Some(Self::Gcm(cipher))
    }

    /// AES-CBC; none for a key that is not 16, 24 or 32 bytes long.
    pub(super) fn cbc(key: &[u8]) -> Option<Self> {
        [16, 24, 32].contains(&key.len()).then(|| Self::Cbc(key.to_vec()))
    }

    /// XSalsa20 and Poly1305; none for a key that is not 32 bytes long.
    pub(super) fn secretbox(key: &[u8]) -> Option<Self> {
        let cipher = XSalsa20Poly1305::new_from_slice(key).ok()?;
        Some(Self::Secretbox(Box::new(cipher)))
    }

    /// How long the random beginning of a sealed value is. *Units*: bytes.
    fn nonce_bytes(&self) -> usize {
        match self {
            Self::Gcm(_) => 12,
            Self::Cbc(_) => BLOCK,
            Self::Secretbox(_) => 24,
        }
    }

    /// Seals a value for a place, behind what `out` has already.
    pub(super) fn seal(&self, value: &[u8], place: &str, out: &mut Vec<u8>) {
        let mut nonce = vec![0; self.nonce_bytes()];
        rand::rng().fill_bytes(&mut nonce);
        let mut sealed = value.to_vec();
        let done = match self {
            Self::Gcm(cipher) => cipher.seal(&nonce, place.as_bytes(), &mut sealed),
            Self::Secretbox(cipher) => cipher.seal(&nonce, b"", &mut sealed),
            Self::Cbc(key) => {
                sealed = match key.len() {
                    16 => seal_blocks::<Aes128>(key, &nonce, value),
                    24 => seal_blocks::<Aes192>(key, &nonce, value),
                    _ => seal_blocks::<Aes256>(key, &nonce, value),
                };
                Ok(())
            }
        };
        done.expect("the store takes no value that is too long for a cipher");
        out.extend(nonce);
        out.extend(sealed);
    }

    /// Opens what was sealed for a place.
    pub(super) fn open(&self, sealed: &[u8], place: &str) -> Result<Vec<u8>, OpenError> {
        let parts = sealed.split_at_checked(self.nonce_bytes());
        let (nonce, sealed) = parts.ok_or(OpenError::TooShort)?;
        let mut value = sealed.to_vec();
        let opened = match self {
            Self::Gcm(cipher) => cipher.open(nonce, place.as_bytes(), &mut value),
            Self::Secretbox(cipher) => cipher.open(nonce, b"", &mut value),
            Self::Cbc(_) if !sealed.len().is_multiple_of(BLOCK) => return Err(OpenError::Blocks),
            Self::Cbc(key) => {
                let value = match key.len() {
                    16 => open_blocks::<Aes128>(key, nonce, sealed),
                    24 => open_blocks::<Aes192>(key, nonce, sealed),
                    _ => open_blocks::<Aes256>(key, nonce, sealed),
                };
                return value.ok_or(OpenError::Padding);
            }
        };
        opened.map(|()| value).map_err(|_| OpenError::Authentication)
    }
}

fn seal_blocks<A>(key: &[u8], start: &[u8], value: &[u8]) -> Vec<u8>
where
    A: BlockCipher + BlockEncryptMut + cbc::cipher::KeyInit,
{
    let cipher = Encryptor::<A>::new_from_slices(key, start).expect("both have their lengths");
    cipher.encrypt_padded_vec_mut::<Pkcs7>(value)
}

fn open_blocks<A>(key: &[u8], start: &[u8], sealed: &[u8]) -> Option<Vec<u8>>
where
    A: BlockCipher + BlockDecryptMut + cbc::cipher::KeyInit,
{
    let cipher = Decryptor::<A>::new_from_slices(key, start).expect("both have their lengths");
    cipher.decrypt_padded_vec_mut::<Pkcs7>(sealed).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ciphers() -> Vec<Cipher> {
        let key = [7; 32];
        let sizes = [16, 24, 32].into_iter();
        let mut all: Vec<_> = sizes.clone().filter_map(|size| Cipher::gcm(&key[..size])).collect();
        all.extend(sizes.filter_map(|size| Cipher::cbc(&key[..size])));
        all.extend(Cipher::secretbox(&key));
        assert_eq!(all.len(), 7);
        all
    }

    #[test]
    fn what_was_sealed_is_opened_and_nothing_else() {
        for cipher in ciphers() {
            for value in [&b""[..], b"a", &[1; 16], &[2; 1000]] {
                let mut sealed = Vec::new();
                cipher.seal(value, "/registry/secrets/a/b", &mut sealed);
                assert!(value.len() < 16 || !sealed.windows(value.len()).any(|it| it == value));
                let opened = cipher.open(&sealed, "/registry/secrets/a/b");
                assert_eq!(opened.as_deref(), Ok(value), "{cipher:?}");
                for length in [0, 5, sealed.len() - 1] {
                    assert!(cipher.open(&sealed[..length], "/registry/secrets/a/b").is_err());
                }
                let mut other = Vec::new();
                cipher.seal(value, "/registry/secrets/a/b", &mut other);
                assert_ne!(other, sealed, "{cipher:?}: no two writes look alike");
            }
        }
        let gcm = Cipher::gcm(&[1; 32]).expect("a key");
        let mut sealed = Vec::new();
        gcm.seal(b"a", "/here", &mut sealed);
        assert_eq!(gcm.open(&sealed, "/there"), Err(OpenError::Authentication), "it was moved");
    }

    #[test]
    fn keys_have_the_lengths_of_their_ciphers() {
        for length in [0, 15, 17, 33] {
            let key = vec![0; length];
            assert!(Cipher::gcm(&key).is_none() && Cipher::cbc(&key).is_none(), "{length}");
            assert!(Cipher::secretbox(&key).is_none(), "{length}");
        }
    }
}
