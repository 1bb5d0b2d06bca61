//! Reads and prints the wall clock.

pub(crate) const CLOCK_SKEW_MAX_S: u64 = 30;

/// Returns the wall clock, in seconds of Unix time.
pub(crate) fn now_s() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// Formats seconds of Unix time as in RFC 3339.
pub(crate) fn format_time(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX).to_string()
}
