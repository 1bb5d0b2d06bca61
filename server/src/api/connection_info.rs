//! Information about a connection, which handlers read from the extensions of its requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::metrics::call_record::CallOrigin;
use crate::tls::PeerCertificate;

/// Information about a request's connection, stored in the request's extensions.
#[derive(Debug, Clone, Default)]
pub struct ConnectionInfo {
    /// The client's address, or `None` for a Unix socket.
    pub remote: Option<SocketAddr>,
    /// The local address of the connection, or `None` for a Unix socket.
    pub local: Option<SocketAddr>,
    /// Whether the connection uses TLS.
    pub secure: bool,
    /// The verified certificate that the client presented, if any.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// The counter of large responses in flight on this connection.
    pub(crate) large_responses: LongResponses,
}

/// Returns the origin of a request that came from a connection or through the JSON gateway.
pub(crate) fn origin_of(extensions: &http::Extensions) -> CallOrigin {
    let Some(info) = extensions.get::<ConnectionInfo>() else {
        return extensions.get().cloned().unwrap_or_default();
    };
    let certificate = info.certificate.as_ref().map(|it| Arc::clone(&it.common_name));
    CallOrigin { remote: info.remote, certificate }
}

/// Counts the large responses that are being sent on a connection. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct LongResponses(Arc<AtomicUsize>);

/// Marks a long response as being sent, until the value is dropped.
#[derive(Debug)]
pub(crate) struct LongResponseGuard(LongResponses);

impl LongResponses {
    /// Counts one more large response until the returned guard is dropped.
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
