//! A member whose disk hangs, and a member that stops during a call.

use std::io;
use std::sync::Arc;

use proto::etcdserverpb as pb;
use raft::log::{LogFile, LogFiles, MemoryLogFiles};
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{FAST_TIMERS, TestMember, cluster_with_logs, eventually, http};

/// The default timing, with which a cluster keeps its leader on an overloaded machine.
const TIMING: &str = "--heartbeat-interval 100 --election-timeout 1000";

/// While this is locked, no sync of the log finishes.
type SyncGate = tokio::sync::Mutex<()>;

#[derive(Debug)]
struct Gated<T>(T, Arc<SyncGate>);

impl Gated<MemoryLogFiles> {
    fn gate(&self, file: Box<dyn LogFile>) -> Box<dyn LogFile> {
        Box::new(Gated(file, Arc::clone(&self.1)))
    }
}

impl LogFiles for Gated<MemoryLogFiles> {
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn open(&self, name: &str) -> io::Result<Box<dyn LogFile>> {
        Ok(self.gate(self.0.open(name)?))
    }
    fn create(&self, name: &str, length_bytes: u64) -> io::Result<Box<dyn LogFile>> {
        Ok(self.gate(self.0.create(name, length_bytes)?))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn sync_directory(&self) -> io::Result<()> {
        self.0.sync_directory()
    }
    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.0.read_file(name)
    }
    fn write_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        self.0.write_file(name, content)
    }
    fn describe(&self) -> String {
        self.0.describe()
    }
}

impl LogFile for Gated<Box<dyn LogFile>> {
    fn length_bytes(&self) -> io::Result<u64> {
        self.0.length_bytes()
    }
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(buffer, offset)
    }
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }
    fn sync(&self) -> io::Result<()> {
        drop(self.1.blocking_lock());
        self.0.sync()
    }
}

async fn gated_cluster(size: usize) -> (Vec<TestMember>, Vec<Arc<SyncGate>>) {
    let gates: Vec<Arc<SyncGate>> = (0..size).map(|_| Arc::default()).collect();
    let log = |gate| Arc::new(Gated(MemoryLogFiles::new(), gate)) as Arc<dyn LogFiles>;
    (cluster_with_logs(gates.iter().cloned().map(log).collect(), TIMING).await, gates)
}

fn put(bytes: usize) -> pb::PutRequest {
    pb::PutRequest { key: "a".into(), value: vec![0; bytes].into(), ..Default::default() }
}

async fn wait_for_page(node: &TestMember, path: &str, text: &str) {
    let has_text = || async { http(&node.address, "GET", path).await.1.contains(text) };
    eventually(text, || async { has_text().await.then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_is_not_ready_and_transfers_leadership() {
    let (nodes, gates) = gated_cluster(3).await;
    let leader = || nodes.iter().position(|node| node.member.leadership().is_leader);
    let at = eventually("a leader", || async { leader() }).await;
    let (stalled, other) = (&nodes[at], &nodes[(at + 1) % 3]);
    let frozen = gates[at].lock().await;
    eventually("a write", || async { other.kv().put(put(1)).await.ok() }).await;

    let is_serving = async || {
        let mut health = HealthClient::new(stalled.channel.clone());
        let response = health.check(HealthCheckRequest::default()).await.expect("a status");
        response.get_ref().status() == ServingStatus::Serving
    };
    eventually("NOT_SERVING", || async { (!is_serving().await).then_some(()) }).await;
    wait_for_page(stalled, "/metrics", "engram_storage_fault{reason=\"stalled\"} 1").await;
    let (code, body) = http(&stalled.address, "GET", "/readyz").await;
    assert!(code == 503 && body.contains("a sync of the Raft log does not finish"), "{body}");
    assert_eq!(http(&stalled.address, "GET", "/health").await.0, 503);
    assert_eq!(http(&stalled.address, "GET", "/livez").await.0, 200, "a restart would not help");
    let sick_id = store::MemberId(stalled.member.ids().member_id);
    let new_leader = || other.member.leadership().leader.filter(|leader| *leader != sick_id);
    eventually("another leader", || async { new_leader() }).await;

    drop(frozen);
    let is_ready = || async { http(&stalled.address, "GET", "/readyz").await.0 == 200 };
    eventually("recovery", || async { is_ready().await.then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_member_ends_streams_and_finishes_the_write_in_flight() {
    let (nodes, gates) = gated_cluster(1).await;
    let (node, gate) = (&nodes[0], &gates[0]);
    let mut health = HealthClient::new(node.channel.clone());
    let mut stream = health.watch(HealthCheckRequest::default()).await.expect("open").into_inner();
    let frozen = gate.lock().await;
    let mut kv = node.kv();
    let write = tokio::spawn(async move { kv.put(put(1)).await });
    wait_for_page(
        node,
        "/metrics",
        "grpc_server_msg_received_total{grpc_method=\"Put\",\
        grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1",
    )
    .await;

    let member = Arc::clone(&node.member);
    let stop = tokio::spawn(async move { member.stop().await });
    let end = loop {
        if let Err(end) = stream.message().await.map(|status| status.expect("no clean end")) {
            break end;
        }
    };
    assert_eq!((end.code(), end.message()), (Code::Unavailable, "etcdserver: server stopped"));
    drop(frozen);
    write.await.expect("no panic").expect("the write is finished");
    stop.await.expect("no panic");
}

/// On a busy machine, every disk seems slow.
mod alone {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn leadership_moves_away_from_a_persistently_slow_disk() {
        let gates = [(); 3].map(|()| Arc::<SyncGate>::default());
        let logs =
            gates.iter().map(|gate| Arc::new(Gated(MemoryLogFiles::new(), gate.clone())) as _);
        let flags = format!("{FAST_TIMERS} --slow-disk-threshold 20ms");
        let nodes = cluster_with_logs(logs.collect(), &flags).await;
        let find_leader = || nodes.iter().position(|node| node.member.leadership().is_leader);
        let slow = eventually("a leader", || async { find_leader() }).await;
        eventually("another leader", || async {
            let _sync_waits = gates[slow].lock().await;
            let put = async {
                drop(
                    nodes[slow]
                        .kv()
                        .put(pb::PutRequest { key: "a".into(), ..Default::default() })
                        .await,
                );
                std::future::pending::<()>().await;
            };
            drop(tokio::time::timeout(std::time::Duration::from_millis(100), put).await);
            let (_, metrics) = http(&nodes[slow].address, "GET", "/metrics").await;
            find_leader()
                .filter(|leader| *leader != slow && metrics.contains("\nengram_disk_slow 1"))
        })
        .await;
    }
}
