//! Tests the writes that a standby forwards to its source.

use proto::admin::follow_request::Action;
use proto::archive::AuthStatus;
use proto::etcdserverpb::PutRequest;
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use raft_proto::log::{Mirror, MirroredUsers, mirror};
use store::auth::AuthCaller;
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
        let error = standby
            .follower
            .forward(&put, AuthCaller::default())
            .await
            .map(drop)
            .expect_err("no response");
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
    drop(standby.follower.forward(&put, AuthCaller::default()).await);
    assert_eq!(*source.calls.lock(), [(0, "/etcdserverpb.KV/Put".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn write_is_not_forwarded_with_a_permission_that_has_ended_before_the_read_index() {
    let source = MockSource::new(1);
    let standby = Standby::seeded(&source, 1).await;
    let status = |enabled| Some(AuthStatus { enabled, revision: 1 });
    let users =
        MirroredUsers { status: status(true), replaces: status(false), ..Default::default() };
    let part = Some(mirror::Part::Users(users));
    standby
        .store
        .apply(Request::Mirror(Box::new(Mirror { sequence: standby.state().sequence, part })))
        .unwrap();
    let put = Request::Put(PutRequest { key: "new".into(), ..Default::default() });
    let error = standby.follower.forward(&put, AuthCaller::default()).await.map(drop).unwrap_err();
    assert_eq!(error.etcd_error(), Some(EtcdError::UserEmpty));
    assert_eq!(source.members[0].reader().key_count(), 1);
}
