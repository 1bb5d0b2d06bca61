//! A certificate authority (CA) of the cluster: creates it and its successor, and issues its
//! certificates.
//!
//! Must not know: files, and the steps of a rotation.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use credentials::issuer::{self, KeyPair, PemPair};
use credentials::{Authority, Certificate, CertificateRequest, SigningKey, pem};
use serde::{Deserialize, Serialize};

use crate::clock::{format_time, now_s};

pub(crate) const CLIENT_AUTH: &str = "client auth";
pub(super) const SERVER_AUTH: &str = "server auth";
/// The number of rotations after which a client that never rereads its CA file stops working. Each
/// rotation adds a certificate to the handshake, and some clients limit a chain to eight.
const CROSS_CERTIFICATES_MAX: usize = 5;

/// The CAs of a cluster. A certificate of one CA is not accepted in place of another CA's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CaName {
    Kubernetes,
    FrontProxy,
    /// The CA of the store's client port.
    Store,
    /// The CA of Raft and of the management service.
    Peer,
}

impl CaName {
    pub(crate) const ALL: [Self; 4] = [Self::Kubernetes, Self::FrontProxy, Self::Store, Self::Peer];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Kubernetes => "kubernetes",
            Self::FrontProxy => "front-proxy",
            Self::Store => "store",
            Self::Peer => "peer",
        }
    }
}

/// A CA with its key, as PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ca {
    /// The CA's certificate. An adopted CA may be followed by other certificates that are trusted.
    pub(super) certificate: String,
    pub(super) key: String,
    /// This CA as signed by its predecessor, then the predecessor as signed by its own, and so on.
    /// Servers present these certificates for clients that know only an earlier CA.
    #[serde(default)]
    pub(super) cross_certificates: Vec<String>,
}

impl Ca {
    pub(super) fn generate(name: CaName, predecessor: Option<&Ca>) -> Result<Self> {
        // Clients select a CA by its name, so a successor needs a name of its own.
        let name = format!("engram-{}-ca-{:08x}", name.as_str(), rand::random::<u32>());
        let key = KeyPair::generate()?;
        let certificate = key.self_sign_ca(&name, SystemTime::now())?;
        let mut cross_certificates = Vec::new();
        if let Some(old) = predecessor {
            let authority = Authority::from_pem(&old.certificate, &old.key)?;
            cross_certificates.push(authority.cross_sign(&certificate)?);
            cross_certificates.extend(old.cross_certificates.iter().cloned());
            cross_certificates.truncate(CROSS_CERTIFICATES_MAX);
        }
        Ok(Ca { certificate, key: key.to_pem(), cross_certificates })
    }

    /// Uses an existing CA. *Errors*: the texts are not a certificate and its key.
    pub(super) fn adopt(certificate: &str, key: &str) -> Result<Self> {
        Authority::from_pem(certificate, key)?;
        let certificates = pem::certificates(certificate.as_bytes())?;
        Ok(Ca {
            certificate: certificates.iter().map(|it| pem::encode("CERTIFICATE", it)).collect(),
            key: pem::encode_private_key(&pem::private_key(key.as_bytes())?),
            cross_certificates: Vec::new(),
        })
    }

    pub(crate) fn parse(&self) -> Result<Certificate> {
        Certificate::from_pem(&self.certificate).context("the certificate of a CA is damaged")
    }

    /// Creates a key and its certificate, which expires with the CA at the latest.
    pub(crate) fn issue(
        &self,
        request: CertificateRequest,
        purposes: &[&str],
        lifetime: Duration,
    ) -> Result<PemPair> {
        let (ca, now_seconds) = (self.parse()?, now_s());
        ensure!(
            ca.validity.contains(&now_seconds),
            "the CA {} is valid from {} to {}, but the clock of this machine shows {}",
            ca.subject.common_name(),
            format_time(ca.validity.start),
            format_time(ca.validity.end),
            format_time(now_seconds),
        );
        let (ca, key) = (Authority::from_pem(&self.certificate, &self.key)?, issuer::new_key()?);
        let seconds = u32::try_from(lifetime.as_secs()).unwrap_or(u32::MAX).into();
        let parsed = SigningKey::from_pem(&key)?;
        let certificate = issuer::issue(&ca, request, &parsed, purposes, now_seconds, seconds)?;
        Ok(PemPair { certificate, key })
    }
}
