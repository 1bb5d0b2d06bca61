//! Decides which requests are retried.
//!
//! Invariant: a request is retried only if the response has a `Retry-After` header, and a write
//! only after a 429. After any other failure the write may have taken effect, so the controller
//! must check the cluster's state first. kube-apiserver and Engram 0.3.0 send the header with a 500
//! when the store has timed out.

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{Method, Request, Response, StatusCode};
use kube::client::Body;
use tower::retry::Policy;

/// The maximum number of retries of one request. *Source*: client-go's default.
const RETRIES_MAX: u32 = 10;
/// The maximum total time that a request waits between retries. After that it fails, which frees
/// its worker for other keys.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The retry policy, which tracks the retry count and total wait of one request.
#[derive(Debug, Clone, Default)]
pub(super) struct RetryAfter {
    retries: u32,
    waited: Duration,
}

impl RetryAfter {
    fn next_wait<B>(&mut self, method: &Method, response: &Response<B>) -> Option<Duration> {
        let status = response.status();
        if status != StatusCode::TOO_MANY_REQUESTS
            && !(status.is_server_error() && method.is_safe())
        {
            return None;
        }
        let seconds: u32 = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
        let wait = Duration::from_secs(seconds.into());
        (self.retries, self.waited) = (self.retries + 1, self.waited + wait);
        (self.retries <= RETRIES_MAX && self.waited <= WAIT_MAX).then_some(wait)
    }
}

impl<B, E> Policy<Request<Body>, Response<B>, E> for RetryAfter {
    type Future = tokio::time::Sleep;

    fn retry(
        &mut self,
        request: &mut Request<Body>,
        result: &mut Result<Response<B>, E>,
    ) -> Option<Self::Future> {
        self.next_wait(request.method(), result.as_ref().ok()?).map(tokio::time::sleep)
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        let mut copy = Request::new(request.body().try_clone()?);
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.uri().clone();
        *copy.headers_mut() = request.headers().clone();
        *copy.extensions_mut() = request.extensions().clone();
        Some(copy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_retries(code: u16, retry_after: Option<&str>) -> usize {
        let mut response = Response::builder().status(code).body(()).unwrap();
        response.headers_mut().extend(retry_after.map(|it| (RETRY_AFTER, it.parse().unwrap())));
        let mut policy = RetryAfter::default();
        std::iter::from_fn(|| policy.next_wait(&Method::GET, &response)).count()
    }

    #[test]
    fn write_that_may_have_taken_effect_is_not_repeated() {
        for code in [429, 500, 503, 504] {
            let response = Response::builder().status(code).header(RETRY_AFTER, 1).body(());
            let wait = RetryAfter::default().next_wait(&Method::POST, &response.unwrap());
            assert_eq!(wait.is_some(), code == 429, "{code}");
        }
    }

    #[test]
    fn request_is_retried_only_with_a_retry_after_header() {
        for code in [429, 500, 503, 504] {
            assert_eq!(count_retries(code, None), 0, "{code}");
            assert_eq!(count_retries(code, Some("1")), 10, "{code}");
        }
        assert_eq!(count_retries(409, Some("1")), 0);
        assert_eq!(count_retries(503, Some("Fri, 31 Dec 1999 23:59:59 GMT")), 0);
        assert_eq!(count_retries(429, Some("30")), 2);
    }
}
