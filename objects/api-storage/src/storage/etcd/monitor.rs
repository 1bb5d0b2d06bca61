//! Probes the endpoints of a store, to tell a dead endpoint from a slow request.
//!
//! Each endpoint gets a small linearizable read a few times a second, on a connection of its own,
//! so that large responses do not delay it.
//!
//! Invariant: an endpoint counts as silent only while another endpoint serves one probe after
//! another. No timer decides this, so an overloaded machine, which slows all probes, and a store
//! without a quorum make no endpoint silent.
//!
//! Must not know: the calls that use the endpoints.

use std::time::Duration;

use futures::future::join_all;
use proto::etcdserverpb::RangeRequest;
use services::etcdserverpb::kv_client::KvClient;
use tokio::sync::watch;
use tonic::Code;

use super::endpoints::GrpcService;

/// The pause between two probes of one endpoint.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);
/// After this time, a probe is sent again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The threshold at which an endpoint counts as silent. *Units*: probes that another endpoint
/// serves while one probe is pending; about a second.
const SILENT_AFTER_PROBES: u64 = 4;
/// The threshold at which an endpoint counts as dead. *Units*: probes that another endpoint serves
/// while one probe is pending; about three seconds.
const DEAD_AFTER_PROBES: u64 = 10;

/// The health of an endpoint according to the probes, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EndpointState {
    /// The endpoint served its last probe, or has had none yet.
    Serving,
    /// The last probe failed: the endpoint is down, is a learner, or has no leader.
    Failing,
    /// The endpoint does not respond, while another one does. Reads and watches leave it.
    Silent,
    /// The endpoint has been silent for so long that writes stop waiting for it.
    Dead,
}

/// An endpoint to probe, and where its state is published.
pub(super) struct ProbedEndpoint {
    pub(super) url: String,
    pub(super) service: GrpcService,
    pub(super) state: watch::Sender<EndpointState>,
}

/// Probes the endpoints until the future is dropped.
pub(super) async fn run(endpoints: Vec<ProbedEndpoint>) {
    let served = watch::Sender::new(vec![0; endpoints.len()]);
    let probes = endpoints.iter().enumerate().map(|(index, one)| one.monitor(index, &served));
    join_all(probes).await;
}

impl ProbedEndpoint {
    /// Probes this endpoint in a loop and publishes its state. `served` counts the successful
    /// probes of each endpoint.
    async fn monitor(&self, index: usize, served: &watch::Sender<Vec<u64>>) {
        loop {
            let serves = tokio::select! {
                biased;
                serves = probe(self.service.clone()) => serves,
                () = self.mark_when_outpaced(served.subscribe()) => false,
            };
            if serves {
                served.send_modify(|counts| counts[index] += 1);
                if self.state.send_replace(EndpointState::Serving) >= EndpointState::Silent {
                    tracing::info!(endpoint = self.url, "a store endpoint responds again");
                }
            } else {
                self.lower_to(EndpointState::Failing);
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Marks this endpoint as silent, then dead, as other endpoints keep serving probes. Never
    /// completes.
    async fn mark_when_outpaced(&self, mut served: watch::Receiver<Vec<u64>>) {
        let before = served.borrow_and_update().clone();
        while served.changed().await.is_ok() {
            let lead = served.borrow().iter().zip(&before).map(|(now, then)| now - then).max();
            match lead.unwrap_or(0) {
                DEAD_AFTER_PROBES.. => self.lower_to(EndpointState::Dead),
                SILENT_AFTER_PROBES.. => self.lower_to(EndpointState::Silent),
                _ => {}
            }
        }
        std::future::pending().await
    }

    fn lower_to(&self, state: EndpointState) {
        if *self.state.borrow() < state {
            self.state.send_replace(state);
            if state == EndpointState::Silent {
                tracing::warn!(endpoint = self.url, "skipping an unresponsive store endpoint");
            }
        }
    }
}

/// Returns whether the endpoint serves a linearizable read.
async fn probe(service: GrpcService) -> bool {
    let request = RangeRequest { key: "health".into(), count_only: true, ..Default::default() };
    let mut client = KvClient::new(service);
    match tokio::time::timeout(PROBE_TIMEOUT, client.range(request)).await {
        Ok(Ok(_)) => true,
        // A permission error counts as success, because the store checks permissions after it has
        // reached its quorum.
        Ok(Err(status)) => status.code() == Code::PermissionDenied,
        Err(_) => false,
    }
}
