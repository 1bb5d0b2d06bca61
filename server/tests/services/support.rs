//! Runs members in this process, with in-memory engines, logs and network but real client ports, so
//! that a test sees what any etcd client sees.
//!
//! A test that depends on a timer pauses the runtime's clock. Each wait for a socket then advances
//! the clock to the next timer, which is at most one heartbeat interval away.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use engram_server as server;
use proto::etcdserverpb as pb;
use raft::log::{LogFiles, MemoryLogFiles, SyncTime};
use raft::{MemoryNetwork, RuntimeChoice};
use server::clock::{Clock, Moment};
use server::config::{self, Endpoint};
use server::{Member, MemberParts};
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use services::etcdserverpb::watch_client::WatchClient;
use services::v3electionpb::election_client::ElectionClient;
use services::v3lockpb::lock_client::LockClient;
use store::Response;
use store::engine::MemoryEngines;
use tokio::time::Instant;
use tonic::transport::Channel;

/// The timeout for test waits. It is long enough for a loaded machine, and is never reached when
/// things work.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Short timers. Several members need a paused clock or an idle machine to keep a leader with them.
pub(crate) const FAST_TIMERS: &str = "--heartbeat-interval 20 --election-timeout 200";

/// A test member and its client port.
pub(crate) struct TestMember {
    pub(crate) member: Arc<Member>,
    pub(crate) address: String,
    pub(crate) channel: Channel,
}

impl TestMember {
    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel.clone())
    }

    pub(crate) fn watch(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel.clone())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    pub(crate) fn lock(&self) -> LockClient<Channel> {
        LockClient::new(self.channel.clone())
    }

    pub(crate) fn election(&self) -> ElectionClient<Channel> {
        ElectionClient::new(self.channel.clone())
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    pub(crate) async fn put(&self, key: &str, value: &str) -> i64 {
        self.put_with_lease(key, value, 0).await
    }

    pub(crate) async fn put_with_lease(&self, key: &str, value: &str, lease: i64) -> i64 {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            lease,
            ..Default::default()
        };
        let response = self.kv().put(request).await.expect("a put is accepted").into_inner();
        response.header.expect("a header").revision
    }

    pub(crate) async fn get(&self, key: &str) -> Option<String> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let response = self.kv().range(request).await.expect("a range succeeds").into_inner();
        let kv = response.kvs.into_iter().next()?;
        Some(String::from_utf8_lossy(&kv.value).into_owned())
    }
}

/// A clock that advances only when the test steps it.
#[derive(Default)]
pub(crate) struct SteppedClock(std::sync::Mutex<Duration>);

impl SteppedClock {
    /// Advances the clock.
    pub(crate) fn step(&self, by: Duration) {
        *self.0.lock().expect("no holder panics") += by;
    }
}

impl Clock for SteppedClock {
    fn now(&self) -> Moment {
        Moment(*self.0.lock().expect("no holder panics"))
    }
}

/// Returns the runtime's clock, which a test can pause.
pub(crate) fn runtime_clock() -> Arc<dyn Clock> {
    Arc::new(RuntimeClock(Instant::now()))
}

struct RuntimeClock(Instant);

impl Clock for RuntimeClock {
    fn now(&self) -> Moment {
        Moment(self.0.elapsed())
    }
}

/// The storage that survives a restart of a member, and the member's clock.
pub(crate) struct MemberDisks {
    engines: Arc<MemoryEngines>,
    log_files: Arc<dyn LogFiles>,
    /// Whether operations on the log files may block.
    log_blocks: bool,
    clock: Arc<dyn Clock>,
    publish_gate: Option<PublishGate>,
    /// The duration of a sync of a log whose operations do not block.
    pub(crate) sync_takes: SyncTime,
}

impl MemberDisks {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let (engines, log_files) = (MemoryEngines::new(), MemoryLogFiles::new());
        let (engines, log_files) = (Arc::new(engines), Arc::new(log_files));
        let sync_takes = Duration::from_millis(1).into();
        MemberDisks { engines, log_files, log_blocks: false, clock, publish_gate: None, sync_takes }
    }

    /// Returns the same disks with another clock.
    pub(crate) fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        MemberDisks { clock, ..self }
    }
}

/// Starts a single-member cluster on these disks and waits until it is ready.
pub(crate) async fn one_on(disks: &MemberDisks) -> TestMember {
    one_on_with(disks, "").await
}

/// Starts a single-member cluster on these disks with extra flags, and waits until it is ready.
pub(crate) async fn one_on_with(disks: &MemberDisks, flags: &str) -> TestMember {
    let member = start_on(&MemoryNetwork::new(), 1, 0, flags, disks).await;
    member.ready().await.expect("the member gets ready");
    serve(member).await
}

/// Starts a single-member cluster and waits until it is ready.
pub(crate) async fn one() -> TestMember {
    one_with("").await
}

/// Starts a single-member cluster with extra flags and waits until it is ready.
pub(crate) async fn one_with(flags: &str) -> TestMember {
    let mut nodes = cluster_with(1, flags).await;
    nodes.remove(0)
}

/// Starts a cluster of `size` members and waits until all are ready.
pub(crate) async fn cluster(size: usize) -> Vec<TestMember> {
    cluster_with(size, "").await
}

/// Starts a cluster of `size` members with extra flags and waits until all are ready.
pub(crate) async fn cluster_with(size: usize, flags: &str) -> Vec<TestMember> {
    cluster_on(&MemoryNetwork::new(), size, flags).await
}

/// Starts a cluster whose leases use this clock, and waits until all members are ready.
pub(crate) async fn cluster_with_clock(clock: &Arc<SteppedClock>, size: usize) -> Vec<TestMember> {
    let network = MemoryNetwork::new();
    let mut started = Vec::new();
    for at in 0..size {
        let disks = MemberDisks::new(Arc::clone(clock) as _);
        started.push(start_on(&network, size, at, "", &disks).await);
    }
    serve_when_ready(started).await
}

/// While this is locked, a member stores the next batch from a client but does not publish it.
pub(crate) type PublishGate = Arc<tokio::sync::Mutex<()>>;

/// Starts one member on each of these logs, whose calls may block.
pub(crate) async fn cluster_with_logs(
    logs: Vec<Arc<dyn LogFiles>>,
    flags: &str,
) -> Vec<TestMember> {
    let (network, size, mut started) = (MemoryNetwork::new(), logs.len(), Vec::new());
    for (at, log_files) in logs.into_iter().enumerate() {
        let disks = MemberDisks::new(runtime_clock());
        let disks = MemberDisks { log_files, log_blocks: true, ..disks };
        started.push(start_on(&network, size, at, flags, &disks).await);
    }
    serve_when_ready(started).await
}

/// Starts one member for each gate.
pub(crate) async fn cluster_with_gates(gates: &[PublishGate], flags: &str) -> Vec<TestMember> {
    let (network, mut started) = (MemoryNetwork::new(), Vec::new());
    for (at, gate) in gates.iter().enumerate() {
        let publish_gate = Some(Arc::clone(gate));
        let disks = MemberDisks { publish_gate, ..MemberDisks::new(runtime_clock()) };
        started.push(start_on(&network, gates.len(), at, flags, &disks).await);
    }
    serve_when_ready(started).await
}

struct GatedPublisher(Arc<dyn raft::Publisher>, PublishGate);

impl raft::Publisher for GatedPublisher {
    fn publish(&self, batch: &store::AppliedBatch) {
        // Members propose entries of their own at any time, such as a raise of the state machine
        // version. If the gate held one, the entry that the test waits for would never be stored.
        let is_from_client = |outcome: &store::Outcome| {
            matches!(outcome.result, Ok(Response::Put(_) | Response::Txn(_) | Response::Auth(_)))
        };
        if batch.outcomes.iter().any(is_from_client) {
            drop(self.1.blocking_lock());
        }
        self.0.publish(batch);
    }

    fn installed(&self, revision: store::Revision) {
        self.0.installed(revision);
    }
}

/// Starts a cluster on a given network, which more members can join later.
pub(crate) async fn cluster_on(
    network: &MemoryNetwork,
    size: usize,
    flags: &str,
) -> Vec<TestMember> {
    let mut started = Vec::new();
    for at in 0..size {
        started.push(start(network, size, at, flags).await);
    }
    serve_when_ready(started).await
}

pub(crate) async fn serve_when_ready(started: Vec<Arc<Member>>) -> Vec<TestMember> {
    let mut nodes = Vec::new();
    for member in started {
        member.ready().await.expect("the member gets ready");
        nodes.push(serve(member).await);
    }
    nodes
}

pub(crate) async fn start(
    network: &MemoryNetwork,
    size: usize,
    at: usize,
    flags: &str,
) -> Arc<Member> {
    start_on(network, size, at, flags, &MemberDisks::new(runtime_clock())).await
}

/// Returns the peer URL of the member with this index.
pub(crate) fn peer_url(at: usize) -> String {
    format!("http://127.0.0.1:{}", 1000 + at)
}

/// Starts the last of `size` members, which was already added to the cluster under `id`, and waits
/// until it is ready.
pub(crate) async fn join(network: &MemoryNetwork, size: usize, id: u64) -> TestMember {
    join_with(network, size, id, "").await
}

pub(crate) async fn join_with(
    network: &MemoryNetwork,
    size: usize,
    id: u64,
    flags: &str,
) -> TestMember {
    let (flags, disks) =
        (&format!("--initial-cluster-state existing {flags}"), MemberDisks::new(runtime_clock()));
    let member = start_as(network, size, size - 1, flags, &disks, store::MemberId(id)).await;
    member.ready().await.expect("the member gets ready");
    serve(member).await
}

pub(crate) async fn start_on(
    network: &MemoryNetwork,
    size: usize,
    at: usize,
    flags: &str,
    disks: &MemberDisks,
) -> Arc<Member> {
    let id = raft::static_member_id(&[peer_url(at)], "etcd-cluster");
    start_as(network, size, at, flags, disks, id).await
}

async fn start_as(
    network: &MemoryNetwork,
    size: usize,
    at: usize,
    flags: &str,
    disks: &MemberDisks,
    id: store::MemberId,
) -> Arc<Member> {
    let urls: Vec<String> = (0..size).map(peer_url).collect();
    let cluster: Vec<String> = (0..size).map(|at| format!("n{at}={}", urls[at])).collect();
    let own = &urls[at];
    let timers = if size == 1 { FAST_TIMERS } else { "" };
    let line = format!(
        "--name n{at} --listen-peer-urls {own} --initial-advertise-peer-urls {own} \
         --initial-cluster {} {timers} {flags}",
        cluster.join(",")
    );
    let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let config = config::read(&args, &BTreeMap::new()).expect("valid flags").config;
    // Tasks that block must not run on the test's runtime.
    let runtime = match disks.publish_gate.is_some() || disks.log_blocks {
        true => RuntimeChoice::Dedicated,
        false => RuntimeChoice::Caller { sync_takes: disks.sync_takes.clone() },
    };
    let parts = MemberParts {
        engines: Arc::clone(&disks.engines) as _,
        log_files: Arc::clone(&disks.log_files),
        snapshot_dir: private_directory(),
        transport: network.transport(id, std::slice::from_ref(own)),
        runtime,
        clock: Arc::clone(&disks.clock),
        seed: at as u64 + 1,
        tuning: server::Tuning::default(),
        publisher_wrapper: disks.publish_gate.clone().map(|gate| -> server::PublisherWrapper {
            Box::new(move |inner| Arc::new(GatedPublisher(inner, gate)))
        }),
    };
    let member = Member::start(config, parts).await.expect("the member starts");
    network.attach(id, member.peer_handler());
    member
}

/// Returns a new directory that lasts until the test's runtime ends, as the member's tasks do.
fn private_directory() -> PathBuf {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().to_owned();
    tokio::spawn(async move {
        let _directory = directory;
        std::future::pending::<()>().await;
    });
    path
}

async fn serve(member: Arc<Member>) -> TestMember {
    let any_port = Endpoint::read("http://127.0.0.1:0").expect("a valid URL");
    let listener = server::reserve(&any_port).expect("a free port").listen().expect("listens");
    let address = listener.local_addr().expect("it is bound").to_string();
    let here = server::ClientRuntimes::current();
    tokio::spawn(server::serve_clients(Arc::clone(&member), vec![listener], here));
    let endpoint = Channel::from_shared(format!("http://{address}")).expect("a valid URL");
    let channel = endpoint.connect().await.expect("the port is open");
    TestMember { member, address, channel }
}

/// Polls until the closure returns a value. Panics after the test timeout.
pub(crate) async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    poll: impl Fn() -> F,
) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut pause = tokio::time::interval(Duration::from_millis(5));
    loop {
        if let Some(response) = poll().await {
            return response;
        }
        assert!(Instant::now() < deadline, "not in time: {what}");
        pause.tick().await;
    }
}

/// Sends one HTTP/1.1 request and returns the status code and the body.
pub(crate) async fn http(address: &str, method: &str, path: &str) -> (u16, String) {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let mut stream = tokio::net::TcpStream::connect(address).await.expect("the port is open");
    let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let code = head.split_whitespace().nth(1).and_then(|code| code.parse().ok()).expect("a code");
    (code, body.to_owned())
}
