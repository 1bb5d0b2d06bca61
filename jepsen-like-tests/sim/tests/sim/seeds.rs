//! Tests of complete simulation runs: the runs pass, are reproducible, and detect injected bugs.

use engram_sim::{Canary, Settings, first_difference, run};

fn settings(seed: u64) -> Settings {
    Settings { seed, canary: None, keep_trace: true }
}

#[test]
fn only_the_same_seed_produces_the_same_trace() {
    let mut previous = None;
    for seed in 101..106 {
        let (first, second) = (run(settings(seed)), run(settings(seed)));
        assert_eq!(first.findings, Vec::<String>::new(), "seed {seed}: {}", first.plan);
        assert_eq!(first_difference(&first, &second), None);
        assert!(first.trace.count() > 100, "seed {seed} did something");
        assert!(first.completed > 0, "clients of seed {seed} got responses");
        assert!(first.leases.0 > 0, "a client held a lease in seed {seed}");
        if let Some(previous) = previous.replace(second) {
            assert!(first_difference(&previous, &first).is_some(), "seed {seed}");
        }
    }
}

#[test]
fn damaged_lost_and_diverged_members_repair_themselves_under_faults() {
    for seed in [5, 10, 15, 20] {
        let outcome = run(settings(seed));
        assert!(outcome.plan.contains("repairs: true"));
        assert_eq!(outcome.findings, Vec::<String>::new(), "seed {seed}: {}", outcome.plan);
    }
}

#[test]
fn clients_see_one_store_while_two_clusters_switch_roles_under_faults() {
    for seed in [7, 14, 21, 28] {
        let outcome = run(settings(seed));
        assert!(outcome.plan.contains("moves: true") && outcome.completed > 0);
        assert_eq!(outcome.findings, Vec::<String>::new(), "seed {seed}: {}", outcome.plan);
    }
}

/// Runs seeds until a run detects the injected bug, and returns that run's first finding.
fn first_finding(canary: Canary, seeds_max: u64) -> String {
    let planted = |seed| Settings { seed, canary: Some(canary), keep_trace: false };
    let found = (1..=seeds_max).find_map(|seed| run(planted(seed)).findings.into_iter().next());
    found.unwrap_or_else(|| panic!("{canary} was not caught in {seeds_max} seeds"))
}

#[test]
fn detects_a_disk_that_ignores_syncs() {
    let found = first_finding(Canary::LostSync, 3);
    assert!(found.contains("durable on") || found.contains("power cut"), "{found}");
}

#[test]
fn detects_an_entry_that_differs_between_members() {
    let found = first_finding(Canary::AlteredEntry, 10);
    assert!(found.contains("digest"), "{found}");
}

#[test]
fn detects_a_storage_engine_that_loses_a_row() {
    first_finding(Canary::LostRow, 10);
}

#[test]
fn detects_stale_reads_that_skip_the_read_index() {
    let found = first_finding(Canary::StaleRead, 10);
    assert!(
        found.contains("before this request was sent") || found.contains("linearizable"),
        "{found}"
    );
}

#[test]
fn detects_a_dropped_watch_event() {
    let found = first_finding(Canary::LostEvent, 5);
    assert!(found.contains("watcher"), "{found}");
}

#[test]
fn detects_a_fast_clock_that_expires_leases_early() {
    let found = first_finding(Canary::FastClock, 10);
    assert!(found.contains("early"), "{found}");
}

#[test]
fn detects_a_lease_renewal_acknowledged_but_never_performed() {
    let found = first_finding(Canary::RememberedRenewal, 10);
    assert!(found.contains("lease"), "{found}");
}

#[test]
fn detects_a_removed_member_that_keeps_running() {
    let found = first_finding(Canary::SilentRemoval, 20);
    assert!(found.contains("not the voters"), "{found}");
}

#[test]
fn detects_a_member_that_loses_an_alarm() {
    first_finding(Canary::LostAlarm, 40);
}

#[test]
fn detects_a_heartbeat_timeout_too_short_for_distant_members() {
    first_finding(Canary::HastyHeartbeat, 10);
}

#[test]
fn detects_a_clock_jump_that_expires_leases_early() {
    let found = first_finding(Canary::LeapingClock, 20);
    assert!(found.contains("early"), "{found}");
}

#[test]
fn detects_an_unauthenticated_client_that_is_granted_access() {
    let found = first_finding(Canary::SkippedAuthentication, 20);
    assert!(found.contains("stranger"), "{found}");
}
