//! Plants bugs in the product's source to test the simulation: it must find each bug, and no unit
//! test may.
//!
//! All bugs are planted in one copy of the source under the target directory and built together. An
//! environment variable enables one of them, so the product itself contains no trace of them.
//!
//! Must not know: how the simulation finds them.

mod bug;
mod source_copy;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use bug::PlantedBug;
use source_copy::SourceCopy;

/// The number of seeds within which a bug must be found.
const SEEDS_MAX: &str = "200";

/// The timeout per bug, in seconds. It is needed because a run whose virtual time is stuck never
/// finishes.
const BUG_MAX_S: &str = "1200";

/// The directories that may contain a planted bug, each with the cargo arguments for its tests that
/// start no full member. Those tests must still pass with the bug.
const UNIT_TESTS: [(&str, &[&str]); 5] = [
    ("store/", &["-p", "engram-store"]),
    ("watch/", &["-p", "engram-watch"]),
    ("raft/", &["-p", "engram-raft", "--lib"]),
    ("raft/", &["-p", "engram-raft", "--test", "consensus", "log::"]),
    ("server/", &["-p", "engram-server", "--lib"]),
];

/// Plants the bugs and runs the simulation for each one, or only for the named ones. With
/// `--unit-tests`, runs the unit tests instead, which must not find them.
pub(crate) fn run(root: &Path, target: &Path, arguments: &[String]) -> Result<bool> {
    let (options, names): (Vec<_>, Vec<_>) =
        arguments.iter().partition(|argument| argument.starts_with("--"));
    let by_unit_tests = match &options[..] {
        [] => false,
        [option] if *option == "--unit-tests" => true,
        _ => anyhow::bail!("the only option is --unit-tests, not {options:?}"),
    };
    let all = PlantedBug::all(root)?;
    for name in &names {
        ensure!(all.iter().any(|bug| bug.name == **name), "no planted bug is called {name:?}");
    }
    let copy = SourceCopy::create(root, target, &all)?;
    let selected = all.iter().filter(|bug| names.is_empty() || names.contains(&&bug.name));
    let (mut passed, mut failed) = (0, 0);
    if !by_unit_tests {
        copy.build_simulation()?;
    }
    println!("{:<26} {:<26} {:<10} finding", "planted bug", "of etcd", "found");
    for bug in selected {
        let (is_right, found, message) = match by_unit_tests {
            true => check_with_unit_tests(&copy, bug)?,
            false => check_with_simulation(&copy, bug)?,
        };
        let of_etcd = bug.of_etcd.as_deref().unwrap_or("-");
        println!("{:<26} {of_etcd:<26} {found:<10} {message}", bug.name);
        *(if is_right { &mut passed } else { &mut failed }) += 1;
    }
    println!("suite planted bugs: {passed} passed, {failed} failed");
    Ok(failed == 0)
}

/// The result for one bug: whether it is as expected, where the bug was found, and the failure
/// message.
type BugVerdict = (bool, String, String);

/// Runs the simulation, which must find the bug.
fn check_with_simulation(copy: &SourceCopy, bug: &PlantedBug) -> Result<BugVerdict> {
    let mut command = Command::new("timeout");
    command.arg(BUG_MAX_S).arg(copy.simulation());
    let command = command.args(["--seeds", SEEDS_MAX, "--until-found"]);
    let output = copy.with_bug(command, bug).output().context("running the simulation")?;
    let output = String::from_utf8_lossy(&output.stdout);
    Ok(match first_finding(&output) {
        Some((seed, message)) => (true, format!("seed {seed}"), message.to_owned()),
        None => (false, "never".to_owned(), output.lines().last().unwrap_or_default().to_owned()),
    })
}

/// Returns the lowest failing seed and its first failure message.
///
/// Seeds run in parallel, but all seeds below a failing seed have completed, so the lowest is the
/// first to fail.
fn first_finding(output: &str) -> Option<(u64, &str)> {
    let mut lines = output.lines();
    let mut found: Vec<(u64, &str)> = Vec::new();
    while let Some(line) = lines.next() {
        let seed = line.strip_prefix("seed ").and_then(|rest| rest.split(':').next()?.parse().ok());
        if let Some(seed) = seed {
            found.push((seed, lines.next().unwrap_or_default().trim()));
        }
    }
    found.into_iter().min()
}

/// Checks that the unit tests of the affected crates do not detect a planted bug.
fn check_with_unit_tests(copy: &SourceCopy, bug: &PlantedBug) -> Result<BugVerdict> {
    let mut found = Vec::new();
    for (folder, tests) in UNIT_TESTS {
        if !bug.files().any(|file| file.starts_with(folder)) {
            continue;
        }
        let mut command = copy.cargo(&["test", "--no-fail-fast"]);
        let output = copy.with_bug(command.args(tests), bug).output().context("running cargo")?;
        let (text, errors) = (output.stdout, output.stderr);
        let text = String::from_utf8_lossy(&text);
        let failed = text.lines().filter_map(|line| line.strip_suffix(" ... FAILED"));
        found.extend(failed.filter_map(|line| Some(line.strip_prefix("test ")?.to_owned())));
        ensure!(
            output.status.success() || !found.is_empty(),
            "the tests of {folder} did not run: {}",
            String::from_utf8_lossy(&errors)
        );
    }
    let is_right = found.is_empty();
    let place = if is_right { "never" } else { "by tests" };
    Ok((is_right, place.to_owned(), found.join(", ")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the root of the repository.
    fn root() -> &'static Path {
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the workspace")
    }

    #[test]
    fn every_planted_bug_matches_the_source_exactly_once() {
        let bugs = PlantedBug::all(root()).expect("the files can be read");
        bug::planted_files(root(), &bugs).expect("each text occurs once");
        for bug in &bugs {
            let has_unit_tests =
                |file: &str| UNIT_TESTS.iter().any(|(folder, _)| file.starts_with(folder));
            assert!(
                bug.files().all(has_unit_tests),
                "{} is in a crate without unit tests",
                bug.name
            );
        }
    }

    #[test]
    fn every_known_fault_can_be_switched_back_on() {
        let faults = PlantedBug::in_folder(root(), bug::KNOWN_FOLDER).expect("the files are valid");
        assert!(!faults.is_empty());
        let plant = |fault| bug::planted_files(root(), std::slice::from_ref(fault)).err();
        let errors: Vec<_> = faults.iter().filter_map(plant).map(|it| format!("{it:#}")).collect();
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    }

    #[test]
    fn enough_bugs_are_planted_including_known_etcd_bugs() {
        let bugs = PlantedBug::all(root()).expect("the files can be read");
        let of_etcd: BTreeSet<_> = bugs.iter().filter_map(|bug| bug.of_etcd.as_deref()).collect();
        assert!(bugs.len() >= 18, "with the canaries of the simulation 30: {}", bugs.len());
        assert!(of_etcd.len() >= 10, "{of_etcd:?}");
    }

    #[test]
    fn first_finding_returns_the_lowest_failing_seed() {
        let output = "seed 9: 1 of 2\n  late\n  plan: x\n10 of 200 seeds, 1 failed\n\
                      seed 8: 1 of 2\n  first\n  second\nsuite sim: 7 passed, 2 failed\n";
        assert_eq!(first_finding(output), Some((8, "first")));
        assert_eq!(first_finding("suite sim: 200 passed, 0 failed\n"), None);
    }
}
