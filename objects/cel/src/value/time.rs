//! Parses and formats timestamps, and formats durations.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use values::time::{Time, TimeError};

pub(crate) const SECOND: i64 = 1_000_000_000;

/// A point in time with the offset from UTC that it was written with.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Moment {
    /// Nanoseconds since the Unix epoch.
    pub(crate) nanos: i128,
    pub(crate) offset_seconds: i32,
}

impl Moment {
    /// Returns whether this is Go's zero time: the start of the year 1.
    pub(crate) fn is_zero(&self) -> bool {
        self.nanos == -62_135_596_800 * 1_000_000_000
    }
}

/// Parses an RFC 3339 timestamp. The UTC offset is kept, because it is printed again.
pub(crate) fn parse_moment(text: &str) -> Result<Moment, TimeError> {
    let time = Time::parse(text)?;
    let nanos = i128::from(time.seconds) * i128::from(SECOND) + i128::from(time.nanos);
    // The text is valid RFC 3339, so a sign after the seconds starts the UTC offset.
    let offset_seconds =
        text.get(19..).and_then(|rest| rest.find(['+', '-']).map(|at| &rest[at..]));
    Ok(Moment { nanos, offset_seconds: offset_seconds.and_then(offset).unwrap_or(0) })
}

/// Converts a UTC offset such as `+02:00` to seconds.
fn offset(text: &str) -> Option<i32> {
    let (hours, minutes) = text.split_once(':')?;
    let sign = if hours.starts_with('-') { -1 } else { 1 };
    let hours: i32 = hours.parse().ok()?;
    let minutes: i32 = minutes.parse().ok()?;
    Some(hours * 3600 + sign * minutes * 60)
}

/// Parses a value of the schema formats `date` or `date-time`.
pub(crate) fn parse_date_or_moment(text: &str) -> Option<Moment> {
    let day = (text.len() == 10).then(|| format!("{text}T00:00:00Z"));
    parse_moment(day.as_deref().unwrap_or(text)).ok()
}

/// Returns the local date and time at a UTC offset.
pub(crate) fn civil(moment: &Moment, offset_seconds: i32) -> DateTime {
    let nanos = moment.nanos + i128::from(offset_seconds) * i128::from(SECOND);
    let since = SignedDuration::from_nanos_i128(nanos);
    let epoch = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    epoch.checked_add(since).unwrap_or(if nanos < 0 { DateTime::MIN } else { DateTime::MAX })
}

/// Formats a timestamp with its own UTC offset and as many fractional digits as it needs.
pub(super) fn moment_text(moment: &Moment) -> String {
    let local = civil(moment, moment.offset_seconds);
    if moment.offset_seconds == 0 {
        return format!("{local}Z");
    }
    let minutes = moment.offset_seconds.abs() / 60;
    let sign = if moment.offset_seconds < 0 { '-' } else { '+' };
    format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

/// Formats a duration in seconds, as CEL prints it.
pub(super) fn duration_text(nanos: i64) -> String {
    let seconds = (nanos / SECOND) as f64 + (nanos % SECOND) as f64 / 1e9;
    format!("{seconds}s")
}
