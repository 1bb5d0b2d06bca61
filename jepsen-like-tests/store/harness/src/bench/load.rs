//! Generates one measurement window of load. The client is a separate process, so that its cost is
//! not attributed to a server.
//!
//! Must not know: which server is under load, and how the measurements are used.

use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use serde::Deserialize;

use crate::process::{Member, Programs};

/// The program that generates a load. The first two take the same arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoadClient {
    /// `engram bench`, which needs little CPU and so leaves most of the machine to the server.
    Engram,
    /// `jepsen-like-tests/store/clients/go/bench`, which uses etcd's own client library.
    Clientv3,
    /// etcd's own `benchmark`. It runs only puts, in the foreground, and yields only their rate.
    Benchmark,
}

/// The argument for values as large as Kubernetes objects.
pub(super) const OBJECT_VALUES: &[&str] = &["--value-bytes=8000"];

/// The workload and client settings of a measurement window.
#[derive(Debug, Clone, Copy)]
pub(super) struct BenchLoad {
    pub(super) client: LoadClient,
    pub(super) workload: &'static str,
    pub(super) clients: usize,
    pub(super) connections: usize,
    /// The length of the measurement window.
    pub(super) seconds: f64,
    /// Whether the start of the window is a warm-up that is not measured.
    pub(super) warms_up: bool,
    /// The number of distinct keys.
    pub(super) keys: u64,
    /// Additional arguments for the client.
    pub(super) extra_args: &'static [&'static str],
}

/// The results that `engram bench --json` prints.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct LoadReport {
    pub(super) operations: u64,
    pub(super) errors: u64,
    first_error: Option<String>,
    pub(super) operations_per_second: f64,
    pub(super) events_per_second: f64,
    pub(super) p50_us: u64,
    pub(super) p99_us: u64,
    /// The longest time without a successful request. Only clientv3 reports it.
    #[serde(default)]
    pub(super) longest_gap_us: u64,
    pub(super) server_cpu_us_per_operation: f64,
}

impl BenchLoad {
    /// Returns a load of clientv3 without a warm-up, on connections that three members share
    /// evenly.
    pub(super) fn clientv3(
        workload: &'static str,
        clients: usize,
        seconds: f64,
        keys: u64,
    ) -> Self {
        let (client, connections) = (LoadClient::Clientv3, clients.min(6));
        Self {
            client,
            workload,
            clients,
            connections,
            seconds,
            warms_up: false,
            keys,
            extra_args: &[],
        }
    }

    /// Returns the load that writes each key once.
    pub(super) fn fill(keys: u64) -> Self {
        Self { client: LoadClient::Engram, ..Self::clientv3("fill", 32, 0.0, keys) }
    }

    /// Returns the same load with values of 8 kB.
    pub(super) fn of_objects(self) -> Self {
        Self { extra_args: OBJECT_VALUES, ..self }
    }

    /// Runs one measurement window against these members, whose CPU time is summed.
    ///
    /// *Errors*: any request failed, or none succeeded.
    pub(super) fn run(&self, programs: &Programs, members: &[Member]) -> Result<LoadReport> {
        if self.client == LoadClient::Benchmark {
            // The tool takes a count instead of a duration, so the warm-up estimates the rate.
            let rate = self.run_benchmark(programs, members, 200 + 20 * self.clients)?;
            let total = self.clients.max((rate * self.seconds) as usize);
            let operations_per_second = self.run_benchmark(programs, members, total)?;
            return Ok(LoadReport { operations_per_second, ..LoadReport::default() });
        }
        self.check(self.start(programs, members)?.finish()?)
    }

    /// Sends `total` requests with etcd's `benchmark`, and returns their rate.
    fn run_benchmark(&self, programs: &Programs, members: &[Member], total: usize) -> Result<f64> {
        let output = Command::new(programs.peer("benchmark"))
            .args([self.workload, "--key-size=48", "--val-size=256"])
            .args(members.iter().map(|member| format!("--endpoints={}", member.client_url())))
            .arg(format!("--clients={}", self.clients))
            .arg(format!("--conns={}", self.connections))
            .arg(format!("--key-space-size={}", self.keys))
            .arg(format!("--total={total}"))
            .output()
            .context("starting etcd's benchmark; `make fetch WHAT=bench` builds it")?;
        let text = String::from_utf8_lossy(&output.stdout);
        // The tool exits with 0 even if requests fail.
        let has_passed = output.status.success() && !text.contains("Error distribution");
        ensure!(has_passed, "benchmark failed: {text}{}", String::from_utf8_lossy(&output.stderr));
        let rate = text.split_whitespace().skip_while(|word| *word != "Requests/sec:").nth(1);
        Ok(rate.context("benchmark printed no rate")?.parse()?)
    }

    /// Rejects the report of a window in which any request failed, or none succeeded.
    pub(super) fn check(&self, report: LoadReport) -> Result<LoadReport> {
        if report.errors > 0 || report.operations == 0 {
            let first = report.first_error.as_deref().unwrap_or("none succeeded");
            bail!("{} of the requests `{}` failed: {first}", report.errors, self.workload);
        }
        Ok(report)
    }

    /// Starts a background load that runs until the returned value is dropped.
    pub(super) fn start(&self, programs: &Programs, members: &[Member]) -> Result<RunningLoad> {
        let mut command = self.command(programs, members)?;
        let child = command.stdout(Stdio::piped()).spawn();
        Ok(RunningLoad(child.context("starting the load; `make fetch WHAT=clients-go` builds it")?))
    }

    fn command(&self, programs: &Programs, members: &[Member]) -> Result<Command> {
        let mut urls: Vec<_> = members.iter().map(Member::client_url).collect();
        let pids: Vec<_> =
            members.iter().filter_map(Member::pid).map(|id| id.to_string()).collect();
        let warmup_seconds = if self.warms_up { (self.seconds / 5.0).min(1.0) } else { 0.0 };
        let mut command;
        if self.client == LoadClient::Engram {
            command = Command::new(&programs.engram);
            command.args(["bench", self.workload]);
        } else {
            command = Command::new(rig::cache()?.join("clients/go/bench"));
            command.arg(self.workload);
            if let Ok(pem) = members[0].flag("--cert-file") {
                command.arg(format!("--pem={pem}"));
                urls = members.iter().flat_map(|it| it.flag("--advertise-client-urls")).collect();
            }
        }
        command
            .arg("--json")
            .arg(format!("--endpoints={}", urls.join(",")))
            .arg(format!("--clients={}", self.clients))
            .arg(format!("--connections={}", self.connections))
            .arg(format!("--seconds={}", self.seconds))
            .arg(format!("--warmup-seconds={warmup_seconds}"))
            .arg(format!("--keys={}", self.keys))
            .arg(format!("--server-pids={}", pids.join(",")))
            .args(self.extra_args);
        Ok(command)
    }
}

/// A load running in the background. Dropping this value stops it.
pub(super) struct RunningLoad(Child);

impl RunningLoad {
    /// Waits for the end of the window, and returns its results even if requests failed.
    pub(super) fn finish(mut self) -> Result<LoadReport> {
        let report = std::io::read_to_string(self.0.stdout.take().context("the load's output")?)?;
        ensure!(self.0.wait()?.success(), "the load failed: {report}");
        serde_json::from_str(&report).context("the load's report")
    }
}

impl Drop for RunningLoad {
    fn drop(&mut self) {
        // Ignore errors, because the process may already have exited.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
