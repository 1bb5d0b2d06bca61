//! How a command's calls are sent: with the asker's token, and once more where that is safe and may
//! help.
//!
//! Invariants: a call that was refused for its token is sent again after one new login, so that
//! commands may outlive their token. A read that an endpoint broke off, or could not serve now, is
//! sent to the next; a write never is, as the first may have done it. Streams are sent once: who
//! opens one asks for more by [`Wire::again`].

use std::pin::Pin;
use std::task::{Context, Poll};

use http_body_util::{BodyExt as _, Full};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::{Service, ServiceExt as _};

use super::DialOptions;
use super::credentials::{Credentials, is_stale};
use super::endpoints::Endpoints;
use crate::ToolError;

type SendResult = Result<http::Response<Body>, tonic::transport::Error>;

/// See the module's page. Clones share the token and the endpoint in use.
#[derive(Debug, Clone)]
pub(crate) struct Wire {
    endpoints: Endpoints,
    credentials: Credentials,
}

impl Wire {
    /// A channel for this asker.
    pub(crate) fn new(channel: Channel, credentials: Credentials) -> Self {
        Self { endpoints: Endpoints::one(channel), credentials }
    }

    /// The same, with other endpoints to go on to; it leads to the one at `first`.
    pub(crate) fn among(self, dialing: &DialOptions, endpoints: &[String], first: usize) -> Self {
        let channel = self.endpoints.channel();
        let endpoints = Endpoints::of(dialing.clone(), endpoints.to_vec(), first, channel);
        Self { endpoints, ..self }
    }

    /// Logs in again where there is a password to do it with.
    pub(crate) async fn renew(&self) -> Result<(), ToolError> {
        self.credentials.renew(&self.endpoints.channel()).await
    }

    /// Does something with a stream, and once more with a new token when the old one is refused.
    pub(crate) async fn again<T>(
        &self,
        mut call: impl AsyncFnMut() -> Result<T, Status>,
    ) -> Result<T, Status> {
        match call().await {
            Err(status) if self.credentials.can_renew() && is_stale(&status) => {
                match self.renew().await {
                    Ok(()) => call().await,
                    // The server's first word says more than a login that failed as well.
                    Err(_) => Err(status),
                }
            }
            outcome => outcome,
        }
    }

    /// Sends a call of one request.
    async fn send(self, request: http::Request<Body>) -> SendResult {
        let (head, body) = request.into_parts();
        // A single request is in memory as it is; a message above the limit fails here.
        let body = match body.collect().await {
            Ok(body) => body.to_bytes(),
            Err(status) => return Ok(status.into_http()),
        };
        let once = async || {
            let body = Body::new(Full::new(body.clone()));
            let mut request = http::Request::from_parts(head.clone(), body);
            self.credentials.put(request.headers_mut());
            self.endpoints.channel().oneshot(request).await
        };
        let began = Instant::now();
        let patience =
            if is_read(head.uri.path()) { self.endpoints.patience() } else { Default::default() };
        let mut may_renew = self.credentials.can_renew();
        loop {
            let answer = once().await;
            if may_renew && refusal(&answer).is_some_and(|why| is_stale(&why)) {
                may_renew = false;
                if self.renew().await.is_err() {
                    return answer;
                }
            } else if is_unavailable(&answer) && began.elapsed() < patience {
                self.endpoints.next().await;
            } else {
                return answer;
            }
        }
    }
}

impl Service<http::Request<Body>> for Wire {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = Pin<Box<dyn Future<Output = SendResult> + Send>>;

    /// Always: the channel is waited for when the request is there.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if is_stream(request.uri().path()) {
            self.credentials.put(request.headers_mut());
            return Box::pin(self.endpoints.channel().oneshot(request));
        }
        Box::pin(self.clone().send(request))
    }
}

/// Whether a call's requests come one after the other.
fn is_stream(path: &str) -> bool {
    path.ends_with("/Watch") || path.ends_with("/LeaseKeepAlive")
}

/// Whether a call changes nothing.
fn is_read(path: &str) -> bool {
    const READS: [&str; 8] = [
        "/Range",
        "/MemberList",
        "/LeaseTimeToLive",
        "/LeaseLeases",
        "/UserList",
        "/UserGet",
        "/RoleList",
        "/RoleGet",
    ];
    READS.iter().any(|read| path.ends_with(read))
}

/// The error that an answer is, if the server gave it at once.
fn refusal(answer: &SendResult) -> Option<Status> {
    answer.as_ref().ok().and_then(|answer| Status::from_header_map(answer.headers()))
}

fn is_unavailable(answer: &SendResult) -> bool {
    answer.is_err() || refusal(answer).is_some_and(|why| why.code() == Code::Unavailable)
}
