//! Runs stages in two parallel lanes, because most suites wait for server timers and leave a CPU
//! idle.
//!
//! Invariants: the lanes use different ports, and a stage's output is printed in one piece when it
//! finishes.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;

use super::run::{Stage, StageOutcome, run_counted_in_lane};

/// Runs the stages and returns their outcomes in the same order.
pub(super) fn run(root: &Path, stages: &[Stage]) -> Vec<Result<StageOutcome>> {
    let next = AtomicUsize::new(0);
    let work = |lane: &str| {
        let mut outcomes = Vec::new();
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(stage) = stages.get(position) else { return outcomes };
            let mut output = Vec::new();
            let outcome = run_counted_in_lane(root, stage, Some(lane), &mut output);
            // Use `print!` because tests capture it, unlike `stdout()`. Otherwise the counts
            // printed by xtask's own tests would be added to the totals.
            print!("{}", String::from_utf8_lossy(&output));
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
        // Each stage finishes only once the other lane has created its file.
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
