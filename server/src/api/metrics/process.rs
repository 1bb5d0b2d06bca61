//! Process metrics from the operating system. Linux only.

use std::sync::atomic::AtomicU64;

use crate::config::mask_command_line;

/// Resource usage statistics of this process.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ProcessStats {
    /// The processor time, in user and kernel mode.
    pub cpu_seconds: f64,
    /// The size of the resident memory.
    pub resident_bytes: u64,
    /// The size of the virtual memory.
    pub virtual_bytes: u64,
    pub(crate) virtual_bytes_max: u64,
    /// The bytes received by the whole network namespace, which is also what Go programs report.
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    /// The number of open file descriptors.
    pub open_fds: u64,
    /// The soft limit on open file descriptors.
    pub max_fds: u64,
    /// The start time of the process, as Unix time in seconds.
    pub(crate) start_time_s: f64,
}

/// Linux reports times in hundredths of a second and memory in pages. Both units are fixed by its
/// ABI on the supported machines.
const TICKS_PER_SECOND: f64 = 100.0;
const PAGE_BYTES: u64 = 4096;

impl ProcessStats {
    /// Reads the statistics, or returns `None` on a system without `/proc`.
    pub fn read() -> Option<Self> {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The process name in parentheses may contain spaces, so parse the fields after it,
        // starting with field 3.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let boot = boot_time_s().unwrap_or(0.0);
        let (received_bytes, sent_bytes) = network_bytes().unwrap_or_default();
        Some(ProcessStats {
            cpu_seconds: (field(14)? + field(15)?) as f64 / TICKS_PER_SECOND,
            virtual_bytes: field(23)?,
            // An unlimited value does not parse as a number.
            virtual_bytes_max: limit("Max address space").unwrap_or(u64::MAX),
            received_bytes,
            sent_bytes,
            resident_bytes: field(24)? * PAGE_BYTES,
            open_fds: std::fs::read_dir("/proc/self/fd").map_or(0, |fds| fds.count() as u64),
            max_fds: limit("Max open files").unwrap_or(0),
            start_time_s: boot + field(22)? as f64 / TICKS_PER_SECOND,
        })
    }
}

/// The number of lines that this process could not write to a log output. The binary counts them.
pub static DROPPED_LOG_LINES: AtomicU64 = AtomicU64::new(0);

/// Returns the command line of this process with its secrets masked, or an empty list on a system
/// without `/proc`.
pub(crate) fn command_line() -> Vec<String> {
    let line = std::fs::read("/proc/self/cmdline").unwrap_or_default();
    let args = line.strip_suffix(&[0]).unwrap_or(&line).split(|byte| *byte == 0);
    let words: Vec<_> = args.map(|word| String::from_utf8_lossy(word).into_owned()).collect();
    mask_command_line(&words)
}

fn boot_time_s() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

/// Returns the soft resource limit with the given name.
fn limit(name: &str) -> Option<u64> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    let values = limits.lines().find_map(|line| line.strip_prefix(name))?;
    values.split_whitespace().next()?.parse().ok()
}

/// Returns the bytes received and sent. `/proc/self/net/netstat` has a line of names followed by a
/// line of values.
fn network_bytes() -> Option<(u64, u64)> {
    let counts = std::fs::read_to_string("/proc/self/net/netstat").ok()?;
    let mut lines = counts.lines().filter_map(|line| line.strip_prefix("IpExt:"));
    let (names, numbers) = (lines.next()?, lines.next()?);
    let count = |name: &str| {
        let place = names.split_whitespace().position(|known| known == name)?;
        numbers.split_whitespace().nth(place)?.parse().ok()
    };
    Some((count("InOctets")?, count("OutOctets")?))
}
