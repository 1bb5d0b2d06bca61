//! Runs a stage's program, either directly or with a time limit and test counting.
//!
//! The standard output of a counted stage is saved in `target/test-logs/`. The terminal shows all
//! of it except the lines of tests that passed.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::count::{Count, not_run_reason, parse_count};

/// The script under which cargo builds for the tests.
pub(super) const LINTED: &str = "build/linted.sh";
/// The report repeats at most this many lines of a stage that failed.
const FAILURES_MAX: usize = 8;
/// How long to wait for more output once a stage's program has exited.
const OUTPUT_WAIT: Duration = Duration::from_secs(2);

/// A program whose tests are counted.
pub(crate) struct Stage {
    /// The name in the report.
    pub(crate) name: &'static str,
    /// After this time the program and its children are stopped, and the stage fails.
    pub(crate) limit: Duration,
    /// The report notes a stage that takes longer than this.
    pub(crate) budget: Option<Duration>,
    /// Additional environment variables.
    pub(crate) variables: Vec<(&'static str, OsString)>,
    program: PathBuf,
    arguments: Vec<String>,
}

impl Stage {
    /// Returns a stage with a time limit of a minute.
    pub(crate) fn new(name: &'static str, program: &Path, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        let (limit, program) = (Duration::from_mins(1), program.to_owned());
        Self { name, limit, budget: None, variables: Vec::new(), program, arguments }
    }
}

/// The result of a stage.
#[derive(Default)]
pub(crate) struct StageOutcome {
    /// The tests that ran.
    pub(crate) count: Count,
    /// One reason for each test that did not run.
    pub(crate) not_run: Vec<String>,
    /// How long the stage ran.
    pub(crate) took: Duration,
    /// The lines that report the failures, or else the program's last lines.
    pub(crate) failures: Vec<String>,
    /// A note for the stage's row in the report.
    pub(crate) remark: Option<String>,
}

impl StageOutcome {
    /// Returns the outcome of a stage that failed before it could run a test.
    pub(crate) fn failed(reason: String) -> Self {
        let mut outcome = Self::default();
        outcome.fail(reason);
        outcome
    }

    /// Returns the outcome of a stage that was skipped as a whole.
    pub(crate) fn not_run(reason: String) -> Self {
        Self { not_run: vec![reason], ..Self::default() }
    }

    /// Counts one more failure.
    pub(crate) fn fail(&mut self, reason: String) {
        self.count.failed += 1;
        if !self.failures.contains(&reason) {
            self.failures.push(reason);
        }
    }
}

/// Returns a command without the variables that cargo set for xtask itself. Otherwise build scripts
/// that watch those variables would rerun, and their dependents would be recompiled.
pub(crate) fn command_for(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a program to completion with inherited output, and returns whether it succeeded.
pub(crate) fn run_program(root: &Path, program: &str, arguments: &[&str]) -> Result<bool> {
    let status = command_for(program).args(arguments).current_dir(root).status();
    Ok(status.with_context(|| format!("running {program}"))?.success())
}

/// Runs a program as [`run_program`] does, with one variable set.
pub(crate) fn run_with_env(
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

/// Runs a program and returns its standard output. *Errors*: the program cannot start or exits with
/// an error.
pub(crate) fn capture_output(root: &Path, program: &str, arguments: &[&str]) -> Result<Vec<u8>> {
    let mut command = command_for(program);
    command.args(arguments).current_dir(root).stderr(Stdio::inherit());
    let output = command.output().with_context(|| format!("running {program}"))?;
    ensure!(output.status.success(), "{program} {arguments:?} failed");
    Ok(output.stdout)
}

/// Runs a script of the repository.
pub(crate) fn step(root: &Path, script: &str, arguments: &[&str]) -> Result<bool> {
    run_program(root, &root.join(script).display().to_string(), arguments)
}

/// Runs a stage and counts its tests.
///
/// A program that fails without a failed test, or that reports no test at all, counts as a failure.
pub(crate) fn run_counted(root: &Path, stage: &Stage) -> Result<StageOutcome> {
    run_counted_into(root, stage, &mut std::io::stdout())
}

/// Runs a stage as [`run_counted`] does, and writes to `terminal`.
pub(crate) fn run_counted_into(
    root: &Path,
    stage: &Stage,
    terminal: &mut impl Write,
) -> Result<StageOutcome> {
    let started = Instant::now();
    writeln!(terminal, "\n== {}", stage.name)?;
    let mut log = log_file(root, stage.name)?;
    let (mut outcome, mut displayed) = (StageOutcome::default(), Vec::new());
    let status = read_lines(spawn(root, stage)?, |line| {
        writeln!(log, "{line}").context("writing the stage's log")?;
        if should_print(&line) {
            writeln!(terminal, "{line}")?;
        }
        if let Some(count) = parse_count(&line) {
            outcome.count += count;
        } else if let Some(reason) = not_run_reason(&line) {
            outcome.not_run.push(reason.to_owned());
        } else if should_print(&line) {
            displayed.push(line);
        }
        Ok(())
    })?;
    outcome.took = started.elapsed();
    if !status.success() || outcome.count.failed > 0 {
        let failed = displayed.iter().filter(|line| reports_failure(line));
        outcome.failures = failed.take(FAILURES_MAX).cloned().collect();
        if outcome.failures.is_empty() {
            outcome.failures = displayed.split_off(displayed.len().saturating_sub(FAILURES_MAX));
        }
    }
    if !status.success() && outcome.took >= stage.limit {
        outcome.fail(format!("stopped at its time limit of {} s", stage.limit.as_secs()));
    } else if !status.success() && outcome.count.failed == 0 {
        outcome.fail(status.to_string());
    } else if outcome.count.passed + outcome.count.failed == 0 && outcome.not_run.is_empty() {
        outcome.fail("the suite reported no test".to_owned());
    }
    let exceeded = stage.budget.filter(|budget| outcome.took > *budget);
    outcome.remark = exceeded.map(|it| format!("over its budget of {} s", it.as_secs()));
    Ok(outcome)
}

/// Starts a stage under `timeout`, which stops the whole process group: at the time limit, and when
/// xtask itself is interrupted.
fn spawn(root: &Path, stage: &Stage) -> Result<Child> {
    command_for("setpriv")
        .args(["--pdeathsig", "TERM", "--", "timeout", "--kill-after=30"])
        .arg(stage.limit.as_secs_f64().to_string())
        .arg(&stage.program)
        .args(&stage.arguments)
        .envs(stage.variables.iter().cloned())
        .env("CARGO_TERM_COLOR", "never")
        .current_dir(root)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("running setpriv, which is part of util-linux")
}

/// Passes each output line to `on_line` until the child exits, even if a leftover process keeps the
/// pipe open.
fn read_lines(
    mut child: Child,
    mut on_line: impl FnMut(String) -> Result<()>,
) -> Result<ExitStatus> {
    let stdout = child.stdout.take().context("the stage's output is not a pipe")?;
    let (sender, lines) = mpsc::sync_channel(1024);
    std::thread::spawn(move || {
        let mut lines = BufReader::new(stdout).split(b'\n').map_while(Result::ok);
        lines.try_for_each(|line| sender.send(String::from_utf8_lossy(&line).into_owned()))
    });
    loop {
        let has_exited = child.try_wait()?.is_some();
        match lines.recv_timeout(OUTPUT_WAIT) {
            Ok(line) => on_line(line)?,
            Err(RecvTimeoutError::Timeout) if !has_exited => {}
            Err(_) => return child.wait().context("waiting for the stage"),
        }
    }
}

/// Returns whether a line names a failed test. nextest indents and repeats libtest's own lines.
fn reports_failure(line: &str) -> bool {
    (line.contains("FAILED") && !line.starts_with("    test result: "))
        || ["TIMEOUT [", "SIGABRT [", "SIGSEGV ["].iter().any(|status| line.contains(status))
}

/// Returns whether a line should appear on the terminal. Passed tests and empty suites are hidden.
fn should_print(line: &str) -> bool {
    let passed = line.trim_start().starts_with("PASS [");
    let frame = line.is_empty() || line.starts_with("running ");
    let nothing = line.starts_with("test result: ok. 0 passed");
    !passed && !frame && !nothing
}

fn log_file(root: &Path, name: &str) -> Result<File> {
    let folder = super::target(root).join("test-logs");
    std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let path = folder.join(format!("{}.log", name.replace(' ', "-")));
    File::create(&path).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_script(script: &str, limit: Duration) -> StageOutcome {
        let root = tempfile::tempdir().unwrap();
        let stage = Stage { limit, ..Stage::new("script", Path::new("sh"), &["-c", script]) };
        run_counted_into(root.path(), &stage, &mut Vec::new()).unwrap()
    }

    fn counts(script: &str) -> (u64, u64, usize) {
        let outcome = run_script(script, Duration::from_mins(1));
        (outcome.count.passed, outcome.count.failed, outcome.not_run.len())
    }

    #[test]
    fn a_suite_that_hangs_is_stopped_and_fails() {
        let script = "echo 'suite a: 1 passed, 0 failed'; sleep 600";
        let outcome = run_script(script, Duration::from_secs(1));
        assert_eq!(outcome.failures, ["stopped at its time limit of 1 s"]);
        assert_eq!(outcome.count.failed, 1);
    }

    #[test]
    fn a_case_that_was_not_run_is_neither_passed_nor_failed() {
        assert_eq!(counts("echo 'NOT RUN: a: no root'"), (0, 0, 1));
        assert_eq!(counts("echo 'NOT RUN: a: b'; echo 'suite a: 2 passed, 0 failed'"), (2, 0, 1));
    }

    #[test]
    fn a_suite_that_tests_nothing_or_exits_with_an_error_fails() {
        assert_eq!(counts("true"), (0, 1, 0));
        assert_eq!(counts("echo 'suite a: 0 passed, 0 failed'"), (0, 1, 0));
        assert_eq!(counts("echo 'suite a: 2 passed, 0 failed'; exit 1"), (2, 1, 0));
    }
}
