//! Reads and prints the times that name points in an archive. *Units*: Unix time in milliseconds.

mod written;

use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

use written::{TimeProblem, WrittenTime};

/// How far a time may be ahead of this machine's clock.
const CLOCK_SKEW_MS: i64 = 60_000;

/// A text that names no time, or several.
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a time: {problem}")]
pub struct InvalidTime {
    text: String,
    problem: TimeProblem,
}

/// Returns the current time.
pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Returns whether a time has not come yet, even by a clock that is slightly ahead.
pub(crate) fn is_in_future(time_ms: i64) -> bool {
    time_ms > now_ms() + CLOCK_SKEW_MS
}

/// Formats a time in UTC, so that [`parse_time`] returns it exactly.
pub fn format_time(time_ms: i64) -> String {
    format!("{:.3}", Timestamp::from_millisecond(time_ms).unwrap_or_default())
}

/// Parses `now`, a duration before now such as `10 minutes ago` or `1h30m`, or a time with its zone
/// as kubectl, `date` or systemd print it.
pub fn parse_time(text: &str) -> Result<i64, InvalidTime> {
    parse_before(text, Timestamp::now())
        .map(Timestamp::as_millisecond)
        .map_err(|problem| InvalidTime { text: text.to_owned(), problem })
}

fn parse_before(text: &str, now: Timestamp) -> Result<Timestamp, TimeProblem> {
    let text = text.trim().trim_matches(['"', '\'']);
    let text = Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase();
    if text == "now" {
        return Ok(now);
    }
    if let Some(seconds) = text.strip_prefix('@') {
        let duration =
            format!("{seconds}s").parse().ok().filter(|_| seconds.parse::<f64>().is_ok());
        let time = duration.and_then(|it| Timestamp::from_duration(it).ok());
        return time.ok_or(TimeProblem::Unreadable);
    }
    // The parser would also take a time of day, such as 14:05:00, for a duration.
    if !text.contains(':')
        && let Ok(span) = text.parse::<Span>()
    {
        let time = now.to_zoned(TimeZone::UTC).checked_sub(span.abs());
        return time.map(|it| it.timestamp()).map_err(|_| TimeProblem::Unreadable);
    }
    let iso = text.replace(" utc", "z").replace(" +", "+").replace(" -", "-");
    iso.parse().or_else(|_| WrittenTime::read(&text)?.resolve(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        let time = parse_before(text, "2026-01-31T12:10:00Z".parse().unwrap());
        time.map(|it| it.to_string()).map_err(|it| it.to_string())
    }

    #[test]
    fn times_are_read_as_kubectl_date_and_systemd_print_them() {
        for text in [
            "10 minutes ago",
            " 10  Minutes AGO",
            "600s",
            "2026-01-31T13:00:00+01:00",
            "2026-01-31 07:00:00 -0500",
            "2026-01-31 12:00 UTC",
            // kubectl
            "\"2026-01-31T12:00:00Z\"",
            "Sat, 31 Jan 2026 13:00:00 +0100",
            "2026-01-31 12:00:00 +0000 UTC",
            "2026-01-31 06:00:00.000 -0600 CST",
            "2026-01-31 16:00:00 +0400 +04",
            // date
            "Sat Jan 31 12:00:00 UTC 2026",
            "Sat Jan 31 12:00:00 PM UTC 2026",
            "Sun Feb  1 12:00:00 AM +12 2026",
            "Sat 31 Jan 2026 01:00:00 PM CET",
            "Sat 31 Jan 07:00:00 EST 2026",
            "Sat Jan 31 17:45:00 +0545 2026",
            "Saturday, 31 January 2026 12:00:00 GMT",
            "@1769860800",
            // systemd
            "Sat 2026-01-31 21:00:00 JST",
            "since Sat 2026-01-31 13:00:00 CET; 10min ago",
            "Sat 2026-01-31 09:00:00 -03",
            "2026-01-31T13:00:00+0100",
            "Jan 31 12:00:00.000000 UTC",
            "@1769860800.000000",
            // named zones
            "2026-01-31 13:00 Europe/Berlin",
            "2026-01-31T04:00:00[America/Los_Angeles]",
            "Jan 31 17:30:00 asia/kolkata",
            "2026-01-31 07:00 Etc/GMT+5",
        ] {
            assert_eq!(parse(text).as_deref(), Ok("2026-01-31T12:00:00Z"), "{text}");
        }
    }

    #[test]
    fn summer_time_fractions_and_a_missing_year_are_resolved() {
        for (text, expected) in [
            ("2025-07-01 14:00 Europe/Berlin", "2025-07-01T12:00:00Z"),
            ("Sun Oct 26 02:30:00 CEST 2025", "2025-10-26T00:30:00Z"),
            ("Sun Oct 26 02:30:00 CET 2025", "2025-10-26T01:30:00Z"),
            ("2025-10-26 02:30 +01:00 Europe/Berlin", "2025-10-26T01:30:00Z"),
            ("Dec 31 23:00:00.25 UTC", "2025-12-31T23:00:00.25Z"),
            ("Jan 31 13:00:00 UTC", "2026-01-31T13:00:00Z"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_time_is_never_guessed() {
        for (text, cause) in [
            ("2026-01-31T12:00:00", "no zone"),
            ("Jan 31 12:00:00", "no zone"),
            ("Sat Jan 31 06:00:00 CST 2026", "CST can mean -06:00, -05:00, +08:00"),
            ("Sat 2026-01-31 17:30:00 IST", "IST can mean +01:00, +02:00, +05:30"),
            // Only the Philippines use this abbreviation in July, but few writers mean that.
            ("2025-07-01 12:00 PST", "PST can mean -08:00, +08:00"),
            ("2025-10-26 02:30 Europe/Berlin", "can mean +01:00, +02:00"),
            ("2025-03-30 02:30 Europe/Berlin", "skipped"),
            ("Fri, 31 Jan 2026 12:00:00 +0000", "is a Saturday"),
            ("Sun 2026-01-31 12:00:00 UTC", "is a Saturday"),
            ("2026-01-31 12:00 +0200 CET", "contradict"),
            ("2026-01-31 12:00 Europe/Nowhere", "not a known zone"),
            ("Feb 30 12:00:00 UTC 2026", "write it like"),
            ("Jan 31 13:00:00 PM UTC 2026", "write it like"),
            ("Jan 30 31 12:00:00 UTC 2026", "write it like"),
            ("31 Jan 26 12:00 UTC", "write it like"),
            ("2026-01-31 12:00 +1é1", "write it like"),
        ] {
            let message = parse(text).expect_err(text);
            assert!(message.contains(cause), "{text}: {message}");
        }
        for text in ["", "10", "12:00:00", "2026-01-31", "99999 years ago", "@", "@1m", "é:é"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
