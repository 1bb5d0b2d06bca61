//! Tests the commands that the leader proposes for a follower that has no disk space.

use proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
use raft::{DiskBudget, ProposeError};
use raft_proto::log::{Command, command};
use rig::pause::wait_until;

use crate::members::{leader, put, started};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delegated_write_whose_response_is_too_large_has_an_unknown_outcome_and_is_not_repeated() {
    let members = started(&Default::default()).await;
    let leader = leader(&members).await;
    let (follower, reader) = &members[(leader + 1) % 3];
    // The follower delegates only to a leader whose budget it has seen.
    members[leader].0.set_disk_budget(DiskBudget {
        growth_bytes: 1 << 30,
        reserve_bytes: 1 << 30,
        follow_bytes: 1 << 30,
    });
    let has_budget = async || follower.cluster_budget().growth_bytes <= 1 << 30;
    wait_until("the leader's budget", has_budget).await;
    let before = follower.delegate(put("large", vec![0; 1 << 20])).await.expect("accepted");

    let write = PutRequest { key: "small".into(), ..Default::default() };
    let read = RangeRequest { key: "large".into(), ..Default::default() };
    let mut requests = vec![request_op::Request::RequestRange(read); 97];
    requests.push(request_op::Request::RequestPut(write));
    let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    let txn = command::Request::Txn(TxnRequest { success, ..Default::default() });
    let result = follower.delegate(Command { header: None, request: Some(txn) }).await;
    let error = result.map(drop).expect_err("the response exceeds the limit on a peer message");
    assert_eq!(error, ProposeError::ConnectionLost, "the call ends before its deadline");
    assert!(error.etcd_error().message().starts_with("etcdserver: request timed out"));
    follower.read_index().await.expect("confirmed");
    assert_eq!(reader.revision().0, before.revision.0 + 1, "the write took effect once");
}
