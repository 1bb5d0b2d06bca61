//! A member whose state differs gets a CORRUPT alarm, and the cluster rejects writes until the
//! alarm is cleared.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use proto::etcdserverpb as pb;
use raft::{MemoryNetwork, PeerFuture, PeerHandler, PeerResponseStream};
use raft_proto::peer;
use tonic::Code;

use crate::support::{self, TestMember, eventually};

/// A member that reports a wrong digest of its state while `lies` is set.
struct CorruptMember {
    honest: Arc<dyn PeerHandler>,
    lies: Arc<AtomicBool>,
}

fn falsify(lies: &AtomicBool, mut response: peer::AppendResponse) -> peer::AppendResponse {
    if let Some(applied) = response.applied.as_mut().filter(|_| lies.load(Ordering::Acquire)) {
        let wrong: Vec<u8> = applied.digest.iter().map(|byte| !byte).collect();
        applied.digest = wrong.into();
    }
    response
}

macro_rules! forward {
    ($($name:ident: $request:ident => $response:ident;)*) => {$(
        fn $name(&self, request: peer::$request) -> PeerFuture<'_, peer::$response> {
            self.honest.$name(request)
        }
    )*};
}

impl PeerHandler for CorruptMember {
    forward! {
        vote: VoteRequest => VoteResponse;
        pre_vote: VoteRequest => VoteResponse;
        transfer_leader: TransferLeaderRequest => TransferLeaderResponse;
        propose: ProposeRequest => ProposeResponse;
        read_index: ReadIndexRequest => ReadIndexResponse;
        ask_leader: AskLeaderRequest => AskLeaderResponse;
        hello: HelloRequest => HelloResponse;
    }

    fn heartbeat(&self, request: peer::AppendRequest) -> PeerFuture<'_, peer::AppendResponse> {
        let reply = self.honest.heartbeat(request);
        async move { reply.await.map(|response| falsify(&self.lies, response)) }.boxed()
    }

    fn append(
        &self,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> PeerFuture<'_, PeerResponseStream<peer::AppendResponse>> {
        let (replies, lies) = (self.honest.append(requests), Arc::clone(&self.lies));
        async move {
            let replies = replies.await?;
            Ok(replies.map(move |reply| reply.map(|response| falsify(&lies, response))).boxed())
        }
        .boxed()
    }

    fn snapshot(
        &self,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> PeerFuture<'_, peer::SnapshotResponse> {
        self.honest.snapshot(chunks)
    }
}

async fn errors(node: &TestMember) -> Vec<String> {
    let status = node.maintenance().status(pb::StatusRequest {}).await.expect("a status");
    status.into_inner().errors
}

async fn put(node: &TestMember) -> Result<(), tonic::Status> {
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    node.kv().put(put).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_diverged_member_raises_a_corrupt_alarm_that_blocks_writes_until_cleared() {
    let network = MemoryNetwork::new();
    let nodes = support::cluster_on(&network, 3, "").await;
    nodes[0].put("a", "1").await;
    let leader =
        eventually("a leader", || async { nodes.iter().find(|n| n.member.leadership().is_leader) });
    let leader = leader.await.member.ids();
    let corrupt = nodes.iter().find(|n| n.member.ids() != leader).expect("three").member.clone();
    let member_id = corrupt.ids().member_id;
    let lies = Arc::new(AtomicBool::new(true));
    let honest = corrupt.consensus().peer_handler();
    let liar = CorruptMember { honest, lies: Arc::clone(&lies) };
    network.attach(store::MemberId(member_id), Arc::new(liar));
    let named = vec![format!("memberID:{member_id} alarm:CORRUPT")];
    eventually("the alarm", || async { (errors(&nodes[0]).await == named).then_some(()) }).await;
    let rejected = put(&nodes[1]).await.expect_err("corrupt");
    let text = "etcdserver: corrupt cluster";
    assert_eq!((rejected.code(), rejected.message()), (Code::DataLoss, text));
    assert_eq!(nodes[2].get("a").await.as_deref(), Some("1"), "reads go on, as in etcd");
    lies.store(false, Ordering::Release);
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate as i32,
        member_id,
        alarm: pb::AlarmType::Corrupt as i32,
    };
    // The leader may still hold the wrong digest, and raise the alarm once more.
    eventually("writes again", || async {
        nodes[0].maintenance().alarm(disarm).await.expect("cleared");
        put(&nodes[1]).await.ok()
    })
    .await;
}
