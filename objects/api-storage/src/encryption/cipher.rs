//! The ciphers that encrypt stored values, and the stored layout of their nonces.
//!
//! Compat: the output format is byte for byte that of kube-apiserver's `aesgcm`, `aescbc` and
//! `secretbox`.

use aes::{Aes128, Aes192, Aes256};
use aes_gcm::aead::consts::U12;
use aes_gcm::{AeadInOut, AesGcm, KeyInit, aead};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{
    BlockCipherDecrypt, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, KeyIvInit,
};
use cbc::{Decryptor, Encryptor};
use crypto_secretbox::{AeadInPlace as _, KeyInit as _, XSalsa20Poly1305};
use rand::Rng as _;

/// The AES block size. *Units*: bytes.
const BLOCK: usize = 16;
/// The reason why a value cannot be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum OpenError {
    #[error("the stored data was shorter than the required size")]
    TooShort,
    /// The value was encrypted with another key, was modified, or was moved from another storage
    /// path.
    #[error("cipher: message authentication failed")]
    Authentication,
    #[error("the stored data is not a multiple of the block size")]
    Blocks,
    #[error("invalid padding on input")]
    Padding,
}

/// An authenticated cipher, which detects whether a value was modified after encryption.
pub(super) trait AeadCipher: Send + Sync {
    fn seal(&self, nonce: &[u8], path: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error>;
    fn open(&self, nonce: &[u8], path: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error>;
}

impl<A: AeadInOut + Send + Sync> AeadCipher for A {
    fn seal(&self, nonce: &[u8], path: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error> {
        self.encrypt_in_place(nonce.try_into().map_err(|_| aead::Error)?, path, value)
    }

    fn open(&self, nonce: &[u8], path: &[u8], value: &mut Vec<u8>) -> Result<(), aead::Error> {
        self.decrypt_in_place(nonce.try_into().map_err(|_| aead::Error)?, path, value)
    }
}

/// A cipher with its key.
pub(super) enum Cipher {
    /// AES-GCM, which is fast and rejects a value that was moved to another storage path. One key
    /// is safe for a few billion writes.
    Gcm(Box<dyn AeadCipher>),
    /// AES-CBC, which does not authenticate the value.
    Cbc(Vec<u8>),
    /// XSalsa20 with Poly1305, which does not bind the value to its storage path.
    Secretbox(XSalsa20Poly1305),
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
    /// Creates an AES-GCM cipher. Returns `None` unless the key is 16, 24 or 32 bytes long.
    pub(super) fn gcm(key: &[u8]) -> Option<Self> {
        let cipher: Box<dyn AeadCipher> = match key.len() {
            16 => Box::new(AesGcm::<Aes128, U12>::new_from_slice(key).ok()?),
            24 => Box::new(AesGcm::<Aes192, U12>::new_from_slice(key).ok()?),
            32 => Box::new(AesGcm::<Aes256, U12>::new_from_slice(key).ok()?),
            _ => return None,
        };
        Some(Self::Gcm(cipher))
    }

    /// Creates an AES-CBC cipher. Returns `None` unless the key is 16, 24 or 32 bytes long.
    pub(super) fn cbc(key: &[u8]) -> Option<Self> {
        [16, 24, 32].contains(&key.len()).then(|| Self::Cbc(key.to_vec()))
    }

    /// Creates an XSalsa20-Poly1305 cipher. Returns `None` unless the key is 32 bytes long.
    pub(super) fn secretbox(key: &[u8]) -> Option<Self> {
        XSalsa20Poly1305::new_from_slice(key).ok().map(Self::Secretbox)
    }

    /// Returns the length of the random nonce at the start of an encrypted value. *Units*: bytes.
    fn nonce_bytes(&self) -> usize {
        match self {
            Self::Gcm(_) => 12,
            Self::Cbc(_) => BLOCK,
            Self::Secretbox(_) => 24,
        }
    }

    /// Encrypts a value for a storage path, and appends the nonce and the ciphertext to `out`.
    pub(super) fn seal(&self, value: &[u8], path: &str, out: &mut Vec<u8>) {
        let mut nonce = vec![0; self.nonce_bytes()];
        rand::rng().fill_bytes(&mut nonce);
        let mut sealed = value.to_vec();
        let done = match self {
            Self::Gcm(cipher) => cipher.seal(&nonce, path.as_bytes(), &mut sealed),
            Self::Secretbox(cipher) => {
                cipher.encrypt_in_place(nonce[..].into(), b"", &mut sealed).map_err(|_| aead::Error)
            }
            Self::Cbc(key) => {
                sealed = match key.len() {
                    16 => seal_blocks::<Aes128>(key, &nonce, value),
                    24 => seal_blocks::<Aes192>(key, &nonce, value),
                    _ => seal_blocks::<Aes256>(key, &nonce, value),
                };
                Ok(())
            }
        };
        done.expect("the store's size limit is far below the cipher's limit");
        out.extend(nonce);
        out.extend(sealed);
    }

    /// Decrypts a value that was encrypted for the given storage path.
    pub(super) fn open(&self, sealed: &[u8], path: &str) -> Result<Vec<u8>, OpenError> {
        let parts = sealed.split_at_checked(self.nonce_bytes());
        let (nonce, sealed) = parts.ok_or(OpenError::TooShort)?;
        let mut value = sealed.to_vec();
        let opened = match self {
            Self::Gcm(cipher) => cipher.open(nonce, path.as_bytes(), &mut value),
            Self::Secretbox(cipher) => {
                cipher.decrypt_in_place(nonce.into(), b"", &mut value).map_err(|_| aead::Error)
            }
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

fn seal_blocks<A>(key: &[u8], iv: &[u8], value: &[u8]) -> Vec<u8>
where
    A: BlockCipherEncrypt + KeyInit,
{
    let cipher = Encryptor::<A>::new_from_slices(key, iv).expect("both have their lengths");
    cipher.encrypt_padded_vec::<Pkcs7>(value)
}

fn open_blocks<A>(key: &[u8], iv: &[u8], sealed: &[u8]) -> Option<Vec<u8>>
where
    A: BlockCipherDecrypt + KeyInit,
{
    let cipher = Decryptor::<A>::new_from_slices(key, iv).expect("both have their lengths");
    cipher.decrypt_padded_vec::<Pkcs7>(sealed).ok()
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
    fn ciphers_round_trip_and_reject_truncated_or_moved_values() {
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
                assert_ne!(other, sealed, "{cipher:?}: ciphertexts must differ");
            }
        }
        let gcm = Cipher::gcm(&[1; 32]).expect("a key");
        let mut sealed = Vec::new();
        gcm.seal(b"a", "/here", &mut sealed);
        assert_eq!(gcm.open(&sealed, "/there"), Err(OpenError::Authentication), "it was moved");
    }

    #[test]
    fn keys_of_the_wrong_length_are_rejected() {
        for length in [0, 15, 17, 33] {
            let key = vec![0; length];
            assert!(Cipher::gcm(&key).is_none() && Cipher::cbc(&key).is_none(), "{length}");
            assert!(Cipher::secretbox(&key).is_none(), "{length}");
        }
    }
}
