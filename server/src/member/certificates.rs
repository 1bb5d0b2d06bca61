//! Monitors the expiry of the certificates that a member uses.

use std::sync::Arc;
use std::time::Duration;

use super::Member;
use super::tasks::{every, tick};
use crate::tls::{Expiry, Tls};

const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

impl Member {
    /// Reports the expiry of these certificates until the member stops. Later calls do nothing.
    pub fn monitor_certificates(self: &Arc<Self>, tls: Tls) {
        if self.tls.set(tls).is_err() {
            return;
        }
        let member = Arc::clone(self);
        raft::tasks::spawn(async move {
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
