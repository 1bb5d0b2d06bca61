//! Ends a connection whose client certificate expires or is revoked, or whose CA is retired. etcd
//! checks a certificate only in the handshake, so this applies only where the settings request it.
//!
//! Invariant: no input is accepted after the certificate has expired, even if the process was
//! suspended or the clock has jumped.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use credentials::certificate::validity;
use futures::future::{BoxFuture, FutureExt as _, Shared};
use rustls::pki_types::CertificateDer;
use tokio::time::sleep;

use super::certificate::PeerCertificate;
use super::side::TlsSide;
use crate::clock::since_1970;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time in which a client can finish its calls and connect again with another certificate.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// A future that several parts of a connection wait for.
type Signal = Shared<BoxFuture<'static, ()>>;

/// Follows the validity of the client certificate of one connection.
#[derive(Debug)]
pub(crate) struct CertificateRecheck {
    /// *Units*: the time since 1970.
    expiry: Duration,
    ending: Signal,
    ended: Signal,
}

impl CertificateRecheck {
    /// Returns `None` if the side does not recheck connections, or if there is no certificate.
    pub(crate) fn new(
        side: &Arc<TlsSide>,
        chain: Option<&[CertificateDer<'static>]>,
    ) -> Option<Self> {
        let chain = chain.filter(|_| side.rechecks_connections)?;
        let expiry = Duration::from_secs(validity(chain.first()?)?.end.try_into().ok()?);
        let ending = wait_until_ending(Arc::clone(side), chain.to_vec(), expiry).boxed().shared();
        let ended = ending.clone().then(|()| sleep(GRACE_PERIOD)).boxed().shared();
        Some(CertificateRecheck { expiry, ending, ended })
    }

    /// Returns a future that resolves when the client should be asked to connect again.
    pub(crate) fn ending(&self) -> impl Future<Output = ()> + use<> {
        self.ending.clone()
    }

    /// Returns whether the connection must be closed now. Otherwise the task is woken at that time.
    pub(crate) fn has_ended(&mut self, context: &mut Context<'_>) -> bool {
        if since_1970() < self.expiry && self.ended.poll_unpin(context).is_pending() {
            return false;
        }
        // A future must not be polled after it has resolved.
        self.expiry = Duration::ZERO;
        true
    }
}

async fn wait_until_ending(
    side: Arc<TlsSide>,
    chain: Vec<CertificateDer<'static>>,
    expiry: Duration,
) {
    let mut checked = None;
    let client = chain.first().and_then(|leaf| PeerCertificate::read(leaf));
    loop {
        sleep(CHECK_INTERVAL).await;
        if client.as_ref().is_some_and(|it| side.revoked.denies_name(&it.common_name)) {
            return;
        }
        let config = side.accepting();
        let is_unchanged = checked.is_some_and(|checked| Arc::ptr_eq(&checked, &config));
        if since_1970() + GRACE_PERIOD >= expiry || !(is_unchanged || side.trusts_client(&chain)) {
            return;
        }
        checked = Some(config);
    }
}
