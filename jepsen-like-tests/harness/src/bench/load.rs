//! One window of load from `engram bench`, a process of its own: a client's cost is no server's.
//!
//! Must not know: which server is loaded, and what a figure is good for.

use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use crate::process::{Member, Programs};

/// What the clients do.
#[derive(Debug, Clone, Copy)]
pub(super) struct BenchLoad {
    pub(super) workload: &'static str,
    pub(super) clients: usize,
    pub(super) connections: usize,
    /// Length of the window.
    pub(super) seconds: f64,
    /// Whether the first moments of the window are left out.
    pub(super) warms_up: bool,
    /// Different keys.
    pub(super) keys: u64,
    /// Further arguments.
    pub(super) more: &'static [&'static str],
}

/// What the client program prints; see `engram bench --json`.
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
    /// Runs one window against all these members; their CPU time is counted together.
    ///
    /// *Errors*: one request failed, or none succeeded.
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

    /// Starts a load that goes on until the value is dropped.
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
            .args(self.more);
        command
    }
}

/// A load in the background; it ends with this value.
pub(super) struct RunningLoad(Child);

impl Drop for RunningLoad {
    fn drop(&mut self) {
        // It may have ended by itself.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
