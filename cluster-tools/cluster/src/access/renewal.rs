//! Renews the certificates of a running server, and reports keys that need an operator.
//!
//! Must not know: the store. Without valid certificates there is no quorum to wait for.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use credentials::Certificate;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::clock::{format_time, now_s};
use crate::folder::LocalServer;
use crate::keys::{CaName, Keyring, PkiPaths, write_pki};

/// The wall clock is polled, because a timer notices neither a suspension nor a step of the clock.
const CLOCK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// How long before its expiry a CA causes a warning.
const CA_WARNING_S: i64 = 365 * 24 * 3600;

/// Renews the server's certificates when they are due, until the future is dropped. `failure` gets
/// the outcome of each attempt.
pub(crate) async fn keep_renewed(
    local: LocalServer,
    failure: watch::Sender<Option<String>>,
) -> Result<()> {
    let (mut fresh_during, mut warn_at, mut has_reported) = (None, Instant::now(), false);
    loop {
        if Instant::now() >= warn_at {
            (warn_at, has_reported) = (Instant::now() + WARNING_INTERVAL, false);
            for warning in
                Keyring::load(&local.folder.0).iter().flat_map(Keyring::describe_warnings)
            {
                tracing::warn!("{warning}");
            }
        }
        if fresh_during.as_ref().is_some_and(|it: &std::ops::Range<i64>| it.contains(&now_s())) {
            sleep(CLOCK_INTERVAL).await;
            continue;
        }
        let (folder, names) = (local.folder.0.clone(), local.names());
        let written = tokio::task::spawn_blocking(move || write_pki(&folder, &names)).await?;
        failure.send_replace(written.as_ref().err().map(|error| format!("{error:#}")));
        match written {
            Ok(period) => {
                let next_renewal = format_time(period.end);
                tracing::info!(next_renewal, "the server's certificates are up to date");
                (fresh_during, has_reported) = (Some(period), false);
                sleep(CLOCK_INTERVAL).await;
            }
            Err(error) => {
                if !std::mem::replace(&mut has_reported, true) {
                    tracing::error!(error = format!("{error:#}"), "cannot renew certificates");
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns when the first certificate in a server's `pki/` expires, in seconds of Unix time.
pub(crate) fn certificate_expiry_s(folder: &Path) -> Option<i64> {
    let entries = std::fs::read_dir(PkiPaths::new(folder).pki_folder()).ok()?.flatten();
    let pairs = entries.map(|it| it.path()).filter(|it| it.extension() == Some("pem".as_ref()));
    let texts = pairs.filter_map(|path| std::fs::read_to_string(path).ok());
    texts.filter_map(|text| Some(Certificate::from_pem(&text)?.validity.end)).min()
}

impl Keyring {
    /// Describes an unfinished rotation and the CAs that expire soon, each with its remedy.
    pub(crate) fn describe_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.unfinished_rotation().map(|target| {
            format!(
                "a rotation has not finished: unless it still runs, repeat {}",
                target.command()
            )
        }));
        for name in CaName::ALL {
            let end_s = self.ca(name).current.parse().map_or(i64::MAX, |ca| ca.validity.end);
            if end_s - now_s() < CA_WARNING_S {
                let (name, end) = (name.as_str(), format_time(end_s));
                warnings.push(format!(
                    "the {name} CA expires at {end}: run `engram cluster rotate ca` before then"
                ));
            }
        }
        warnings
    }
}
