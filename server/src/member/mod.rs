//! A cluster member, which ties together consensus, state, watches and lease expiry.
//!
//! Invariants: watchers receive exactly the applied events, in order; a proposal returns only after
//! its events are published; all tasks end when `stop` is called. Must not know: gRPC and HTTP,
//! files, sockets.

pub(crate) mod auth;
mod certificates;
pub(crate) mod disk_space;
pub(crate) mod error;
mod header;
pub(crate) mod health;
mod large_reads;
mod lease;
pub(crate) mod membership;
mod publish;
mod quota;
mod tasks;
mod traffic;
pub(crate) mod tuning;

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use prost::Message as _;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, RangeRequest, TxnRequest};
use proto::log::{Command, CommandHeader, MemberAttributes, command};
use proto::spliced;
use proto::status::EtcdError;
use raft::{Consensus, Leadership, ReadIndexError};
use store::auth::Call;
use store::{LeaseId, Reader, Response, Revision, StorageError, validate};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, watch as channel};

use crate::clock::Clock;
use crate::config::ServerConfig;
use crate::metrics::ServerMetrics;
use crate::metrics::calls::Calls;
use crate::metrics::counts::AppliedCounts;
use crate::metrics::peers::{MeteredHandler, MeteredTransport, PeerMeters};
use crate::random::SeededNumbers;
use crate::spans::Spans;
use crate::tls::Tls;
use auth::{Auth, Caller, CallerIdentity, SimpleTokens};
use disk_space::Volumes;
use error::ServeError;
use health::StorageHealth;
use large_reads::ListQueues;
use lease::{LeaderCallHandler, LeaseExpiry, run_expiry};
use publish::MemberPublisher;
use quota::cost_bytes;
use traffic::Traffic;
use tuning::Tuning;

/// The IDs in the header of every response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ids {
    /// The ID of the cluster.
    pub cluster_id: u64,
    /// The ID of this member.
    pub member_id: u64,
}

/// The dependencies that the caller provides to start a member.
pub struct MemberParts {
    /// The storage engines for the state.
    pub engines: Arc<dyn store::engine::Engines>,
    /// The files of the Raft log.
    pub log_files: Arc<dyn raft::log::LogFiles>,
    /// A directory for snapshots in progress, on the same file system as the engines.
    pub snapshot_dir: PathBuf,
    /// The transport to the other members.
    pub transport: Arc<dyn raft::Transport>,
    /// The runtime on which consensus runs.
    pub runtime: raft::RuntimeChoice,
    /// The clock for lease expiry and auto-compaction.
    pub clock: Arc<dyn Clock>,
    /// The seed for all randomness of this member.
    pub seed: u64,
    /// Internal settings that have no command-line flag.
    pub tuning: Tuning,
    /// An optional wrapper around the publisher; only the simulation sets it.
    pub publisher_wrapper: Option<PublisherWrapper>,
}

/// Takes a member's publisher and returns the one that consensus calls instead.
pub type PublisherWrapper =
    Box<dyn FnOnce(Arc<dyn raft::Publisher>) -> Arc<dyn raft::Publisher> + Send>;

/// A running cluster member.
pub struct Member {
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

/// The result of an applied command.
pub(crate) struct CommandReply {
    pub(crate) response: Response,
    pub(crate) revision: Revision,
}

impl Member {
    /// Starts a member's consensus and background tasks on the current runtime.
    ///
    /// *Durability*: on return the member takes part in the cluster; it may not know a leader yet.
    /// *Errors*: consensus failed to start; nothing is left running.
    pub async fn start(
        config: ServerConfig,
        parts: MemberParts,
    ) -> Result<Arc<Self>, raft::StartError> {
        let peers = Arc::new(PeerMeters::default());
        let auth =
            Auth::open(&config).map_err(|error| raft::StartError::Config(error.to_string()))?;
        let (clock, tuning) = (Arc::clone(&parts.clock), &parts.tuning);
        let publishing = Arc::new(MemberPublisher::new(clock, config.auth_token_ttl, tuning));
        let publisher = Arc::clone(&publishing) as Arc<dyn raft::Publisher>;
        let spans = config.spans.as_ref().map(Spans::open).transpose();
        let spans = spans.map_err(|error| raft::StartError::Config(error.to_string()))?;
        let single_threaded = matches!(parts.runtime, raft::RuntimeChoice::Caller { .. })
            && Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
        let raft_parts = raft::ConsensusParts {
            engines: parts.engines,
            log_files: parts.log_files,
            snapshot_dir: parts.snapshot_dir,
            transport: Arc::new(MeteredTransport::new(parts.transport, Arc::clone(&peers))),
            publisher: match parts.publisher_wrapper {
                Some(wrapper) => wrapper(publisher),
                None => publisher,
            },
            runtime: parts.runtime,
        };
        let raft_config = raft_config(&config, &parts.tuning, parts.seed);
        let (consensus, reader) = Consensus::start(raft_config, raft_parts).await?;
        publishing.open(&reader, parts.tuning.watch_limits_for(&config));
        consensus
            .set_pending_limits(config.limits.pending_writes, config.limits.pending_write_bytes);
        let (cluster_id, member_id) = consensus.ids();
        let member = Arc::new(Member {
            ids: Ids { cluster_id: cluster_id.0, member_id: member_id.0 },
            metrics: ServerMetrics::new(reader.applied_index()),
            peers,
            traffic: Arc::default(),
            list_queues: ListQueues::new(config.limits.concurrent_lists),
            snapshot_slots: Arc::new(Semaphore::new(config.limits.concurrent_snapshots)),
            health: StorageHealth::default(),
            volumes: Volumes::new(),
            tls: OnceLock::new(),
            single_threaded,
            auth,
            spans,
            numbers: SeededNumbers::new(parts.seed),
            clock: parts.clock,
            stop: channel::Sender::new(false),
            serves_grpc: channel::Sender::new(true),
            leaderless: channel::Sender::new(false),
            config,
            consensus,
            reader,
            publishing,
        });
        member.consensus.serve_leader_calls(Arc::new(LeaderCallHandler(Arc::downgrade(&member))));
        tokio::spawn(run_expiry(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::count_leader_changes(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::monitor_leader_loss(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::run_auto_compaction(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::raise_corruption_alarms(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::time_compactions(Arc::clone(&member)));
        tokio::spawn(crate::member::health::monitor_storage(Arc::clone(&member)));
        tokio::spawn(crate::member::publish::scan_history(Arc::clone(&member)));
        Ok(member)
    }

    /// Waits until there is a leader and this member's own name and URLs are in the state.
    ///
    /// *Errors*: the member was stopped.
    pub async fn ready(&self) -> Result<(), ServeError> {
        let attributes = MemberAttributes {
            member_id: self.ids.member_id,
            name: self.config.name.clone(),
            client_urls: self.config.advertise_client_urls.iter().map(|u| u.text.clone()).collect(),
        };
        loop {
            let confirmed = self.read_index().await;
            if confirmed == Err(ReadIndexError::Stopped) {
                return Err(EtcdError::Stopped.into());
            }
            if confirmed.is_ok() {
                if self.reader.members().contains(&attributes) {
                    return Ok(());
                }
                let publish_request = command::Request::MemberAttributes(attributes.clone());
                match self.propose(&Caller::member(), publish_request).await {
                    Ok(_) => return Ok(()),
                    Err(ServeError::Etcd(EtcdError::Stopped)) => {
                        return Err(EtcdError::Stopped.into());
                    }
                    Err(error) => tracing::debug!(%error, "own attributes are not published yet"),
                }
            }
            if *self.stop.borrow() {
                return Err(EtcdError::Stopped.into());
            }
        }
    }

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

    /// Returns a receiver that is notified whenever users, roles or the auth-enabled setting may
    /// have changed.
    pub(crate) fn auth_changes(&self) -> channel::Receiver<u64> {
        self.publishing.auth_changes()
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

    /// Waits until a local read sees everything that was committed before the call.
    pub(crate) async fn read_index(&self) -> Result<(), ReadIndexError> {
        let confirmed = self.consensus.read_index().await;
        if let Err(error) = &confirmed {
            let slow = matches!(error, ReadIndexError::TimedOut);
            self.metrics.read_indexes_failed.fetch_add(1, Ordering::Relaxed);
            self.metrics.read_indexes_slow.fetch_add(u64::from(slow), Ordering::Relaxed);
        }
        confirmed
    }

    /// Authorizes and proposes a command, and waits until this member has applied it.
    ///
    /// *Errors*: those of [`Member::authorize`] and `RequestTooLarge` mean that nothing was
    /// proposed; see `ServeError` for the rest.
    pub(crate) async fn propose(
        &self,
        caller: &Caller,
        request: command::Request,
    ) -> Result<CommandReply, ServeError> {
        caller.update_record(|record| record.set_command(&request));
        let identity = match self.authorize_proposal(caller, Call::from_command(&request)).await {
            Err(ServeError::Etcd(error)) => {
                return Err(self.rejection_error(error, &request).into());
            }
            result => result?,
        };
        self.check_space(cost_bytes(&request)).await?;
        let reply = self.propose_as(&identity, request, 0).await?;
        if let (Some(record), Response::DeleteRange(response)) = (caller.record(), &reply.response)
        {
            record.set_response_count(response.deleted);
        }
        Ok(reply)
    }

    /// Rejects a write that would exceed the quota or fill the disk, and raises the NOSPACE alarm.
    /// All members then reject writes until an operator has freed space and cleared the alarm.
    async fn check_space(&self, cost_bytes: u64) -> Result<(), ServeError> {
        if cost_bytes == 0 {
            return Ok(());
        }
        let quota_bytes = self.config.quota_backend_bytes;
        let over_quota = self.reader.sizes().in_use_bytes.saturating_add(cost_bytes) >= quota_bytes;
        if !over_quota && !self.would_fill_disk(cost_bytes) {
            return Ok(());
        }
        if !self.has_alarm(self.ids.member_id, AlarmType::Nospace) {
            match over_quota {
                true => tracing::warn!(quota_bytes, "the quota is used up"),
                false => self.log_low_disk_space(),
            }
            self.raise_alarm(self.ids.member_id, AlarmType::Nospace).await?;
        }
        Err(EtcdError::NoSpace.into())
    }

    /// Returns whether an alarm of this type is active for a member.
    pub(crate) fn has_alarm(&self, member_id: u64, kind: AlarmType) -> bool {
        self.reader.alarms().contains(&AlarmMember { member_id, alarm: kind as i32 })
    }

    /// Raises an alarm for a member by proposing it to the Raft log.
    pub(crate) async fn raise_alarm(
        &self,
        member_id: u64,
        kind: AlarmType,
    ) -> Result<(), ServeError> {
        let alarm = kind as i32;
        let action = AlarmAction::Activate as i32;
        let request = AlarmRequest { action, member_id, alarm };
        self.propose_fenced(command::Request::Alarm(request), 0).await.map(drop)
    }

    /// Proposes an internal command that takes effect only in `fence_term`, or in any term if that
    /// is 0.
    pub(crate) async fn propose_fenced(
        &self,
        request: command::Request,
        fence_term: u64,
    ) -> Result<CommandReply, ServeError> {
        self.propose_as(&CallerIdentity::default(), request, fence_term).await
    }

    /// Proposes a command on behalf of `identity`. This is the only place that sets a command's
    /// header; a follower forwards it unchanged.
    pub(crate) async fn propose_as(
        &self,
        identity: &CallerIdentity,
        request: command::Request,
        fence_term: u64,
    ) -> Result<CommandReply, ServeError> {
        let mut command = Command { header: None, request: Some(request) };
        // Compat: count the size of etcd's header instead of Engram's, so that the size limit is
        // exactly etcd's.
        if command.encoded_len() + RAFT_HEADER_BYTES > self.config.max_request_bytes {
            return Err(EtcdError::RequestTooLarge.into());
        }
        command.header = Some(CommandHeader {
            id: 0,
            username: identity.username.as_ref().to_owned(),
            auth_revision: identity.auth_revision,
            fence_term,
        });
        let outcome = self.consensus.propose(command).await.inspect_err(|_| {
            self.metrics.proposals_failed.fetch_add(1, Ordering::Relaxed);
        })?;
        self.publishing.assert_published(outcome.revision);
        Ok(CommandReply { response: outcome.result?, revision: outcome.revision })
    }

    /// Authorizes and executes a range request that has already been validated.
    pub(crate) async fn range(
        &self,
        caller: &Caller,
        request: RangeRequest,
    ) -> Result<spliced::RangeResponse, ServeError> {
        caller.update_record(|record| record.set_keys(&request.key, &request.range_end));
        if !request.serializable {
            self.read_index().await?;
        }
        // Order: authorize after the read index, so that permission changes acknowledged before
        // this read apply to it.
        let identity = self.authorize(caller, Call::Range(&request)).await?;
        let response = if let Some(queue) = self.list_queues.for_range(&self.reader, &request) {
            let _slot = queue.acquire().await.map_err(|_| EtcdError::Stopped)?;
            self.read_blocking(move |reader| reader.range(&request)).await?
        } else {
            self.reader.range(&request)?
        };
        caller.update_record(|record| record.set_response_count(response.count));
        self.check_auth_revision(&identity)?;
        Ok(response)
    }

    /// Executes a read-only transaction, if the caller may read all of its keys.
    pub(crate) async fn read_txn(
        &self,
        caller: &Caller,
        request: TxnRequest,
    ) -> Result<spliced::TxnResponse, ServeError> {
        caller.update_record(|record| record.set_txn(&request));
        if !validate::is_serializable(&request) {
            self.read_index().await?;
        }
        let identity = self.authorize(caller, Call::Txn(&request)).await?;
        let response = if let Some(queue) = self.list_queues.for_txn(&self.reader, &request) {
            let _slot = queue.acquire().await.map_err(|_| EtcdError::Stopped)?;
            self.read_blocking(move |reader| reader.read_txn(&request)).await?
        } else {
            self.reader.read_txn(&request)?
        };
        self.check_auth_revision(&identity)?;
        Ok(response)
    }

    /// Runs a long read on a blocking thread, or in place if there is only one thread.
    pub(crate) async fn read_blocking<T, E>(
        &self,
        read: impl FnOnce(&Reader) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<StorageError> + Send + 'static,
    {
        if self.single_threaded {
            return read(&self.reader);
        }
        let reader = self.reader.clone();
        match tokio::task::spawn_blocking(move || read(&reader)).await {
            Ok(response) => response,
            Err(error) => {
                Err(StorageError::Engine(format!("a read did not complete: {error}")).into())
            }
        }
    }

    /// Waits until this member has physically deleted the key versions that a compaction made
    /// obsolete.
    pub(crate) async fn wait_physically_compacted(
        &self,
        revision: Revision,
    ) -> Result<(), ServeError> {
        const POLL_INTERVAL: Duration = Duration::from_millis(10);
        let mut stopped = self.stopped();
        while self.reader.physically_compacted_revision() < revision {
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

/// The bytes that etcd's envelope adds to a request beyond Engram's encoding, so that both reject
/// requests from the same size on. Compat: etcd measures its marshalled `InternalRaftRequest`.
const RAFT_HEADER_BYTES: usize = 13;

fn raft_config(config: &ServerConfig, tuning: &Tuning, seed: u64) -> raft::MemberConfig {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let initial_cluster = config
        .initial_cluster
        .members
        .iter()
        .map(|member| raft::InitialMember {
            name: member.name.clone(),
            peer_urls: member.peer_urls.iter().map(|url| url.text.clone()).collect(),
        })
        .collect();
    raft::MemberConfig {
        name: config.name.clone(),
        cluster_token: config.initial_cluster_token.clone(),
        initial_cluster,
        bootstrap: match config.initial_cluster_state {
            crate::config::ClusterState::New => raft::Bootstrap::New,
            crate::config::ClusterState::Existing => raft::Bootstrap::Existing,
        },
        rules: raft::MembershipRules {
            strict: config.strict_reconfig_check,
            learners_max: config.max_learners,
        },
        force_new_cluster: config.force_new_cluster,
        timing: raft::Timing {
            heartbeat_ms: millis(config.heartbeat_interval),
            election_ms: millis(config.election_timeout),
        },
        retention: raft::Retention { keep_entries: config.snapshot_count, ..tuning.retention },
        log_limits: tuning.log_limits,
        bootstrap_timeout: config.election_timeout,
        seed,
    }
}
