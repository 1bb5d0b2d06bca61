//! The load generator's connection to a server, which sends gRPC calls directly over HTTP/2.
//!
//! The load generator and the server usually share their CPUs, so time spent in the client is taken
//! from the server. tonic's own channel has more features, but passes each call through two more
//! tasks.
//!
//! Must not know: which methods are called.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http_body::Frame;
use http_body_util::BodyExt as _;
use services::gathered::GatheredWrites;
use tonic::body::Body;
use tonic::transport::Uri;
use tower::Service;

use crate::ToolError;
use crate::wire::{DialOptions, open};

/// The HTTP/2 flow-control window of a stream, the same as in the other tools' client. *Units*:
/// bytes.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
const FRAME_BYTES_MAX: u32 = 64 << 10;
/// The timeout for connecting and completing the HTTP/2 handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// An open HTTP/2 connection, shared by its clones. The runtime that opened the connection drives
/// it.
#[derive(Clone)]
pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
    origin: Uri,
}

impl Connection {
    /// Connects to an endpoint.
    ///
    /// *Errors*: `Usage` if the endpoint cannot be parsed, `Connection` if it cannot be reached.
    pub(crate) async fn open(endpoint: &str) -> Result<Self, ToolError> {
        let failed = |reason: String| ToolError::Connection { endpoint: endpoint.into(), reason };
        let dialing = DialOptions::default();
        let address = dialing.address(endpoint)?;
        let tls = if address.tls() { Some(dialing.tls_config()?) } else { None };
        let origin = format!("http://{}", address.authority()).parse();
        let origin = origin.map_err(|_| ToolError::Usage(format!("bad endpoint {endpoint}")))?;
        let opening = async {
            let stream = open(&address, tls).await.map_err(|error| failed(error.to_string()))?;
            let mut http2 = h2::client::Builder::new();
            http2.initial_window_size(STREAM_WINDOW_BYTES);
            http2.initial_connection_window_size(CONNECTION_WINDOW_BYTES);
            http2.max_frame_size(FRAME_BYTES_MAX);
            http2.max_local_error_reset_streams(None).data_frame_budget(usize::MAX);
            let opened = http2.handshake(GatheredWrites::requests(stream)).await;
            opened.map_err(|error| failed(error.to_string()))
        };
        let timed_out = |_| failed("no connection within the dial timeout".to_owned());
        let (requests, connection) =
            tokio::time::timeout(HANDSHAKE_TIMEOUT, opening).await.map_err(timed_out)??;
        // The connection's result is dropped, because each call gets its own error when it closes.
        tokio::spawn(connection.map(drop));
        Ok(Self { requests, origin })
    }

    /// Waits until the connection can take another request, and returns a handle to send it with.
    pub(crate) async fn ready_sender(&self) -> Result<SendRequest<Bytes>, h2::Error> {
        self.requests.clone().ready().await
    }

    /// Returns the scheme and authority to use in the URIs of requests.
    pub(crate) fn origin(&self) -> Uri {
        self.origin.clone()
    }
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<H2ResponseBody>;
    type Error = h2::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.requests.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (head, body) = request.into_parts();
        let sent = self.requests.send_request(http::Request::from_parts(head, ()), false);
        Box::pin(async move {
            let (response, sender) = sent?;
            send(body, sender).await?;
            Ok(response.await?.map(|body| H2ResponseBody { body, is_read: false }))
        })
    }
}

/// Sends a request body. A single message is sent together with the end of the stream. For a
/// streaming request, a spawned task sends the later messages.
async fn send(mut body: Body, mut sender: SendStream<Bytes>) -> Result<(), h2::Error> {
    let first = next_data(&mut body).await.unwrap_or_default();
    let second = next_data(&mut body).now_or_never();
    sender.send_data(first, matches!(second, Some(None)))?;
    if let Some(None) = second {
        return Ok(());
    }
    if let Some(Some(data)) = second {
        sender.send_data(data, false)?;
    }
    tokio::spawn(async move {
        while let Some(data) = next_data(&mut body).await {
            if sender.send_data(data, false).is_err() {
                return;
            }
        }
        // Sending fails if the call has already ended, which is harmless.
        let _ = sender.send_data(Bytes::new(), true);
    });
    Ok(())
}

/// Returns the next data frame of the body, or `None` at its end or on an encoding error.
async fn next_data(body: &mut Body) -> Option<Bytes> {
    body.frame().await?.ok()?.into_data().ok()
}

/// A response body. Reading it releases flow-control capacity to the sender.
#[derive(Debug)]
pub(crate) struct H2ResponseBody {
    body: RecvStream,
    is_read: bool,
}

impl http_body::Body for H2ResponseBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        if !self.is_read {
            if let Some(data) = ready!(self.body.poll_data(context)) {
                let data = data?;
                self.body.flow_control().release_capacity(data.len())?;
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
            self.is_read = true;
        }
        let trailers = ready!(self.body.poll_trailers(context))?;
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }
}
