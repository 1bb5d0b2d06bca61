//! Publishes the facts and the resource usage of this process, for the diagnostic pages.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use apiserver::rest::ProcessInfo;
use controller_runtime::metrics::{self, Family, MetricFamily};
use server::{DROPPED_LOG_LINES, ProcessStats};

/// Publishes the process with its flags. Call this once, before a component starts.
pub fn publish(flags: BTreeMap<&'static str, String>) {
    let host_name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    let host_name = host_name.as_deref().map_or("localhost", str::trim).to_owned();
    ProcessInfo { host_name, started: jiff::Timestamp::now(), flags }.publish();
    metrics::register(collect_usage);
}

fn collect_usage() -> Vec<MetricFamily> {
    let Some(stats) = ProcessStats::read() else { return Vec::new() };
    let cpu = Family::float_counter("process_cpu_seconds_total", "Processor time.", []);
    cpu.series([]).inc_by(stats.cpu_seconds);
    let help = "Lines missing from the log.";
    let dropped = Family::float_counter("engram_log_dropped_lines_total", help, []);
    dropped.series([]).inc_by(DROPPED_LOG_LINES.load(Ordering::Relaxed) as f64);
    let gauge = |name, help, value: u64| {
        let family = Family::float_gauge(name, help, []);
        family.series([]).set(value as f64);
        family.collect()
    };
    vec![
        cpu.collect(),
        dropped.collect(),
        gauge("process_resident_memory_bytes", "Resident memory.", stats.resident_bytes),
        gauge("process_virtual_memory_bytes", "Virtual memory.", stats.virtual_bytes),
        gauge("process_open_fds", "Open file descriptors.", stats.open_fds),
        gauge("process_max_fds", "Maximum open file descriptors.", stats.max_fds),
    ]
}
