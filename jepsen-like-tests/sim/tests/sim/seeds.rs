//! Tests of complete simulation runs: the runs pass, are reproducible, and detect injected bugs.

use engram_sim::{Canary, Feature, RareState, RunOutcome, Settings, first_difference, run};

fn run_clean(settings: &Settings) -> RunOutcome {
    let outcome = run(settings);
    assert_eq!(outcome.findings, Vec::<String>::new(), "seed {}: {}", outcome.seed, outcome.plan);
    outcome
}

#[test]
fn only_the_same_seed_produces_the_same_trace() {
    let mut previous = None;
    for seed in 101..106 {
        let mut settings = Settings { seed, keep_trace: true, ..Settings::default() };
        settings.features.without.push(Feature::Standbys);
        let (first, second) = (run_clean(&settings), run(&settings));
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
    use Feature::{Crashes, DamagedDisks, Distances, Partitions, Repairs, Wipes};
    for (first, loss) in [(1, Wipes), (2, DamagedDisks)] {
        let features = [loss, Repairs, Crashes, Partitions, Distances];
        let runs = (first..20).step_by(2).map(|seed| run_clean(&Settings::only(seed, &features)));
        // A member that dies for good is not repaired, and leaves too few voters for a divergence.
        let survived = runs.filter(|it| !it.reached.contains_key(&RareState::MemberDiedInRepair));
        let survived = Vec::from_iter(survived.take(2));
        assert_eq!(survived.len(), 2);
        for RunOutcome { seed, reached, .. } in survived {
            for state in [RareState::MemberRepaired, RareState::DivergenceRepaired] {
                assert!(reached.contains_key(&state), "seed {seed} has not reached {state}");
            }
        }
    }
}

#[test]
fn clients_see_one_store_while_two_clusters_switch_roles_under_faults() {
    use Feature::{Crashes, Distances, Moves, Partitions, Transfers};
    for seed in 1..=4 {
        let features = [Moves, Crashes, Partitions, Transfers, Distances];
        assert!(run_clean(&Settings::only(seed, &features)).completed > 0, "seed {seed}");
    }
}

#[test]
fn standby_that_falls_behind_a_compaction_replaces_its_copy_under_faults() {
    use Feature::{Crashes, Partitions, Standbys};
    let settings = |seed| Settings::only(seed, &[Standbys, Crashes, Partitions]);
    let is_seeded_again = |it: &RunOutcome| it.reached.contains_key(&RareState::StandbySeededAgain);
    let outcome = (1..=6).map(|seed| run_clean(&settings(seed))).find(is_seeded_again);
    let outcome = outcome.expect("a standby falls behind");
    assert_eq!(first_difference(&outcome, &run(&settings(outcome.seed))), None);
}

/// Runs seeds with only the features that the injected bug needs, and returns the first finding.
fn first_finding(canary: Canary, seeds_max: u64, features: &[Feature]) -> String {
    let planted = |seed| Settings { canary: Some(canary), ..Settings::only(seed, features) };
    let found = (1..=seeds_max).find_map(|seed| run(&planted(seed)).findings.into_iter().next());
    found.unwrap_or_else(|| panic!("{canary} was not caught in {seeds_max} seeds"))
}

#[test]
fn detects_a_disk_that_ignores_syncs() {
    let found = first_finding(Canary::LostSync, 3, &[]);
    assert!(found.contains("durable on") || found.contains("power cut"), "{found}");
}

#[test]
fn detects_an_entry_that_differs_between_members() {
    let found = first_finding(Canary::AlteredEntry, 10, &[Feature::Distances]);
    assert!(found.contains("digest"), "{found}");
}

#[test]
fn detects_a_storage_engine_that_loses_a_row() {
    first_finding(Canary::LostRow, 10, &[]);
}

#[test]
fn detects_stale_reads_that_skip_the_read_index() {
    let found = first_finding(Canary::StaleRead, 10, &[Feature::Distances]);
    assert!(
        found.contains("before this request was sent") || found.contains("linearizable"),
        "{found}"
    );
}

#[test]
fn detects_a_dropped_watch_event() {
    let found = first_finding(Canary::LostEvent, 5, &[]);
    assert!(found.contains("watcher"), "{found}");
}

#[test]
fn detects_a_fast_clock_that_expires_leases_early() {
    let found = first_finding(Canary::FastClock, 10, &[]);
    assert!(found.contains("early"), "{found}");
}

#[test]
fn detects_a_lease_renewal_acknowledged_but_never_performed() {
    let found = first_finding(Canary::RememberedRenewal, 10, &[]);
    assert!(found.contains("lease"), "{found}");
}

#[test]
fn detects_a_removed_member_that_keeps_running() {
    let found = first_finding(Canary::SilentRemoval, 20, &[Feature::Joins, Feature::Distances]);
    assert!(found.contains("not the voters"), "{found}");
}

#[test]
fn detects_a_member_that_loses_an_alarm() {
    first_finding(Canary::LostAlarm, 20, &[Feature::Alarms, Feature::Crashes]);
}

#[test]
fn detects_a_heartbeat_timeout_too_short_for_distant_members() {
    first_finding(Canary::HastyHeartbeat, 10, &[Feature::Distances]);
}

#[test]
fn detects_a_clock_jump_that_expires_leases_early() {
    let found = first_finding(Canary::LeapingClock, 20, &[Feature::StoppedClocks]);
    assert!(found.contains("early"), "{found}");
}

#[test]
fn detects_an_unauthenticated_client_that_is_granted_access() {
    let found = first_finding(Canary::SkippedAuthentication, 20, &[Feature::Users]);
    assert!(found.contains("stranger"), "{found}");
}

#[test]
fn imitations_of_group_headers_reach_the_log_unchanged() {
    let is_stored = |seed| {
        let outcome = run(&Settings::only(seed, &[Feature::LogValues]));
        assert_eq!(outcome.findings, Vec::<String>::new(), "{}", outcome.plan);
        outcome.reached.contains_key(&RareState::ImitatedHeaderStored)
    };
    assert!((1..=12).any(is_stored));
}
