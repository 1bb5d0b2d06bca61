//! The transactions that a member may serve without its leader.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;

use crate::paused::PausedCluster;

#[tokio::test(start_paused = true)]
async fn transaction_that_only_compares_is_linearizable() {
    let cluster = PausedCluster::start(3).await;
    cluster.isolate(1);
    let put = pb::PutRequest { key: "k".into(), ..Default::default() };
    cluster.kv(0).put(put).await.expect("written");

    let is_missing = pb::Compare {
        key: "k".into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let compares = pb::TxnRequest { compare: vec![is_missing], ..Default::default() };
    let with = |request| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request) }],
        ..compares.clone()
    };
    for request in [compares.clone(), with(Request::RequestTxn(compares.clone()))] {
        cluster.kv(1).txn(request.clone()).await.expect_err("the member has no leader");
        assert!(!cluster.kv(2).txn(request).await.expect("served").into_inner().succeeded);
    }

    let range = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let stale = cluster.kv(1).txn(with(Request::RequestRange(range))).await;
    assert!(stale.expect("the client accepts an old state").into_inner().succeeded);
}
