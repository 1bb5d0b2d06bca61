//! Authenticates the certificate that a client presented in the TLS handshake.
//!
//! Invariants: an untrusted certificate does not fail the handshake, but does not authenticate the
//! client. A verification result is reused only until the CAs are reloaded or a certificate becomes
//! valid or expires. Compat: kube-apiserver's x509 authenticator, which verifies the chain for
//! every request.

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
use super::front_proxy::is_issued_to_proxy;
use super::user::{CREDENTIAL_ID, User};

/// The reloadable CA bundles that sign the certificates of users and of front proxies. Either
/// bundle may be empty.
#[derive(Debug, Clone)]
pub struct ClientCaFiles {
    /// The CAs that sign the certificates of users.
    pub users: Arc<Reloading<TrustedCertificates>>,
    /// The CAs that sign the certificates of front proxies.
    pub proxies: Arc<Reloading<TrustedCertificates>>,
}

impl ClientCaFiles {
    /// Returns the current content of both bundles.
    pub fn current(&self) -> ClientCas {
        ClientCas { users: self.users.current(), proxies: self.proxies.current() }
    }
}

/// A snapshot of the CA bundles for users and front proxies.
#[derive(Debug)]
pub struct ClientCas {
    users: Arc<TrustedCertificates>,
    proxies: Arc<TrustedCertificates>,
}

impl ClientCas {
    /// Returns whether neither CA file was reloaded between the two snapshots.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.users, &other.users) && Arc::ptr_eq(&self.proxies, &other.proxies)
    }
}

/// The result of verifying a client certificate at one point in time.
#[derive(Debug)]
pub(crate) struct CertificateVerdict {
    /// The authenticated user. `None` if there is no certificate or the certificate has no common
    /// name.
    pub(super) user: Result<Option<User>, BadCredential>,
    /// The certificate's common name, if the front proxy CA signed the certificate.
    pub(super) proxy_name: Option<String>,
    /// Whether the front proxy CA trusts the certificate although it may belong to a user.
    pub(super) is_ambiguous: bool,
    valid_during: Range<i64>,
    cas: ClientCas,
}

/// The client certificate chain of one connection, with the cached verification result.
#[derive(Debug, Default)]
pub struct ClientCertificates {
    chain: Vec<CertificateDer<'static>>,
    /// The Unix time at which the client's own certificate expires.
    expiry_s: Option<i64>,
    verdict: Mutex<Option<Arc<CertificateVerdict>>>,
}

impl ClientCertificates {
    /// Keeps the chain that a client presented in the handshake, if any.
    pub fn new(chain: Option<&[CertificateDer<'static>]>) -> Self {
        let chain = chain.unwrap_or_default().to_vec();
        let expiry_s = chain.first().and_then(|leaf| validity(leaf)).map(|period| period.end);
        ClientCertificates { chain, expiry_s, ..Self::default() }
    }

    /// Returns the seconds until the client's certificate expires, if it presented a certificate.
    pub fn remaining_seconds(&self) -> Option<i64> {
        Some(self.expiry_s?.saturating_sub(seconds(UnixTime::now())))
    }

    /// Verifies the chain, or returns the cached result if that result is still valid.
    pub(super) fn verify(&self, cas: ClientCas, now: UnixTime) -> Arc<CertificateVerdict> {
        let (mut cached, second) = (self.verdict.lock(), seconds(now));
        if let Some(verdict) = cached.as_ref()
            && verdict.valid_during.contains(&second)
            && verdict.cas.is_same(&cas)
        {
            return Arc::clone(verdict);
        }
        let ca_periods = cas.users.validities().chain(cas.proxies.validities());
        let periods = self.chain.iter().filter_map(|der| validity(der)).chain(ca_periods);
        let changes = periods.flat_map(|period| [period.start, period.end]);
        let next_change = changes.filter(|change| *change > second).min().unwrap_or(i64::MAX);
        let [as_user, as_proxy] = [&cas.users, &cas.proxies].map(|it| self.verify_subject(it, now));
        if let (Some(Err(error)), None | Some(Err(_))) = (&as_user, &as_proxy) {
            tracing::warn!(%error, "rejected a client certificate");
        }
        let is_ambiguous = matches!((&as_user, &as_proxy), (Some(Ok(_)), Some(Ok(_))))
            && !is_issued_to_proxy(&self.chain[0], &cas.users, &cas.proxies);
        let user = match (self.chain.first(), as_user) {
            (Some(leaf), Some(Ok(subject))) => user_from_subject(&subject, leaf),
            (_, Some(Err(_))) => Err(BadCredential),
            // Compat: without a client CA, certificates are ignored for authentication.
            _ => Ok(None),
        };
        let proxy_name = as_proxy.and_then(Result::ok).map(|it| it.common_name().to_owned());
        let verdict = CertificateVerdict {
            user,
            proxy_name,
            is_ambiguous,
            valid_during: second..next_change,
            cas,
        };
        Arc::clone(cached.insert(Arc::new(verdict)))
    }

    /// Verifies the chain and returns its subject; `None` if there is no chain or no CA.
    fn verify_subject(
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

fn user_from_subject(subject: &Subject, leaf: &[u8]) -> Result<Option<User>, BadCredential> {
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

/// A TLS verifier that accepts any certificate whose private key the client holds. The chain is
/// verified later for each request, so that a failure can be reported as 401.
#[derive(Debug)]
pub struct AnyCertificate {
    provider: CryptoProvider,
    /// The CA names advertised in the handshake. Go clients present a certificate only to a server
    /// that advertises the certificate's CA.
    ca_names: Vec<DistinguishedName>,
}

impl AnyCertificate {
    /// Creates a verifier that advertises the names of these CAs.
    pub fn new(cas: &ClientCas) -> Self {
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
