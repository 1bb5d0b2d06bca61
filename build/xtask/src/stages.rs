//! The stages of `make check`, `make test`, `make long` and `make release-check`, in order.
//!
//! Invariants: a stage that fails does not keep the next from running, unless it is the build, or a
//! check of the source or of generated files; a suite that does not run has a row in the report,
//! with the reason.

mod cargo_tests;
mod checks;
mod count;
mod lanes;
mod needs;
mod progress;
mod report;
mod rotation;
mod run;
mod suite;
mod suites;

use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use anyhow::{Context, Result, ensure};

use cargo_tests::{ALL, GENERATED, IN_PROCESS};
use needs::{Availability, Provider};
use progress::Progress;
use report::StageReport;
use rotation::{LastPasses, TimeBudget};
pub(crate) use run::command_for;
use run::{LINTED, Stage, StageOutcome, run_program};
use suite::Suite;
use suites::SUITES;

/// The test tier, which determines how much is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// `make check`: no suite, and no test that needs a third-party program.
    Check,
    /// `make test`: a sample of each suite whose programs are quick to get.
    Test,
    /// `make long`: everything.
    Long,
    /// `make release-check`: the suites that check the packaged binary.
    Release,
}

/// Checks the source, and runs the tests that need only the build.
pub(crate) fn check(root: &Path) -> Result<bool> {
    let mut report = StageReport::start();
    let mut provider = Provider::new(root, Tier::Check)?;
    if checks::source(root, &mut report) {
        report.add(IN_PROCESS.name, IN_PROCESS.run(root, &mut provider));
    }
    Ok(report.print())
}

/// Checks the source, and runs all Rust tests and a sample of the suites, on one build.
pub(crate) fn test(root: &Path) -> Result<bool> {
    let mut report = StageReport::start();
    let mut provider = Provider::new(root, Tier::Test)?;
    let mut prefetch = provider.prefetch()?;
    if !checks::source(root, &mut report) {
        return Ok(report.print());
    }
    let programs = ["build/binary.sh", "dev", "--suites"];
    if report.check("programs", || run::step(root, LINTED, &programs)) {
        report.add(GENERATED.name, GENERATED.run(root, &mut provider));
    }
    if report.has_failed() {
        return Ok(report.print());
    }
    // Timing-sensitive tests need the CPUs, so they start only after the builds have ended.
    println!("waiting for the third-party programs");
    prefetch.wait().context("waiting for build/fetch.sh")?;
    for suite in SUITES.iter().filter(|suite| suite.runs_first) {
        report.add(suite.name, run_suite(root, suite, Tier::Test, &mut provider));
    }
    if report.has_failed() {
        return Ok(report.print());
    }
    report.add(ALL.name, ALL.run(root, &mut provider));
    let documentation = cargo_tests::documentation_stage(root);
    report.add(documentation.name, run::run_counted(root, &documentation));
    let (mut paired, mut alone, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
    for suite in SUITES.iter().filter(|suite| !suite.runs_first) {
        match prepare(root, suite, Tier::Test, &mut provider) {
            Ok(stage) if suite.runs_alone => alone.push(stage),
            Ok(stage) => paired.push(stage),
            Err(outcome) => skipped.push((suite.name, outcome)),
        }
    }
    for (stage, outcome) in paired.iter().zip(lanes::run(root, &paired)) {
        report.add(stage.name, outcome);
    }
    for stage in alone {
        report.add(stage.name, run::run_counted(root, &stage));
    }
    for (name, outcome) in skipped {
        report.add(name, Ok(outcome));
    }
    Ok(report.print())
}

/// Runs everything, or the suites that the arguments select. Resumes an unfinished run.
pub(crate) fn long(root: &Path, arguments: &[String]) -> Result<bool> {
    let (mut selectors, mut is_fresh, mut budget) = (Vec::new(), false, None);
    for argument in arguments {
        match argument.strip_prefix("--minutes=") {
            Some(minutes) => budget = Some(TimeBudget::parse(minutes)?),
            None if argument == "--fresh" => is_fresh = true,
            None => selectors.push(argument.clone()),
        }
    }
    if selectors == ["list"] {
        println!("part minutes  suite");
        for (part, suite) in suites::with_parts() {
            println!("{part:>4} {:>7}  {}", suite.budget_minutes, suite.name);
        }
        return Ok(true);
    }
    let mut suites = suites::select(&selectors)?;
    budget.map_or(Ok(()), |budget| budget.check_fits_any(&suites))?;
    let cache = std::env::var_os("ENGRAM_CACHE").map_or_else(|| target(root), PathBuf::from);
    let mut passes = LastPasses::load(cache.join("last-passes.json"));
    passes.sort(&mut suites);
    let is_whole = selectors.is_empty() && budget.is_none();
    let groups = if is_whole { &[GENERATED, ALL][..] } else { &[] };
    let mut names: Vec<&str> = groups.iter().map(|group| group.name).collect();
    names.extend(suites.iter().map(|suite| suite.name));
    let mut report = StageReport::start();
    let mut provider = Provider::new(root, Tier::Long)?;
    let mut progress = Progress::load(root, target(root).join("long-progress.json"))?;
    if is_fresh {
        progress.forget(&names)?;
    }
    if is_whole {
        if !checks::source(root, &mut report) {
            return Ok(report.print());
        }
        let documentation = cargo_tests::documentation_stage(root);
        report.add(documentation.name, run::run_counted(root, &documentation));
    }
    if report.check("build", || build_suites(root, "quick")) {
        for group in groups {
            let run = || group.run(root, &mut provider);
            report.add(group.name, progress.resume(group.name, run));
        }
        let started = Instant::now();
        for suite in suites {
            let run = || {
                if budget.is_some_and(|budget| !budget.fits(suite, started.elapsed())) {
                    return Ok(StageOutcome::not_run("it does not fit into MINUTES".to_owned()));
                }
                let outcome = run_suite(root, suite, Tier::Long, &mut provider)?;
                passes.record(suite.name, outcome.count, SystemTime::now())?;
                Ok(outcome)
            };
            report.add(suite.name, progress.resume(suite.name, run));
        }
    }
    let has_passed = report.print();
    if has_passed {
        ensure!(report.has_run_any(&names), "this machine could run none of these suites");
        progress.forget(&names)?;
    }
    Ok(has_passed)
}

/// Runs the suites of a release on `ENGRAM_BIN` and `ENGRAM_DIST`. None of them may be skipped.
pub(crate) fn release_check(root: &Path, selectors: &[String]) -> Result<bool> {
    let is_set = ["ENGRAM_BIN", "ENGRAM_DIST"].iter().all(|it| std::env::var_os(it).is_some());
    ensure!(is_set, "run `make release-check`, which takes the binary from the packages");
    let mut suites = suites::select(selectors)?;
    suites.retain(|suite| suite.arguments_in(Tier::Release).is_some());
    ensure!(!suites.is_empty(), "the release check has no such suite");
    let mut report = StageReport::start();
    let mut provider = Provider::new(root, Tier::Release)?;
    for suite in suites {
        report.add(suite.name, run_suite(root, suite, Tier::Release, &mut provider));
    }
    let has_passed = report.print();
    ensure!(report.not_run_count() == 0, "a release must be checked on a machine that runs it all");
    Ok(has_passed)
}

/// Builds the binary and the programs of the suites into `bin/`.
fn build_suites(root: &Path, profile: &str) -> Result<bool> {
    run::step(root, "build/binary.sh", &[profile, "--suites"])
}

fn run_suite(
    root: &Path,
    suite: &Suite,
    tier: Tier,
    provider: &mut Provider,
) -> Result<StageOutcome> {
    prepare(root, suite, tier, provider).map_or_else(Ok, |stage| run::run_counted(root, &stage))
}

/// Provides a suite's needs. Returns its stage, or the outcome to report if it cannot run.
fn prepare(
    root: &Path,
    suite: &Suite,
    tier: Tier,
    provider: &mut Provider,
) -> Result<Stage, StageOutcome> {
    if suite.arguments_in(tier).is_none() {
        return Err(StageOutcome::not_run("only `make long` runs it".to_owned()));
    }
    match provider.provide(suite.needs) {
        Availability::Present => {
            suite.stage(root, tier).map_err(|error| StageOutcome::failed(format!("{error:#}")))
        }
        Availability::Missing(reason) => Err(StageOutcome::not_run(reason)),
        Availability::Failed(reason) => Err(StageOutcome::failed(reason)),
    }
}

/// Returns the folder that cargo builds into.
pub(crate) fn target(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from)
}

/// Applies the automatic fixes: clippy, rustfmt, comment wrapping and generated files.
pub(crate) fn fix(root: &Path) -> Result<bool> {
    let clippy =
        ["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"];
    let format = || anyhow::Ok(run_program(root, "cargo", &["fmt", "--all"])? && wrap(root, &[])?);
    // Order: the source is formatted before it is built, so that the tests reuse that build. The
    // fixes of clippy take another pass, which only code with warnings needs.
    let is_clean =
        format()? && run::step(root, LINTED, &["cargo", "build", "--workspace", "--all-targets"])?;
    Ok((is_clean || (run_program(root, "cargo", &clippy)? && format()?)) && generate(root)?)
}

/// Regenerates the generated files.
pub(crate) fn generate(root: &Path) -> Result<bool> {
    if crate::facts::has_edited_generator(root) {
        crate::facts::run(root)?;
    }
    for page in crate::tidy::documents::write(root)? {
        println!("wrote {page}");
    }
    let nextest = root.join(cargo_tests::NEXTEST).display().to_string();
    run::run_with_env(root, &nextest, &["run", "generated_page_"], "ENGRAM_WRITE_PAGES", "1")
}

/// Wraps the comments that are too wide, in a folder or everywhere.
pub(crate) fn wrap(root: &Path, rest: &[String]) -> Result<bool> {
    let folder = rest.first().map_or_else(|| root.to_owned(), |folder| root.join(folder));
    for file in crate::tidy::wrap::write(&folder)? {
        println!("wrapped {file}");
    }
    Ok(true)
}

/// The argument with which cargo builds the simulation for a long run.
pub(crate) const OPTIMISED_SIMULATION: &str = "--config=jepsen-like-tests/sim/optimised.toml";

/// Runs the cluster simulation.
pub(crate) fn sim(root: &Path, rest: &[String]) -> Result<bool> {
    let campaign = target(root).join("sim-campaign.txt").display().to_string();
    let mut arguments = vec!["run", "--quiet", "--locked", "-p", "engram-sim", "--"];
    if rest.first().is_some_and(|first| !first.starts_with("--")) {
        arguments.push("--seed");
    }
    arguments.extend(rest.iter().map(String::as_str));
    if arguments.contains(&"--minutes") && !arguments.contains(&"--campaign") {
        arguments.extend(["--campaign", &campaign]);
    }
    if arguments.contains(&"--campaign") {
        arguments.insert(1, OPTIMISED_SIMULATION);
    }
    run_program(root, "cargo", &arguments)
}

/// Runs crash rounds against a cluster of real processes.
pub(crate) fn jepsen(root: &Path, rest: &[String]) -> Result<bool> {
    let campaign = target(root).join("rounds-campaign.txt").display().to_string();
    let arguments = match rest {
        [flag, minutes] if flag == "--minutes" => {
            vec!["--minutes", minutes, "--campaign", &campaign]
        }
        _ => vec!["--rounds", rest.first().map_or("30", String::as_str)],
    };
    run_harness_on_store(root, &[&["rounds"], &arguments[..]].concat(), "quick")
}

/// Returns the Cargo profile that `ENGRAM_BUILD` selects, or the default.
fn profile_or(default: &str) -> String {
    std::env::var("ENGRAM_BUILD").unwrap_or_else(|_| default.to_owned())
}

/// Builds the binary without Kubernetes, and runs the harness on it, or on `ENGRAM_BIN`.
fn run_harness_on_store(root: &Path, arguments: &[&str], default_profile: &str) -> Result<bool> {
    let profile = profile_or(default_profile);
    ensure!(run::step(root, "build/binary.sh", &[&profile, "--store"])?, "the build failed");
    let binary = std::env::var("ENGRAM_BIN").unwrap_or_else(|_| "bin/store/engram".to_owned());
    let harness = root.join("bin/engram-harness").display().to_string();
    run::run_with_env(root, &harness, arguments, "ENGRAM_BIN", &binary)
}

/// Benchmarks Engram against etcd and, without arguments, its control plane against kube-apiserver.
pub(crate) fn bench(root: &Path, rest: &[String]) -> Result<bool> {
    let mut arguments = vec!["bench", "--fail-if-behind"];
    if !rest.is_empty() {
        arguments.extend(rest.iter().map(String::as_str));
        return run_harness_on_store(root, &arguments, "measure");
    }
    ensure!(build_suites(root, &profile_or("release"))?, "the build failed");
    let program = |name| root.join("bin").join(name).display().to_string();
    let stored = run_program(root, &program("engram-harness"), &arguments)?;
    let table = |name| run_program(root, &program("engram-kubernetes"), &[name]);
    Ok(stored & table("bench")? & table("bench-controllers")?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    /// Returns the name of the RocksDB folder that `build/binary.sh` passes to cargo.
    fn rocksdb_of(profile: &str, engram_build: &str) -> String {
        let cache = tempfile::tempdir().unwrap();
        let script = r#". build/env.sh
            for folder in "$ROCKSDB_LIB_DIR" "${ROCKSDB_LIB_DIR%-O1}"; do
                install -D /dev/null "$folder/librocksdb.a"
            done
            printf '#!/bin/sh\necho "$ROCKSDB_LIB_DIR"; exit 1' >"$ENGRAM_CACHE/cargo"
            # No toolchain is fetched for an unknown processor.
            printf '#!/bin/sh\necho Linux' >"$ENGRAM_CACHE/uname"
            chmod +x "$ENGRAM_CACHE"/{cargo,uname}
            PATH=$ENGRAM_CACHE:$PATH build/binary.sh "$0""#;
        let mut command = Command::new("bash");
        command
            .args(["-c", script, profile])
            .current_dir(env!("CARGO_MANIFEST_DIR").to_owned() + "/../..");
        command.env("ENGRAM_CACHE", cache.path()).env_remove("ROCKSDB_LIB_DIR");
        command.env("ENGRAM_BUILD", engram_build);
        let output = command.env("LIBCLANG_PATH", cache.path()).output().unwrap();
        let folder = String::from_utf8(output.stdout).unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        folder.trim().rsplit_once("/rocksdb/").expect(&errors).1.to_owned()
    }

    #[test]
    fn only_the_release_build_links_the_fully_optimised_rocksdb() {
        let release = rocksdb_of("release", "");
        assert_eq!(rocksdb_of("dev", ""), format!("{release}-O1"));
        assert_eq!(rocksdb_of("quick", ""), format!("{release}-O1"));
        assert_eq!(rocksdb_of("dev", "release"), release, "`make bench` compiles one RocksDB");
    }

    #[test]
    fn in_ci_the_linters_reject_an_exemption_for_a_file_that_the_release_lacks() {
        let folder = tempfile::tempdir().unwrap();
        // The tag stands in for the released commit, which has no file `new`.
        let script = r#"git init -q "$0/clone" && mkdir -p "$0/clone/build/lint" || exit
            cp build/{lint,mirror}.sh "$0/clone/build" && cd "$0/clone" || exit
            commit() { git add . && git -c user.name=a -c user.email=a commit -qm a --no-gpg-sign; }
            commit && git tag --no-sign a2f4e30e && touch new && echo new >build/lint/exempt
            commit && CI=true ENGRAM_CACHE=$0/cache build/mirror.sh build/lint.sh"#;
        let mut command = Command::new("bash");
        command.args(["-c", script]).arg(folder.path()).env_remove("ENGRAM_CLONE");
        let root = env!("CARGO_MANIFEST_DIR").to_owned() + "/../..";
        let output = command.current_dir(root).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("new is newer than release 0.2.0"), "{output:?}");
    }
}
