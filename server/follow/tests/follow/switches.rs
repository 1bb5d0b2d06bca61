//! Tests the checks before a switch and before a promotion.

use std::sync::atomic::Ordering;

use proto::admin::FollowRequest;
use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;

use crate::source::{Condition, MockSource};
use crate::standby::Standby;

#[tokio::test(start_paused = true)]
async fn a_switch_is_rejected_unless_every_voter_has_the_history_of_the_copy() {
    // The copy comes from the first member. Each member gets the keys in its list.
    let cases: [([&[&str]; 3], &str); 3] = [
        ([&[], &["a"], &["a"]], "member at 1 does not confirm this copy: this cluster is still 1"),
        ([&["a"], &["a"], &["b"]], "member at 2 does not confirm this copy: revision 3 has the"),
        ([&["a"], &["a"], &[]], "member at 2 does not confirm this copy: it has revision 2"),
    ];
    for (keys, reason) in cases {
        let source = MockSource::new(3);
        for (member, keys) in source.members.iter().zip(keys) {
            keys.iter().for_each(|key| member.put(key, 1));
        }
        let standby = Standby::seeded(&source, 3).await;
        let error = standby.command(Action::Switch, true).await.unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert_eq!(standby.state().phase(), Phase::Following);
    }
}

#[tokio::test(start_paused = true)]
async fn a_switch_is_rejected_while_a_voter_cannot_be_compared() {
    let source = MockSource::new(3);
    let partial = Standby::seeded(&source, 2).await;
    let error = partial.command(Action::Switch, true).await.unwrap_err();
    assert!(error.contains("voter \"m2\" is down, or --follow lacks it"), "{error}");

    let standby = Standby::seeded(&source, 3).await;
    source.conditions.lock()[1] = Condition::Stopped;
    let error = standby.command(Action::Switch, true).await.unwrap_err();
    assert!(error.contains("voter \"m1\" is down"), "{error}");
    source.conditions.lock()[1] = Condition::Healthy;
    assert_eq!(standby.command(Action::Switch, true).await, Ok(()));
    assert_eq!(standby.state().phase(), Phase::Primary);
}

#[tokio::test(start_paused = true)]
async fn a_promotion_is_rejected_unless_every_endpoint_is_down() {
    use Condition::{Healthy, Paused, RejectsLogin, Stopped, Unreachable};
    for (conditions, sign) in [
        ([RejectsLogin, Stopped], Some("may still run at 0")),
        ([Stopped, RejectsLogin], Some("may still run at 1")),
        ([Paused, Unreachable], Some("may still run at 0")),
        ([Stopped, Healthy], Some("the source responds")),
        ([Stopped, Unreachable], None),
    ] {
        let source = MockSource::new(2);
        let standby = Standby::seeded(&source, 2).await;
        *source.conditions.lock() = conditions.to_vec();
        match (standby.command(Action::Promote, false).await, sign) {
            (Err(error), Some(sign)) => assert!(error.contains(sign), "{conditions:?}: {error}"),
            (result, _) => assert!(result.is_ok() && sign.is_none(), "{conditions:?}: {result:?}"),
        }
        assert_eq!(standby.command(Action::Promote, true).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_switch_reports_v2_keys_also_when_it_is_forced() {
    let source = MockSource::new(1);
    let standby = Standby::seeded(&source, 1).await;
    source.has_v2_keys.store(true, Ordering::Relaxed);
    let error = standby.command(Action::Switch, false).await.unwrap_err();
    assert!(error.contains("keys in etcd's v2 API"), "{error}");
    let forced = FollowRequest { action: Action::Switch.into(), force: true, ..Default::default() };
    let warnings = standby.follower.command(forced, 0).await.expect("it is forced").warnings;
    assert!(warnings.iter().any(|it| it.contains("keys in etcd's v2 API")), "{warnings:?}");
}
