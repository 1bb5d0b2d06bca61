//! Tests the decisions of a removal and of a recovery.

use serde_json::{from_value, json};

use self::Condition::{Down, Empty, Foreign, Leader, Leaderless, Learner, Mute, Ready, Starting};
use super::recovery_plan::{RecoveryPlan, Survivor};
use super::removal_plan::RemovalPlan;
use super::survey::{Contact, ServerReport, Survey};
use crate::fixtures::{assert_outcome, list_clusters, server};
use crate::roster::RosterEntry;
use crate::settings::ServerRecord;

/// The state of a server. The numbers are the term and the index at which its log ends.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Condition {
    Leader,
    Ready,
    Starting,
    Leaderless(u64, u64),
    Learner(u64, u64),
    /// The server runs, but does not report.
    Mute,
    /// The server waits for a repair.
    Empty,
    Down,
    /// A voter that belongs to no server.
    Foreign,
}

fn survey(states: &[Condition]) -> Survey {
    let blank = json!({"id": "", "version": "", "now_s": 0, "is_ready": false, "key_warnings": [],
        "manifest_problems": [], "has_leader": false, "is_leader": false, "last_entry": [0, 0],
        "applied_index": 0, "revision": 0, "faults": [], "roster": {"version": 1, "cluster_id": 1,
        "voters": 0, "servers": [], "epoch": {"revision": 0, "former": []}}});
    let blank: ServerReport = from_value(blank).expect("a report");
    let mut survey = Survey { roster: blank.roster.clone(), contacts: Vec::new() };
    for (number, &state) in (1..).zip(states) {
        let server = server(number);
        let is_voter = !matches!(state, Learner(..));
        survey.roster.voters += usize::from(is_voter);
        let reply = match state {
            Foreign => continue,
            Mute | Empty | Down => Err("no report".to_owned()),
            Leaderless(term, index) | Learner(term, index) => {
                Ok(ServerReport { last_entry: (term, index), ..blank.clone() })
            }
            Leader | Ready | Starting => Ok(ServerReport {
                has_leader: true,
                is_leader: state == Leader,
                is_ready: state != Starting,
                ..blank.clone()
            }),
        };
        let member_id = Some(number.into());
        survey.roster.servers.push(RosterEntry { server: server.clone(), member_id, is_voter });
        survey.contacts.push(Contact {
            server,
            reply,
            is_running: state != Down,
            awaits_repair: state == Empty,
            clock_skew_s: 0,
        });
    }
    survey
}

/// Returns a stopped server whose log ends at term 2 and index 5.
fn survivor(server: &ServerRecord) -> Survivor<'_> {
    Survivor { server, is_running: false, is_removed: false, last_entry: Ok((2, 5)) }
}

#[track_caller]
fn assert_recovery(survivor: Survivor<'_>, survey: &Survey, expected: &str) {
    let outcome = survivor.decide(survey).map(|plan| match plan {
        RecoveryPlan::StartAlone => "start".to_owned(),
        RecoveryPlan::Refound(_) => "refound".to_owned(),
    });
    assert_outcome(outcome, expected);
}

#[test]
fn removal_goes_through_a_ready_server_or_names_its_obstacle() {
    for (states, expected) in [
        (&[Leader][..], "s1 is the only server"),
        (&[Leader, Learner(1, 1)], "s1 is the only server"),
        (&[Leader, Ready], "hand over to s2, 0 of 1 may fail"),
        (&[Ready, Ready, Leader, Ready], "through s3, 1 of 3 may fail"),
        (&[Down, Leader, Ready], "through s2, 0 of 2 may fail"),
        (&[Learner(1, 1), Leader], "through s2, 0 of 1 may fail"),
        (&[Leader, Ready, Down], "without s1, 1 of 2 servers would be ready"),
        (&[Down, Down, Leaderless(1, 1)], "the cluster has no quorum"),
    ] {
        let outcome = RemovalPlan::decide(&survey(states), "s1").map(|plan| {
            let RemovalPlan { via, voters, failures_tolerated, .. } = plan;
            let way = if plan.leads { "hand over to" } else { "through" };
            format!("{way} {}, {failures_tolerated} of {voters} may fail", via.name)
        });
        assert_outcome(outcome, expected);
    }
    assert!(RemovalPlan::decide(&survey(&[Leader]), "s9").is_ok_and(|it| it.server.is_none()));
}

#[test]
fn removal_is_accepted_exactly_if_a_ready_quorum_remains() {
    // The clusters come in every order, so the first server stands for all.
    let all = list_clusters(&[Leader, Ready, Starting, Learner(1, 1), Down, Foreign], 5);
    for states in all.iter().filter(|it| it[0] != Foreign) {
        let voters = states[1..].iter().filter(|it| !matches!(it, Learner(..))).count();
        let ready = states[1..].iter().filter(|it| matches!(it, Leader | Ready)).count();
        let survey = survey(states);
        let plan = RemovalPlan::decide(&survey, "s1").ok();
        assert_eq!(plan.is_some(), 2 * ready > voters, "{states:?}");
        assert!(plan.is_none_or(|it| it.via.name != "s1"), "{states:?}");
    }
}

#[test]
fn recovery_is_the_last_resort_and_belongs_on_the_newest_log() {
    let own = &server(1);
    for (states, expected) in [
        (&[Down][..], "start"),
        (&[Down, Down, Down], "refound"),
        (&[Down, Empty, Empty], "refound"),
        (&[Down, Ready, Down], "the cluster has a quorum"),
        (&[Down, Leaderless(1, 1), Down], "2 of 3 servers are left"),
        (&[Down, Leaderless(2, 5), Down, Down], "refound"),
        (&[Down, Leaderless(1, 9), Down, Down], "refound"),
        (&[Down, Leaderless(3, 1), Down, Down], "s2 has newer data"),
        (&[Down, Mute, Down, Down], "cannot compare the log of s2"),
        (&[Down, Learner(2, 6), Down], "s2 has no vote, but has newer data"),
        (&[Down, Learner(2, 6), Leaderless(2, 6), Down, Down], "s3 has newer data"),
    ] {
        assert_recovery(survivor(own), &survey(states), expected);
    }
    let damaged = Survivor { last_entry: Err(anyhow::anyhow!("damaged")), ..survivor(own) };
    assert_recovery(damaged, &survey(&[Down, Down]), "cannot read this server's log");
    let mut survey = survey(&[Down, Leaderless(1, 1), Down]);
    assert_recovery(Survivor { is_removed: true, ..survivor(own) }, &survey, "refound");
    let later = &mut survey.contacts[1].reply.as_mut().expect("a report").roster;
    later.cluster_id = 2;
    later.epoch.revision = 9;
    assert_recovery(survivor(own), &survey, "s2 has been recovered or restored already");
}

#[test]
fn replaced_server_does_not_pass_for_its_successor_in_a_recovery() {
    let replaced = ServerRecord { name: "s1".into(), ..server(9) };
    let survey = survey(&[Leaderless(3, 9), Down, Down]);
    assert_recovery(survivor(&replaced), &survey, "s1 has newer data");
}

#[test]
fn recovery_never_splits_a_possible_quorum_or_discards_a_newer_reachable_log() {
    let harmless = [Leaderless(1, 9), Leaderless(2, 5), Learner(2, 5), Empty, Down];
    let obstacles = [Leaderless(2, 6), Learner(3, 1), Mute, Ready];
    for others in list_clusters(&[&harmless[..], &obstacles].concat(), 4) {
        let voters = 1 + others.iter().filter(|it| !matches!(it, Learner(..))).count();
        let alive = voters - others.iter().filter(|it| matches!(it, Empty | Down)).count();
        let is_safe = 2 * alive <= voters && others.iter().all(|it| harmless.contains(it));
        let plan = survivor(&server(1)).decide(&survey(&[&[Down], &others[..]].concat()));
        assert_eq!(matches!(plan, Ok(RecoveryPlan::Refound(_))), is_safe, "{others:?}");
    }
}
