//! Tests the decisions of a join.

use self::Seen::{Abandoned, Blocked, Down, Joining, Leaving, Promoted, Up};
use super::JoinRequest;
use super::plan::{JoinSite, JoinView, VoterProbe};
use crate::fixtures::{assert_outcome, list_clusters, member, server};
use crate::roster::join_names;
use crate::settings::ServerRecord;

/// The observed state of a server.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Seen {
    Up,
    Down,
    /// A voter that cannot reach the new server.
    Blocked,
    Joining,
    Abandoned,
    /// A learner that seemed abandoned, and got its vote during the probes.
    Promoted,
    /// A record without a member.
    Leaving,
}

fn view(states: &[Seen]) -> JoinView {
    let mut view = JoinView::default();
    for (number, state) in (1..).zip(states) {
        view.servers.push(server(number));
        if *state != Leaving {
            view.members.push(member(number, matches!(state, Joining | Abandoned)));
        }
        if matches!(state, Down | Abandoned | Promoted | Leaving) {
            view.gone.insert(server(number).id);
        }
        let probe = match state {
            Up => VoterProbe::Reaches,
            Down => VoterProbe::Down("refused".into()),
            Blocked => VoterProbe::ClosedPort("2380".into()),
            _ => continue,
        };
        view.probes.insert(server(number).id, probe);
    }
    view
}

/// Returns a request with the name and the address of the servers with these numbers.
fn request(name: u8, address: u8, replace: Option<u8>) -> JoinRequest {
    JoinRequest {
        waits: false,
        secret: String::new(),
        server: ServerRecord { name: server(name).name, id: "new".into(), ..server(address) },
        replace: replace.map(|it| server(it).name),
        version: "1.2.3".into(),
        now_s: 0,
    }
}

#[track_caller]
fn assert_decision(view: &JoinView, request: &JoinRequest, expected: &str) {
    let outcome = view.decide(request).map(|plan| {
        let removed = plan.abandoned.iter().map(|it| &it.0).chain(&plan.replaced);
        format!("{} [{}]", if plan.is_recorded { "repeat" } else { "remove" }, join_names(removed))
    });
    assert_outcome(outcome, expected);
}

#[test]
fn machine_must_suit_the_cluster() {
    type Change = fn(&mut JoinSite<'_>, &mut JoinRequest);
    let cases: [(Change, &str); 11] = [
        (|_, it| it.now_s = 30, "accepted"),
        (|_, it| it.now_s = 31, "this machine's clock is 31s ahead of"),
        (|_, it| it.now_s = -31, "this machine's clock is 31s behind"),
        (|_, it| it.version = "1.2.9".into(), "accepted"),
        (|_, it| it.version = "1.20.3".into(), "this machine has Engram 1.20.3"),
        (|_, it| it.server.name = "a/b".into(), "a server's name must"),
        (|_, it| it.server.address = [127, 0, 0, 1].into(), "--address is 127.0.0.1"),
        (|_, it| it.server.api_port = 1, "--api-port must be 6443"),
        (|site, it| (site.store_only, it.server.api_port) = (true, 1), "accepted"),
        (|site, _| site.alarm = Some("NOSPACE"), "the store rejects writes"),
        (|site, _| site.is_name_revoked = true, "the worker \"s9\" is revoked"),
    ];
    for (change, expected) in cases {
        let own = &server(1);
        let mut site = JoinSite {
            own,
            store_only: false,
            version: "1.2.3",
            now_s: 0,
            alarm: None,
            is_name_revoked: false,
        };
        let mut request = request(9, 9, None);
        change(&mut site, &mut request);
        assert_outcome(site.check(&request).map(|()| "accepted".into()), expected);
    }
}

#[test]
fn join_makes_room_or_names_its_obstacle() {
    for (states, request, expected) in [
        (&[Up][..], request(9, 9, None), "remove []"),
        (&[Up, Up, Up, Down], request(9, 9, None), "remove []"),
        (&[Up, Up, Down], request(9, 9, None), "another server would endanger the quorum"),
        (&[Up, Up, Down], request(3, 9, None), "the name \"s3\" is taken"),
        (&[Up, Up, Down], request(9, 3, None), "the address 192.0.2.3:6443 is taken"),
        (&[Up, Up, Down], request(3, 3, Some(3)), "remove [s3]"),
        (&[Up, Up, Up], request(3, 9, Some(3)), "the server \"s3\" is still running"),
        (&[Up, Up], request(9, 9, Some(3)), "no server is named \"s3\"; the servers are s1, s2"),
        (&[Up, Up], request(3, 3, Some(3)), "remove []"),
        (&[Up, Blocked], request(9, 9, None), "the server \"s2\" cannot reach"),
        (&[Up, Joining], request(2, 9, None), "the name \"s2\" is taken"),
        (&[Up, Abandoned, Leaving], request(2, 3, None), "remove [s2, s3]"),
        (&[Up, Promoted], request(2, 9, None), "the name \"s2\" is taken"),
        (&[Up, Promoted], request(9, 9, None), "another server has just joined"),
        (&[Up, Joining], JoinRequest { server: server(2), ..request(2, 2, Some(2)) }, "repeat []"),
    ] {
        assert_decision(&view(states), &request, expected);
    }
    let removed = JoinView { is_replaced_removed: true, ..view(&[Up]) };
    assert_decision(&removed, &request(9, 9, Some(3)), "remove []");
    let worker = JoinView { node_address: Some(server(8).address), ..view(&[Up]) };
    assert_decision(&worker, &request(9, 9, None), "the name \"s9\" is taken by the worker");
    assert_decision(&worker, &request(9, 8, None), "remove []");
}

#[test]
fn server_that_took_a_name_during_the_probes_keeps_it() {
    let mut view = view(&[Up, Abandoned]);
    view.servers[1].id = "successor".into();
    assert_decision(&view, &request(2, 9, None), "the name \"s2\" is taken");
    assert_decision(&view, &request(2, 9, Some(2)), "the server \"s2\" is still running");
}

#[test]
fn no_join_removes_a_live_server_or_endangers_the_quorum() {
    let mut accepted = 0;
    // The clusters come in every order, so three servers stand for all.
    let places = [(9, 9), (1, 9), (9, 1), (1, 1), (1, 2)];
    let requests =
        [None, Some(1), Some(3)].map(|old| places.map(|it| request(it.0, it.1, old))).concat();
    for states in list_clusters(&[Up, Down, Joining, Abandoned, Promoted], 5) {
        let view = view(&states);
        for request in &requests {
            let Ok(plan) = view.decide(request) else { continue };
            let mut kept = Vec::new();
            for (old, state) in view.servers.iter().zip(&states) {
                if plan.replaced.as_ref() == Some(old) {
                    assert_eq!(request.replace.as_ref(), Some(&old.name));
                    assert!(!matches!(state, Up | Joining), "{states:?}");
                } else if plan.abandoned.iter().any(|it| it.0 == *old) {
                    assert_eq!(*state, Abandoned, "{states:?}");
                } else {
                    assert!(
                        old.name != request.server.name && old.address != request.server.address
                    );
                    kept.push(*state);
                }
            }
            let voters = kept.iter().filter(|it| matches!(it, Up | Down | Promoted)).count();
            let up = kept.iter().filter(|it| **it == Up).count();
            assert!(up == voters || 2 * up > voters + 1, "{states:?}");
            accepted += 1;
        }
    }
    assert!(accepted > 1000, "{accepted}");
}
