//! CPU time of processes, from `/proc/<pid>/stat` (proc(5): fields 14 and 15, in ticks of 10 ms).
//!
//! Must not know: what the processes do.

use std::time::Duration;

/// The number of clock ticks per second in `/proc` (USER_HZ), which is 100 on every Linux platform
/// in use.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the user and system CPU time that the processes have used so far. A process that has
/// exited counts as zero.
pub(crate) fn time_of_processes(pids: &[u32]) -> Duration {
    pids.iter().filter_map(|pid| read_cpu_time(&format!("/proc/{pid}/stat"))).sum()
}

/// Returns the user and system CPU time that this process has used so far.
pub(crate) fn time_of_self() -> Duration {
    read_cpu_time("/proc/self/stat").unwrap_or_default()
}

fn read_cpu_time(path: &str) -> Option<Duration> {
    parse(&std::fs::read_to_string(path).ok()?)
}

/// Parses the CPU time from a `stat` line. The command name may contain spaces and parentheses, so
/// fields are counted from the last `)`.
fn parse(stat: &str) -> Option<Duration> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some(Duration::from_secs_f64((user + system) / TICKS_PER_SECOND))
}

#[cfg(test)]
mod tests {
    use super::parse;
    use std::time::Duration;

    #[test]
    fn stat_line_parses_when_the_command_name_contains_parentheses() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 2 3 4 150 50 0 0 20 0 9 0 5 6 7";
        assert_eq!(parse(stat), Some(Duration::from_secs(2)));
        assert_eq!(parse("nonsense"), None);
    }
}
