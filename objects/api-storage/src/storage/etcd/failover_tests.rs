//! Tests failover between endpoints that are slow, frozen or learners, on a paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use proto::etcdserverpb::{RangeRequest, TxnRequest};
use proto::status::EtcdError;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use super::calls::Calls;
use super::endpoints::{Endpoints, GrpcService, ServiceError};

const NEVER: Duration = Duration::from_secs(3600);
const AT_ONCE: Duration = Duration::ZERO;

/// How an endpoint responds.
#[derive(Clone, Copy)]
struct Behaviour {
    call_delay: Duration,
    probe_delay: Duration,
    is_learner: bool,
}

const HEALTHY: Behaviour =
    Behaviour { call_delay: AT_ONCE, probe_delay: AT_ONCE, is_learner: false };
const FROZEN: Behaviour = Behaviour { call_delay: NEVER, probe_delay: NEVER, ..HEALTHY };

/// Returns a service that counts its requests and responds with an empty message.
fn service(delay: Duration, is_learner: bool, requests: Arc<AtomicUsize>) -> GrpcService {
    GrpcService::new(tower::service_fn(move |_: http::Request<Body>| {
        requests.fetch_add(1, Ordering::SeqCst);
        async move {
            drop(tokio::time::timeout(delay, std::future::pending::<()>()).await);
            if is_learner {
                let message = EtcdError::NotSupportedForLearner.message();
                return Ok::<_, ServiceError>(Status::failed_precondition(message).into_http());
            }
            let mut trailers = http::HeaderMap::new();
            Status::ok("").add_header(&mut trailers).expect("a valid status");
            let empty = Full::new(Bytes::from_static(&[0; 5]));
            let empty = Body::new(empty.with_trailers(std::future::ready(Some(Ok(trailers)))));
            let response = http::Response::builder().header("content-type", "application/grpc");
            Ok(response.body(empty).expect("a valid response"))
        }
    }))
}

/// Returns a client for mock endpoints, and a function that returns how many calls each endpoint
/// has received.
fn store(behaviours: &[Behaviour]) -> (Calls, impl Fn() -> Vec<usize> + use<>) {
    let counts: Vec<Arc<AtomicUsize>> = behaviours.iter().map(|_| Arc::default()).collect();
    let services = behaviours.iter().zip(&counts);
    let services = services.map(|(it, count)| service(it.call_delay, it.is_learner, count.clone()));
    let probes = behaviours
        .iter()
        .map(|it| (String::new(), service(it.probe_delay, it.is_learner, Arc::default())));
    let endpoints = Endpoints::with_probes(services.map(|it| vec![it]).collect(), probes.collect());
    let received = move || counts.iter().map(|count| count.load(Ordering::SeqCst)).collect();
    (Calls::new(endpoints, Duration::from_secs(10)), received)
}

#[tokio::test(start_paused = true)]
async fn reads_fail_over_from_frozen_endpoints_in_2s_and_later_writes_avoid_them() {
    let (calls, received) = store(&[FROZEN, FROZEN, HEALTHY]);
    let began = Instant::now();
    calls.range(RangeRequest::default()).await.expect("served");
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
    calls.txn(TxnRequest::default()).await.expect("served");
    assert_eq!(received(), [1, 0, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_frozen_endpoint_fails_early_and_is_not_sent_again() {
    let (calls, received) = store(&[FROZEN, HEALTHY]);
    let began = Instant::now();
    let error = calls.txn(TxnRequest::default()).await.expect_err("its outcome is unknown");
    assert!(!error.may_retry(), "{error}");
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
    assert_eq!(received(), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_a_learner_rejects_goes_to_the_next_endpoint() {
    let (calls, received) = store(&[Behaviour { is_learner: true, ..HEALTHY }, HEALTHY]);
    calls.txn(TxnRequest::default()).await.expect("served");
    assert_eq!(received()[1], 1);
}

#[tokio::test(start_paused = true)]
async fn slow_calls_and_an_overloaded_machine_cause_no_failure_and_no_repetition() {
    let slow = Behaviour { call_delay: Duration::from_secs(8), ..HEALTHY };
    let overloaded = |seconds| Behaviour { probe_delay: Duration::from_secs(seconds), ..slow };
    for behaviours in [[slow, HEALTHY], [overloaded(5), overloaded(2)]] {
        let (calls, received) = store(&behaviours);
        calls.range(RangeRequest::default()).await.expect("served");
        calls.txn(TxnRequest::default()).await.expect("served");
        assert_eq!(received(), [2, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_keeps_its_endpoint_busy_is_repeated_once_and_still_served() {
    let slow = Behaviour { call_delay: Duration::from_millis(9500), ..HEALTHY };
    let (calls, received) = store(&[Behaviour { probe_delay: NEVER, ..slow }, slow, slow]);
    calls.range(RangeRequest::default()).await.expect("served by the first endpoint");
    assert_eq!(received(), [1, 1, 0]);
}
