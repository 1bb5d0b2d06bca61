//! Moves the clients of a stopping server to other servers gradually.
//!
//! New requests can be asked to retry while the running requests finish, and watches can end one
//! after the other, so that their clients do not all reconnect at once.

use std::sync::Arc;
use std::time::Duration;

use http::header::{CONNECTION, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, StatusCode, Version};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use super::response::{self, HttpResponse};

/// The longest pause between the ends of two watches. *Source*: kube-apiserver ends at least 200
/// watches per second.
const WATCH_PAUSE_MAX: Duration = Duration::from_millis(5);
/// More requests than can ever run at the same time.
const ALL_REQUESTS: u32 = 1 << 28;
const EXEMPT_PATHS: [&str; 4] = ["/healthz", "/livez", "/metrics", "/readyz"];

/// The settings and the state of the last phase of a shutdown.
#[derive(Debug)]
pub(crate) struct Draining {
    /// The semaphore of which each running request has a permit, if new requests are to get 429.
    requests: Option<Semaphore>,
    watch_period: Duration,
    /// The semaphore that gets a permit when a watch should end. Each open watch has a clone.
    watch_exits: Arc<Semaphore>,
}

/// The registration of an open watch.
pub(super) struct WatchExit(Arc<Semaphore>);

impl Draining {
    pub(crate) fn new(sends_retry_after: bool, watch_period: Duration) -> Self {
        let requests = sends_retry_after.then(|| Semaphore::new(ALL_REQUESTS as usize));
        Self { requests, watch_period, watch_exits: Arc::new(Semaphore::new(0)) }
    }

    /// Counts a request as running until the permit is dropped. *Errors*: 429.
    pub(super) fn admit(
        &self,
        request: &Parts,
    ) -> Result<Option<SemaphorePermit<'_>>, Box<HttpResponse>> {
        let is_exempt = || EXEMPT_PATHS.iter().any(|path| request.uri.path().starts_with(path));
        let requests = self.requests.as_ref().filter(|_| !is_exempt());
        requests.map(Semaphore::try_acquire).transpose().map_err(|_| {
            let text = "The apiserver is shutting down, please try again later.\n";
            let mut response = response::text(StatusCode::TOO_MANY_REQUESTS, text);
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
            if request.version < Version::HTTP_2 {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Box::new(response)
        })
    }

    pub(super) fn register_watch(&self) -> WatchExit {
        WatchExit(Arc::clone(&self.watch_exits))
    }

    /// Waits for the running requests if new requests get 429. Then cancels `closing`, which closes
    /// the port, and ends the watches.
    pub(crate) async fn run(&self, closing: &CancellationToken, timeout: Duration) {
        if let Some(requests) = &self.requests {
            // The semaphore is fair, so no new request gets a permit during this wait.
            let _all = tokio::time::timeout(timeout, requests.acquire_many(ALL_REQUESTS)).await;
            requests.close();
        }
        closing.cancel();
        let open = u32::try_from(Arc::strong_count(&self.watch_exits) - 1).unwrap_or(u32::MAX);
        let pause = (self.watch_period / open.max(1)).min(WATCH_PAUSE_MAX);
        if !pause.is_zero() {
            let mut pulse = tokio::time::interval(pause);
            for _ in 0..open {
                pulse.tick().await;
                self.watch_exits.add_permits(1);
            }
        }
        self.watch_exits.close();
    }
}

impl WatchExit {
    /// Waits until the server is closing and it is this watch's turn to end.
    pub(super) async fn wait(&self, closing: &CancellationToken) {
        closing.cancelled().await;
        if let Ok(turn) = self.0.acquire().await {
            turn.forget();
        }
    }
}
