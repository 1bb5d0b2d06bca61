//! Verifies certificates: the CA's signature, then the revocation list, then the allowed names.
//!
//! Compat: etcd's checks and Go's alerts.

use std::sync::Arc;

use credentials::handshake::{verify_tls12_signature, verify_tls13_signature};
use credentials::{Purpose, ServerTrust, TrustedCertificates};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::certificate::{PeerCertificate, is_valid_for};
use super::revoked::RevocationList;
use crate::config::AllowedNames;

/// The requirements that a certificate must meet in addition to the CA's signature.
#[derive(Debug)]
pub(super) struct Rules {
    pub(super) allowed: AllowedNames,
    pub(super) revoked: Arc<RevocationList>,
}

impl Rules {
    fn check_names(&self, leaf: &CertificateDer<'_>) -> Result<(), CertificateError> {
        // Reject a certificate that cannot be parsed, because it would pass the checks of its
        // serial number and addresses.
        let presented = PeerCertificate::read(leaf).ok_or(CertificateError::BadEncoding)?;
        let allowed = match &self.allowed {
            AllowedNames::Any => true,
            AllowedNames::CommonNames(names) => {
                names.iter().any(|name| **name == *presented.common_name)
            }
            AllowedNames::Hosts(hosts) => hosts.iter().any(|host| is_valid_for(leaf, host)),
        };
        // This error is sent as the alert "bad certificate", which is what Go sends for a name that
        // is not allowed.
        if allowed { Ok(()) } else { Err(CertificateError::NotValidForName) }
    }
}

/// Verifies the client certificates of incoming connections.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) cas: TrustedCertificates,
    pub(super) ca_names: Vec<DistinguishedName>,
    pub(super) rules: Arc<Rules>,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_names
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.cas.verify(leaf, chain, Purpose::Client, now)?;
        self.rules.revoked.check_incoming(leaf, chain)?;
        self.rules.check_names(leaf)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signed, &self.provider)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signed, &self.provider)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies the server certificates of outgoing connections.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: ServerTrust,
    pub(super) rules: Arc<Rules>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.trust.verify_server_cert(leaf, chain, name, ocsp, now)?;
        self.rules.revoked.check_outgoing(leaf, chain)?;
        self.rules.check_names(leaf)?;
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.trust.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.supported_verify_schemes()
    }
}
