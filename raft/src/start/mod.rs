//! Starts a member by setting up its identity, state, log, Raft core and background tasks.
//!
//! Invariants: a member without data queries its peers before it bootstraps a cluster and before
//! its own port opens; every initial member writes the same first entry; nothing is served before
//! the state is opened. Must not know: the concrete implementations of its dependencies.

mod force_guard;
mod force_new;
mod member_matcher;
pub(crate) mod repair;
pub(crate) mod restore;
mod vote_check;

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, FutureExt as _, join_all};
use openraft::SnapshotPolicy;
use openraft::async_runtime::WatchReceiver as _;
use raft_proto::peer;
use store::{MemberId, Reader, Store, StoreOptions};
use tokio::sync::watch;

use crate::Raft;
use crate::apply::digest::Digests;
use crate::apply::machine::{Flusher, Machine};
use crate::apply::task::ApplyTask;
use crate::apply::waiters::Waiters;
use crate::apply::{Applier, ApplyCounters};
use crate::config::{Bootstrap, MemberConfig};
use crate::consensus::election::transfer::Transfers;
use crate::consensus::election::{handover, leader_probe, raft_clock};
use crate::consensus::membership::removal::{self, Removal};
use crate::consensus::membership::{marks, pending_voters};
use crate::consensus::read_index::ReadIndex;
use crate::consensus::{Consensus, Core, forward, retention, superseded};
use crate::errors::StartError;
use crate::identity::local::{KnownPeers, LocalIdentity, check_not_superseded};
use crate::identity::{ClusterId, DataMark, IDENTITY_FILE, Identity};
use crate::leadership::links::LeaderLinks;
use crate::leadership::{self, Contact, Leadership};
use crate::limits::PipelineLimits;
use crate::log::{self, Drive, LogOwner, RaftLog, RunningLog};
use crate::network::acknowledgements::Acknowledgements;
use crate::network::log_floor::LogFloor;
use crate::network::outages::Outages;
use crate::network::{Network, NetworkContext};
use crate::parts::{ConsensusParts, RuntimeChoice};
use crate::peer::{Lane, PeerAddress};
use crate::propose::admission::Admission;
use crate::propose::batcher::Batcher;
use crate::runtime::blocking::BlockingRunner;
use crate::runtime::tasks;
use crate::runtime::thread::RaftThread;
use crate::snapshot::receiving::SnapshotReceiver;
use crate::snapshot::state_copies::{SnapshotsUnderWay, StateCopies};
use crate::types::Runtime;
use force_guard::ForceGuard;
use force_new::force_new_cluster;
use member_matcher::MemberMatcher;
use vote_check::check_vote;

impl Consensus {
    /// Starts a member, either for the first time or from its existing data.
    ///
    /// On return the state is open and peers may call [`Consensus::peer_handler`]; there may not be
    /// a leader yet.
    ///
    /// *Errors*: [`StartError`]; nothing keeps running.
    pub async fn start(
        config: MemberConfig,
        parts: ConsensusParts,
    ) -> Result<(Consensus, Reader), StartError> {
        let thread = match parts.runtime {
            RuntimeChoice::Dedicated => Some(RaftThread::start()?),
            RuntimeChoice::Caller { .. } => None,
        };
        let starting = start_boxed(config, parts);
        let started = match &thread {
            Some(thread) => {
                let started = thread.handle().spawn(starting).await;
                started.map_err(|error| StartError::Consensus(error.to_string()))?
            }
            None => starting.await,
        };
        match started {
            Ok((consensus, reader)) => {
                *consensus.core.thread.lock() = thread;
                Ok((consensus, reader))
            }
            Err(error) => {
                if let Some(thread) = thread {
                    thread.stop().await;
                }
                Err(error)
            }
        }
    }
}

/// Boxes the start outside of any `async fn`. The body of an `async fn` is compiled in each crate
/// that awaits it, and this future contains openraft's whole core.
fn start_boxed(
    config: MemberConfig,
    parts: ConsensusParts,
) -> BoxFuture<'static, Result<(Consensus, Reader), StartError>> {
    Runtime::scope(config.seed, start_in_scope(config, parts)).boxed()
}

async fn start_in_scope(
    config: MemberConfig,
    parts: ConsensusParts,
) -> Result<(Consensus, Reader), StartError> {
    let identity = Arc::new(establish_identity(&config, &parts).await?);
    let blocking = match parts.runtime {
        RuntimeChoice::Dedicated => BlockingRunner::Threads,
        RuntimeChoice::Caller { .. } => BlockingRunner::Inline,
    };
    let state = open_state(&parts, config.pipeline, blocking).await?;
    let apply = state.apply.clone();
    let started = start_on(config, parts, identity, state).await;
    if started.is_err() {
        // The apply thread closes the database, which must happen before the process exits.
        apply.stop().await;
    }
    started
}

/// Opens the log and starts the Raft core on an already opened state.
async fn start_on(
    config: MemberConfig,
    parts: ConsensusParts,
    identity: Arc<LocalIdentity>,
    state: OpenState,
) -> Result<(Consensus, Reader), StartError> {
    let blocking = state.blocking;
    let applied = state.reader.applied();
    let (log, running_log) = open_log(&identity, &parts, &config, applied, blocking).await?;
    let guard = ForceGuard {
        config: &config,
        parts: &parts,
        identity: identity.identity(),
        log: &log,
        apply: &state.apply,
    };
    if guard.must_force().await? {
        let peer_urls = config.this_member()?.peer_urls.clone();
        force_new_cluster(&log, identity.member_id(), peer_urls, applied).await?;
    } else {
        check_vote(&log, identity.member_id(), applied).await?;
    }
    guard.record_start()?;
    let links = Arc::default();
    let network = Network {
        transport: Arc::clone(&parts.transport),
        shared: Arc::new(NetworkContext {
            identity: Arc::clone(&identity),
            digests: Arc::clone(&state.digests),
            acknowledged: Acknowledgements::default(),
            links: Arc::clone(&links),
            log_floor: state.log_floor.clone(),
            outages: Outages::new(Arc::clone(&state.contact)),
            space: Arc::clone(&state.space),
            blocking,
            limits: config.pipeline,
        }),
    };
    let (apply, flusher) = (state.apply.clone(), state.flusher.clone());
    let counters = Arc::clone(&state.counters);
    let machine = Machine::new(apply, flusher, state.copies.clone(), counters, config.pipeline);
    let id = identity.member_id().0;
    let raft_config = Arc::new(core_config(&config)?);
    let raft = Raft::new(id, raft_config, network, log, machine).await;
    let raft = raft.map_err(|error| match running_log.first_index() > applied.index {
        true => {
            StartError::LogDamaged(format!("the state is lost, or older than the log: {error}"))
        }
        false => StartError::Consensus(error.to_string()),
    })?;
    follow_membership(&identity, &raft);
    bootstrap_cluster(&config, &raft).await?;
    let reader = state.reader.clone();
    let core = assemble(config, parts, identity, state, raft, running_log, links);
    Ok((Consensus { core }, reader))
}

/// Lets the identity checks see the marks in the newest membership, committed or not.
fn follow_membership(identity: &LocalIdentity, raft: &Raft) {
    // These metrics have their own lock, so a check can run while its caller borrows the others.
    let metrics = raft.server_metrics();
    identity.set_recorded_marks(Box::new(move |member| {
        let stored = Arc::clone(&metrics.borrow_watched().membership_config);
        stored.get_node(&member.0)?.data_mark.map(DataMark)
    }));
}

/// The opened state and the components that use it.
struct OpenState {
    reader: Reader,
    apply: ApplyTask,
    applied: watch::Receiver<Option<store::LogId>>,
    flusher: Flusher,
    waiters: Waiters,
    digests: Arc<Digests>,
    counters: Arc<ApplyCounters>,
    space: Arc<crate::space::SpaceLedger>,
    snapshots_under_way: SnapshotsUnderWay,
    copies: StateCopies,
    log_floor: LogFloor,
    contact: Arc<Contact>,
    blocking: BlockingRunner,
}

async fn open_state(
    parts: &ConsensusParts,
    limits: PipelineLimits,
    blocking: BlockingRunner,
) -> Result<OpenState, StartError> {
    let engines = Arc::clone(&parts.engines);
    let opened = blocking.run(move || {
        let engine = engines.open_current()?;
        let options = StoreOptions { unverified_from_bytes: Some(limits.verified_state_bytes) };
        Store::open(Arc::clone(&engine), options).map(|store| (engine, store))
    });
    let (engine, store) = opened.await??;
    let reader = store.reader();
    let waiters = Waiters::default();
    let digests = Arc::new(Digests::default());
    let counters = Arc::new(ApplyCounters::default());
    let applier = Applier::new(
        store,
        waiters.clone(),
        Arc::clone(&parts.publisher),
        Arc::clone(&digests),
        Arc::clone(&counters),
        limits.compact_rows_max,
    );
    let applied = applier.watch_applied();
    let apply = match parts.runtime {
        RuntimeChoice::Dedicated => ApplyTask::spawn(applier)?,
        RuntimeChoice::Caller { .. } => ApplyTask::inline(applier),
    };
    let flusher = Flusher::new(apply.clone(), engine, blocking);
    let under_way = SnapshotsUnderWay::default();
    let directory = parts.snapshot_dir.clone();
    let copies = StateCopies::new(reader.clone(), directory, under_way.clone(), blocking);
    Ok(OpenState {
        reader,
        apply,
        applied,
        flusher,
        waiters,
        digests,
        space: Arc::new(crate::space::SpaceLedger::new(Arc::clone(&counters))),
        counters,
        snapshots_under_way: under_way,
        copies,
        log_floor: LogFloor::default(),
        contact: Arc::default(),
        blocking,
    })
}

/// Recovers the log, which is slow for a long log, and starts its driver.
async fn open_log(
    identity: &LocalIdentity,
    parts: &ConsensusParts,
    config: &MemberConfig,
    applied: store::LogId,
    blocking: BlockingRunner,
) -> Result<(RaftLog, RunningLog), StartError> {
    let files = Arc::clone(&parts.log_files);
    let owner = LogOwner {
        cluster_id: identity.identity().cluster_id.0,
        member_id: identity.member_id().0,
    };
    let drive = match &parts.runtime {
        RuntimeChoice::Dedicated => Drive::Thread,
        RuntimeChoice::Caller { sync_takes } => Drive::Caller { sync_takes: sync_takes.clone() },
    };
    let limits = config.log_limits;
    let position = |index| log::LogPosition { term: applied.term, index };
    let start =
        log::LogStart { seed: config.seed, applied: applied.index.checked_sub(1).map(position) };
    let opened = blocking.run(move || log::open(files, owner, limits, start, drive)).await?;
    let (log, running) = opened.map_err(|error| match error {
        log::LogError::Damaged { .. } => StartError::LogDamaged(error.to_string()),
        _ => StartError::Log(error.to_string()),
    })?;
    if applied.index > 0 && log.drop_overruled(applied)? {
        tracing::warn!(%applied, "dropped entries at the end of the log that conflict with the state");
    }
    Ok((log, running))
}

/// Builds the openraft configuration.
fn core_config(config: &MemberConfig) -> Result<openraft::Config, StartError> {
    let timing = config.timing;
    let lease = timing.lease_ms();
    let core = openraft::Config {
        cluster_name: config.cluster_token.clone(),
        // `raft_clock` drives heartbeats and elections. openraft therefore uses these three values
        // only as the heartbeat response timeout, the vote response timeout and the leader lease.
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: timing.heartbeat_timeout_ms(),
        election_timeout_min: timing.vote_timeout_ms(),
        election_timeout_max: lease,
        // A leader that has lost its quorum pauses its heartbeats, so that the members that still
        // hear it can elect another leader. The pause covers a heartbeat in flight, two election
        // timeouts and the voting.
        quorum_loss_probe_interval: Some(4 * lease.max(timing.election_ms)),
        // A restarted leader has to win a new election like any other member.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: 3_600_000,
        max_payload_entries: config.pipeline.append_entries_max,
        // Retry quickly at first, then once per heartbeat interval, so that a recovered peer is
        // found quickly.
        backoff: Some(format!("10ms 20ms ...{}ms", timing.heartbeat_ms.max(20))),
        ..openraft::Config::default()
    };
    core.validate().map_err(|error| StartError::Config(error.to_string()))
}

/// Writes the first entry of a new cluster, which is identical on every initial member, and starts
/// an election. A restarted sole voter also starts an election immediately.
async fn bootstrap_cluster(config: &MemberConfig, raft: &Raft) -> Result<(), StartError> {
    let fatal = |error: String| StartError::Consensus(error);
    let initialized = raft.is_initialized().await.map_err(|error| fatal(error.to_string()))?;
    let nodes = config.initial_nodes();
    // A repaired founder keeps its flags, but has another ID and gets the log from the leader.
    if !initialized && config.bootstrap == Bootstrap::New && nodes.contains_key(raft.node_id()) {
        // `initialize` also starts the first election.
        return raft.initialize(nodes).await.map_err(|error| fatal(error.to_string()));
    }
    let own = *raft.node_id();
    let sole = raft.with_raft_state(move |state| {
        let voters = state.membership_state.effective().voter_ids();
        voters.eq([own])
    });
    if sole.await.map_err(|error| fatal(error.to_string()))? {
        // Only a sole voter elects itself immediately. With other voters, this could disrupt a
        // running leader.
        raft.trigger().elect(false).await.map_err(|error| fatal(error.to_string()))?;
    }
    Ok(())
}

fn assemble(
    config: MemberConfig,
    parts: ConsensusParts,
    identity: Arc<LocalIdentity>,
    state: OpenState,
    raft: Raft,
    log: RunningLog,
    links: Arc<LeaderLinks>,
) -> Arc<Core> {
    let (admission, log) = (Admission::default(), Arc::new(log));
    let batcher = Batcher::new(
        admission.clone(),
        state.waiters.clone(),
        state.reader.clone(),
        Arc::clone(&log),
        &config,
    );
    let contact = state.contact;
    let (leadership_sender, leadership_changes) = watch::channel(Leadership::default());
    let observe =
        leadership::observe(raft.metrics(), Arc::clone(&contact), config.timing, leadership_sender);
    let core = Arc::new(Core {
        next_id: AtomicU64::new(config.seed),
        metrics: raft.metrics(),
        raft: raft.clone(),
        log,
        identity,
        transport: parts.transport,
        engines: parts.engines,
        waiters: state.waiters,
        admission,
        batcher: batcher.clone(),
        forwarder: forward::Forwarder::default(),
        read_index: ReadIndex::default(),
        digests: state.digests,
        counters: state.counters,
        apply: state.apply,
        reader: state.reader,
        applied: state.applied,
        flusher: state.flusher,
        contact,
        leadership_changes,
        snapshots_under_way: state.snapshots_under_way,
        copies: state.copies,
        log_floor: state.log_floor,
        receiving: Arc::new(SnapshotReceiver::new(raft.metrics())),
        changing: tokio::sync::Mutex::new(()),
        removal: Removal::default(),
        blocking: state.blocking,
        runtime: tokio::runtime::Handle::current(),
        leader_calls: OnceLock::new(),
        log_disk_hangs: AtomicBool::new(false),
        is_unfit: AtomicBool::new(false),
        is_disk_low: AtomicBool::new(false),
        space: state.space,
        rival_lags: tokio::sync::Notify::new(),
        campaigned_at: parking_lot::Mutex::new(None),
        transfers: Transfers::default(),
        links,
        fault: OnceLock::new(),
        stopping: AtomicBool::new(false),
        stop: watch::Sender::new(false),
        thread: parking_lot::Mutex::new(None),
        config,
    });
    tasks::spawn(observe);
    tasks::spawn(batcher.run(raft));
    start_tasks(&core);
    core
}

/// Starts the background tasks, which run until the member stops.
fn start_tasks(core: &Arc<Core>) {
    tasks::spawn(raft_clock::send_heartbeats(Arc::clone(core)));
    tasks::spawn(raft_clock::campaign(Arc::clone(core)));
    tasks::spawn(leader_probe::run(Arc::clone(core)));
    tasks::spawn(handover::run(Arc::clone(core)));
    tasks::spawn(core.read_index.clone().run(Arc::clone(core)));
    tasks::spawn(forward::run(Arc::clone(core)));
    tasks::spawn(retention::run(Arc::clone(core)));
    tasks::spawn(crate::consensus::disk_space::run(Arc::clone(core)));
    tasks::spawn(removal::watch_for_removal(Arc::clone(core)));
    tasks::spawn(pending_voters::promote_pending_voters(Arc::clone(core)));
    tasks::spawn(marks::run(Arc::clone(core)));
    tasks::spawn(superseded::notify_silent_members(Arc::clone(core)));
}

/// Reads the identity of the data directory, or creates one after querying the peers.
async fn establish_identity(
    config: &MemberConfig,
    parts: &ConsensusParts,
) -> Result<LocalIdentity, StartError> {
    check_not_superseded(&*parts.log_files)?;
    let known = KnownPeers::load(&parts.log_files)?;
    if let Some(bytes) = parts.log_files.read_file(IDENTITY_FILE)? {
        let identity =
            Identity::decode(&bytes).map_err(|error| StartError::Identity(error.to_string()))?;
        warn_about_other_ids(config, &identity);
        return Ok(LocalIdentity::new(identity, known));
    }
    if parts.log_files.list()?.iter().any(|name| name.ends_with(".log")) {
        let text = format!(
            "there is a log in {}, but no file {IDENTITY_FILE:?}: it was lost, and the member must \
             be replaced",
            parts.log_files.describe()
        );
        return Err(StartError::Identity(text));
    }
    let (cluster_id, member_id) = match config.bootstrap {
        Bootstrap::New => check_new_cluster_ids(config, parts).await?,
        Bootstrap::Existing => join(config, parts).await?,
    };
    let identity = Identity { cluster_id, member_id, data_mark: new_mark(config.seed, member_id) };
    parts.log_files.write_file(IDENTITY_FILE, &identity.encode())?;
    Ok(LocalIdentity::new(identity, known))
}

/// Logs a warning if the configured initial cluster differs from the one the data directory was
/// created with.
///
/// Compat: etcd ignores the initial cluster of a member that has data.
fn warn_about_other_ids(config: &MemberConfig, identity: &Identity) {
    // A start without bootstrap flags yields an initial cluster of only this member.
    let names_others = config.initial_cluster.len() > 1;
    if let Ok((cluster_id, _)) = config.static_ids()
        && names_others
        && config.bootstrap == Bootstrap::New
        && cluster_id != identity.cluster_id
    {
        tracing::warn!(
            cluster_id = %identity.cluster_id, member_id = %identity.member_id,
            "the data directory was created with a different initial cluster, which still applies"
        );
    }
}

async fn check_new_cluster_ids(
    config: &MemberConfig,
    parts: &ConsensusParts,
) -> Result<(ClusterId, MemberId), StartError> {
    let (cluster_id, member_id) = config.static_ids()?;
    for response in query_peers(config, parts, cluster_id, member_id).await {
        let same_cluster = response.started && response.cluster_id == cluster_id.0;
        if same_cluster && !response.asker_identity.is_empty() {
            return Err(StartError::AlreadyBootstrapped(member_id.0));
        }
    }
    Ok((cluster_id, member_id))
}

/// Finds this member in the member list of the running cluster.
///
/// Compat: the checks and error messages are etcd's.
async fn join(
    config: &MemberConfig,
    parts: &ConsensusParts,
) -> Result<(ClusterId, MemberId), StartError> {
    config.this_member()?;
    let (_, static_id) = config.static_ids()?;
    let mut responses = query_peers(config, parts, ClusterId(0), static_id).await;
    responses.retain(|response| response.started && !response.members.is_empty());
    let matcher = MemberMatcher::new(config, &responses, &*parts.transport).await;
    // A lagging peer may not know this member yet: prefer the leader, then any peer that knows it.
    responses.sort_by_key(|response| (!response.leads, matcher.own_id(response).is_err()));
    let Some(response) = responses.first() else {
        let text = "cannot fetch cluster info from peer urls: could not retrieve cluster \
                    information from the given URLs";
        return Err(StartError::Join(text.to_owned()));
    };
    let member_id = matcher.own_id(response).map_err(|text| {
        StartError::Join(format!("error validating peerURLs {}: {text}", format_cluster(response)))
    })?;
    let cluster_id = ClusterId(response.cluster_id);
    for response in query_peers(config, parts, cluster_id, member_id).await {
        if response.cluster_id == cluster_id.0 && !response.asker_identity.is_empty() {
            return Err(StartError::AlreadyBootstrapped(member_id.0));
        }
    }
    Ok((cluster_id, member_id))
}

/// Formats the running cluster's ID and members for an error message.
fn format_cluster(response: &peer::HelloResponse) -> String {
    let members = response.members.iter().map(|member| {
        let (id, urls, learner) = (member.member_id, &member.peer_urls, member.is_learner);
        format!("&{{ID:{id:x} PeerURLs:[{}] IsLearner:{learner}}}", urls.join(" "))
    });
    let members = members.collect::<Vec<_>>().join(" ");
    format!("{{ClusterID:{:x} Members:[{members}]}}", response.cluster_id)
}

/// Sends `Hello` to the initial peers and returns the responses that arrive within the bootstrap
/// timeout.
async fn query_peers(
    config: &MemberConfig,
    parts: &ConsensusParts,
    cluster_id: ClusterId,
    member_id: MemberId,
) -> Vec<peer::HelloResponse> {
    let others = config.initial_cluster.iter().filter(|member| member.name != config.name);
    let requests = others.map(|member| {
        let address = PeerAddress { member_id: MemberId(0), peer_urls: member.peer_urls.clone() };
        let peer = parts.transport.peer(&address, Lane::Requests);
        let header = peer::PeerHeader {
            cluster_id: cluster_id.0,
            from_member_id: member_id.0,
            ..Default::default()
        };
        async move {
            let request = peer.hello(peer::HelloRequest { header: Some(header), inquiry: None });
            tokio::time::timeout(config.bootstrap_timeout, request).await.ok()?.ok()
        }
    });
    join_all(requests).await.into_iter().flatten().collect()
}

/// Derives a 16-byte mark that uniquely identifies a data directory.
pub(crate) fn new_mark(seed: u64, member_id: MemberId) -> DataMark {
    use sha1::{Digest as _, Sha1};
    let mut hash = Sha1::new();
    hash.update(b"data mark");
    hash.update(seed.to_be_bytes());
    hash.update(member_id.0.to_be_bytes());
    let mut mark = [0; 16];
    mark.copy_from_slice(&hash.finalize()[..16]);
    DataMark(mark)
}
