//! Starts a member: its consensus, its watch hub and its background tasks.
//!
//! Must not know: the listeners, or which engine and transport the caller chose.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use proto::status::EtcdError;
use raft::{Consensus, ReadIndexError};
use raft_proto::log::{MemberAttributes, command};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, watch as channel};

use super::auth::{Auth, Caller};
use super::disk_space::Volumes;
use super::error::ServeError;
use super::following::new_follower;
use super::health::StorageHealth;
use super::large_reads::ListQueues;
use super::lease::{LeaderCallHandler, run_expiry};
use super::publish::MemberPublisher;
use super::tuning::Tuning;
use super::{Ids, Member};
use crate::clock::Clock;
use crate::config::ServerConfig;
use crate::metrics::ServerMetrics;
use crate::metrics::peers::{MeteredTransport, PeerMeters};
use crate::random::SeededNumbers;
use crate::spans::Spans;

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
        let publishing = Arc::new(MemberPublisher::new(clock, &config, tuning));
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
        let member = Arc::new_cyclic(|member| Member {
            follower: new_follower(member, &config, cluster_id.0, &reader, &publishing.backlog),
            ids: Ids { cluster_id: cluster_id.0, member_id: member_id.0 },
            metrics: ServerMetrics::new(reader.applied_index()),
            peers,
            traffic: Arc::default(),
            list_queues: ListQueues::new(config.limits.concurrent_lists),
            snapshot_slots: Arc::new(Semaphore::new(config.limits.concurrent_snapshots)),
            health: StorageHealth::default(),
            volumes: Volumes::default(),
            upkeep: Default::default(),
            limiter: Default::default(),
            audit: Default::default(),
            history: Default::default(),
            reporting: Default::default(),
            user_changes: Default::default(),
            archivers: OnceLock::new(),
            tls: OnceLock::new(),
            single_threaded,
            auth,
            spans,
            numbers: SeededNumbers::new(parts.seed),
            clock: parts.clock,
            tuning: parts.tuning,
            stop: channel::Sender::new(false),
            serves_grpc: channel::Sender::new(true),
            leaderless: channel::Sender::new(false),
            config,
            consensus,
            reader,
            publishing,
        });
        member.consensus.serve_leader_calls(Arc::new(LeaderCallHandler(Arc::downgrade(&member))));
        start_tasks(&member);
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
            let confirmed = self.consensus.read_index().await;
            if confirmed == Err(ReadIndexError::Stopped) {
                return Err(EtcdError::Stopped.into());
            }
            if confirmed.is_ok() {
                self.follower.check_empty()?;
                if self.reader.members().contains(&attributes) {
                    return Ok(());
                }
                let publish_request = command::Request::MemberAttributes(attributes.clone());
                match self.propose(&Caller::member(), publish_request).await {
                    Ok(_) => return Ok(()),
                    Err(ServeError::Etcd(EtcdError::Stopped)) => {
                        return Err(EtcdError::Stopped.into());
                    }
                    Err(error) => {
                        tracing::debug!(%error, "this member's attributes are not published yet");
                        // A sole voter with a full queue fails without waiting for anything.
                        tokio::time::sleep(self.config.heartbeat_interval).await;
                    }
                }
            }
            if *self.stop.borrow() {
                return Err(EtcdError::Stopped.into());
            }
        }
    }
}

fn start_tasks(member: &Arc<Member>) {
    member.consensus.pace_compactions_below(member.config.quota_backend_bytes / 2);
    raft::tasks::spawn(run_expiry(Arc::clone(member)));
    raft::tasks::spawn(crate::member::tasks::count_leader_changes(Arc::clone(member)));
    raft::tasks::spawn(crate::member::tasks::monitor_leader_loss(Arc::clone(member)));
    raft::tasks::spawn(crate::member::tasks::run_auto_compaction(Arc::clone(member)));
    raft::tasks::spawn(crate::member::tasks::raise_corruption_alarms(Arc::clone(member)));
    raft::tasks::spawn(crate::member::tasks::time_compactions(Arc::clone(member)));
    raft::tasks::spawn(crate::member::health::monitor_storage(Arc::clone(member)));
    raft::tasks::spawn(crate::member::publish::scan_history(Arc::clone(member)));
    raft::tasks::spawn(crate::member::publish::read_previous_values(Arc::clone(member)));
    raft::tasks::spawn(crate::member::history::run(Arc::clone(member)));
    raft::tasks::spawn(crate::member::upkeep::run(Arc::clone(member)));
    if let Some(pause) = member.config.upkeep.verify_interval {
        raft::tasks::spawn(member.consensus.clone().verify_files(pause));
    }
}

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
        pipeline: tuning.pipeline,
        bootstrap_timeout: config.election_timeout,
        seed,
    }
}
