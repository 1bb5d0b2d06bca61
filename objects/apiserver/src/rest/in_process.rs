//! Serves clients in the server's own process without a socket (ADR 42).
//!
//! Invariants: a request passes all filters, with the credentials that it would present over TLS.
//! Its handler and its response body run, and are dropped, on the server's runtime. Any event that
//! would close a socket ends the request, and the client then gets an error.

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};

use api_base::access::client_certificate::ClientCertificates;
use api_base::calls::CallBody;
use bytes::Bytes;
use futures::future::OptionFuture;
use futures::{FutureExt as _, stream};
use http::header::CONTENT_LENGTH;
use http::{Request, Response, response};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use rustls::pki_types::CertificateDer;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};

use super::recheck::ConnectionRecheck;
use super::request_info::Peer;
use super::state::ApiState;

/// The number of frames that may wait for the client. They hold one turn of a watch. A frame can be
/// as large as an object.
const UNREAD_FRAMES_MAX: usize = 64;
/// The number of bytes after which a reader yields. Otherwise an informer could parse megabytes
/// while the renewal of a Lease waits for its thread.
const TURN_BYTES: usize = 256 * 1024;

/// A frame of a response body, or `None` when the body is complete.
type NextFrame = Option<Frame<Bytes>>;

/// The entry to a server for clients in its process. It does not keep a stopped server in memory.
#[derive(Debug, Clone)]
pub struct InProcessService {
    state: Weak<ApiState>,
    runtime: Handle,
    /// Each open request has a receiver, and is cut off when a value is sent.
    open: watch::Sender<()>,
}

/// The equivalent of a TLS connection, for any number of concurrent requests.
#[derive(Clone)]
pub struct InProcessConnection {
    service: InProcessService,
    presented: Arc<ClientCertificates>,
    recheck: Option<Arc<ConnectionRecheck>>,
}

impl InProcessService {
    /// Creates a service whose requests run on the current runtime.
    pub(crate) fn new(state: &Arc<ApiState>) -> Self {
        let open = watch::Sender::default();
        Self { state: Arc::downgrade(state), runtime: Handle::current(), open }
    }

    /// Opens a connection that presents a certificate chain, which may be empty. There is no
    /// handshake, so the caller must have checked that it holds the certificate's key.
    pub fn connect(&self, chain: &[CertificateDer<'static>]) -> InProcessConnection {
        let trust = self.state.upgrade().and_then(|state| state.trust.clone());
        InProcessConnection {
            service: self.clone(),
            presented: Arc::new(ClientCertificates::new(Some(chain))),
            recheck: trust.map(|trust| Arc::new(ConnectionRecheck::new(trust, chain.into()))),
        }
    }

    /// Waits for the open requests of a stopping server, and cuts them off after a timeout.
    pub(super) async fn drain(&self, timeout: std::time::Duration) {
        drop(tokio::time::timeout(timeout, self.open.closed()).await);
        self.open.send_replace(());
    }
}

impl InProcessConnection {
    /// Sends a request from any runtime. Protocol upgrades are not supported.
    ///
    /// *Errors*: the server has stopped, or has cut the request off. *Cancellation*: dropping the
    /// future or the body has the effect of closing a socket.
    pub async fn send(
        self,
        mut request: Request<Bytes>,
    ) -> io::Result<Response<UnsyncBoxBody<Bytes, io::Error>>> {
        let Self { service, presented, recheck } = self;
        // Order: the request is counted first, so that a shutdown rejects it or waits for it.
        let mut open = service.open.subscribe();
        let state = service.state.upgrade().filter(|state| !state.shutdown.is_cancelled());
        let state = state.ok_or(io::ErrorKind::ConnectionRefused)?;
        let length = request.body().len();
        request.headers_mut().insert(CONTENT_LENGTH, length.into());
        request.extensions_mut().clear();
        request.extensions_mut().insert(Peer(Ipv4Addr::LOCALHOST.into()));
        let recheck = recheck.map(|shared| shared.fork());
        if let Some(recheck) = &recheck {
            request.extensions_mut().insert(recheck.begin_request());
        }
        let (head_sender, head) = oneshot::channel();
        let (frame_sender, frames) = mpsc::channel(UNREAD_FRAMES_MAX);
        service.runtime.spawn(async move {
            let rejected = recheck.as_deref().map(ConnectionRecheck::wait_until_rejected);
            // Order: a request that its client has dropped takes no further step. The fence of a
            // controller that has lost its lease relies on this.
            tokio::select! {
                biased;
                () = frame_sender.closed() => {}
                _ = open.changed() => {}
                Some(()) = OptionFuture::from(rejected) => {}
                _ = respond(state, request, presented, head_sender, &frame_sender) => {}
            }
        });
        let head = head.await.map_err(|_| io::ErrorKind::ConnectionReset)?;
        Ok(Response::from_parts(head, read_body(frames)))
    }
}

/// Handles a request and passes its response on. Returns `None` if the response is incomplete.
async fn respond(
    state: Arc<ApiState>,
    request: Request<Bytes>,
    presented: Arc<ClientCertificates>,
    head_sender: oneshot::Sender<response::Parts>,
    frame_sender: &mpsc::Sender<NextFrame>,
) -> Option<()> {
    let response = state.serve_request(request.map(CallBody::Whole), presented).boxed().await;
    let (head, mut body) = response.into_parts();
    head_sender.send(head).ok()?;
    while let Some(frame) = body.frame().await {
        frame_sender.send(Some(frame.ok()?)).await.ok()?;
    }
    frame_sender.send(None).await.ok()
}

/// Returns a body that fails if the server's task ends early, for example with a panic.
fn read_body(frames: mpsc::Receiver<NextFrame>) -> UnsyncBoxBody<Bytes, io::Error> {
    let frames = stream::try_unfold((frames, 0), |(mut frames, mut read_bytes)| async move {
        if read_bytes >= TURN_BYTES {
            read_bytes = 0;
            tokio::task::yield_now().await;
        }
        let next = frames.recv().await.ok_or(io::ErrorKind::ConnectionReset)?;
        read_bytes += next.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
        io::Result::Ok(next.map(|frame| (frame, (frames, read_bytes))))
    });
    UnsyncBoxBody::new(StreamBody::new(frames))
}
