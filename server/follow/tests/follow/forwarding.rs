//! Tests the writes that a standby forwards to its source.

use proto::admin::follow_request::Action;
use proto::etcdserverpb::PutRequest;
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use tonic::Status;

use crate::source::{Condition, MockSource};
use crate::standby::Standby;

#[tokio::test(start_paused = true)]
async fn write_that_took_effect_does_not_fail_with_the_rejection_of_an_earlier_attempt() {
    for rejection in [EtcdError::NoLeader, EtcdError::TooManyRequests] {
        let source = MockSource::new(1);
        let standby = Standby::seeded(&source, 1).await;
        // The rejection meets the check of a new connection.
        source.conditions.lock()[0] = Condition::Stopped;
        standby.command(Action::Status, false).await.expect("it is local");
        source.conditions.lock()[0] = Condition::Healthy;
        *source.next_error.lock() = Some(Status::unavailable(rejection.message()));
        let put = Request::Put(PutRequest { key: "new".into(), ..Default::default() });
        let error = standby.follower.forward(&put).await.map(drop).expect_err("no response");
        assert_eq!(source.members[0].reader().key_count(), 2);
        assert_eq!(error.etcd_error(), Some(EtcdError::Timeout));
    }
}

#[tokio::test(start_paused = true)]
async fn forwarded_write_is_the_only_call_on_a_verified_connection() {
    let source = MockSource::new(1);
    let standby = Standby::seeded(&source, 1).await;
    source.calls.lock().clear();
    let put = Request::Put(PutRequest { key: "new".into(), ..Default::default() });
    drop(standby.follower.forward(&put).await);
    assert_eq!(*source.calls.lock(), [(0, "/etcdserverpb.KV/Put".to_owned())]);
}
