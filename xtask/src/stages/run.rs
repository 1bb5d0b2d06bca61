//! Runs a stage's program: plainly, or with its output thinned to what a person reads and its
//! counts added up.
//!
//! The whole output of a counted stage is kept in `target/test-logs/`; what a failing test printed
//! is shown at once.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::count::{Count, of_line};

/// A program whose tests are counted.
pub(crate) struct Stage {
    /// What it is called in the report.
    pub(crate) name: &'static str,
    program: PathBuf,
    arguments: Vec<String>,
}

impl Stage {
    /// A cargo command.
    pub(crate) fn cargo(name: &'static str, arguments: &[&str]) -> Self {
        Self::program(name, Path::new("cargo"), arguments)
    }

    /// Any program.
    pub(crate) fn program(name: &'static str, program: &Path, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        Self { name, program: program.to_owned(), arguments }
    }
}

/// A command without the variables that cargo set for xtask itself: build scripts that watch them
/// would run again, and everything that depends on them would be compiled again.
fn command_for(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a program to its end with its output on ours; `true` when it succeeded.
pub(crate) fn plain(root: &Path, program: &str, arguments: &[&str]) -> Result<bool> {
    let status = command_for(program).args(arguments).current_dir(root).status();
    Ok(status.with_context(|| format!("running {program}"))?.success())
}

/// Whether a program succeeds, whatever it says.
pub(crate) fn quiet(root: &Path, program: &str, arguments: &[&str]) -> bool {
    let mut command = command_for(program);
    command.args(arguments).current_dir(root).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Runs a program as [`plain`] does, with one variable set.
pub(crate) fn with_env(
    root: &Path,
    program: &str,
    arguments: &[&str],
    name: &str,
    value: &str,
) -> Result<bool> {
    let mut command = command_for(program);
    let status = command.args(arguments).current_dir(root).env(name, value).status();
    Ok(status.with_context(|| format!("running {program}"))?.success())
}

/// Runs a program and gives what it prints. *Errors*: also when it fails.
pub(crate) fn printed(root: &Path, program: &str, arguments: &[&str]) -> Result<Vec<u8>> {
    let mut command = command_for(program);
    command.args(arguments).current_dir(root).stderr(Stdio::inherit());
    let output = command.output().with_context(|| format!("running {program}"))?;
    ensure!(output.status.success(), "{program} {arguments:?} failed");
    Ok(output.stdout)
}

/// Runs a script of the repository.
pub(crate) fn step(root: &Path, script: &str, arguments: &[&str]) -> Result<bool> {
    plain(root, &root.join(script).display().to_string(), arguments)
}

/// What a stage came to.
pub(crate) struct StageOutcome {
    /// Its tests.
    pub(crate) count: Count,
    /// How long it ran.
    pub(crate) took: Duration,
    /// What its program said of the failures: the lines with the word, else its last ones.
    pub(crate) failures: Vec<String>,
}

/// How many lines of a stage that failed the end of a run repeats: who sees only that end learns
/// where to look.
const FAILURES_MAX: usize = 8;

/// Runs a stage and counts its tests. A program that fails without a failed test, or ends without a
/// count, is one.
pub(crate) fn counted(root: &Path, target: &Path, stage: &Stage) -> Result<StageOutcome> {
    counted_in_lane(root, target, stage, None, &mut std::io::stdout())
}

/// Runs a stage as [`counted`] does, with the ports of a lane, and writes to `shown`.
pub(crate) fn counted_in_lane(
    root: &Path,
    target: &Path,
    stage: &Stage,
    lane: Option<&str>,
    shown: &mut impl Write,
) -> Result<StageOutcome> {
    let started = Instant::now();
    writeln!(shown, "\n== {}", stage.name)?;
    let mut child = command_for(&stage.program)
        .args(&stage.arguments)
        .envs(lane.map(|lane| (programs::LANE_VARIABLE, lane)))
        .current_dir(root)
        .env("CARGO_TERM_COLOR", "never")
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("running {}", stage.program.display()))?;
    let stdout = child.stdout.take().context("the stage's output is not a pipe")?;
    let mut log = log_file(target, stage.name)?;
    let mut count = None;
    let (mut failures, mut last) = (Vec::new(), VecDeque::new());
    for line in BufReader::new(stdout).lines() {
        // A test may print a line that is not UTF-8.
        let Ok(line) = line else { continue };
        writeln!(log, "{line}").context("writing the stage's log")?;
        if let Some(more) = of_line(&line) {
            *count.get_or_insert_with(Count::default) += more;
        }
        if !is_shown(&line) {
            continue;
        }
        writeln!(shown, "{line}")?;
        if of_line(&line).is_none() {
            if line.contains("FAILED") && failures.len() < FAILURES_MAX {
                failures.push(line.clone());
            }
            last.push_back(line);
            if last.len() > FAILURES_MAX {
                last.pop_front();
            }
        }
    }
    let status = child.wait().context("waiting for the stage")?;
    let mut count = count.unwrap_or(Count { passed: 0, failed: 1 });
    if !status.success() && count.failed == 0 {
        writeln!(shown, "{}: {status}", stage.name)?;
        count.failed = 1;
    }
    if count.failed == 0 {
        failures.clear();
    } else if failures.is_empty() {
        failures = last.into();
    }
    Ok(StageOutcome { count, took: started.elapsed(), failures })
}

/// Whether a line is for people: not the thousand tests that passed, and not the empty suites.
fn is_shown(line: &str) -> bool {
    let passed = line.starts_with("test ") && line.ends_with(" ... ok");
    let frame = line.is_empty() || line.starts_with("running ");
    let nothing = line.starts_with("test result: ok. 0 passed");
    !passed && !frame && !nothing
}

fn log_file(target: &Path, name: &str) -> Result<File> {
    let folder = target.join("test-logs");
    std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let path = folder.join(format!("{}.log", name.replace(' ', "-")));
    File::create(&path).with_context(|| path.display().to_string())
}
