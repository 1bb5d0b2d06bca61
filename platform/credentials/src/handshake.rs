//! The uses of a certificate's key in a TLS handshake.
//!
//! rustls has the same functions, but they reject a certificate of version 1 before they reach its
//! key. Invariant: these functions do not check whether a certificate is trusted.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys, PeerMisbehaved};

use crate::certificate::key_in;
use crate::key_info::split_key_info;

/// Joins a chain with the key of its first certificate.
///
/// *Errors*: the key or that certificate is unusable; `InconsistentKeys` if they are not a pair.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<CertifiedKey, Error> {
    let key = aws_lc_rs::sign::any_supported_type(key)?;
    let leaf = chain.first().ok_or(Error::NoCertificatesPresented)?;
    let certified = key_in(leaf).ok_or(CertificateError::BadEncoding)?;
    if key.public_key().is_none_or(|public| *public != *certified) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Verifies that the peer of a TLS 1.2 connection holds the key of its certificate.
///
/// *Errors*: the signature is invalid, or uses a scheme that was not offered.
pub fn verify_tls12_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    provider: &CryptoProvider,
) -> Result<HandshakeSignatureValid, Error> {
    let (kind, bits) =
        key_in(leaf).and_then(split_key_info).ok_or(CertificateError::BadEncoding)?;
    let mut schemes = provider.signature_verification_algorithms.mapping.iter();
    let (_, algorithms) = schemes
        .find(|(scheme, _)| *scheme == signed.scheme)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    // In TLS 1.2, a signature scheme does not specify the curve, so select the algorithm by the
    // key.
    let algorithm = algorithms.iter().find(|it| *it.public_key_alg_id() == *kind);
    match algorithm.map(|it| it.verify_signature(&bits, message, signed.signature())) {
        Some(Ok(())) => Ok(HandshakeSignatureValid::assertion()),
        _ => Err(CertificateError::BadSignature.into()),
    }
}

/// Verifies that the peer of a TLS 1.3 connection holds the key of its certificate.
///
/// *Errors*: the signature is invalid, or uses a scheme that was not offered.
pub fn verify_tls13_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    provider: &CryptoProvider,
) -> Result<HandshakeSignatureValid, Error> {
    let key = key_in(leaf).ok_or(CertificateError::BadEncoding)?.into();
    let algorithms = &provider.signature_verification_algorithms;
    verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
}
