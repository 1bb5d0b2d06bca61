//! One member: joins consensus, state, watches and lease expiry.
//!
//! Invariants: what is published to watchers is what was applied, in that order; a proposal's
//! answer follows the publishing of its events; everything ends when `stop` is called.
//! Must not know: gRPC and HTTP, files, sockets.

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
use crate::random::Numbers;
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

/// The ids in every answer's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ids {
    /// The cluster's.
    pub cluster_id: u64,
    /// This member's.
    pub member_id: u64,
}

/// What the composition root hands over.
pub struct MemberParts {
    /// Engines, log files and the way to the peers.
    pub engines: Arc<dyn store::engine::Engines>,
    /// The files of the log.
    pub log_files: Arc<dyn raft::log::LogFiles>,
    /// A directory for snapshots under way, on the engines' file system.
    pub snapshot_dir: PathBuf,
    /// The way to the peers.
    pub transport: Arc<dyn raft::Transport>,
    /// Where consensus runs.
    pub runtime: raft::RuntimeChoice,
    /// The clock of leases and compaction.
    pub clock: Arc<dyn Clock>,
    /// Where all randomness of this member comes from.
    pub seed: u64,
    /// What no flag sets.
    pub tuning: Tuning,
    /// An optional wrapper around the publisher; only the simulation sets it.
    pub publisher_wrapper: Option<PublisherWrapper>,
}

/// Takes a member's publisher and returns the one that consensus calls instead.
pub type PublisherWrapper =
    Box<dyn FnOnce(Arc<dyn raft::Publisher>) -> Arc<dyn raft::Publisher> + Send>;

/// One running member.
pub struct Member {
    config: ServerConfig,
    ids: Ids,
    consensus: Consensus,
    reader: Reader,
    publishing: Arc<MemberPublisher>,
    numbers: Numbers,
    clock: Arc<dyn Clock>,
    metrics: ServerMetrics,
    peers: Arc<PeerMeters>,
    traffic: Arc<Traffic>,
    list_queues: ListQueues,
    /// Limits the snapshots that are sent to clients at a time.
    pub(crate) snapshot_slots: Arc<Semaphore>,
    pub(crate) health: StorageHealth,
    pub(crate) volumes: Volumes,
    /// The certificates whose expiry is reported.
    pub(crate) tls: OnceLock<Tls>,
    /// Whether everything runs on one thread, as in a simulation.
    in_place: bool,
    auth: Auth,
    /// None unless an operator wants them.
    spans: Option<Spans>,
    stop: channel::Sender<bool>,
    /// The status of gRPC's health service; see `health`.
    pub(crate) serves_grpc: channel::Sender<bool>,
    /// True while there has been no leader for several election timeouts.
    pub(crate) leaderless: channel::Sender<bool>,
}

/// An applied command.
pub(crate) struct CommandReply {
    pub(crate) response: Response,
    pub(crate) revision: Revision,
}

impl Member {
    /// Starts the consensus of a member and its tasks on the current runtime.
    ///
    /// *Durability*: on return the member takes part in the cluster; it may not know a leader yet.
    /// *Errors*: those of the consensus' start; nothing runs then.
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
        let spans = spans.map_err(raft::StartError::Config)?;
        let in_place = matches!(parts.runtime, raft::RuntimeChoice::Caller { .. })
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
            in_place,
            auth,
            spans,
            numbers: Numbers::new(parts.seed),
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
        tokio::spawn(crate::member::tasks::count_leaders(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::watch_for_leaders(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::compact_by_itself(Arc::clone(&member)));
        tokio::spawn(crate::member::tasks::raise_corruption(Arc::clone(&member)));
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
                let said = command::Request::MemberAttributes(attributes.clone());
                match self.propose(&Caller::member(), said).await {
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

    /// Ends the streams, finishes the calls in flight, hands leadership over and stops.
    ///
    /// *Durability*: everything acknowledged stays.
    pub async fn stop(&self) {
        if *self.stop.borrow() {
            return;
        }
        self.leases().hand_over(self).await;
        if self.stop.send_replace(true) {
            return;
        }
        // Order: the calls in flight need consensus.
        self.traffic.drained().await;
        self.consensus.shutdown().await;
        if let Some(spans) = &self.spans {
            spans.close().await;
        }
    }

    /// Stops without notifying peers or clients, like a killed process. *Durability*: what is on
    /// the disks by then.
    pub async fn kill(&self) {
        self.stop.send_replace(true);
        self.consensus.kill().await;
    }

    /// A receiver that turns true when the member stops.
    pub(crate) fn stopped(&self) -> channel::Receiver<bool> {
        self.stop.subscribe()
    }

    /// The member's configuration.
    pub fn config(&self) -> &ServerConfig {
        &self.config
    }

    /// The ids in every header.
    pub fn ids(&self) -> Ids {
        self.ids
    }

    /// The consensus this member takes part in.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// The state as of the last applied batch.
    pub fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Who leads, as far as this member can prove it.
    pub fn leadership(&self) -> Leadership {
        self.consensus.leadership()
    }

    /// Whether this member only receives the log.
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

    /// Changes whenever users, roles or the switch may have changed.
    pub(crate) fn auth_changes(&self) -> channel::Receiver<u64> {
        self.publishing.auth_changes()
    }

    /// The exporter of spans; `None` if tracing is off.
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

    /// What went to the other members and came from them.
    pub(crate) fn peer_meters(&self) -> &PeerMeters {
        &self.peers
    }

    /// The handler for peer calls, with traffic counting.
    pub fn peer_handler(&self) -> Arc<dyn raft::PeerHandler> {
        Arc::new(MeteredHandler::new(self.consensus.peer_handler(), Arc::clone(&self.peers)))
    }

    /// What was applied on this member since its start.
    pub(crate) fn applied_counts(&self) -> &AppliedCounts {
        self.publishing.counts()
    }

    pub(crate) fn calls(&self) -> &Arc<Calls> {
        &self.metrics.calls
    }

    pub(crate) fn new_lease_id(&self) -> LeaseId {
        LeaseId(self.numbers.next_positive())
    }

    /// An unpredictable number.
    pub(crate) fn new_nonce(&self) -> i64 {
        self.numbers.next_positive()
    }

    /// The period of progress notifications of one stream.
    /// Compat: etcd jitters it by up to a tenth, so that streams do not beat together.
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

    /// Proposes a command that its caller may make and waits until it is applied here.
    ///
    /// *Errors*: those of [`Member::authorize`] and `RequestTooLarge` before anything happened; see
    /// `ServeError` for the rest.
    pub(crate) async fn propose(
        &self,
        caller: &Caller,
        request: command::Request,
    ) -> Result<CommandReply, ServeError> {
        caller.update_record(|record| record.set_command(&request));
        let identity = match self.authorize_proposal(caller, Call::of(&request)).await {
            Err(ServeError::Etcd(refused)) => return Err(self.refusal(refused, &request).into()),
            decided => decided?,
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
            self.raise(self.ids.member_id, AlarmType::Nospace).await?;
        }
        Err(EtcdError::NoSpace.into())
    }

    /// Whether this alarm is raised for a member.
    pub(crate) fn has_alarm(&self, member_id: u64, kind: AlarmType) -> bool {
        self.reader.alarms().contains(&AlarmMember { member_id, alarm: kind as i32 })
    }

    /// Raises an alarm for a member, through the log.
    pub(crate) async fn raise(&self, member_id: u64, kind: AlarmType) -> Result<(), ServeError> {
        let alarm = kind as i32;
        let action = AlarmAction::Activate as i32;
        let request = AlarmRequest { action, member_id, alarm };
        self.propose_fenced(command::Request::Alarm(request), 0).await.map(drop)
    }

    /// Proposes a command of this member's own that takes effect only in this term; 0: in any.
    pub(crate) async fn propose_fenced(
        &self,
        request: command::Request,
        fence_term: u64,
    ) -> Result<CommandReply, ServeError> {
        self.propose_as(&CallerIdentity::default(), request, fence_term).await
    }

    /// The one place where commands get their header; a follower hands it on as it is.
    pub(crate) async fn propose_as(
        &self,
        identity: &CallerIdentity,
        request: command::Request,
        fence_term: u64,
    ) -> Result<CommandReply, ServeError> {
        let mut command = Command { header: None, request: Some(request) };
        // Compat: etcd's own header counts, ours does not: the limit is the same byte.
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

    /// Answers a range whose shape was checked, if its caller may read it.
    pub(crate) async fn range(
        &self,
        caller: &Caller,
        request: RangeRequest,
    ) -> Result<spliced::RangeResponse, ServeError> {
        caller.update_record(|record| record.set_keys(&request.key, &request.range_end));
        if !request.serializable {
            self.read_index().await?;
        }
        // Order: a grant or its end that was acknowledged before this read is seen by it.
        let identity = self.authorize(caller, Call::Range(&request)).await?;
        let answer = if let Some(queue) = self.list_queues.for_range(&self.reader, &request) {
            let _slot = queue.acquire().await.map_err(|_| EtcdError::Stopped)?;
            self.read_blocking(move |reader| reader.range(&request)).await?
        } else {
            self.reader.range(&request)?
        };
        caller.update_record(|record| record.set_response_count(answer.count));
        self.still_allowed(&identity)?;
        Ok(answer)
    }

    /// Answers a transaction that only reads, if its caller may read all of it.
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
        let answer = if let Some(queue) = self.list_queues.for_txn(&self.reader, &request) {
            let _slot = queue.acquire().await.map_err(|_| EtcdError::Stopped)?;
            self.read_blocking(move |reader| reader.read_txn(&request)).await?
        } else {
            self.reader.read_txn(&request)?
        };
        self.still_allowed(&identity)?;
        Ok(answer)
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
        if self.in_place {
            return read(&self.reader);
        }
        let reader = self.reader.clone();
        match tokio::task::spawn_blocking(move || read(&reader)).await {
            Ok(answer) => answer,
            Err(error) => {
                Err(StorageError::Engine(format!("a read did not complete: {error}")).into())
            }
        }
    }

    /// Waits until the rows that a compaction superseded are gone from this member.
    pub(crate) async fn wait_physically_compacted(
        &self,
        revision: Revision,
    ) -> Result<(), ServeError> {
        const LOOK_AGAIN: Duration = Duration::from_millis(10);
        let mut stopped = self.stopped();
        while self.reader.physically_compacted_revision() < revision {
            if tokio::time::timeout(LOOK_AGAIN, stopped.wait_for(|stopped| *stopped)).await.is_ok()
            {
                return Err(EtcdError::Stopped.into());
            }
        }
        Ok(())
    }
}

/// *Source*: etcd.
const PROGRESS_PERIOD_MIN: Duration = Duration::from_millis(100);

/// What etcd's envelope adds to a request beyond ours, so that the same request is the first one
/// that is too large. Compat: etcd measures its marshalled `InternalRaftRequest`.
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
