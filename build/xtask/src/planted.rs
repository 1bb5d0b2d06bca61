//! Plants bugs in the product's source to test the fault harnesses, which must find each of them.
//!
//! All bugs are planted in one copy of the source under the target directory and built together. An
//! environment variable enables one of them, so the product itself contains no trace of them.
//!
//! Must not know: how a harness finds them.

mod bug;
mod place;
mod source_copy;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};

use bug::{Finder, PlantedBug, VARIABLE};
use source_copy::SourceCopy;

/// The time within which a bug must be found, in seconds.
const SEARCH_MAX_S: &str = "1800";

/// The command line of `cargo xtask planted`.
struct PlantedArguments<'a> {
    /// The names of bugs or of harnesses. No name selects every bug that must be found.
    names: Vec<&'a str>,
    seeds_max: &'a str,
    builds_only: bool,
}

impl<'a> PlantedArguments<'a> {
    fn parse(arguments: &'a [String]) -> Result<Self> {
        let mut parsed = Self { names: Vec::new(), seeds_max: "1000", builds_only: false };
        let mut words = arguments.iter().map(String::as_str);
        while let Some(word) = words.next() {
            match word {
                "--build" => parsed.builds_only = true,
                "--seeds" => {
                    let number = words.next().filter(|it| it.parse::<u64>().is_ok());
                    parsed.seeds_max = number.context("--seeds needs a number")?;
                }
                _ if word.starts_with("--") => bail!("the options are --build and --seeds N"),
                _ => parsed.names.push(word),
            }
        }
        Ok(parsed)
    }

    fn selects(&self, bug: &PlantedBug) -> bool {
        let selects_all = self.names.is_empty() || self.names.contains(&bug.finder.name());
        self.names.contains(&bug.name.as_str()) || (selects_all && bug.must_be_found)
    }
}

/// Plants the bugs, and lets a harness search for each selected one.
pub(crate) fn run(root: &Path, target: &Path, arguments: &[String]) -> Result<bool> {
    let arguments = PlantedArguments::parse(arguments)?;
    let mut bugs = PlantedBug::all(root)?;
    for name in &arguments.names {
        let is_known = bugs.iter().any(|bug| bug.name == *name || bug.finder.name() == *name);
        ensure!(is_known, "no planted bug or harness is called {name:?}");
    }
    // The bugs that must be found are always planted, so that another selection compiles nothing.
    bugs.retain(|bug| bug.must_be_found || arguments.selects(bug));
    let copy = SourceCopy::create(root, target, &bugs)?;
    bugs.retain(|bug| arguments.selects(bug));
    let uses = |finder| bugs.iter().any(|bug| bug.finder == finder);
    if uses(Finder::Simulation) {
        copy.build("engram-sim")?;
    }
    if uses(Finder::Histories) {
        copy.build("engram")?;
    }
    if arguments.builds_only {
        println!("the programs are in {}", copy.program("").display());
        return Ok(true);
    }
    if uses(Finder::Histories) {
        copy.build("engram-kubernetes")?;
    }
    let mut search =
        Search { copy, seeds_max: arguments.seeds_max, passed_controls: BTreeSet::new() };
    let mut failed = 0;
    println!("{:<40} {:>5} {:>7}  finding", "planted bug", "seed", "seconds");
    for bug in &bugs {
        let began = Instant::now();
        let found = search.find(bug)?;
        failed += usize::from(found.is_err());
        let (seed, message) = match found {
            Ok((seed, message)) => (seed.to_string(), message),
            Err(reason) => ("none".to_owned(), reason),
        };
        println!("{:<40} {seed:>5} {:>7}  {message}", bug.name, began.elapsed().as_secs());
    }
    println!("suite planted bugs: {} passed, {failed} failed", bugs.len() - failed);
    Ok(failed == 0)
}

/// The first seed that finds a bug and its finding, or the reason why no seed counts.
type SearchResult = std::result::Result<(u64, String), String>;

/// Runs ordinary seeds on the planted programs.
struct Search<'a> {
    copy: SourceCopy,
    seeds_max: &'a str,
    /// The seeds of each harness that have passed while all bugs were switched off.
    passed_controls: BTreeSet<(&'static str, u64)>,
}

impl Search<'_> {
    fn find(&mut self, bug: &PlantedBug) -> Result<SearchResult> {
        let mut command = self.prepare(bug.finder, 1, self.seeds_max);
        let output = command.env(VARIABLE, &bug.name).output().context("running the harness")?;
        let text = String::from_utf8_lossy(&output.stdout);
        let Some((seed, message)) = first_finding(&text) else {
            let errors = String::from_utf8_lossy(&output.stderr);
            let last_line = errors.lines().last().or(text.lines().last()).unwrap_or_default();
            return Ok(Err(format!("{}: {last_line}", output.status)));
        };
        // A slow machine can keep a round from starting or from doing any work.
        if message.starts_with("round: ") {
            return Ok(Err(format!("seed {seed} could not be checked: {message}")));
        }
        if !self.passes_without_bugs(bug.finder, seed)? {
            return Ok(Err(format!("seed {seed} also fails without the bug: {message}")));
        }
        Ok(Ok((seed, message.to_owned())))
    }

    fn passes_without_bugs(&mut self, finder: Finder, seed: u64) -> Result<bool> {
        let key = (finder.name(), seed);
        if !self.passed_controls.contains(&key) {
            let output = self.prepare(finder, seed, "1").output();
            if output.context("running the harness")?.status.success() {
                self.passed_controls.insert(key);
            }
        }
        Ok(self.passed_controls.contains(&key))
    }

    /// Returns the command that runs seeds until the first fails, with all bugs switched off.
    fn prepare(&self, finder: Finder, first_seed: u64, seeds_max: &str) -> Command {
        let mut command = Command::new("timeout");
        command.arg(SEARCH_MAX_S).env_remove(VARIABLE);
        match finder {
            Finder::Simulation => command.arg(self.copy.program("engram-sim")).arg("--seeds"),
            Finder::Histories => command
                .env("ENGRAM_BIN", self.copy.program("engram"))
                .arg(self.copy.program("engram-kubernetes"))
                .args(["histories", "--rounds"]),
        };
        command.args([seeds_max, "--seed", &first_seed.to_string(), "--until-found"]);
        command
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the root of the repository.
    fn root() -> &'static Path {
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the workspace")
    }

    #[test]
    fn bugs_that_must_be_found_can_be_planted_together() {
        let mut bugs = PlantedBug::all(root()).expect("the files can be read");
        bugs.retain(|bug| bug.must_be_found);
        bug::plant(root(), &bugs).expect("each text occurs once");
        let of_etcd: BTreeSet<_> = bugs.iter().filter_map(|bug| bug.of_etcd.as_deref()).collect();
        assert!(of_etcd.len() >= 10, "too few of etcd's past bugs are among them: {of_etcd:?}");
    }

    #[test]
    fn every_known_fault_can_be_switched_back_on() {
        let mut faults = PlantedBug::all(root()).expect("the files can be read");
        faults.retain(|bug| !bug.must_be_found);
        assert!(!faults.is_empty());
        let plant = |fault| bug::plant(root(), std::slice::from_ref(fault)).err();
        let errors: Vec<_> = faults.iter().filter_map(plant).map(|it| format!("{it:#}")).collect();
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    }

    #[test]
    fn known_fault_is_selected_only_by_its_name() {
        let bugs = PlantedBug::all(root()).expect("the files can be read");
        let select = |name: &str| {
            let words = Vec::from_iter(name.split_whitespace().map(str::to_owned));
            let arguments = PlantedArguments::parse(&words).expect("they are valid");
            Vec::from_iter(bugs.iter().filter(|bug| arguments.selects(bug)))
        };
        let known = bugs.iter().find(|bug| !bug.must_be_found).expect("there is one");
        assert_eq!(Vec::from_iter(select(&known.name).iter().map(|it| &it.name)), [&known.name]);
        assert!(select("--seeds 3").iter().all(|bug| bug.must_be_found));
        assert_eq!(select("simulation").len() + select("histories").len(), select("").len());
    }

    #[test]
    fn first_finding_returns_the_lowest_failing_seed() {
        let output = "seed 9: 1 of 2\n  late\n  plan: x\n10 seeds, 1 failed\n\
                      seed 8: 1 of 2\n  first\n  second\nsuite sim: 7 passed, 2 failed\n";
        assert_eq!(first_finding(output), Some((8, "first")));
        assert_eq!(first_finding("suite sim: 200 passed, 0 failed\n"), None);
    }
}
