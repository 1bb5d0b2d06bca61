//! Generates one measurement window of load with `engram bench`. It runs as a separate process, so
//! that the client's cost is not attributed to a server.
//!
//! Must not know: which server is under load, and how the measurements are used.

use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use crate::process::{Member, Programs};

/// The workload and client settings for a run of `engram bench`.
#[derive(Debug, Clone, Copy)]
pub(super) struct BenchLoad {
    pub(super) workload: &'static str,
    pub(super) clients: usize,
    pub(super) connections: usize,
    /// The length of the measurement window.
    pub(super) seconds: f64,
    /// Whether the start of the window is a warm-up that is not measured.
    pub(super) warms_up: bool,
    /// The number of distinct keys.
    pub(super) keys: u64,
    /// Additional arguments for `engram bench`.
    pub(super) extra_args: &'static [&'static str],
}

/// The results that `engram bench --json` prints.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct LoadReport {
    pub(super) operations: u64,
    errors: u64,
    first_error: Option<String>,
    pub(super) operations_per_second: f64,
    pub(super) events_per_second: f64,
    pub(super) p50_us: u64,
    pub(super) p99_us: u64,
    pub(super) server_cpu_us_per_operation: f64,
}

impl BenchLoad {
    /// Runs one measurement window against these members, whose CPU time is summed.
    ///
    /// *Errors*: any request failed, or none succeeded.
    pub(super) fn run(&self, programs: &Programs, members: &[Member]) -> Result<LoadReport> {
        let output = self.command(programs, members).output().context("starting the load")?;
        let text = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "the load `{}` failed: {text}", self.workload);
        let report: LoadReport =
            serde_json::from_slice(&output.stdout).context("the load's report")?;
        if report.errors > 0 || report.operations == 0 {
            let first = report.first_error.as_deref().unwrap_or("none succeeded");
            bail!("{} of the requests `{}` failed: {first}", report.errors, self.workload);
        }
        Ok(report)
    }

    /// Starts a background load that runs until the returned value is dropped.
    pub(super) fn start(&self, programs: &Programs, members: &[Member]) -> Result<RunningLoad> {
        let mut command = self.command(programs, members);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Ok(RunningLoad(command.spawn().context("starting the load")?))
    }

    fn command(&self, programs: &Programs, members: &[Member]) -> Command {
        let urls: Vec<_> = members.iter().map(Member::client_url).collect();
        let pids: Vec<_> =
            members.iter().filter_map(Member::pid).map(|id| id.to_string()).collect();
        let warmup_seconds = if self.warms_up { (self.seconds / 5.0).min(1.0) } else { 0.0 };
        let mut command = Command::new(&programs.engram);
        command
            .args(["bench", self.workload, "--json"])
            .arg(format!("--endpoints={}", urls.join(",")))
            .arg(format!("--clients={}", self.clients))
            .arg(format!("--connections={}", self.connections))
            .arg(format!("--seconds={}", self.seconds))
            .arg(format!("--warmup-seconds={warmup_seconds}"))
            .arg(format!("--keys={}", self.keys))
            .arg(format!("--server-pids={}", pids.join(",")))
            .args(self.extra_args);
        command
    }
}

/// A load running in the background. Dropping this value stops it.
pub(super) struct RunningLoad(Child);

impl Drop for RunningLoad {
    fn drop(&mut self) {
        // Ignore errors, because the process may already have exited.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
