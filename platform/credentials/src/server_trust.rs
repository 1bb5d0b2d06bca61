//! Decides which server certificates a TLS client trusts.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use crate::handshake::{verify_tls12_signature, verify_tls13_signature};
use crate::names::AlternativeName;
use crate::{Purpose, TrustedCertificates};

/// The servers that a client trusts.
#[derive(Debug)]
enum TrustedServers {
    Anyone,
    SystemCas,
    Cas(TrustedCertificates),
}

/// Verifies server certificates for a TLS client.
#[derive(Debug)]
pub struct ServerTrust {
    provider: Arc<CryptoProvider>,
    trusted: TrustedServers,
    /// The name required in every certificate, instead of the dialled host.
    valid_for: Option<ServerName<'static>>,
}

impl ServerTrust {
    /// Trusts any server that holds the key of its certificate.
    pub fn anyone(provider: Arc<CryptoProvider>) -> Self {
        ServerTrust { provider, trusted: TrustedServers::Anyone, valid_for: None }
    }

    /// Trusts only certificates that one of the CAs signed, and those in the CA file itself.
    pub fn from_cas(provider: Arc<CryptoProvider>, cas: TrustedCertificates) -> Self {
        ServerTrust { provider, trusted: TrustedServers::Cas(cas), valid_for: None }
    }

    /// Trusts the CAs of the operating system, which are not read before a server is verified.
    pub fn from_system(provider: Arc<CryptoProvider>) -> Self {
        ServerTrust { provider, trusted: TrustedServers::SystemCas, valid_for: None }
    }

    /// Requires every server certificate to be valid for this host instead of the dialled host.
    #[must_use]
    pub fn valid_for(self, host: Option<ServerName<'static>>) -> Self {
        ServerTrust { valid_for: host, ..self }
    }
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let cas = match &self.trusted {
            TrustedServers::Anyone => return Ok(ServerCertVerified::assertion()),
            TrustedServers::SystemCas => &TrustedCertificates::from_system(),
            TrustedServers::Cas(cas) => cas,
        };
        let leaf = cas.verify(leaf, chain, Purpose::Server, now)?;
        let expected = self.valid_for.as_ref().unwrap_or(name);
        if leaf.is_valid_for(&expected.to_str()) {
            return Ok(ServerCertVerified::assertion());
        }
        let hosts = leaf.names.iter().filter_map(|name| match name {
            AlternativeName::Dns(name) => Some(name.escape_debug().to_string()),
            other => other.ip().map(|ip| ip.to_string()),
        });
        let (expected, presented) = (expected.to_owned(), hosts.collect());
        Err(CertificateError::NotValidForNameContext { expected, presented }.into())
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    /// Creates a self-signed certificate for `name` that expires in `year`.
    fn self_signed_certificate(name: &str, year: i32) -> CertificateDer<'static> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let mut wanted = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        wanted.not_after = rcgen::date_time_ymd(year, 1, 1);
        wanted.self_signed(&key).expect("it signs itself").der().clone()
    }

    fn trust(files: &[&CertificateDer<'static>]) -> ServerTrust {
        let files: Vec<_> = files.iter().map(|file| (*file).clone()).collect();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        ServerTrust::from_cas(provider, TrustedCertificates::new(&files))
    }

    fn accepts(trust: &ServerTrust, presented: &CertificateDer<'_>) -> bool {
        // Verify at a fixed time in 2026.
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_780_000_000));
        let dialled = ServerName::try_from("here.example").expect("a name");
        trust.verify_server_cert(presented, &[], &dialled, &[], now).is_ok()
    }

    #[test]
    fn self_signed_server_certificate_is_accepted_when_listed_as_trusted() {
        let good = self_signed_certificate("here.example", 3000);
        let old = self_signed_certificate("here.example", 2001);
        let named = self_signed_certificate("another.example", 3000);
        assert!(accepts(&trust(&[&good]), &good));
        assert!(!accepts(&trust(&[&named]), &good), "not in the CA file");
        assert!(!accepts(&trust(&[]), &good), "nothing is trusted");
        assert!(!accepts(&trust(&[&old]), &old), "expired");
        assert!(!accepts(&trust(&[&named]), &named), "for another name");
        let other_name = ServerName::try_from("another.example").expect("a name");
        assert!(accepts(&trust(&[&named]).valid_for(Some(other_name)), &named));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        assert!(accepts(&ServerTrust::anyone(provider), &old));
    }
}
