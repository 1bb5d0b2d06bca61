//! Parses and formats timestamps, and formats durations.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use values::time::{Time, TimeError};

pub(crate) const SECOND: i64 = 1_000_000_000;

/// A point in time with the offset from UTC that it was written with.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Moment {
    /// Since the unix epoch.
    pub(crate) nanos: i128,
    pub(crate) offset_seconds: i32,
}

impl Moment {
    /// Whether it is Go's zero time: the start of the year 1.
    pub(crate) fn is_zero(&self) -> bool {
        self.nanos == -62_135_596_800 * 1_000_000_000
    }
}

/// A time of RFC 3339; the offset is kept, as it is printed again.
pub(crate) fn parse_moment(text: &str) -> Result<Moment, TimeError> {
    let time = Time::parse(text)?;
    let nanos = i128::from(time.seconds) * i128::from(SECOND) + i128::from(time.nanos);
    // The text has the form, so a sign behind the seconds is that of the offset.
    let offset_seconds =
        text.get(19..).and_then(|rest| rest.find(['+', '-']).map(|at| &rest[at..]));
    Ok(Moment { nanos, offset_seconds: offset_seconds.and_then(offset).unwrap_or(0) })
}

/// The seconds of `+02:00`.
fn offset(text: &str) -> Option<i32> {
    let (hours, minutes) = text.split_once(':')?;
    let sign = if hours.starts_with('-') { -1 } else { 1 };
    let hours: i32 = hours.parse().ok()?;
    let minutes: i32 = minutes.parse().ok()?;
    Some(hours * 3600 + sign * minutes * 60)
}

/// A time or a day, as schemas have them.
pub(crate) fn parse_date_or_moment(text: &str) -> Option<Moment> {
    let day = (text.len() == 10).then(|| format!("{text}T00:00:00Z"));
    parse_moment(day.as_deref().unwrap_or(text)).ok()
}

/// What clocks show at an offset.
pub(crate) fn civil(moment: &Moment, offset_seconds: i32) -> DateTime {
    let nanos = moment.nanos + i128::from(offset_seconds) * i128::from(SECOND);
    let since = SignedDuration::from_nanos_i128(nanos);
    let epoch = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    epoch.checked_add(since).unwrap_or(if nanos < 0 { DateTime::MIN } else { DateTime::MAX })
}

/// A time with its own offset, and with as many digits behind the seconds as it has.
pub(super) fn moment_text(moment: &Moment) -> String {
    let local = civil(moment, moment.offset_seconds);
    if moment.offset_seconds == 0 {
        return format!("{local}Z");
    }
    let minutes = moment.offset_seconds.abs() / 60;
    let sign = if moment.offset_seconds < 0 { '-' } else { '+' };
    format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

/// A span in seconds, as the language prints it.
pub(super) fn duration_text(nanos: i64) -> String {
    let seconds = (nanos / SECOND) as f64 + (nanos % SECOND) as f64 / 1e9;
    format!("{seconds}s")
}
