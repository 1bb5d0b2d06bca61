//! Tests the verification of connections, and whether a member counts as current.

use std::time::Duration;

use proto::admin::follow_request::Action;
use proto::etcdserverpb::{AlarmMember, AlarmType};

use crate::source::{Condition, MockSource, pass};
use crate::standby::Standby;

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_as_another_cluster_is_skipped() {
    let source = MockSource::new(2);
    let standby = Standby::seeded(&source, 2).await;
    source.conditions.lock()[0] = Condition::OtherCluster;
    standby.follower.catch_up().await.expect("the other member serves");
    standby.run().await;
    standby.follower.check_current().expect("the other member serves");
}

#[tokio::test(start_paused = true)]
async fn a_primary_only_reads_from_another_cluster_that_gets_the_address_of_its_source() {
    let source = MockSource::new(1);
    let primary = Standby::seeded(&source, 1).await;
    primary.command(Action::Switch, true).await.expect("switched");
    source.conditions.lock()[0] = Condition::OtherCluster;
    source.calls.lock().clear();
    primary.store.put("new", 1);
    primary.run().await;
    let calls = source.calls.lock().clone();
    assert!(!calls.is_empty() && calls.iter().all(|it| it.1.ends_with("/Range")), "{calls:?}");
}

#[tokio::test(start_paused = true)]
async fn a_restored_source_is_noticed_although_the_last_revision_is_a_deletion() {
    // Both histories end with the deletion of `gone`, and the second has as many keys.
    for other in [["a", "b", "gone"], ["a", "a", "gone"]] {
        let source = MockSource::new(1);
        let member = &source.members[0];
        ["gone", "precious"].iter().for_each(|key| member.put(key, 1));
        member.delete("gone");
        let standby = Standby::seeded(&source, 1).await;
        source.conditions.lock()[0] = Condition::Stopped;
        standby.command(Action::Status, false).await.expect("it is local");
        member.wipe();
        other.iter().for_each(|key| member.put(key, 1));
        member.delete("gone");
        source.conditions.lock()[0] = Condition::Healthy;
        let error = standby.follower.catch_up().await.expect_err("the histories differ");
        assert!(error.to_string().contains("another change"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_copy_depends_on_its_source_to_be_current_and_to_lead() {
    for is_primary in [false, true] {
        let source = MockSource::new(1);
        let cluster = Standby::seeded(&source, 1).await;
        if is_primary {
            cluster.command(Action::Switch, true).await.expect("switched");
        }
        for condition in [Condition::Unreachable, Condition::Healthy] {
            source.conditions.lock()[0] = condition;
            cluster.run_with(pass(Duration::from_secs(8))).await;
            let is_fit = is_primary || condition == Condition::Healthy;
            assert_eq!(cluster.follower.check_current().is_ok(), is_fit, "{condition:?}");
            assert_eq!(cluster.follower.lacks_source(), !is_fit, "{condition:?}");
            assert!(cluster.has("precious"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_reports_the_alarms_of_its_source() {
    for (alarm, is_current) in [(AlarmType::Corrupt, false), (AlarmType::Nospace, true)] {
        let source = MockSource::new(1);
        let standby = Standby::seeded(&source, 1).await;
        source.alarms.lock().push(AlarmMember { member_id: 1, alarm: alarm.into() });
        standby.run().await;
        let problem = standby.state().report.unwrap_or_default().problem;
        assert!(problem.contains(alarm.as_str_name()), "{problem}");
        assert_eq!(standby.follower.check_current().is_ok(), is_current);
        assert_eq!(standby.follower.catch_up().await.is_ok(), is_current);
        assert_eq!(standby.follower.forwards_to_full_source(), alarm == AlarmType::Nospace);
        source.alarms.lock().clear();
        standby.run().await;
        assert!(standby.follower.check_current().is_ok());
    }
}
