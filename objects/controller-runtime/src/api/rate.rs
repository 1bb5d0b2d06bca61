//! Limits the rate of a client's requests, as `--kube-api-qps` and `--kube-api-burst` ask.
//!
//! Invariants: requests are sent in the order of their arrival, and a request that is dropped while
//! it waits costs nothing. Compat: as in client-go, watches are not limited.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tower::service_fn;

use crate::connect::is_watch;
use crate::health::supervise;

/// The interval at which a waiting request shows that its worker is not stuck.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// A limit on the requests of one client.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RequestRate {
    /// The sustained number of requests per second, which is positive.
    pub qps: f64,
    /// The number of requests that may be sent at once, which is at least 1.
    pub burst: u32,
}

struct TokenBucket {
    rate: RequestRate,
    /// The permit of the request that is next.
    turn: Semaphore,
    /// The number of tokens, and the time at which they were counted.
    tokens: Mutex<(f64, Instant)>,
}

impl RequestRate {
    /// Returns a client that has this rate to itself.
    pub(crate) fn limit(self, client: Client) -> Client {
        let tokens = Mutex::new((self.burst.into(), Instant::now()));
        let bucket = Arc::new(TokenBucket { rate: self, turn: Semaphore::new(1), tokens });
        let namespace = client.default_namespace().to_owned();
        let send = service_fn(move |request: http::Request<Body>| {
            let (bucket, client) = (bucket.clone(), client.clone());
            async move {
                if !is_watch(request.uri()) {
                    let mut token = pin!(bucket.take());
                    while timeout(REPORT_INTERVAL, &mut token).await.is_err() {
                        supervise::current().record_throttling();
                    }
                }
                client.send(request).await
            }
        });
        Client::new(send, namespace)
    }
}

impl TokenBucket {
    async fn take(&self) {
        let _turn = self.turn.acquire().await;
        while let Err(wait) = self.try_take() {
            supervise::current().record_throttling();
            sleep(wait).await;
        }
    }

    /// Takes a token, or returns the time to wait before the next try.
    fn try_take(&self) -> Result<(), Duration> {
        let RequestRate { qps, burst } = self.rate;
        let mut tokens = self.tokens.lock();
        let count = (tokens.0 + tokens.1.elapsed().as_secs_f64() * qps).min(burst.into());
        if count < 1.0 {
            return Err(Duration::from_secs_f64(((1.0 - count) / qps).clamp(0.001, 60.0)));
        }
        *tokens = (count - 1.0, Instant::now());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_beyond_the_burst_wait_and_watches_do_not() {
        let respond = service_fn(|_| async { http::Response::builder().body(Body::empty()) });
        let client = RequestRate { qps: 0.5, burst: 2 }.limit(Client::new(respond, "default"));
        let began = Instant::now();
        for (path, second) in [("/", 0), ("/", 0), ("/", 2), ("/?watch=true", 2), ("/", 4)] {
            client.send(http::Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
            assert_eq!(began.elapsed().as_secs(), second);
        }
    }
}
