//! The facts about a connection that handlers find in the extensions of its requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::tls::PeerCertificate;

/// What a request's extensions say of the connection it came over.
#[derive(Debug, Clone, Default)]
pub struct ConnectionInfo {
    /// Where it comes from; none for a unix socket.
    pub remote: Option<SocketAddr>,
    /// Where it came in; none for a unix socket.
    pub local: Option<SocketAddr>,
    /// Whether it is encrypted.
    pub secure: bool,
    /// The verified certificate that was shown.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// Those that are on their way over it.
    pub(crate) long_answers: LongResponses,
}

/// The long answers that are on their way over a connection. Clones are of the same one.
#[derive(Debug, Clone, Default)]
pub(crate) struct LongResponses(Arc<AtomicUsize>);

/// Marks a long response as being sent, until the value is dropped.
#[derive(Debug)]
pub(crate) struct LongResponseGuard(LongResponses);

impl LongResponses {
    /// One more.
    pub(crate) fn begin(&self) -> LongResponseGuard {
        self.0.fetch_add(1, Ordering::Relaxed);
        LongResponseGuard(self.clone())
    }

    pub(crate) fn any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Drop for LongResponseGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}
