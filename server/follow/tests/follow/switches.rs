//! Tests the checks before a switch and before a promotion.

use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use proto::admin::{FollowRequest, FollowState};
use proto::etcdserverpb::{AlarmMember, AlarmType};

use crate::source::{Condition, MockSource, pass};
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

/// Runs a command, and calls `interfere` after a number of round trips unless the phase has changed
/// by then. Returns the result if it has interfered.
async fn race_command(
    (source, standby): (&MockSource, &Standby),
    action: Action,
    round_trips: u32,
    interfere: impl FnOnce(),
) -> Option<Result<(), String>> {
    let round_trip = Duration::from_millis(10);
    *source.round_trip.lock() = round_trip;
    let phase = standby.state().phase();
    let rival = async {
        pass(round_trip * round_trips + round_trip / 3).await;
        (standby.state().phase() == phase).then(interfere)
    };
    let (result, interference) = tokio::join!(standby.command(action, true), rival);
    interference.map(|()| result)
}

#[tokio::test(start_paused = true)]
async fn a_switch_fails_if_another_standby_fences_the_source_at_any_step_before_it() {
    for round_trips in 0.. {
        let source = MockSource::new(1);
        let standby = Standby::seeded(&source, 1).await;
        let fence = AlarmMember { member_id: 7, alarm: AlarmType::Corrupt.into() };
        let interfere = || source.alarms.lock().push(fence);
        let race = race_command((&source, &standby), Action::Switch, round_trips, interfere);
        let Some(result) = race.await else { break };
        assert!(result.is_err(), "after {round_trips} round trips");
        standby.run().await;
        assert_eq!(*source.alarms.lock(), [fence]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_switch_back_fails_if_the_alarm_is_raised_at_any_step_before_it() {
    for round_trips in 0.. {
        let source = MockSource::new(1);
        let primary = Standby::seeded(&source, 1).await;
        primary.command(Action::Switch, true).await.expect("switched");
        primary.run().await;
        let interfere = || primary.raise_alarm();
        let race = race_command((&source, &primary), Action::SwitchBack, round_trips, interfere);
        let Some(result) = race.await else { break };
        assert!(result.is_err(), "after {round_trips} round trips");
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_learns_its_successor_in_the_switch_but_not_from_a_primary_with_the_alarm() {
    let source = MockSource::new(1);
    *source.state.lock() = Some(FollowState::default());
    let has_successor = || source.state.lock().as_ref().is_some_and(|it| it.successor_id != 0);
    let primary = Standby::seeded(&source, 1).await;
    primary.command(Action::Switch, true).await.expect("switched");
    assert!(has_successor());
    primary.run().await;
    primary.assert_equals(&source);

    *source.state.lock() = Some(FollowState::default());
    primary.raise_alarm();
    primary.run().await;
    assert!(!has_successor());
}

#[tokio::test(start_paused = true)]
async fn finish_does_not_fence_a_source_that_has_taken_another_role() {
    let none = FollowState::default;
    for (state, fences) in [
        (none(), 1),
        (FollowState { promoted_revision: 1 << 40, ..none() }, 0),
        (FollowState { successor_id: 7, ..none() }, 0),
        (FollowState { phase: Phase::Following.into(), ..none() }, 0),
    ] {
        let source = MockSource::new(1);
        *source.state.lock() = Some(none());
        let primary = Standby::seeded(&source, 1).await;
        primary.command(Action::Switch, true).await.expect("switched");
        primary.run().await;
        *source.state.lock() = Some(state.clone());
        primary.command(Action::Finish, false).await.expect("finished");
        assert_eq!(source.alarms.lock().len(), fences, "{state:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeated_finish_does_not_fence_a_source_that_may_be_in_use_again() {
    for (history, fences) in [("fenced", 0), ("succeeded", 0), ("written", 0), ("unchanged", 1)] {
        let source = MockSource::new(1);
        *source.state.lock() = Some(FollowState::default());
        let primary = Standby::seeded(&source, 1).await;
        primary.command(Action::Switch, true).await.expect("switched");
        primary.run().await;
        if history != "fenced" {
            *source.state.lock() = Some(FollowState { successor_id: 7, ..Default::default() });
        }
        primary.command(Action::Finish, false).await.expect("finished");

        source.alarms.lock().clear();
        *source.state.lock() = Some(FollowState::default());
        if history == "succeeded" {
            let (action, sequence) = (Action::SetSuccessor.into(), primary.state().sequence);
            let request = FollowRequest { action, force: false, successor_id: 9, sequence };
            primary.follower.command(request, 0).await.expect("recorded");
        } else if history == "written" {
            source.members[0].put("new", 1);
        }
        let request = FollowRequest { action: Action::Finish.into(), ..Default::default() };
        let error = primary.follower.command(request, 0).await.expect("finished").source_error;
        assert_eq!((source.alarms.lock().len(), &*error), (fences, ""), "{history}");
    }
}
