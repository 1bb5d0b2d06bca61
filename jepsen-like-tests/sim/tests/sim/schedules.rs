//! Tests of runs in which the seed schedules the members' tasks.

use engram_sim::{Feature, RareState, Settings, first_difference, run};

#[test]
fn run_with_shuffled_starved_and_paused_tasks_passes_and_repeats() {
    use Feature::{Pauses, Shuffling, SmallLimits, Starvation, Steps};
    let settings = Settings::only(1000, &[Shuffling, Starvation, Pauses, Steps, SmallLimits]);
    let outcome = run(&settings);
    assert_eq!(outcome.findings, Vec::<String>::new(), "{}", outcome.plan);
    assert!(outcome.reached.contains_key(&RareState::RecordQueuedDuringMark));
    assert_eq!(first_difference(&outcome, &run(&settings)), None);
}

#[test]
fn runs_reach_the_states_of_batches_turns_and_reads() {
    use RareState::{HeartbeatDuringSync, ManyBatchesUncommitted, WriteOvertaken};
    let mut missing = vec![WriteOvertaken, ManyBatchesUncommitted, HeartbeatDuringSync];
    for seed in 1..=12 {
        let outcome = run(&Settings::only(seed, &[Feature::SmallLimits, Feature::Steps]));
        assert_eq!(outcome.findings, Vec::<String>::new(), "{}", outcome.plan);
        missing.retain(|state| !outcome.reached.contains_key(state));
        if missing.is_empty() {
            break;
        }
    }
    assert_eq!(missing, []);
}
