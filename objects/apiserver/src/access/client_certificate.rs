//! Authenticates the certificate that a client presented in the TLS handshake.
//!
//! Invariants: an untrusted certificate does not fail the handshake, but does not authenticate; a
//! result is reused only until a certificate that it depends on begins or expires.
//! Compat: kube-apiserver's x509 authenticator, which verifies the chain for every request.

use std::ops::Range;
use std::sync::Arc;

use credentials::Certificate;
use credentials::digest::sha256_hex;
use credentials::names::Subject;
use credentials::server_trust::validity;
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::authn::BadCredential;
use super::user::{CREDENTIAL_ID, User};

/// The CAs that sign certificates of users or of proxies. There may be none.
#[derive(Debug, Default)]
pub(crate) struct ClientCas(Vec<(Range<i64>, Arc<dyn ClientCertVerifier>)>);

impl ClientCas {
    /// Each CA has its own verifier, because webpki ignores the validity of a CA and Go does not.
    ///
    /// *Errors*: a certificate cannot be read.
    pub(crate) fn new(cas: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut verifiers = Vec::new();
        for ca in cas {
            let validity = validity(&ca).ok_or(rustls::CertificateError::BadEncoding)?;
            let mut roots = RootCertStore::empty();
            roots.add(ca)?;
            let builder =
                WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
            let verifier = builder.build().map_err(|error| Error::General(error.to_string()))?;
            verifiers.push((validity, verifier));
        }
        Ok(ClientCas(verifiers))
    }

    /// Returns the subject of a chain that is valid now and that one of the CAs signed.
    fn verify(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Option<Subject> {
        let (leaf, intermediates) = chain.split_first()?;
        let is_trusted = self.0.iter().any(|(validity, verifier)| {
            validity.contains(&seconds(now))
                && verifier.verify_client_cert(leaf, intermediates, now).is_ok()
        });
        is_trusted.then(|| Certificate::from_der(leaf)).flatten().map(|it| it.subject)
    }
}

/// What a certificate proves at one time.
#[derive(Debug)]
pub(crate) struct CertificateVerdict {
    /// The user; `None` without a certificate or without a common name.
    pub(super) user: Result<Option<User>, BadCredential>,
    /// The common name, if the CA of the front proxies signed the certificate.
    pub(super) proxy_name: Option<String>,
    valid_during: Range<i64>,
}

/// The certificates of one connection.
#[derive(Debug, Default)]
pub(crate) struct ClientCertificates {
    chain: Vec<CertificateDer<'static>>,
    verdict: Mutex<Option<Arc<CertificateVerdict>>>,
}

impl ClientCertificates {
    pub(crate) fn new(chain: Option<&[CertificateDer<'static>]>) -> Self {
        ClientCertificates { chain: chain.unwrap_or_default().to_vec(), ..Self::default() }
    }

    /// Verifies the chain, unless the last result still holds.
    pub(super) fn verify(
        &self,
        users: &ClientCas,
        proxies: &ClientCas,
        now: UnixTime,
    ) -> Arc<CertificateVerdict> {
        let (mut cached, second) = (self.verdict.lock(), seconds(now));
        if let Some(verdict) = cached.as_ref().filter(|it| it.valid_during.contains(&second)) {
            return Arc::clone(verdict);
        }
        let of_cas = users.0.iter().chain(&proxies.0).map(|(validity, _)| validity.clone());
        let periods = self.chain.iter().filter_map(|der| validity(der)).chain(of_cas);
        let changes = periods.flat_map(|period| [period.start, period.end]);
        let next_change = changes.filter(|change| *change > second).min().unwrap_or(i64::MAX);
        let user = match (self.chain.first(), users.verify(&self.chain, now)) {
            (Some(leaf), Some(subject)) => user_of(&subject, leaf),
            (Some(_), None) if !users.0.is_empty() => Err(BadCredential),
            // Compat: without a client CA, certificates are not a way to authenticate.
            _ => Ok(None),
        };
        let proxy_name = proxies.verify(&self.chain, now).map(|it| it.common_name().to_owned());
        let verdict = CertificateVerdict { user, proxy_name, valid_during: second..next_change };
        Arc::clone(cached.insert(Arc::new(verdict)))
    }
}

fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

fn user_of(subject: &Subject, leaf: &[u8]) -> Result<Option<User>, BadCredential> {
    let (name, groups) = (subject.common_name().to_owned(), subject.organizations());
    if name.is_empty() {
        return Ok(None);
    }
    let uid = match subject.uids()[..] {
        [] => String::new(),
        [uid] if !uid.is_empty() => uid.to_owned(),
        _ => return Err(BadCredential),
    };
    let extra = vec![(CREDENTIAL_ID.to_owned(), vec![format!("X509SHA256={}", sha256_hex(leaf))])];
    Ok(Some(User { name, uid, groups, extra }.authenticated()))
}

/// Accepts any certificate whose key the client holds. The chain is verified with the requests,
/// which can be answered with 401.
#[derive(Debug)]
pub(super) struct AnyCertificate {
    provider: CryptoProvider,
    /// Go's clients present a certificate only to a server that names its CA.
    ca_names: Vec<DistinguishedName>,
}

impl AnyCertificate {
    pub(super) fn new(cas: [&ClientCas; 2]) -> Self {
        let verifiers = cas.into_iter().flat_map(|cas| &cas.0);
        let ca_names = verifiers.flat_map(|(_, it)| it.root_hint_subjects()).cloned().collect();
        AnyCertificate { provider: aws_lc_rs::default_provider(), ca_names }
    }
}

impl ClientCertVerifier for AnyCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.ca_names
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
