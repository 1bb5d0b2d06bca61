//! Starts test members with in-memory storage, each on its own thread as in production.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use engram_raft_transport::{self as raft_transport, TonicTransport};
use proto::etcdserverpb::PutRequest;
use raft::log::{LogFiles, LogLimits, MemoryLogFiles};
use raft::{
    Bootstrap, Consensus, ConsensusParts, InitialMember, MemberConfig, MembershipRules, Publisher,
    Retention, RuntimeChoice, Timing,
};
use raft_proto::log::{Command, command};
use rig::pause::eventually;
use store::engine::MemoryEngines;
use store::{AppliedBatch, Reader, Revision};
use tokio::net::TcpListener;

struct NoopPublisher;

impl Publisher for NoopPublisher {
    fn publish(&self, _batch: &AppliedBatch) {}
    fn installed(&self, _revision: Revision) {}
}

/// The storage of a test member, which survives a restart, and its limits.
#[derive(Clone)]
pub(crate) struct MemberDisk {
    pub(crate) engines: MemoryEngines,
    pub(crate) log_files: Arc<dyn LogFiles>,
    pub(crate) log_limits: LogLimits,
    pub(crate) retention: Retention,
}

impl Default for MemberDisk {
    fn default() -> Self {
        Self {
            engines: MemoryEngines::new(),
            log_files: Arc::new(MemoryLogFiles::new()),
            log_limits: LogLimits { segment_bytes: 8 << 20, ..LogLimits::default() },
            retention: Retention::default(),
        }
    }
}

pub(crate) async fn listeners(count: usize) -> Vec<TcpListener> {
    let mut listeners = Vec::new();
    for _ in 0..count {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
    }
    listeners
}

pub(crate) fn cluster_of(listeners: &[TcpListener]) -> Vec<InitialMember> {
    let address = |listener: &TcpListener| listener.local_addr().expect("bound");
    let member = |(number, listener): (usize, &TcpListener)| InitialMember {
        name: format!("m{number}"),
        peer_urls: vec![format!("http://{}", address(listener))],
    };
    listeners.iter().enumerate().map(member).collect()
}

/// Starts a member on `listener`, which may differ from the address listed for it in `cluster`.
pub(crate) async fn start(
    number: usize,
    cluster: &[InitialMember],
    listener: TcpListener,
    disk: &MemberDisk,
) -> (Consensus, Reader) {
    let config = MemberConfig {
        name: format!("m{number}"),
        cluster_token: "sockets".to_owned(),
        initial_cluster: cluster.to_vec(),
        bootstrap: Bootstrap::New,
        rules: MembershipRules::default(),
        force_new_cluster: false,
        timing: Timing::default(),
        retention: disk.retention,
        log_limits: disk.log_limits,
        pipeline: raft::PipelineLimits::DEFAULT,
        bootstrap_timeout: Duration::from_millis(100),
        seed: number as u64 + 1,
    };
    let parts = ConsensusParts {
        engines: Arc::new(disk.engines.clone()),
        log_files: Arc::clone(&disk.log_files),
        transport: Arc::new(TonicTransport::new()),
        publisher: Arc::new(NoopPublisher),
        snapshot_dir: PathBuf::new(),
        runtime: RuntimeChoice::Dedicated,
    };
    let (consensus, reader) = Consensus::start(config, parts).await.expect("the member starts");
    let handler = consensus.peer_handler();
    let listener = listener.into_std().expect("a std listener");
    consensus.runtime().spawn(async move {
        let listener = TcpListener::from_std(listener).expect("a tokio listener");
        let incoming = raft_transport::tcp_incoming(vec![listener]);
        raft_transport::serve(incoming, handler, std::future::pending()).await
    });
    (consensus, reader)
}

/// Starts a three-member cluster on the given disks.
pub(crate) async fn started(disks: &[MemberDisk; 3]) -> Vec<(Consensus, Reader)> {
    let listeners = listeners(3).await;
    let cluster = cluster_of(&listeners);
    let mut members = Vec::new();
    for (number, (listener, disk)) in listeners.into_iter().zip(disks).enumerate() {
        members.push(start(number, &cluster, listener, disk).await);
    }
    members
}

/// Waits for a leader and returns its index in `members`.
pub(crate) async fn leader(members: &[(Consensus, Reader)]) -> usize {
    let leads = |member: &(Consensus, Reader)| member.0.leadership().is_leader;
    eventually("a leader", async || members.iter().position(leads)).await
}

pub(crate) fn put(key: &str, value: Vec<u8>) -> Command {
    let request =
        PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
    Command { header: None, request: Some(command::Request::Put(request)) }
}
