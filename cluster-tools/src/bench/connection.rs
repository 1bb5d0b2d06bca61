//! The load's way to a server: gRPC calls straight onto an HTTP/2 connection.
//!
//! Load and server share their processors more often than not: what a call costs here is missing
//! there. tonic's own channel can do more, and hands each call through two further tasks.
//!
//! Must not know: what is called.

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

/// *Units*: bytes; the same that a client of the tools has.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
const FRAME_BYTES_MAX: u32 = 64 << 10;
/// How long the other side may take to speak HTTP/2.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(2);

/// An open connection; clones share it. It is driven by the runtime that opened it.
#[derive(Clone)]
pub(crate) struct Connection {
    requests: SendRequest<Bytes>,
    origin: Uri,
}

impl Connection {
    /// Connects to an endpoint.
    ///
    /// *Errors*: `Usage` when the text is not an endpoint, `Connection` when it cannot be reached.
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
        let late = |_| failed("no connection within the dial timeout".to_owned());
        let (requests, connection) =
            tokio::time::timeout(HANDSHAKE_WITHIN, opening).await.map_err(late)??;
        // Calls learn of its end themselves.
        tokio::spawn(connection.map(drop));
        Ok(Self { requests, origin })
    }

    /// Its way for one more request, once there is room for it.
    pub(crate) async fn requests(&self) -> Result<SendRequest<Bytes>, h2::Error> {
        self.requests.clone().ready().await
    }

    /// Where its requests say that they go.
    pub(crate) fn origin(&self) -> Uri {
        self.origin.clone()
    }
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<AnswerBody>;
    type Error = h2::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.requests.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (head, body) = request.into_parts();
        let sent = self.requests.send_request(http::Request::from_parts(head, ()), false);
        Box::pin(async move {
            let (answer, sender) = sent?;
            send(body, sender).await?;
            Ok(answer.await?.map(|body| AnswerBody { body, is_read: false }))
        })
    }
}

/// Sends a message with the end of the request, or the first of a stream; a task sends the others.
async fn send(mut body: Body, mut sender: SendStream<Bytes>) -> Result<(), h2::Error> {
    let first = next(&mut body).await.unwrap_or_default();
    let second = next(&mut body).now_or_never();
    sender.send_data(first, matches!(second, Some(None)))?;
    if let Some(None) = second {
        return Ok(());
    }
    if let Some(Some(data)) = second {
        sender.send_data(data, false)?;
    }
    tokio::spawn(async move {
        while let Some(data) = next(&mut body).await {
            if sender.send_data(data, false).is_err() {
                return;
            }
        }
        // The call may have ended before.
        let _ = sender.send_data(Bytes::new(), true);
    });
    Ok(())
}

/// The body's next data; a request that cannot be encoded ends there.
async fn next(body: &mut Body) -> Option<Bytes> {
    body.frame().await?.ok()?.into_data().ok()
}

/// A response body. Reading it releases flow-control capacity to the sender.
#[derive(Debug)]
pub(crate) struct AnswerBody {
    body: RecvStream,
    is_read: bool,
}

impl http_body::Body for AnswerBody {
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
