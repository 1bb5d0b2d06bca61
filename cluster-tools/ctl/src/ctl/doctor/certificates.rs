//! Checks when certificates expire: those of the client and peer ports, and the client's own.
//!
//! Invariant: a certificate is inspected even if it would fail verification, because that is when
//! the check matters. Nothing is sent on such a connection.

use std::collections::BTreeSet;

use futures::future::join_all;

use super::super::global::Global;
use super::super::observe::Sample;
use super::examination::Examination;
use super::finding::Finding;
use crate::wire::{certificates, tls};

const CHECK: &str = "certificates";
const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
/// A certificate that expires within this many seconds needs immediate attention.
const URGENT_S: i64 = 7 * DAY_S;

/// A certificate that a member or this client uses, and its expiry time.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SeenCertificate {
    /// A description for the report, such as "the peer certificate of m1".
    pub(super) description: String,
    /// The expiry time, or `None` if the certificate could not be fetched or read. *Units*: seconds
    /// since 1970.
    pub(super) expires_s: Option<i64>,
}

/// Fetches the certificates of all TLS ports, and reads the files of `--cert` and `--cacert`.
pub(super) async fn fetch(global: &Global, samples: &[Sample]) -> Vec<SeenCertificate> {
    let ports = samples.iter().flat_map(|sample| {
        let peers = sample.target.member.iter().flat_map(|member| &member.peer_urls);
        let clients = sample.target.endpoint.iter().map(|url| ("server", url));
        let urls = clients.chain(peers.map(|url| ("peer", url)));
        urls.map(move |(port, url)| (format!("the {port} certificate of {}", sample.name()), url))
    });
    let fetched = join_all(ports.map(async |(description, url)| {
        let address = global.dialing.address(url).ok().filter(|address| address.tls())?;
        let handshake = async {
            let files = tls::Files { skip_verify: true, ..global.tls_files.clone() };
            let chain = certificates(&address, files.config().ok()?).await.ok()?;
            chain.iter().filter_map(|der| expiry_s(der)).min()
        };
        let expires_s = tokio::time::timeout(global.dialing.dial_timeout, handshake).await;
        Some(SeenCertificate { description, expires_s: expires_s.ok().flatten() })
    }));
    let mut observed: Vec<_> = fetched.await.into_iter().flatten().collect();
    let files = &global.tls_files;
    for (flag, path) in [("--cert", &files.cert), ("--cacert", &files.cacert)] {
        let Some(path) = path else { continue };
        let all = tls::certificates(path).unwrap_or_default();
        let expiries = all.iter().filter_map(|der| expiry_s(der));
        // A chain is valid until its first certificate expires, but a CA bundle may keep old
        // certificates, so its last expiry counts.
        let expires_s = if flag == "--cert" { expiries.min() } else { expiries.max() };
        observed
            .push(SeenCertificate { description: format!("the certificate of {flag}"), expires_s });
    }
    observed
}

/// Returns the certificates that a member reports in its metrics, including its CAs.
pub(super) fn from_metrics(sample: &Sample) -> Vec<SeenCertificate> {
    let name = "engram_certificate_expiration_timestamp_seconds";
    let all = sample.metrics.iter().flat_map(|metrics| metrics.series(name));
    all.filter_map(|series| {
        let kind = match (series.label("listener")?, series.label("usage")?) {
            (listener, "ca") => format!("{listener} CA"),
            ("client", _) => "server certificate".to_owned(),
            (listener, _) => format!("{listener} certificate"),
        };
        let description = format!("the {kind} of {}", sample.name());
        let expires = std::time::Duration::try_from_secs_f64(series.value).ok()?;
        Some(SeenCertificate { description, expires_s: i64::try_from(expires.as_secs()).ok() })
    })
    .collect()
}

fn expiry_s(der: &[u8]) -> Option<i64> {
    Some(credentials::certificate::validity(der)?.end - 1)
}

/// Returns whether any of the observed certificates has expired.
pub(super) fn any_expired(examination: &Examination, now_s: i64) -> bool {
    examination
        .certificates
        .iter()
        .any(|certificate| certificate.expires_s.is_some_and(|end_s| end_s < now_s))
}

/// Checks the expiry of all observed certificates.
pub(super) fn check(examination: &Examination, now_s: i64, warn_days: u32) -> Finding {
    if examination.certificates.is_empty() && examination.responding().next().is_some() {
        return Finding::ok(CHECK, "no member uses TLS".to_owned());
    }
    let is_known = |description: &str| {
        examination
            .certificates
            .iter()
            .any(|it| it.description == description && it.expires_s.is_some())
    };
    let distinct: BTreeSet<_> = examination.certificates.iter().collect();
    let parts = distinct.into_iter().filter_map(|SeenCertificate { description, expires_s }| {
        let Some(expires_s) = expires_s else {
            let skipped = Finding::skipped(CHECK, format!("{description} could not be fetched"));
            return (!is_known(description)).then_some(skipped);
        };
        Some(check_expiry(description, expires_s.saturating_sub(now_s), warn_days))
    });
    Finding::worst(CHECK, parts.collect(), format!("none expires within {warn_days} days"))
}

fn check_expiry(description: &str, left_s: i64, warn_days: u32) -> Finding {
    let next = "issue a new certificate; members read their files again without a restart";
    let evidence = match left_s {
        ..0 => format!("{description} has expired"),
        0..HOUR_S => format!("{description} expires in {} minutes", left_s / 60),
        _ if left_s < 2 * DAY_S => format!("{description} expires in {} hours", left_s / HOUR_S),
        _ => format!("{description} expires in {} days", left_s / DAY_S),
    };
    match left_s {
        ..URGENT_S => Finding::bad(CHECK, evidence).with_next_step(next),
        _ if left_s < i64::from(warn_days) * DAY_S => {
            Finding::warning(CHECK, evidence).with_next_step(next)
        }
        _ => Finding::ok(CHECK, evidence),
    }
}
