//! Runs stages two at a time: most suites wait for the timers of servers, and leave a processor
//! idle.
//!
//! Invariants: the lanes draw different ports; a stage's output is printed in one piece at its end.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;

use super::run::{Stage, StageOutcome, counted_in_lane};

/// Returns the outcomes in the order of the stages.
pub(super) fn run(root: &Path, stages: &[Stage]) -> Vec<Result<StageOutcome>> {
    let next = AtomicUsize::new(0);
    let work = |lane: &str| {
        let mut outcomes = Vec::new();
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(stage) = stages.get(position) else { return outcomes };
            let mut shown = Vec::new();
            let outcome = counted_in_lane(root, stage, Some(lane), &mut shown);
            // Unlike `stdout()`, `print!` is captured in tests, whose counts must not be added up.
            print!("{}", String::from_utf8_lossy(&shown));
            outcomes.push((position, outcome));
        }
    };
    let mut outcomes = std::thread::scope(|scope| {
        let second = scope.spawn(|| work("1"));
        let mut outcomes = work("0");
        outcomes.extend(second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        outcomes
    });
    outcomes.sort_by_key(|(position, _)| *position);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_stages_run_at_the_same_time_in_different_lanes() {
        let folder = tempfile::tempdir().expect("a folder");
        // Each stage ends only when the file of the other lane is there.
        let stage = |name, passed: u8| {
            let script = format!(
                "touch $ENGRAM_TEST_LANE; timeout 30 sh -c 'until [ -e 0 -a -e 1 ]; do :; done' &&
                 echo 'suite {name}: {passed} passed, 0 failed'"
            );
            Stage::new(name, Path::new("sh"), &["-c", &script])
        };
        let outcomes = run(folder.path(), &[stage("a", 1), stage("b", 2)]);
        let counts = outcomes.into_iter().map(|it| it.expect("it ran").count);
        assert_eq!(Vec::from_iter(counts.map(|it| (it.passed, it.failed))), [(1, 0), (2, 0)]);
    }
}
