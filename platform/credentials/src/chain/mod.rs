//! Verifies certificate chains for all of Engram's TLS listeners and clients (ADR 23).
//!
//! Invariants: a chain that Go's `crypto/x509` rejects is rejected; a chain with an unparsable
//! certificate is rejected; the work for one chain is bounded. `tests/chains` compares the results
//! with Go.
//!
//! Must not know: TLS, revocation, and what a verified subject may do.

mod hosts;
mod policies;

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};

use crate::{Certificate, pem};

/// The maximum number of candidate issuers tried for one chain. This also limits the chain's
/// length. *Source*: Go.
const ISSUERS_TRIED_MAX: usize = 100;
/// The maximum number of name constraint comparisons and policy lookups for one chain.
const COMPARISONS_MAX: usize = 250_000;

/// The OID `anyExtendedKeyUsage`, 2.5.29.37.0.
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];

/// The side of a TLS connection that presents the chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The extended key usage `serverAuth`.
    Server,
    /// The extended key usage `clientAuth`.
    Client,
}

impl Purpose {
    fn is_allowed_by(self, certificate: &Certificate) -> bool {
        let number = if self == Purpose::Server { 1 } else { 2 };
        let oid = [0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, number];
        let listed = &certificate.extensions.purposes;
        listed.is_empty() || listed.iter().any(|it| *it == oid || it == ANY_PURPOSE)
    }
}

/// The reasons for a rejection that rustls has no name for.
#[derive(Debug, thiserror::Error)]
enum ChainError {
    #[error("certificate signed by unknown authority: its issuer lacks CA:TRUE or keyCertSign")]
    IssuerIsNotCa,
    #[error("too many intermediates for path length constraint")]
    PathLength,
    #[error("a root or intermediate certificate is not authorized to sign for this name")]
    NameConstraints,
    #[error("the chain lacks a certificate policy that a CA requires")]
    Policies,
    #[error("the chain takes too much work to verify")]
    TooComplex,
}

impl From<ChainError> for CertificateError {
    fn from(error: ChainError) -> Self {
        CertificateError::Other(OtherError(Arc::new(error)))
    }
}

/// The certificates of a CA file. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct TrustedCertificates(Arc<[Certificate]>);

impl TrustedCertificates {
    /// Trusts the given certificates, skipping any that cannot be parsed.
    #[must_use]
    pub fn new(certificates: &[CertificateDer<'_>]) -> Self {
        Self(certificates.iter().filter_map(|der| Certificate::from_der(der)).collect())
    }

    /// Trusts the certificates of a CA file, and logs a warning if some cannot be parsed.
    #[must_use]
    pub fn from_file(path: &Path, certificates: &[CertificateDer<'_>]) -> Self {
        let trusted = Self::new(certificates);
        let (path, count) = (path.display(), certificates.len() - trusted.0.len());
        if count > 0 {
            tracing::warn!(%path, count, "ignoring CA certificates that cannot be read");
        }
        trusted
    }

    /// Returns the CAs of the operating system, which are read once.
    #[must_use]
    pub fn from_system() -> Self {
        static SYSTEM: LazyLock<TrustedCertificates> = LazyLock::new(|| {
            TrustedCertificates::new(&rustls_native_certs::load_native_certs().certs)
        });
        SYSTEM.clone()
    }

    /// Returns whether no certificate is trusted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the subjects of the CAs, which a client uses to choose the certificate that it
    /// presents.
    pub fn subjects(&self) -> impl Iterator<Item = DistinguishedName> {
        self.0.iter().map(|ca| ca.raw_subject.clone().into())
    }

    /// Returns when each certificate is valid, in seconds of Unix time.
    pub fn validities(&self) -> impl Iterator<Item = Range<i64>> {
        self.0.iter().map(|ca| ca.validity.clone())
    }

    /// Returns the certificates as PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        self.0.iter().map(|ca| pem::encode("CERTIFICATE", &ca.der)).collect()
    }

    /// Verifies a leaf certificate, and returns it parsed. `intermediates` may be in any order, and
    /// may include certificates that are not needed. A leaf that is itself trusted needs no issuer.
    ///
    /// *Errors*: the first failure that was found, or else `UnknownIssuer`.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Certificate, CertificateError> {
        let read = |der: &[u8]| Certificate::from_der(der).ok_or(CertificateError::BadEncoding);
        let leaf = read(leaf)?;
        let mut distinct: Vec<Certificate> = Vec::new();
        for der in intermediates {
            if !distinct.iter().any(|known| known.der == **der) {
                distinct.push(read(der)?);
            }
        }
        check_usable(&leaf, now)?;
        let mut search = PathSearch {
            roots: &self.0,
            intermediates: &distinct,
            purpose,
            now,
            issuers_left: ISSUERS_TRIED_MAX,
            comparisons_left: COMPARISONS_MAX,
            first_error: None,
        };
        if self.0.iter().any(|root| root.der == leaf.der) {
            search.check_path(&[&leaf])?;
        } else if !search.extend(&mut vec![&leaf]) {
            return Err(search.first_error.unwrap_or(CertificateError::UnknownIssuer));
        }
        Ok(leaf)
    }
}

/// A depth-first search for a path from a leaf to a trusted certificate.
struct PathSearch<'a> {
    roots: &'a [Certificate],
    intermediates: &'a [Certificate],
    purpose: Purpose,
    now: UnixTime,
    issuers_left: usize,
    comparisons_left: usize,
    first_error: Option<CertificateError>,
}

impl<'a> PathSearch<'a> {
    /// Extends a path that starts with the leaf. Returns whether it could be completed to a valid
    /// chain.
    fn extend(&mut self, path: &mut Vec<&'a Certificate>) -> bool {
        let child = *path.last().expect("a path has its leaf");
        for (is_root, issuer) in self.possible_issuers(child) {
            let Some(left) = self.issuers_left.checked_sub(1) else {
                self.first_error = Some(ChainError::TooComplex.into());
                return false;
            };
            self.issuers_left = left;
            if path.iter().any(|earlier| is_same_owner(earlier, issuer))
                || !child.is_signed_by(issuer)
            {
                continue;
            }
            if !may_sign(issuer, is_root) {
                self.first_error.get_or_insert(ChainError::IssuerIsNotCa.into());
                continue;
            }
            path.push(issuer);
            let outcome = self
                .check_issuer(issuer, path.len() - 2)
                .and_then(|()| if is_root { self.check_path(path) } else { Ok(()) });
            match outcome {
                Ok(()) if is_root || self.extend(path) => return true,
                Ok(()) => {}
                Err(error) => drop(self.first_error.get_or_insert(error)),
            }
            path.pop();
        }
        false
    }

    /// Returns the certificates that have the name of the child's issuer, the likeliest first.
    fn possible_issuers(&self, child: &Certificate) -> Vec<(bool, &'a Certificate)> {
        let roots = self.roots.iter().map(|root| (true, root));
        let all = roots.chain(self.intermediates.iter().map(|issuer| (false, issuer)));
        let mut named: Vec<_> = all.filter(|(_, it)| it.raw_subject == child.raw_issuer).collect();
        named.sort_by_key(|(is_root, issuer)| {
            let (has, wanted) = (&issuer.extensions.key_id, &child.extensions.issuer_key_id);
            (!is_root, has != wanted, has.is_some() && wanted.is_some())
        });
        named
    }

    fn check_issuer(&self, issuer: &Certificate, cas_below: usize) -> Result<(), CertificateError> {
        check_usable(issuer, self.now)?;
        if issuer.extensions.path_length.is_some_and(|allowed| cas_below > allowed) {
            return Err(ChainError::PathLength.into());
        }
        Ok(())
    }

    /// Applies the rules that need the whole path, whose last certificate is trusted.
    fn check_path(&mut self, path: &[&Certificate]) -> Result<(), CertificateError> {
        if !path.iter().all(|certificate| self.purpose.is_allowed_by(certificate)) {
            return Err(CertificateError::InvalidPurpose);
        }
        for (at, ca) in path.iter().enumerate() {
            let Some(constraints) = &ca.extensions.constraints else { continue };
            for below in &path[..at] {
                self.spend(below.names.len().saturating_mul(constraints.count()))?;
                if !below.names.iter().all(|name| constraints.allows(name)) {
                    return Err(ChainError::NameConstraints.into());
                }
            }
        }
        self.spend(policies::cost(path))?;
        if policies::are_satisfied(path) { Ok(()) } else { Err(ChainError::Policies.into()) }
    }

    fn spend(&mut self, comparisons: usize) -> Result<(), ChainError> {
        let left = self.comparisons_left.checked_sub(comparisons);
        self.comparisons_left = left.ok_or(ChainError::TooComplex)?;
        Ok(())
    }
}

/// Checks the rules that apply to every certificate of a path, including the root: the validity
/// period and critical extensions.
fn check_usable(certificate: &Certificate, now: UnixTime) -> Result<(), CertificateError> {
    let time = |seconds: i64| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
    };
    let Range { start, end } = certificate.validity;
    let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if certificate.extensions.has_unknown_critical {
        Err(CertificateError::UnhandledCriticalExtension)
    } else if seconds < start {
        Err(CertificateError::NotValidYetContext { time: now, not_before: time(start) })
    } else if seconds >= end {
        Err(CertificateError::ExpiredContext { time: now, not_after: time(end - 1) })
    } else {
        Ok(())
    }
}

/// Returns whether a certificate may act as an issuer. A certificate of version 1 or 2 cannot
/// declare itself a CA, so it may sign only if the operator has listed it as trusted. Otherwise
/// every user's version 1 certificate would be a CA.
fn may_sign(issuer: &Certificate, is_root: bool) -> bool {
    (issuer.is_ca || (is_root && issuer.version < 3)) && !issuer.extensions.forbids_signing
}

/// Returns whether two certificates have the same subject, key and names. This detects loops, which
/// cross-signed CAs can form from different certificates.
fn is_same_owner(one: &Certificate, other: &Certificate) -> bool {
    one.raw_subject == other.raw_subject
        && one.key == other.key
        && one.extensions.raw_names == other.extensions.raw_names
}
