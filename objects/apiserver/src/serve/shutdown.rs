//! The two phases of a shutdown.
//!
//! First the server reports that it is not ready and withdraws its endpoint, so that clients move
//! to other servers. After the configured delay, it stops accepting connections.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::options::Options;
use crate::rest::{Draining, Health, HealthCheck, SHUTDOWN_CHECK};

/// The state of a server's shutdown.
#[derive(Debug, Clone)]
pub(super) struct ServerShutdown {
    delay: Duration,
    request_timeout: Duration,
    /// The token that is cancelled when the first phase begins.
    pub(super) announced: CancellationToken,
    /// The token that is cancelled when the second phase begins.
    pub(super) closing: CancellationToken,
    pub(super) draining: Arc<Draining>,
}

impl ServerShutdown {
    pub(super) fn new(options: &Options) -> Self {
        let draining = Draining::new(options.shutdown_retry_after, options.shutdown_watch_period);
        Self {
            delay: options.shutdown_delay,
            request_timeout: options.request_timeout,
            draining: Arc::new(draining),
            announced: CancellationToken::new(),
            closing: CancellationToken::new(),
        }
    }

    /// Returns the readiness check.
    pub(super) fn health(&self) -> Health {
        Health::new(vec![Arc::new(self.clone())])
    }

    /// Begins both phases in turn.
    pub(super) async fn begin(&self) {
        self.announced.cancel();
        if !self.delay.is_zero() {
            tokio::time::sleep(self.delay).await;
        }
        self.draining.run(&self.closing, self.request_timeout).await;
    }
}

impl HealthCheck for ServerShutdown {
    fn name(&self) -> &'static str {
        SHUTDOWN_CHECK
    }

    fn fault(&self) -> Option<String> {
        self.announced.is_cancelled().then(|| "process is shutting down".to_owned())
    }

    fn is_vital(&self) -> bool {
        false
    }
}
