//! A server process with its own log file, which is inspected, signalled and stopped by its PID.
//!
//! Invariant: the process is killed when its handle is dropped.
//!
//! Must not know: when a server is ready.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal};

use crate::pause::{POLL, pause_here};

/// A command that the kernel kills when the thread that starts it ends, and so also when the whole
/// program is killed.
///
/// It must be started from a thread that lives as long as the run, so not from a blocking pool.
#[must_use]
pub fn with_this_thread(program: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// A running program.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a command with its output added to `log`; does not wait for it.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Result<Self> {
        let output = File::options().create(true).append(true).open(log)?;
        let child = command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .with_context(|| format!("starting {name}: {command:?}"))?;
        Ok(Self { name: name.to_owned(), child, log: log.to_owned() })
    }

    /// Returns the process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the name of the process in messages.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the path of the log file.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Returns the exit status, if the process has exited.
    pub fn status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Returns a message with the exit status and last output, if the process has exited.
    pub fn ended(&mut self) -> Option<String> {
        let status = self.child.try_wait().ok().flatten()?;
        Some(format!("{} ended with {status}; its output: {}", self.name, self.tail()))
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends a signal; does not wait.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(i32::try_from(self.pid())?).context("pid 0")?;
        Ok(rustix::process::kill_process(pid, signal)?)
    }

    /// Returns the resident memory in bytes, or 0 if the process has exited.
    #[must_use]
    pub fn resident_bytes(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()));
        let kilobytes = status.ok().and_then(|text| {
            let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        });
        kilobytes.unwrap_or(0) * 1024
    }

    /// Returns the last lines of the process's log.
    #[must_use]
    pub fn tail(&self) -> String {
        tail(&self.log)
    }
}

/// The environment variable that makes an instrumented binary write its PGO profile (see
/// `build/profile.sh`).
const PROFILE_VARIABLE: &str = "LLVM_PROFILE_FILE";
/// The environment variable that makes a Go program write its coverage counters.
const COVERAGE_VARIABLE: &str = "GOCOVERDIR";
/// How long an instrumented binary may take to write its counters on exit.
const COUNTS_WITHIN: Duration = Duration::from_secs(10);

impl Drop for Process {
    fn drop(&mut self) {
        let [has_profile, has_coverage] =
            [PROFILE_VARIABLE, COVERAGE_VARIABLE].map(|name| std::env::var_os(name).is_some());
        if has_profile || has_coverage {
            let (start, mut is_signalled) = (Instant::now(), false);
            while matches!(self.child.try_wait(), Ok(None)) && start.elapsed() < COUNTS_WITHIN {
                // Kubernetes' programs skip their graceful shutdown at a second signal.
                if has_coverage || !is_signalled {
                    is_signalled = self.signal(Signal::TERM).is_ok();
                }
                pause_here(POLL);
            }
        }
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The last lines of a log; empty if the log is missing.
#[must_use]
pub fn tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().rev().take(15).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

/// Describes the first panic of a Rust or Go program in a log.
#[must_use]
pub fn find_panic(log: &Path) -> Option<String> {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let line = text.lines().find(|it| it.contains("panicked at") || it.starts_with("panic:"))?;
    Some(format!("{}: {line}", log.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper(folder: &Path) -> Process {
        let mut command = with_this_thread(Path::new("sh"));
        command.args(["-c", "echo begun; exec sleep 1000"]);
        Process::start("sleeper", command, &folder.join("sleeper.log")).expect("it starts")
    }

    fn is_there(pid: u32) -> bool {
        Path::new(&format!("/proc/{pid}")).exists()
    }

    #[test]
    fn dropping_the_handle_kills_the_process() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut process = sleeper(folder.path());
        let pid = process.pid();
        assert_eq!(process.ended(), None);
        assert!(is_there(pid));
        drop(process);
        assert!(!is_there(pid));
    }

    #[test]
    fn exit_message_includes_the_status_and_last_log_lines() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut command = Command::new("sh");
        command.args(["-c", "echo why >&2; exit 3"]);
        let log = folder.path().join("log");
        let mut process = Process::start("short", command, &log).expect("it starts");
        process.child.wait().expect("it ends");
        let message = process.ended().expect("it has ended");
        assert_eq!(message, "short ended with exit status: 3; its output: why");
        assert_eq!(process.resident_bytes(), 0);
    }

    #[test]
    fn panics_of_rust_and_go_are_found_in_a_log() {
        let log = tempfile::NamedTempFile::new().expect("a file");
        for (line, is_panic) in [
            ("thread 'main' (7) panicked at src/a.rs:1:1:", true),
            ("panic: runtime error", true),
            ("post-timeout activity, panicked: false", false),
        ] {
            std::fs::write(&log, format!("ready\n{line}\n")).expect("written");
            assert_eq!(find_panic(log.path()).is_some_and(|it| it.ends_with(line)), is_panic);
        }
    }

    #[test]
    fn a_killed_process_can_be_signalled_no_more() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut process = sleeper(folder.path());
        process.signal(Signal::CONT).expect("it runs");
        process.kill().expect("killed");
        assert!(process.status().expect("known").is_some());
        process.signal(Signal::CONT).expect_err("it is gone");
    }
}
