//! Authenticates the certificate that a client presented in the TLS handshake.
//!
//! Invariants: an untrusted certificate does not fail the handshake, but does not authenticate; a
//! result is reused only until the CAs are reloaded, or a certificate begins or expires.
//! Compat: kube-apiserver's x509 authenticator, which verifies the chain for every request.

use std::ops::Range;
use std::sync::Arc;

use credentials::certificate::validity;
use credentials::digest::sha256_hex;
use credentials::handshake::{verify_tls12_signature, verify_tls13_signature};
use credentials::names::Subject;
use credentials::reload::Reloading;
use credentials::{Purpose, TrustedCertificates};
use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::authn::BadCredential;
use super::user::{CREDENTIAL_ID, User};

/// The files of the CAs that sign certificates of users and of proxies. There may be none.
#[derive(Debug, Clone)]
pub(crate) struct ClientCaFiles {
    pub(crate) users: Arc<Reloading<TrustedCertificates>>,
    pub(crate) proxies: Arc<Reloading<TrustedCertificates>>,
}

impl ClientCaFiles {
    pub(crate) fn current(&self) -> ClientCas {
        ClientCas { users: self.users.current(), proxies: self.proxies.current() }
    }
}

/// The content of those files at one time.
#[derive(Debug)]
pub(crate) struct ClientCas {
    users: Arc<TrustedCertificates>,
    proxies: Arc<TrustedCertificates>,
}

impl ClientCas {
    /// Whether no file was reloaded between the two.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.users, &other.users) && Arc::ptr_eq(&self.proxies, &other.proxies)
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
    cas: ClientCas,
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
    pub(super) fn verify(&self, cas: ClientCas, now: UnixTime) -> Arc<CertificateVerdict> {
        let (mut cached, second) = (self.verdict.lock(), seconds(now));
        if let Some(verdict) = cached.as_ref()
            && verdict.valid_during.contains(&second)
            && verdict.cas.is_same(&cas)
        {
            return Arc::clone(verdict);
        }
        let of_cas = cas.users.validities().chain(cas.proxies.validities());
        let periods = self.chain.iter().filter_map(|der| validity(der)).chain(of_cas);
        let changes = periods.flat_map(|period| [period.start, period.end]);
        let next_change = changes.filter(|change| *change > second).min().unwrap_or(i64::MAX);
        let [as_user, as_proxy] = [&cas.users, &cas.proxies].map(|it| self.subject_by(it, now));
        if let (Some(Err(error)), None | Some(Err(_))) = (&as_user, &as_proxy) {
            tracing::warn!(%error, "rejected a client certificate");
        }
        let user = match (self.chain.first(), as_user) {
            (Some(leaf), Some(Ok(subject))) => user_of(&subject, leaf),
            (_, Some(Err(_))) => Err(BadCredential),
            // Compat: without a client CA, certificates are not a way to authenticate.
            _ => Ok(None),
        };
        let proxy_name = as_proxy.and_then(Result::ok).map(|it| it.common_name().to_owned());
        let verdict =
            CertificateVerdict { user, proxy_name, valid_during: second..next_change, cas };
        Arc::clone(cached.insert(Arc::new(verdict)))
    }

    /// Verifies the chain and returns its subject; `None` if there is no chain or no CA.
    fn subject_by(
        &self,
        cas: &TrustedCertificates,
        now: UnixTime,
    ) -> Option<Result<Subject, CertificateError>> {
        let (leaf, intermediates) = self.chain.split_first().filter(|_| !cas.is_empty())?;
        Some(cas.verify(leaf, intermediates, Purpose::Client, now).map(|it| it.subject))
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
pub(crate) struct AnyCertificate {
    provider: CryptoProvider,
    /// Go's clients present a certificate only to a server that names its CA.
    ca_names: Vec<DistinguishedName>,
}

impl AnyCertificate {
    pub(crate) fn new(cas: &ClientCas) -> Self {
        let ca_names = cas.proxies.subjects().chain(cas.users.subjects()).collect();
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
        verify_tls12_signature(message, certificate, signed, &self.provider)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.provider)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
