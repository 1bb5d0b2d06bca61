//! The future and the body of a response, which enforce the deadline and count the result.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use http_body::{Body as _, Frame, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::Status;
use tonic::body::Body;

use super::call::CallInProgress;
use super::grpc_go::{self, GRPC_MESSAGE, GRPC_STATUS};
use crate::api::services::LongResponse;
use crate::api::services::status::status;
use crate::methods::CallType;

type BoxFuture<T> = Pin<Box<dyn Future<Output = Result<T, Infallible>> + Send>>;

/// The future of a dispatched request's response. It is not an async block, because that would need
/// another box.
pub(crate) enum DispatchFuture {
    Rejected(Option<Response<Body>>),
    Grpc {
        response_future: BoxFuture<Response<Body>>,
        call: Option<CallInProgress>,
        /// The deadline by which the call must respond, or at which its stream ends.
        deadline: Option<Instant>,
    },
    Http(BoxFuture<Response<Body>>),
}

impl DispatchFuture {
    /// Returns the call's deadline. The future sets no timer: its owner polls it at that time.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            DispatchFuture::Grpc { deadline, .. } => *deadline,
            DispatchFuture::Rejected(_) | DispatchFuture::Http(_) => None,
        }
    }

    pub(crate) fn rejected(rejection: Status, call: Option<CallInProgress>) -> Self {
        let code = rejection.code() as usize;
        let response: Response<Body> = rejection.into_http();
        if let Some(mut call) = call {
            call.record_status(response.headers());
            call.end(code);
        }
        DispatchFuture::Rejected(Some(response))
    }
}

impl Future for DispatchFuture {
    type Output = Result<Response<MeteredBody>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let plain = |response: Response<Body>| {
            response.map(|body| MeteredBody { body, long: None, call: None, until: None })
        };
        Poll::Ready(Ok(match &mut *self {
            DispatchFuture::Rejected(response) => {
                plain(response.take().expect("not polled after completion"))
            }
            DispatchFuture::Http(response_future) => {
                plain(std::task::ready!(response_future.as_mut().poll(context))?)
            }
            DispatchFuture::Grpc { response_future, call, deadline } => {
                let polled = match call
                    .as_mut()
                    .expect("not polled after completion")
                    .poll_limits(context)
                {
                    Poll::Ready(Ok(())) => response_future.as_mut().poll(context),
                    Poll::Ready(Err(error)) => Poll::Ready(Ok(status(error).into_http())),
                    Poll::Pending => Poll::Pending,
                };
                let response = match polled {
                    Poll::Ready(response) => response?,
                    Poll::Pending if deadline.is_some_and(|by| by <= Instant::now()) => {
                        grpc_go::deadline_exceeded().into_http()
                    }
                    Poll::Pending => return Poll::Pending,
                };
                attach_metrics(
                    response,
                    call.take().expect("not polled after completion"),
                    *deadline,
                )
            }
        }))
    }
}

fn code_of(headers: &HeaderMap) -> Option<usize> {
    headers.get(GRPC_STATUS)?.to_str().ok()?.parse().ok()
}

/// Attaches the call's metrics, and a stream's deadline, to the response body. An error status in
/// the headers is recorded immediately; any other status is recorded when the trailers are sent.
fn attach_metrics(
    mut response: Response<Body>,
    mut call: CallInProgress,
    deadline: Option<Instant>,
) -> Response<MeteredBody> {
    if code_of(response.headers()).is_none() {
        let deadline = deadline.filter(|_| call.call_type() != CallType::Unary);
        let until = deadline.map(|deadline| Box::pin(sleep_until(deadline)));
        let long = response.extensions_mut().remove().map(Box::new);
        return response.map(|body| MeteredBody { body, long, call: Some(call), until });
    }
    let code = rewrite_error(response.headers_mut(), call.call_type());
    call.record_status(response.headers());
    call.end(code);
    response.map(|body| MeteredBody { body, long: None, call: None, until: None })
}

/// Replaces tonic's error text with grpc-go's in headers or trailers; returns the resulting code.
fn rewrite_error(headers: &mut HeaderMap, call_type: CallType) -> usize {
    let code = code_of(headers).unwrap_or(tonic::Code::Unknown as usize);
    if code == 0 {
        return code;
    }
    let Some((code, message)) = grpc_go::translate_tonic_error(headers, call_type) else {
        return code;
    };
    headers.insert(GRPC_STATUS, HeaderValue::from(code as i32));
    headers.insert(GRPC_MESSAGE, message);
    code as usize
}

/// A response body that counts the call as handled when its trailers are sent.
pub(crate) struct MeteredBody {
    body: Body,
    /// A large response that is sent instead of the body's own message.
    long: Option<Box<LongResponse>>,
    call: Option<CallInProgress>,
    /// The timer that ends a stream at its deadline.
    until: Option<Pin<Box<Sleep>>>,
}

impl MeteredBody {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<NextFrame> {
        if let Some(piece) = self.long.as_mut().and_then(|long| long.next()) {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        let stream = self.call.as_mut().filter(|call| call.call_type() != CallType::Unary);
        let next = match stream.map(|call| call.poll_limits(context)) {
            None | Some(Poll::Ready(Ok(()))) => self.poll_body(context),
            Some(Poll::Pending) => Poll::Pending,
            Some(Poll::Ready(Err(error))) => {
                let mut trailers = HeaderMap::new();
                self.body = Body::empty();
                let added = status(error).add_header(&mut trailers);
                Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
            }
        };
        let is_over = |until: &mut Pin<Box<Sleep>>| until.as_mut().poll(context).is_ready();
        if next.is_pending() && self.until.as_mut().is_some_and(is_over) {
            (self.body, self.until) = (Body::empty(), None);
            return Poll::Ready(Some(Ok(Frame::trailers(grpc_go::deadline_exceeded_trailers()))));
        }
        next
    }

    fn poll_body(&mut self, context: &mut Context<'_>) -> Poll<NextFrame> {
        loop {
            match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) if self.long.is_some() && frame.is_data() => {}
                Poll::Pending => {
                    self.call.iter().for_each(CallInProgress::record_idle);
                    return Poll::Pending;
                }
                next => return next,
            }
        }
    }
}

type NextFrame = Option<Result<Frame<Bytes>, Status>>;

impl http_body::Body for MeteredBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        let mut frame = std::task::ready!(self.poll_next(context));
        if let Some(Ok(frame)) = &frame
            && let (Some(data), Some(call)) = (frame.data_ref(), &mut self.call)
        {
            call.count_sent(data);
        }
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
            && let Some(mut call) = self.call.take()
        {
            let code = rewrite_error(trailers, call.call_type());
            call.record_status(trailers);
            call.end(code);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
