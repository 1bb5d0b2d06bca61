//! How a command's calls are sent: with the asker's token, and once more where that is safe and may
//! help.
//!
//! Invariants: a call that was refused for its token is sent again after one new login, so that
//! commands may outlive their token. A read goes to another endpoint if its own breaks off, cannot
//! serve it or falls silent; a write never does, as the first may have applied it. A stream is sent
//! once, unless its caller uses [`Wire::again`].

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
use super::credentials::{Credentials, Login, is_stale};
use super::endpoints::Endpoints;
use super::probe::{Readiness, probe};
use crate::ToolError;
use crate::catalogue::{self, Id};

/// How long a member may take to report whether it has a leader.
const LEADER_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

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

    /// Connects to the first of the endpoints that serves, and logs in.
    pub(crate) async fn connect(
        dialing: &DialOptions,
        endpoints: &[String],
        login: &Login,
    ) -> Result<Self, ToolError> {
        let endpoints = Endpoints::connect(dialing, endpoints).await?;
        let credentials = Credentials::of(login, &endpoints.channel()).await?;
        Ok(Self { endpoints, credentials })
    }

    /// Completes when the endpoint in use has fallen silent and another one has taken its place.
    pub(crate) async fn fail_over(&self) -> Status {
        self.endpoints.fail_over().await;
        Status::unavailable("the endpoint does not respond")
    }

    /// Returns whether the endpoint in use reports that it has no leader.
    pub(crate) async fn lacks_leader(&self) -> bool {
        let readiness = probe(self.endpoints.channel(), LEADER_PROBE_TIMEOUT).await;
        matches!(readiness, Ok(Readiness::NoLeader))
    }

    /// Logs in again where there is a password to do it with.
    pub(crate) async fn renew(&self) -> Result<(), ToolError> {
        self.credentials.renew(&self.endpoints.channel()).await
    }

    /// Makes a call on a stream. Repeats it once with a new token if the old one is rejected, and
    /// once at another endpoint if this one fails, so the call must be safe to repeat.
    pub(crate) async fn again<T>(
        &self,
        mut call: impl AsyncFnMut() -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut may_renew = self.credentials.can_renew();
        let mut may_move = self.endpoints.has_several();
        loop {
            let outcome = tokio::select! {
                biased;
                outcome = call() => outcome,
                () = self.endpoints.fail_over(), if may_move => {
                    may_move = false;
                    continue;
                }
            };
            match outcome {
                Err(status) if may_renew && is_stale(&status) => {
                    may_renew = false;
                    // The first error says more than a login that failed as well.
                    self.renew().await.map_err(|_| status)?;
                }
                Err(status) if may_move && is_broken(&status) => {
                    may_move = false;
                    self.endpoints.next().await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Returns whether a read failed in its member, as on damaged files, and there is another.
    fn may_read_elsewhere(&self, is_read: bool, response: &SendResult) -> bool {
        let is_internal = || refusal(response).is_some_and(|why| why.code() == Code::Internal);
        is_read && self.endpoints.has_several() && is_internal()
    }

    /// Sends a call of one request.
    async fn send(self, request: http::Request<Body>) -> SendResult {
        let (head, body) = request.into_parts();
        // A single request is in memory as it is; a message above the limit fails here.
        let body = match body.collect().await {
            Ok(body) => body.to_bytes(),
            Err(status) => return Ok(status.into_http()),
        };
        let once = || {
            let body = Body::new(Full::new(body.clone()));
            let mut request = http::Request::from_parts(head.clone(), body);
            self.credentials.put(request.headers_mut());
            self.endpoints.channel().oneshot(request)
        };
        let (began, is_read) = (Instant::now(), is_read(head.uri.path()));
        let mut may_renew = self.credentials.can_renew();
        loop {
            // The first read keeps running, because it may be what keeps its endpoint busy.
            let elsewhere = async {
                self.endpoints.fail_over().await;
                once().await
            };
            let answer = tokio::select! {
                biased;
                answer = once() => answer,
                answer = elsewhere, if is_read => answer,
            };
            if may_renew && refusal(&answer).is_some_and(|why| is_stale(&why)) {
                may_renew = false;
                if self.renew().await.is_err() {
                    return answer;
                }
            } else if !(is_unavailable(&answer) || self.may_read_elsewhere(is_read, &answer)) {
                return answer;
            } else if is_read && began.elapsed() < self.endpoints.retry_time() {
                self.endpoints.next().await;
            } else if is_timeout(&answer) && self.lacks_leader().await {
                return Ok(no_quorum(is_read).into_http());
            } else {
                return answer;
            }
        }
    }
}

/// Returns whether a stream ended because of its connection or its member, not its requests.
pub(crate) fn is_broken(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled)
}

/// The error that stands for a timeout at a member without a leader.
fn no_quorum(is_read: bool) -> Status {
    let outcome = if is_read { "" } else { "; a write may still be applied later" };
    Status::unavailable(format!("the member has no leader and cannot reach a quorum{outcome}"))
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

fn is_timeout(answer: &SendResult) -> bool {
    let message = match answer {
        Ok(_) => refusal(answer).map(|status| status.message().to_owned()).unwrap_or_default(),
        Err(error) => super::innermost(error),
    };
    catalogue::of_status(Code::Unknown, &message) == Id::Timeout
}

fn is_unavailable(answer: &SendResult) -> bool {
    answer.is_err() || refusal(answer).is_some_and(|why| why.code() == Code::Unavailable)
}
