//! A cluster for tests that pause the runtime's clock. Its clients use no sockets, so the order of
//! events does not depend on the speed of the machine.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use engram_server::{ClientService, Member, client_service};
use futures::stream::BoxStream;
use proto::etcdserverpb as pb;
use raft::log::SyncTime;
use raft::{MemoryNetwork, PeerFuture, PeerHandler, PeerResponseStream};
use raft_proto::peer;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use store::MemberId;
use tokio::time::sleep;

use crate::support::{MemberDisks, runtime_clock, start_on};

/// The members of a cluster. Member 0 is the first leader.
pub(crate) struct PausedCluster {
    pub(crate) network: MemoryNetwork,
    pub(crate) members: Vec<Arc<Member>>,
    sync_times: Vec<SyncTime>,
}

impl PausedCluster {
    /// Starts a cluster with the default timers.
    pub(crate) async fn start(size: usize) -> Self {
        Self::with_election_timeouts(&vec![1000; size]).await
    }

    /// Starts one member for each election timeout. *Units*: milliseconds.
    pub(crate) async fn with_election_timeouts(timeouts_ms: &[u64]) -> Self {
        Self::with_flags(timeouts_ms, "").await
    }

    /// Starts one member with these flags for each election timeout.
    pub(crate) async fn with_flags(timeouts_ms: &[u64], flags: &str) -> Self {
        Self::start_some(timeouts_ms.len(), timeouts_ms, flags).await
    }

    /// Starts two of three members. The third might run an earlier release, so the cluster keeps
    /// its first state machine version.
    pub(crate) async fn before_an_upgrade() -> Self {
        Self::start_some(3, &[1000; 2], "").await
    }

    async fn start_some(size: usize, timeouts_ms: &[u64], flags: &str) -> Self {
        let clock = runtime_clock();
        let mut cluster =
            Self { network: MemoryNetwork::new(), members: Vec::new(), sync_times: Vec::new() };
        for (at, timeout_ms) in timeouts_ms.iter().enumerate() {
            let disks = MemberDisks::new(Arc::clone(&clock));
            let flags = format!("--heartbeat-interval 100 --election-timeout {timeout_ms} {flags}");
            let member = start_on(&cluster.network, size, at, &flags, &disks).await;
            cluster.members.push(member);
            cluster.sync_times.push(disks.sync_takes.clone());
        }
        for member in &cluster.members {
            member.ready().await.expect("the member gets ready");
        }
        let leader = cluster.members.iter().position(|member| member.leadership().is_leader);
        cluster.move_leader(leader.expect("a leader"), 0).await.expect("moved");
        pass_ms(2000).await;
        cluster
    }

    pub(crate) fn id(&self, at: usize) -> MemberId {
        MemberId(self.members[at].ids().member_id)
    }

    pub(crate) fn service(&self, at: usize) -> ClientService {
        client_service(&self.members[at])
    }

    pub(crate) fn kv(&self, at: usize) -> KvClient<ClientService> {
        KvClient::new(self.service(at))
    }

    pub(crate) fn lease(&self, at: usize) -> LeaseClient<ClientService> {
        LeaseClient::new(self.service(at))
    }

    pub(crate) async fn grant(&self, at: usize, id: i64, ttl: i64) {
        self.lease(at).lease_grant(pb::LeaseGrantRequest { id, ttl }).await.expect("granted");
    }

    pub(crate) async fn move_leader(&self, from: usize, to: usize) -> tonic::Result<()> {
        let request = pb::MoveLeaderRequest { target_id: self.id(to).0 };
        MaintenanceClient::new(self.service(from)).move_leader(request).await.map(drop)
    }

    /// Sets the duration of all later syncs of every member's log.
    pub(crate) fn set_sync_ms(&self, sync_ms: u64) {
        self.sync_times.iter().for_each(|time| time.set(Duration::from_millis(sync_ms)));
    }

    /// Cuts all links of a member.
    pub(crate) fn isolate(&self, at: usize) {
        let others = (0..self.members.len()).filter(|other| *other != at);
        self.network.isolate(self.id(at), others.map(|other| self.id(other)));
    }

    /// Makes a member look like a stopped process: it sends nothing, and calls to it never end.
    pub(crate) fn freeze(&self, at: usize) -> Arc<FrozenPeer> {
        let frozen = Arc::new(FrozenPeer::default());
        self.network.attach(self.id(at), Arc::clone(&frozen) as _);
        for other in 0..self.members.len() {
            self.network.block_calls(self.id(at), self.id(other));
        }
        frozen
    }
}

/// Lets simulated time pass.
pub(crate) async fn pass_ms(time_ms: u64) {
    sleep(Duration::from_millis(time_ms)).await;
}

#[derive(Default)]
pub(crate) struct FrozenPeer {
    forwarded: AtomicUsize,
    /// If set, forwarded requests get this response.
    pub(crate) response: OnceLock<peer::AskLeaderResponse>,
}

impl FrozenPeer {
    /// Returns the number of requests that followers have forwarded to this member.
    pub(crate) fn forwarded(&self) -> usize {
        self.forwarded.load(Ordering::Relaxed)
    }
}

macro_rules! never_respond {
    ($($name:ident: $request:ty => $response:ty;)*) => {$(
        fn $name(&self, _: $request) -> PeerFuture<'_, $response> {
            Box::pin(std::future::pending())
        }
    )*};
}

impl PeerHandler for FrozenPeer {
    fn ask_leader(&self, _: peer::AskLeaderRequest) -> PeerFuture<'_, peer::AskLeaderResponse> {
        self.forwarded.fetch_add(1, Ordering::Relaxed);
        match self.response.get() {
            Some(response) => Box::pin(std::future::ready(Ok(response.clone()))),
            None => Box::pin(std::future::pending()),
        }
    }

    never_respond! {
        append: BoxStream<'static, peer::AppendRequest> => PeerResponseStream<peer::AppendResponse>;
        heartbeat: peer::AppendRequest => peer::AppendResponse;
        vote: peer::VoteRequest => peer::VoteResponse;
        pre_vote: peer::VoteRequest => peer::VoteResponse;
        snapshot: BoxStream<'static, peer::SnapshotChunk> => peer::SnapshotResponse;
        transfer_leader: peer::TransferLeaderRequest => peer::TransferLeaderResponse;
        propose: peer::ProposeRequest => peer::ProposeResponse;
        read_index: peer::ReadIndexRequest => peer::ReadIndexResponse;
        hello: peer::HelloRequest => peer::HelloResponse;
    }
}
