//! Reads the part of an HTTP/1 request's body that its handler has left, as Go's server does.
//!
//! If that part arrives after the response, hyper closes the connection without announcing it, and
//! the client's next request fails. Patroni, for example, sends a body with `GET /version`.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Request, Response};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tonic::body::Body;

/// *Source*: `maxPostHandlerReadBytes` in Go's `net/http`.
const UNREAD_BYTES_MAX: u64 = 256 << 10;
/// This is shorter than the time after which a stopping member closes an idle connection.
const UNREAD_TIMEOUT: Duration = Duration::from_millis(400);

/// Runs a handler, and discards the rest of a body that it has dropped. If the body has not ended
/// by then, the response announces that the connection closes.
pub(super) async fn handle<B, F: Future<Output = Result<Response<B>, Infallible>>>(
    request: Request<Incoming>,
    handler: impl FnOnce(Request<Body>) -> F,
) -> F::Output {
    if request.body().is_end_stream() {
        return handler(request.map(Body::new)).await;
    }
    let version = request.version();
    // A read would send `100 Continue`, and the client would upload a body that is discarded.
    let awaits_continue = request.headers().contains_key(EXPECT);
    let (sender, mut unread) = oneshot::channel();
    let mut response = handler(request.map(|it| Body::new(LentBody(Some((it, sender)))))).await?;
    let has_ended = match unread.try_recv() {
        Err(TryRecvError::Closed) => true,
        // A stream still reads the body. It may end first, and then no header can be added.
        Err(TryRecvError::Empty) => false,
        Ok(_) if awaits_continue => false,
        Ok(rest) => tokio::time::timeout(UNREAD_TIMEOUT, discard(rest)).await == Ok(true),
    };
    if !has_ended {
        response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        // hyper would add `keep-alive` to an HTTP/1.1 response for an HTTP/1.0 client.
        *response.version_mut() = version;
    }
    Ok(response)
}

/// Reads a body, and returns whether it has ended within the limit.
async fn discard(mut body: Incoming) -> bool {
    let mut read_bytes = 0;
    while body.size_hint().lower().saturating_add(read_bytes) <= UNREAD_BYTES_MAX {
        match poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            Some(Ok(frame)) => read_bytes += frame.data_ref().map_or(0, Bytes::len) as u64,
            end => return end.is_none(),
        }
    }
    false
}

/// A body that is sent back if it is dropped before its end. At its end, it closes the channel.
struct LentBody(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl http_body::Body for LentBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) || body.is_end_stream() {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

impl Drop for LentBody {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.0.take() {
            // A streaming handler keeps the body until after its response has begun.
            drop(sender.send(body));
        }
    }
}
