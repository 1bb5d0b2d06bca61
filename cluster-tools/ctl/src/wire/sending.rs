//! Sends a command's gRPC calls with the user's token, and retries them where that is safe and may
//! help.
//!
//! Invariants: a call that was rejected because of its token is resent after one new login, so that
//! a command can outlive its token. A read is retried at another endpoint if its endpoint
//! disconnects, cannot serve it or stops responding; a write never is, because the first endpoint
//! may have applied it. A streaming call is sent only once, unless the caller uses
//! [`Wire::call_with_retry`].

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::{Service, ServiceExt as _};

use super::DialOptions;
use super::credentials::{Credentials, Login, is_stale_token};
use super::endpoints::Endpoints;
use super::probe::{Readiness, probe};
use crate::ToolError;
use crate::catalogue::{self, Id};

/// The timeout of the request that checks whether a member has a leader.
const LEADER_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

type SendResult = Result<http::Response<Body>, tonic::transport::Error>;

/// A gRPC channel that adds the auth token to each call, and retries and fails over where that is
/// safe. Clones share the token and the current endpoint.
#[derive(Debug, Clone)]
pub(crate) struct Wire {
    endpoints: Endpoints,
    credentials: Credentials,
}

impl Wire {
    /// Wraps a single channel with these credentials.
    pub(crate) fn new(channel: Channel, credentials: Credentials) -> Self {
        Self { endpoints: Endpoints::single(channel), credentials }
    }

    /// Connects to the first usable endpoint, and logs in.
    pub(crate) async fn connect(
        dialing: &DialOptions,
        endpoints: &[String],
        login: &Login,
    ) -> Result<Self, ToolError> {
        let endpoints = Endpoints::connect(dialing, endpoints).await?;
        let credentials = Credentials::log_in(login, &endpoints.channel()).await?;
        Ok(Self { endpoints, credentials })
    }

    /// Completes once the current endpoint has stopped responding and another endpoint has replaced
    /// it.
    pub(crate) async fn fail_over(&self) -> Status {
        self.endpoints.fail_over().await;
        Status::unavailable("the endpoint does not respond")
    }

    /// Returns whether the endpoint in use reports that it has no leader.
    pub(crate) async fn lacks_leader(&self) -> bool {
        let readiness = probe(self.endpoints.channel(), LEADER_PROBE_TIMEOUT).await;
        matches!(readiness, Ok(Readiness::NoLeader))
    }

    /// Logs in again to get a new token. Does nothing if there is no password.
    pub(crate) async fn renew(&self) -> Result<(), ToolError> {
        self.credentials.renew(&self.endpoints.channel()).await
    }

    /// Makes a streaming call. Retries it once with a new token if the old token is rejected, and
    /// once at another endpoint if the current endpoint fails, so the call must be safe to repeat.
    pub(crate) async fn call_with_retry<T>(
        &self,
        mut call: impl AsyncFnMut() -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut may_renew = self.credentials.can_renew();
        let mut may_fail_over = self.endpoints.has_several();
        loop {
            let outcome = tokio::select! {
                biased;
                outcome = call() => outcome,
                () = self.endpoints.fail_over(), if may_fail_over => {
                    may_fail_over = false;
                    continue;
                }
            };
            match outcome {
                Err(status) if may_renew && is_stale_token(&status) => {
                    may_renew = false;
                    // If the login also fails, the original error is the more informative one.
                    self.renew().await.map_err(|_| status)?;
                }
                Err(status) if may_fail_over && is_broken(&status) => {
                    may_fail_over = false;
                    self.endpoints.switch_to_next().await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Returns whether a read failed with an internal error, such as damaged files, and can be
    /// retried at another endpoint.
    fn may_read_elsewhere(&self, is_read: bool, response: &SendResult) -> bool {
        let is_internal = || {
            status_in_headers(response)
                .is_some_and(|error_status| error_status.code() == Code::Internal)
        };
        is_read && self.endpoints.has_several() && is_internal()
    }

    /// Sends a call that has a single request message, with retries.
    async fn send(self, request: http::Request<Body>) -> SendResult {
        let (head, body) = request.into_parts();
        // Buffer the request so that it can be resent. It is already in memory, and a message above
        // the size limit fails here.
        let body = match body.collect().await {
            Ok(body) => body.to_bytes(),
            Err(status) => return Ok(status.into_http()),
        };
        let attempt = || {
            let body = Body::new(Full::new(body.clone()));
            let mut request = http::Request::from_parts(head.clone(), body);
            self.credentials.add_to_headers(request.headers_mut());
            self.endpoints.channel().oneshot(request)
        };
        let (began, is_read) = (Instant::now(), is_read(head.uri.path()));
        let mut may_renew = self.credentials.can_renew();
        loop {
            // After a failover the first attempt keeps running, because that read itself may be
            // what keeps its endpoint busy.
            let elsewhere = async {
                self.endpoints.fail_over().await;
                attempt().await
            };
            let response = tokio::select! {
                biased;
                response = attempt() => response,
                response = elsewhere, if is_read => response,
            };
            if may_renew
                && status_in_headers(&response)
                    .is_some_and(|error_status| is_stale_token(&error_status))
            {
                may_renew = false;
                if self.renew().await.is_err() {
                    return response;
                }
            } else if !(is_unavailable(&response) || self.may_read_elsewhere(is_read, &response)) {
                return response;
            } else if is_read && began.elapsed() < self.endpoints.retry_time() {
                self.endpoints.switch_to_next().await;
            } else if is_timeout(&response) && self.lacks_leader().await {
                return Ok(no_quorum_error(is_read).into_http());
            } else {
                return response;
            }
        }
    }
}

/// Returns whether a stream failed because of its connection or its member, rather than because of
/// its requests.
pub(crate) fn is_broken(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled)
}

/// Returns the error that replaces a timeout when the member has no leader.
fn no_quorum_error(is_read: bool) -> Status {
    let outcome = if is_read { "" } else { "; a write may still be applied later" };
    Status::unavailable(format!("the member has no leader and cannot reach a quorum{outcome}"))
}

impl Service<http::Request<Body>> for Wire {
    type Response = http::Response<Body>;
    type Error = tonic::transport::Error;
    type Future = Pin<Box<dyn Future<Output = SendResult> + Send>>;

    /// Always reports ready, because the channel is awaited when the request is sent.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if is_stream(request.uri().path()) {
            self.credentials.add_to_headers(request.headers_mut());
            return Box::pin(self.endpoints.channel().oneshot(request));
        }
        Box::pin(self.clone().send(request))
    }
}

/// Returns whether the method at `path` takes a stream of requests.
fn is_stream(path: &str) -> bool {
    path.ends_with("/Watch") || path.ends_with("/LeaseKeepAlive")
}

/// Returns whether the method at `path` is read-only.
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

/// Returns the gRPC status in the response headers, which is present if the server rejected the
/// call immediately.
fn status_in_headers(response: &SendResult) -> Option<Status> {
    response.as_ref().ok().and_then(|response| Status::from_header_map(response.headers()))
}

fn is_timeout(response: &SendResult) -> bool {
    let message = match response {
        Ok(_) => status_in_headers(response)
            .map(|status| status.message().to_owned())
            .unwrap_or_default(),
        Err(error) => super::root_cause(error),
    };
    catalogue::classify_status(Code::Unknown, &message) == Id::Timeout
}

fn is_unavailable(response: &SendResult) -> bool {
    response.is_err()
        || status_in_headers(response)
            .is_some_and(|error_status| error_status.code() == Code::Unavailable)
}
