//! Sends the response of one HTTP/2 stream.
//!
//! Invariants: the handler and its body are dropped as soon as the client resets the stream; the
//! body is read at most [`AHEAD_BYTES_MAX`] and one chunk ahead of the client's window.
//! Must not know: what a response means.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body::Body as _;
use tokio::time::sleep_until;

use crate::api::grpc::grpc_go;
use crate::api::grpc::response::{DispatchFuture, MeteredBody};
use crate::api::listeners::drain::RunningCalls;
use crate::clock;

/// Headers of HTTP/1 that HTTP/2 forbids. *Source*: RFC 9113, section 8.2.2.
const CONNECTION_HEADERS: [&str; 5] =
    ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];

/// The amount that a stream passes to h2 before it waits for the client's window. It lets a stream
/// renew leases while its responses wait. It also makes streams take turns, because h2 gives a
/// stream the window for all that it has passed. *Source*: grpc-go's write quota. *Units*: bytes.
const AHEAD_BYTES_MAX: usize = 64 << 10;

/// Runs the handler and sends its response. *Errors*: the stream was reset or the connection ended.
pub(super) async fn send(
    handler: DispatchFuture,
    running: RunningCalls,
    mut sender: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (mut head, body) = run_handler(handler, &mut sender).await?.into_parts();
    drop(running);
    if !grpc_go::is_grpc_type(&head.headers) {
        complete_page_headers(&mut head.headers, &body);
    }
    let is_empty = body.is_end_stream();
    let stream = sender.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty { Ok(()) } else { send_body(body, stream).await }
}

async fn run_handler(
    mut handler: DispatchFuture,
    sender: &mut SendResponse<Bytes>,
) -> Result<Response<MeteredBody>, h2::Error> {
    let mut timer = pin!(handler.deadline().map(sleep_until));
    poll_fn(|context| {
        if let Poll::Ready(reason) = sender.poll_reset(context) {
            return Poll::Ready(Err(reason?.into()));
        }
        // The handler fails by itself when it is polled after its deadline.
        loop {
            if let Poll::Ready(Ok(response)) = Pin::new(&mut handler).poll(context) {
                return Poll::Ready(Ok(response));
            }
            let Some(sleep) = timer.as_mut().as_pin_mut() else { return Poll::Pending };
            ready!(sleep.poll(context));
            timer.set(None);
        }
    })
    .await
}

/// Removes the connection headers that HTTP/2 forbids from an HTTP page, and adds the `Date` and
/// `Content-Length` that it would have over HTTP/1.
fn complete_page_headers(headers: &mut HeaderMap, body: &MeteredBody) {
    for name in CONNECTION_HEADERS {
        headers.remove(name);
    }
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(clock::date())) {
        headers.entry(header::DATE).or_insert(date);
    }
    if let Some(bytes) = body.size_hint().exact().filter(|bytes| *bytes > 0) {
        headers.entry(header::CONTENT_LENGTH).or_insert(bytes.into());
    }
}

async fn send_body(mut body: MeteredBody, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    let mut ahead_bytes = 0;
    loop {
        let next = poll_fn(|context| {
            check_open(&mut stream, context)?;
            Pin::new(&mut body).poll_frame(context).map(Ok::<_, h2::Error>)
        });
        let mut data = match next.await?.map(|frame| frame.map(http_body::Frame::into_data)) {
            None => return stream.send_data(Bytes::new(), true),
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(frame))) => {
                return stream.send_trailers(frame.into_trailers().unwrap_or_default());
            }
            Some(Err(error)) => {
                tracing::debug!(%error, "a response body failed");
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
        };
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(AHEAD_BYTES_MAX));
            // h2 grants this byte once all earlier pieces have their window.
            stream.reserve_capacity(1);
            if stream.capacity() > 0 || ahead_bytes + piece.len() > AHEAD_BYTES_MAX {
                poll_fn(|context| poll_window(&mut stream, context)).await?;
                ahead_bytes = 0;
            }
            ahead_bytes += piece.len();
            let is_last = data.is_empty() && body.is_end_stream();
            stream.send_data(piece, is_last)?;
            if is_last {
                return Ok(());
            }
        }
    }
}

/// Waits until the client's window and h2's send buffer have space.
fn poll_window(
    stream: &mut SendStream<Bytes>,
    context: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    while stream.capacity() == 0 {
        check_open(stream, context)?;
        ready!(stream.poll_capacity(context)).unwrap_or_else(|| Err(Reason::CANCEL.into()))?;
    }
    Poll::Ready(Ok(()))
}

/// Fails if the stream was reset. Otherwise, registers the task to be woken by a reset.
fn check_open(stream: &mut SendStream<Bytes>, context: &mut Context<'_>) -> Result<(), h2::Error> {
    match stream.poll_reset(context) {
        Poll::Ready(reason) => Err(reason?.into()),
        Poll::Pending => Ok(()),
    }
}
