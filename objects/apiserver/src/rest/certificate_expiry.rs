//! Reports when the certificates that a process uses expire: as a metric, and in the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_base::metrics::{Family, MetricFamily};
use credentials::reload::{Expiry, ExpirySource, Reloading};

/// The name of the expiry metric. The store exports the same metric, so one alert covers both.
const METRIC: &str = "engram_certificate_expiration_timestamp_seconds";
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// The certificate files in use, each with its `listener` and `usage` metric labels.
#[derive(Default)]
pub struct CertificateExpiries(Vec<(&'static str, &'static str, ExpirySource)>);

impl CertificateExpiries {
    /// Registers a set of certificate files. `usage` labels those of its certificates that are not
    /// CAs.
    pub fn add<T: Send + Sync + 'static>(
        &mut self,
        listener: &'static str,
        usage: &'static str,
        files: &Arc<Reloading<T>>,
    ) {
        self.add_source(listener, usage, files.expiry_source());
    }

    /// Like [`Self::add`], for files whose value is private to another crate.
    pub fn add_source(&mut self, listener: &'static str, usage: &'static str, files: ExpirySource) {
        self.0.push((listener, usage, files));
    }

    /// Returns the certificate expiry series for `/metrics`.
    pub fn metrics(&self) -> MetricFamily {
        let mut earliest = BTreeMap::new();
        for (listener, usage, source) in &self.0 {
            for Expiry { is_ca, not_after_s, .. } in source() {
                let labels = (listener, if is_ca { "ca" } else { *usage });
                let time = earliest.entry(labels).or_insert(not_after_s);
                *time = not_after_s.min(*time);
            }
        }
        let help = "Unix time at which the first certificate of a file expires";
        let family = Family::gauge(METRIC, help, ["listener", "usage"]);
        for ((listener, usage), time) in earliest {
            family.series([listener, usage]).set(time);
        }
        family.collect()
    }

    /// Logs the certificates that expire soon, until the future is dropped.
    pub async fn warn_regularly(&self) {
        loop {
            let now_s = jiff::Timestamp::now().as_second();
            for expiry in self.0.iter().flat_map(|(_, _, source)| source()) {
                credentials::reload::log_if_expiring(&expiry.path, expiry.not_after_s - now_s);
            }
            tokio::time::sleep(WARNING_INTERVAL).await;
        }
    }
}
