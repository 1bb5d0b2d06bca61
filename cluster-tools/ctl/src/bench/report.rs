//! The results of a benchmark run.
//!
//! Must not know: how they were measured.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::ToolError;

/// The results of one benchmark run. Latencies cover successful operations, in microseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BenchReport {
    /// The workload's name.
    pub workload: String,
    /// The number of concurrent requests.
    pub clients: usize,
    /// The number of TCP connections.
    pub connections: usize,
    /// The duration of the measurement window in seconds.
    pub seconds: f64,
    /// The number of operations that succeeded in the measurement window.
    pub operations: u64,
    /// The number of operations that failed in the measurement window.
    pub errors: u64,
    /// The message of the first error.
    pub first_error: Option<String>,
    /// The throughput: `operations / seconds`.
    pub operations_per_second: f64,
    /// The number of events per second that the watchers received during the load.
    pub events_per_second: f64,
    /// The median latency.
    pub p50_us: u64,
    /// The 99th percentile of the latency.
    pub p99_us: u64,
    /// The maximum latency.
    pub max_us: u64,
    /// The servers' CPU time per operation in microseconds, or 0 if no process ID was given.
    pub server_cpu_us_per_operation: f64,
    /// CPU time of this client per operation in microseconds.
    pub client_cpu_us_per_operation: f64,
}

impl BenchReport {
    /// Sets the latency percentiles from a histogram of nanoseconds.
    pub(crate) fn set_latencies(&mut self, latencies: &Histogram<u64>) {
        self.p50_us = latencies.value_at_quantile(0.5) / 1000;
        self.p99_us = latencies.value_at_quantile(0.99) / 1000;
        self.max_us = latencies.max() / 1000;
    }

    /// Prints the report as one line of JSON, or as one line per measurement.
    pub(crate) fn print(&self, as_json: bool) -> Result<(), ToolError> {
        if as_json {
            let line = serde_json::to_string(self).map_err(std::io::Error::from)?;
            return write_line(&line);
        }
        write_line(&format!(
            "{} with {} clients on {} connections, {:.1} s",
            self.workload, self.clients, self.connections, self.seconds
        ))?;
        write_line(&format!("  operations/s  {:.0}", self.operations_per_second))?;
        if self.events_per_second > 0.0 {
            write_line(&format!("  events/s      {:.0}", self.events_per_second))?;
        }
        write_line(&format!(
            "  latency       p50 {} us, p99 {} us, max {} us",
            self.p50_us, self.p99_us, self.max_us
        ))?;
        write_line(&format!(
            "  CPU per op    server {:.1} us, client {:.1} us",
            self.server_cpu_us_per_operation, self.client_cpu_us_per_operation
        ))?;
        match &self.first_error {
            Some(error) => write_line(&format!("  errors        {} ({error})", self.errors)),
            None => Ok(()),
        }
    }
}

fn write_line(line: &str) -> Result<(), ToolError> {
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}")?;
    Ok(())
}
