//! Compresses with Zstandard, and encrypts in the format of age.

#![expect(deprecated, reason = "operators may already have X25519 keys; new keys are post-quantum")]

use std::io::{self, BufRead, BufReader, Read, Write};
use std::str::FromStr;

use age::secrecy::ExposeSecret as _;
use age::{DecryptError, Decryptor, Encryptor, pq, x25519};
use sha2::{Digest as _, Sha256};

use crate::error::{ArchiveError, Result};

const COMPRESSION_LEVEL: i32 = 1;
const PRIVATE_PREFIX: &str = "AGE-SECRET-KEY-";

/// The keys for which files are encrypted. Without any, files are only compressed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PublicKeys(Vec<String>);

/// The keys with which files are decrypted.
#[derive(Clone, Default)]
pub struct PrivateKeys(Vec<PrivateKey>);

#[derive(Clone)]
enum PrivateKey {
    PostQuantum(pq::Identity),
    Classic(x25519::Identity),
}

fn parse_public(key: &str) -> Option<Box<dyn age::Recipient>> {
    let classic = || Some(Box::new(key.parse::<x25519::Recipient>().ok()?) as _);
    key.parse::<pq::Recipient>().ok().map(|key| Box::new(key) as _).or_else(classic)
}

fn is_post_quantum(key: &str) -> bool {
    key.starts_with("age1pq1")
}

impl FromStr for PublicKeys {
    type Err = ArchiveError;

    /// Parses keys that are separated by commas. The error never quotes the text.
    fn from_str(text: &str) -> Result<Self> {
        let keys = text.split(',').map(str::trim).filter(|key| !key.is_empty());
        let keys = Vec::from_iter(keys.map(str::to_lowercase));
        let problem = if text.contains(PRIVATE_PREFIX) {
            "this is a private key: give the public key, which starts with age1"
        } else if keys.iter().any(|key| parse_public(key).is_none()) {
            "expected public keys (age1...), as `engram backup keygen` prints"
        } else if keys.iter().any(|key| is_post_quantum(key) != is_post_quantum(&keys[0])) {
            "post-quantum keys (age1pq1...) cannot be mixed with others"
        } else {
            return Ok(Self(keys));
        };
        Err(ArchiveError::Invalid(problem.to_owned()))
    }
}

impl PublicKeys {
    /// Returns whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a checksum that ignores the order of the keys, and is 0 without any.
    pub(crate) fn checksum(&self) -> u32 {
        let hashes = self.0.iter().map(Sha256::digest);
        hashes.map(|it| u32::from_be_bytes([it[0], it[1], it[2], it[3]])).fold(0, u32::wrapping_add)
    }

    /// Adds a new key of the same type as the others, if there are any, and returns its private
    /// key.
    pub(crate) fn add_generated(&mut self) -> PrivateKeys {
        let added = match self.0.first() {
            None => PrivateKeys::default(),
            Some(key) if is_post_quantum(key) => PrivateKeys::generate(),
            Some(_) => PrivateKeys(vec![PrivateKey::Classic(x25519::Identity::generate())]),
        };
        self.0.extend(added.public().0);
        added
    }

    /// Compresses and encrypts the output of `fill`.
    pub(crate) fn seal(
        &self,
        output: &mut dyn Write,
        fill: impl FnOnce(&mut dyn Write) -> Result<()>,
    ) -> Result<()> {
        let compress = |output: &mut dyn Write| {
            let mut encoder = zstd::Encoder::new(output, COMPRESSION_LEVEL)?;
            encoder.include_checksum(true)?;
            fill(&mut encoder)?;
            Ok(encoder.finish().map(drop)?)
        };
        if self.is_empty() {
            return compress(output);
        }
        let keys =
            Vec::from_iter(self.0.iter().map(|key| parse_public(key).expect("it was checked")));
        let encryptor = Encryptor::with_recipients(keys.iter().map(|key| &**key));
        let mut encrypted = encryptor.map_err(io::Error::other)?.wrap_output(output)?;
        compress(&mut encrypted)?;
        Ok(encrypted.finish().map(drop)?)
    }

    pub(crate) fn seal_bytes(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let mut sealed = Vec::new();
        self.seal(&mut sealed, |output| Ok(output.write_all(plain)?)).map(|()| sealed)
    }
}

impl std::fmt::Display for PublicKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

impl FromStr for PrivateKeys {
    type Err = ArchiveError;

    /// Parses the text of a key file, as `age-keygen` writes it.
    fn from_str(text: &str) -> Result<Self> {
        let lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
        let parse = |key: String| {
            key.parse()
                .map(PrivateKey::PostQuantum)
                .ok()
                .or(key.parse().map(PrivateKey::Classic).ok())
        };
        let keys = lines.map(str::to_uppercase).map(parse).collect::<Option<Vec<_>>>();
        keys.filter(|keys| !keys.is_empty()).map(Self).ok_or_else(|| {
            ArchiveError::Invalid(format!(
                "expected a private key ({PRIVATE_PREFIX}...) on each line"
            ))
        })
    }
}

impl PrivateKeys {
    /// Generates one key.
    pub fn generate() -> Self {
        Self(vec![PrivateKey::PostQuantum(pq::Identity::generate())])
    }

    /// Returns the matching public keys.
    pub fn public(&self) -> PublicKeys {
        PublicKeys(Vec::from_iter(self.0.iter().map(|key| match key {
            PrivateKey::PostQuantum(key) => key.to_public().to_string(),
            PrivateKey::Classic(key) => key.to_public().to_string(),
        })))
    }

    /// Returns the text of a key file.
    pub fn to_file(&self) -> String {
        let secrets = self.0.iter().map(|key| match key {
            PrivateKey::PostQuantum(key) => key.to_string(),
            PrivateKey::Classic(key) => key.to_string(),
        });
        let lines =
            String::from_iter(secrets.map(|secret| format!("{}\n", secret.expose_secret())));
        format!("# public key: {}\n{lines}", self.public())
    }

    /// Returns a reader that reverses [`PublicKeys::seal`].
    pub(crate) fn unseal<'a>(
        &self,
        file: &str,
        mut sealed: impl BufRead + 'a,
    ) -> Result<Box<dyn Read + 'a>> {
        if !is_encrypted(sealed.fill_buf()?) {
            return Ok(Box::new(zstd::Decoder::with_buffer(sealed)?));
        }
        let keys = self.0.iter().map(|key| match key {
            PrivateKey::PostQuantum(key) => key as &dyn age::Identity,
            PrivateKey::Classic(key) => key,
        });
        match Decryptor::new_buffered(sealed).and_then(|it| it.decrypt(keys)) {
            Ok(plain) => Ok(Box::new(zstd::Decoder::with_buffer(BufReader::new(plain))?)),
            Err(DecryptError::NoMatchingKeys) => Err(ArchiveError::Invalid(match self.0.len() {
                0 => format!("{file} is encrypted, and no file with its private key was given"),
                _ => format!("{file} is encrypted for another key, or its start was altered"),
            })),
            Err(DecryptError::Io(error)) => Err(classify_read_error(file, error)),
            Err(error) => Err(ArchiveError::damaged(file, format!("was altered ({error})"))),
        }
    }

    pub(crate) fn unseal_bytes(&self, file: &str, sealed: &[u8]) -> Result<Vec<u8>> {
        let mut plain = Vec::new();
        let read = self.unseal(file, sealed)?.read_to_end(&mut plain);
        read.map(|_| plain).map_err(|error| classify_read_error(file, error))
    }
}

/// An age file starts with "age-encryption.org", and a Zstandard frame with 0x28.
pub(crate) fn is_encrypted(sealed: &[u8]) -> bool {
    sealed.starts_with(b"a")
}

/// Tells a failed download from a damaged file.
pub(crate) fn classify_read_error(file: &str, error: io::Error) -> ArchiveError {
    error.downcast::<ArchiveError>().unwrap_or_else(|error| {
        ArchiveError::damaged(file, format!("is truncated or was altered ({error})"))
    })
}
