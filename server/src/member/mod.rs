//! A cluster member, which ties together consensus, state, watches and lease expiry.
//!
//! Invariants: watchers receive exactly the applied events, in order; a proposal returns only after
//! its events are published; all tasks end when `stop` is called. Must not know: gRPC and HTTP,
//! files, sockets.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod backup;
mod certificates;
pub(crate) mod disk_space;
pub(crate) mod error;
mod following;
mod header;
pub(crate) mod health;
mod history;
mod large_reads;
pub(crate) mod lease;
pub(crate) mod limiter;
pub(crate) mod membership;
mod propose;
mod publish;
mod quota;
mod read;
pub(crate) mod reports;
mod reserved_writes;
pub(crate) mod snapshot;
mod start;
mod tasks;
mod traffic;
pub(crate) mod tuning;
pub(crate) mod upkeep;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use proto::status::EtcdError;
use raft::{Consensus, Leadership};
use store::{LeaseId, Reader, Revision};
use tokio::sync::{Semaphore, watch as channel};

use crate::clock::Clock;
use crate::config::ServerConfig;
use crate::metrics::ServerMetrics;
use crate::metrics::calls::Calls;
use crate::metrics::counts::AppliedCounts;
use crate::metrics::peers::{MeteredHandler, PeerMeters};
use crate::random::SeededNumbers;
use crate::spans::Spans;
use crate::tls::Tls;
use auth::{Auth, SimpleTokens};
use disk_space::Volumes;
use error::ServeError;
use health::StorageHealth;
use large_reads::ListQueues;
use lease::LeaseExpiry;
use publish::MemberPublisher;
pub use start::{MemberParts, PublisherWrapper};
use traffic::Traffic;

/// The IDs in the header of every response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ids {
    /// The ID of the cluster.
    pub cluster_id: u64,
    /// The ID of this member.
    pub member_id: u64,
}

/// A running cluster member.
pub struct Member {
    pub(crate) tuning: tuning::Tuning,
    config: ServerConfig,
    ids: Ids,
    consensus: Consensus,
    reader: Reader,
    publishing: Arc<MemberPublisher>,
    numbers: SeededNumbers,
    clock: Arc<dyn Clock>,
    metrics: ServerMetrics,
    peers: Arc<PeerMeters>,
    traffic: Arc<Traffic>,
    list_queues: ListQueues,
    /// Limits the number of snapshots that are sent to clients concurrently.
    pub(crate) snapshot_slots: Arc<Semaphore>,
    pub(crate) health: StorageHealth,
    pub(crate) volumes: Volumes,
    pub(crate) upkeep: upkeep::Upkeep,
    pub(crate) limiter: limiter::Limiter,
    pub(crate) audit: audit::AuditLog,
    pub(crate) history: history::CounterHistory,
    pub(crate) reporting: reports::Reporting,
    pub(crate) follower: follow::Follower,
    /// Makes changes of users reach this cluster and its source in the same order.
    user_changes: tokio::sync::Mutex<()>,
    archivers: OnceLock<Vec<archive::Archiver>>,
    /// The certificates whose expiry is reported.
    pub(crate) tls: OnceLock<Tls>,
    /// Whether everything runs on one thread, as in a simulation.
    single_threaded: bool,
    auth: Auth,
    /// The exporter of tracing spans. `None` unless the operator enabled tracing.
    spans: Option<Spans>,
    stop: channel::Sender<bool>,
    /// The status of gRPC's health service; see `health`.
    pub(crate) serves_grpc: channel::Sender<bool>,
    /// True while there has been no leader for several election timeouts.
    pub(crate) leaderless: channel::Sender<bool>,
}

impl Member {
    /// Stops the member gracefully: ends the streams, finishes the calls in flight and transfers
    /// leadership.
    ///
    /// *Durability*: all acknowledged writes are preserved.
    pub async fn stop(&self) {
        if *self.stop.borrow() {
            return;
        }
        self.leases().hand_over(self).await;
        if self.stop.send_replace(true) {
            return;
        }
        // Order: drain before stopping consensus, because the calls in flight need it.
        self.traffic.drained().await;
        self.consensus.shutdown().await;
        self.stop_backups().await;
        self.audit.flush().await;
        if let Some(spans) = &self.spans {
            spans.close().await;
        }
    }

    /// Stops without notifying peers or clients, like a killed process. *Durability*: only data
    /// that is already on disk is preserved.
    pub async fn kill(&self) {
        self.stop.send_replace(true);
        self.consensus.kill().await;
    }

    /// Returns a receiver whose value becomes true when the member stops.
    pub(crate) fn stopped(&self) -> channel::Receiver<bool> {
        self.stop.subscribe()
    }

    /// Returns the member's configuration.
    pub fn config(&self) -> &ServerConfig {
        &self.config
    }

    /// Returns the cluster ID and the member ID.
    pub fn ids(&self) -> Ids {
        self.ids
    }

    /// Returns this member's consensus layer.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Returns a reader for the state as of the last applied batch.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Returns the current leader and term, as far as this member can confirm them.
    pub fn leadership(&self) -> Leadership {
        self.consensus.leadership()
    }

    /// Returns whether this member is a learner, which receives the log but does not vote.
    pub fn is_learner(&self) -> bool {
        self.consensus.is_learner()
    }

    pub(crate) fn hub(&self) -> &watch::Hub {
        self.publishing.hub()
    }

    pub(crate) fn leases(&self) -> &LeaseExpiry {
        self.publishing.leases()
    }

    pub(crate) fn simple_tokens(&self) -> &SimpleTokens {
        self.publishing.tokens()
    }

    /// Returns a receiver that is notified whenever users, roles, limits or the auth-enabled
    /// setting may have changed.
    pub(crate) fn auth_changes(&self) -> channel::Receiver<u64> {
        self.publishing.auth_changes()
    }

    /// Returns a cursor that visits the current users and roles, and each later state of them.
    pub(crate) fn auth_cursor(&self) -> auth::AuthCursor {
        self.publishing.auth_history().cursor()
    }

    /// Returns the exporter of tracing spans, or `None` if tracing is off.
    pub(crate) fn spans(&self) -> Option<&Spans> {
        self.spans.as_ref()
    }

    pub(crate) fn auth(&self) -> &Auth {
        &self.auth
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    pub(crate) fn metrics(&self) -> &ServerMetrics {
        &self.metrics
    }

    pub(crate) fn traffic(&self) -> &Arc<Traffic> {
        &self.traffic
    }

    /// Returns the counters of traffic sent to and received from other members.
    pub(crate) fn peer_meters(&self) -> &PeerMeters {
        &self.peers
    }

    /// Returns the handler for peer calls, which also counts their traffic.
    pub fn peer_handler(&self) -> Arc<dyn raft::PeerHandler> {
        Arc::new(MeteredHandler::new(self.consensus.peer_handler(), Arc::clone(&self.peers)))
    }

    /// Returns the counts of operations applied on this member since it started.
    pub(crate) fn applied_counts(&self) -> &AppliedCounts {
        self.publishing.counts()
    }

    pub(crate) fn calls(&self) -> &Arc<Calls> {
        &self.metrics.calls
    }

    pub(crate) fn new_lease_id(&self) -> LeaseId {
        LeaseId(self.numbers.next_positive())
    }

    /// Returns an unpredictable positive number.
    pub(crate) fn new_nonce(&self) -> i64 {
        self.numbers.next_positive()
    }

    /// Returns the progress notification interval for a watch stream. Compat: etcd adds up to 10%
    /// of jitter, so that streams do not all fire at once.
    pub(crate) fn progress_period(&self) -> Duration {
        let period = self.config.watch_progress_interval.max(PROGRESS_PERIOD_MIN);
        let tenth = u64::try_from(period.as_millis() / 10).unwrap_or(u64::MAX).max(1);
        period + Duration::from_millis(self.numbers.next_positive().unsigned_abs() % tenth)
    }

    /// Waits until this member has physically deleted the key versions that a compaction made
    /// obsolete.
    pub(crate) async fn wait_physically_compacted(
        &self,
        revision: Revision,
    ) -> Result<(), ServeError> {
        const POLL_INTERVAL: Duration = Duration::from_millis(10);
        let mut stopped = self.stopped();
        self.consensus.hurry_compaction();
        while self.reader.physically_compacted_revision() < revision {
            // The leader has applied the compaction, but this member cannot until it has space.
            let shortage = self.consensus.shortage();
            let is_applied = self.reader.compacted_revision() >= revision;
            if shortage.is_paused && !shortage.of_cluster && !is_applied {
                return Err(EtcdError::Timeout.into());
            }
            if tokio::time::timeout(POLL_INTERVAL, stopped.wait_for(|stopped| *stopped))
                .await
                .is_ok()
            {
                return Err(EtcdError::Stopped.into());
            }
        }
        Ok(())
    }
}

/// The minimum interval between watch progress notifications. *Source*: etcd.
const PROGRESS_PERIOD_MIN: Duration = Duration::from_millis(100);
