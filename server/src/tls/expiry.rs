//! Reports when the certificates that a member uses expire: as a metric, and in the log.

use std::path::{Path, PathBuf};

use credentials::certificate::validity;
use rustls::pki_types::CertificateDer;

use crate::clock::since_1970;

/// The earliest expiry among the certificates of one file.
#[derive(Debug, Clone)]
pub(crate) struct Expiry {
    /// The purpose of the certificates: `server`, `client` or `ca`.
    pub(crate) usage: &'static str,
    /// The last second at which all certificates are valid. *Units*: Unix time in seconds.
    pub(crate) not_after_s: i64,
    path: PathBuf,
}

impl Expiry {
    /// Returns the earliest expiry of the certificates, or `None` if no file is configured or it
    /// has no readable certificate.
    pub(super) fn earliest(
        usage: &'static str,
        path: Option<&Path>,
        certificates: &[CertificateDer<'_>],
    ) -> Option<Self> {
        let path = path?.to_owned();
        let end = certificates.iter().filter_map(|der| Some(validity(der)?.end)).min()?;
        Some(Self { usage, not_after_s: end - 1, path })
    }

    pub(crate) fn log_if_near(&self) {
        let now_s = i64::try_from(since_1970().as_secs()).unwrap_or(i64::MAX);
        credentials::reload::log_if_expiring(&self.path, self.not_after_s.saturating_sub(now_s));
    }
}
