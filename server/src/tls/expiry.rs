//! Reports when the certificates that a member uses expire: as a metric, and in the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use credentials::certificate::validity;
use rustls::pki_types::CertificateDer;

use super::Tls;
use crate::clock::since_1970;
use crate::member::Member;
use crate::tasks::{every, tick};

const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// The earliest expiry among the certificates of one file.
#[derive(Debug, Clone)]
pub(crate) struct Expiry {
    /// `server`, `client` or `ca`.
    pub(crate) usage: &'static str,
    /// *Units*: Unix time in seconds.
    pub(crate) not_after_s: i64,
    path: PathBuf,
}

impl Expiry {
    /// Returns `None` if no file is configured, or if it has no readable certificate.
    pub(super) fn of(
        usage: &'static str,
        path: Option<&Path>,
        certificates: &[CertificateDer<'_>],
    ) -> Option<Self> {
        let path = path?.to_owned();
        let end = certificates.iter().filter_map(|der| Some(validity(der)?.end)).min()?;
        Some(Self { usage, not_after_s: end - 1, path })
    }

    fn log_if_near(&self) {
        let now_s = i64::try_from(since_1970().as_secs()).unwrap_or(i64::MAX);
        credentials::reload::log_if_expiring(&self.path, self.not_after_s.saturating_sub(now_s));
    }
}

impl Member {
    /// Reports the expiry of these certificates until the member stops. Later calls do nothing.
    pub fn monitor_certificates(self: &Arc<Self>, tls: Tls) {
        if self.tls.set(tls).is_err() {
            return;
        }
        let member = Arc::clone(self);
        tokio::spawn(async move {
            let (mut ticks, mut stopped) = (every(WARNING_INTERVAL), member.stopped());
            while tick(&mut ticks, &mut stopped).await {
                member.certificate_expiries().iter().for_each(|(_, expiry)| expiry.log_if_near());
            }
        });
    }

    /// Returns the expiries of the current certificates, each with the name of its listener.
    pub(crate) fn certificate_expiries(&self) -> Vec<(&'static str, Expiry)> {
        let Some(tls) = self.tls.get() else { return Vec::new() };
        let mut expiries = Vec::new();
        for (listener, side) in [("client", &tls.clients), ("peer", &tls.peers)] {
            let found = side.iter().flat_map(|side| side.expiries());
            expiries.extend(found.map(|expiry| (listener, expiry)));
        }
        expiries
    }
}
