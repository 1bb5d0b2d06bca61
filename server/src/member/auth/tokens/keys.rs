//! Loads the JWT signing and verification keys from the files named in `--auth-token`.
//!
//! Invariants: a private key alone can both sign and verify; a public key alone can only verify;
//! two keys that do not match are rejected. No error reveals a key's content.

use std::path::Path;

use credentials::Certificate;
use credentials::pem::{self, PemError};
use credentials::reload::{FileError, FileReader};
use credentials::token_keys::{Family, Method, Signer, Verifier};

use crate::config::{AuthTokenError, JwtOptions};

/// The signing and verifying keys.
pub(super) struct JwtKeys {
    /// The signing key, or `None` if this member can only verify tokens.
    pub(super) signing: Option<Signer>,
    pub(super) verifying: Verifier,
}

impl JwtKeys {
    /// Reads the key files that the options name.
    pub(super) fn load(
        reader: &mut FileReader,
        options: &JwtOptions,
    ) -> Result<Self, AuthTokenError> {
        let mut read = |path: &Path| {
            // Compat: at startup, an empty file counts as a key that was not given. Later, it is a
            // file that is being rewritten.
            reader.check_change(path, |reader| match reader.read(path)?.is_empty() {
                true => Err(FileError::Content(path.to_owned(), "key")),
                false => Ok(()),
            });
            reader.read(path).map_err(|_| AuthTokenError::Options)
        };
        let public = options.public_key.as_deref().map(&mut read).transpose()?;
        let private = options.private_key.as_deref().map(&mut read).transpose()?;
        Self::parse(options.method, public.as_deref(), private.as_deref())
    }

    /// Parses the contents of the public and private key files, either of which may be absent.
    fn parse(
        method: Method,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<Self, AuthTokenError> {
        let private = private.filter(|file| !file.is_empty());
        let public = public.filter(|file| !file.is_empty() && method.family() != Family::Hmac);
        let signing = private.map(|file| read_private(method, file)).transpose()?;
        let public = public.map(|file| read_public(method, file)).transpose()?;
        let verifying = match (signing.as_ref().map(Signer::verifier), public) {
            (None, None) => return Err(AuthTokenError::MissingKey),
            (Some(derived), Some(public)) if *derived != public => {
                return Err(AuthTokenError::KeyMismatch);
            }
            (Some(derived), _) => derived.clone(),
            (None, Some(public)) => public,
        };
        Ok(JwtKeys { signing, verifying })
    }
}

/// Parses a private key or an HMAC secret. Compat: the error messages are those of the JWT library
/// that etcd uses.
fn read_private(method: Method, file: &[u8]) -> Result<Signer, AuthTokenError> {
    if let Some(signer) = Signer::from_secret(method, file) {
        return Ok(signer);
    }
    let key = pem::private_key(file);
    if matches!(key, Err(PemError::Encrypted)) {
        let advice = "the private key is encrypted; decrypt it with `openssl pkey`";
        return Err(AuthTokenError::Key(advice));
    }
    let invalid = AuthTokenError::Key(match method.family() {
        Family::Rsa => "invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key",
        Family::Ecdsa => "key is not a valid ECDSA private key",
        Family::Ed25519 | Family::Hmac => "key is not a valid Ed25519 private key",
    });
    key.ok().and_then(|key| Signer::from_key(method, &key)).ok_or(invalid)
}

/// Reads a `PUBLIC KEY`, or the key in a certificate.
fn read_public(method: Method, file: &[u8]) -> Result<Verifier, AuthTokenError> {
    let blocks = pem::file_blocks(file).unwrap_or_default();
    let find = |label: &str| blocks.iter().find(|block| block.label == label);
    let info = find("PUBLIC KEY")
        .map(|block| block.contents.clone())
        .or_else(|| Some(Certificate::from_der(&find("CERTIFICATE")?.contents)?.key));
    let invalid = AuthTokenError::Key(match method.family() {
        Family::Rsa => "key is not a valid RSA public key",
        Family::Ecdsa => "key is not a valid ECDSA public key",
        Family::Ed25519 | Family::Hmac => "key is not a valid Ed25519 public key",
    });
    info.and_then(|info| Verifier::from_info(method, &info)).ok_or(invalid)
}
