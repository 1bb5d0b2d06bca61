//! Decides which server certificates a TLS client trusts.
//!
//! Compat: as Go's clients do: those that a CA signed for the name that was dialled, and a
//! certificate that itself stands in the CA file, which webpki refuses. `openssl req -x509` and
//! etcd's `--auto-tls` make such ones.

use std::ops::Range;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, VerifierBuilderError};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// The certificates of a CA file.
#[derive(Debug, Clone, Default)]
pub struct TrustedCertificates(Vec<CertificateDer<'static>>);

impl TrustedCertificates {
    /// Those of a file.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        TrustedCertificates(certificates)
    }

    /// Whether a certificate is one of them, and in its time.
    pub fn contains(&self, shown: &CertificateDer<'_>, now: UnixTime) -> bool {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let in_time = || validity(shown).is_some_and(|validity| validity.contains(&now));
        self.0.iter().any(|trusted| trusted == shown) && in_time()
    }
}

/// From when and until when a certificate is valid, in seconds since 1970; none for bytes that are
/// no certificate.
pub fn validity(der: &[u8]) -> Option<Range<i64>> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let validity = certificate.validity();
    // X.509's last second is a valid one.
    Some(validity.not_before.timestamp()..validity.not_after.timestamp().saturating_add(1))
}

/// The servers that a client trusts.
#[derive(Debug)]
enum TrustedServers {
    Anyone,
    OfCas {
        /// Those that a CA signed; `None` when there is no CA.
        signed: Option<Arc<WebPkiServerVerifier>>,
        trusted: TrustedCertificates,
    },
}

/// Verifies servers for a client.
#[derive(Debug)]
pub struct ServerTrust {
    provider: Arc<CryptoProvider>,
    believed: TrustedServers,
    /// The name required in every certificate, instead of the dialled host.
    valid_for: Option<ServerName<'static>>,
}

impl ServerTrust {
    /// Trusts any server that holds the key of its certificate.
    pub fn anyone(provider: Arc<CryptoProvider>) -> Self {
        ServerTrust { provider, believed: TrustedServers::Anyone, valid_for: None }
    }

    /// Trusts only certificates that a CA signed, and those in the CA file itself.
    ///
    /// *Errors*: the library cannot use the CAs.
    pub fn of_cas(
        provider: Arc<CryptoProvider>,
        cas: impl Into<Arc<RootCertStore>>,
        trusted: TrustedCertificates,
    ) -> Result<Self, VerifierBuilderError> {
        let cas = cas.into();
        let signed = match cas.is_empty() {
            true => None,
            false => {
                let (cas, provider) = (Arc::clone(&cas), Arc::clone(&provider));
                Some(WebPkiServerVerifier::builder_with_provider(cas, provider).build()?)
            }
        };
        let believed = TrustedServers::OfCas { signed, trusted };
        Ok(ServerTrust { provider, believed, valid_for: None })
    }

    /// Every certificate must name this host, in the place of the one that was dialled.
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
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let TrustedServers::OfCas { signed, trusted } = &self.believed else {
            return Ok(ServerCertVerified::assertion());
        };
        let name = self.valid_for.as_ref().unwrap_or(name);
        let by_a_ca = match signed {
            Some(signed) => signed.verify_server_cert(leaf, chain, name, ocsp, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        match by_a_ca {
            Err(_) if trusted.contains(leaf, now) => {
                verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, leaf, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, leaf, signed, algorithms)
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

    /// A certificate of a server's own making for `name`, which is good until `year`.
    fn of_its_own_making(name: &str, year: i32) -> CertificateDer<'static> {
        let key = KeyPair::generate().expect("a key");
        let mut wanted = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        wanted.not_after = rcgen::date_time_ymd(year, 1, 1);
        wanted.self_signed(&key).expect("it signs itself").der().clone()
    }

    fn trust(files: &[&CertificateDer<'static>]) -> ServerTrust {
        let mut cas = RootCertStore::empty();
        cas.add_parsable_certificates(files.iter().map(|file| (*file).clone()));
        let trusted = TrustedCertificates::new(files.iter().map(|file| (*file).clone()).collect());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        ServerTrust::of_cas(provider, cas, trusted).expect("sound CAs")
    }

    fn believes(trust: &ServerTrust, shown: &CertificateDer<'_>) -> bool {
        // 2026.
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_780_000_000));
        let dialled = ServerName::try_from("here.example").expect("a name");
        trust.verify_server_cert(shown, &[], &dialled, &[], now).is_ok()
    }

    #[test]
    fn a_certificate_of_a_servers_own_making_is_believed_when_it_is_given() {
        let good = of_its_own_making("here.example", 3000);
        let old = of_its_own_making("here.example", 2001);
        let named = of_its_own_making("another.example", 3000);
        assert!(believes(&trust(&[&good]), &good));
        assert!(!believes(&trust(&[&named]), &good), "of somebody else");
        assert!(!believes(&trust(&[]), &good), "nobody is believed");
        assert!(!believes(&trust(&[&old]), &old), "its time is over");
        assert!(!believes(&trust(&[&named]), &named), "for another name");
        let other_name = ServerName::try_from("another.example").expect("a name");
        assert!(believes(&trust(&[&named]).valid_for(Some(other_name)), &named));
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        assert!(believes(&ServerTrust::anyone(provider), &old));
    }
}
