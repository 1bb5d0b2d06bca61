//! Runs stages in parallel lanes, because most suites wait for server timers and leave a CPU
//! idle.
//!
//! Invariant: a stage's output is printed in one piece when it finishes.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;

use super::run::{Stage, StageOutcome, run_counted_into};

/// How many stages run at the same time.
const LANES: usize = 3;

/// Runs the stages and returns their outcomes in the same order.
pub(super) fn run(root: &Path, stages: &[Stage]) -> Vec<Result<StageOutcome>> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut outcomes = Vec::new();
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(stage) = stages.get(position) else { return outcomes };
            let mut output = Vec::new();
            let outcome = run_counted_into(root, stage, &mut output);
            // Use `print!` because tests capture it, unlike `stdout()`. Otherwise the counts
            // printed by xtask's own tests would be added to the totals.
            print!("{}", String::from_utf8_lossy(&output));
            outcomes.push((position, outcome));
        }
    };
    let mut outcomes = std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..LANES).map(|_| scope.spawn(work)).collect();
        let ends = lanes.into_iter().map(|lane| lane.join());
        Vec::from_iter(ends.flat_map(|end| end.unwrap_or_else(|it| std::panic::resume_unwind(it))))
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
                "touch {name}; timeout 30 sh -c 'until [ -e a -a -e b ]; do :; done' &&
                 echo 'suite {name}: {passed} passed, 0 failed'"
            );
            Stage::new(name, Path::new("sh"), &["-c", &script])
        };
        let outcomes = run(folder.path(), &[stage("a", 1), stage("b", 2)]);
        let counts = outcomes.into_iter().map(|it| it.expect("it ran").count);
        assert_eq!(Vec::from_iter(counts.map(|it| (it.passed, it.failed))), [(1, 0), (2, 0)]);
    }
}
