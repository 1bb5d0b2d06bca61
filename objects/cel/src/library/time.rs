//! Timestamps and durations: parsing, formatting, arithmetic and accessors.

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use values::duration;
use values::quote::quoted;

use super::convert::no_conversion;
use super::{Arguments, Functions};
use crate::types::Type;
use crate::value::time::{SECOND, civil, parse_moment};
use crate::value::{EvalResult, Failure, Moment, Value};

const TIMESTAMP_OVERFLOW: &str = "timestamp overflow";

/// The first and the last second that a timestamp may have: the years 1 to 9999.
const SECONDS: std::ops::RangeInclusive<i128> = -62_135_596_800..=253_402_300_799;

pub(super) const FUNCTIONS: Functions = &[
    ("getFullYear", |a| part(a, |time| time.year().into())),
    ("getMonth", |a| part(a, |time| i64::from(time.month()) - 1)),
    ("getDayOfYear", |a| part(a, |time| i64::from(time.day_of_year()) - 1)),
    ("getDayOfMonth", |a| part(a, |time| i64::from(time.day()) - 1)),
    ("getDate", |a| part(a, |time| time.day().into())),
    ("getDayOfWeek", |a| part(a, |time| time.weekday().to_sunday_zero_offset().into())),
    ("getHours", |a| span_or_part(a, 3600 * SECOND, |time| time.hour().into())),
    ("getMinutes", |a| span_or_part(a, 60 * SECOND, |time| time.minute().into())),
    ("getSeconds", |a| span_or_part(a, SECOND, |time| time.second().into())),
    ("getMilliseconds", milliseconds),
];

pub(super) fn to_duration<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::Duration(nanos) => Ok(Value::Duration(*nanos)),
        value @ Value::String(text) => {
            let parsed = duration::parse(text).map(Value::Duration);
            parsed.map_err(|_| no_conversion(value, &Type::Duration))
        }
        _ => Err(Failure::NoOverload),
    }
}

pub(super) fn to_timestamp<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let moment = match arguments.get(0)? {
        Value::Timestamp(moment) => return Ok(Value::Timestamp(*moment)),
        Value::Int(seconds) => at_second(*seconds),
        value @ Value::String(text) => {
            parse_moment(text).map_err(|_| no_conversion(value, &Type::Timestamp))?
        }
        _ => return Err(Failure::NoOverload),
    };
    if is_in_range(&moment) {
        Ok(Value::Timestamp(moment))
    } else {
        Err(Failure::error(TIMESTAMP_OVERFLOW))
    }
}

fn at_second(seconds: i64) -> Moment {
    Moment { nanos: i128::from(seconds) * i128::from(SECOND), offset_seconds: 0 }
}

/// Returns whether `timestamp(seconds)` would succeed.
pub(crate) fn is_timestamp_second(seconds: i64) -> bool {
    is_in_range(&at_second(seconds))
}

fn is_in_range(moment: &Moment) -> bool {
    SECONDS.contains(&moment.nanos.div_euclid(SECOND.into()))
}

/// Returns whether `timestamp(text)` would succeed.
pub(crate) fn is_timestamp(text: &str) -> bool {
    parse_moment(text).is_ok_and(|moment| is_in_range(&moment))
}

/// Adds nanoseconds to a timestamp, and fails on overflow.
pub(super) fn add_nanos<'a>(moment: &Moment, nanos: i128) -> EvalResult<'a> {
    let moved = Moment { nanos: moment.nanos + nanos, ..*moment };
    if is_in_range(&moved) {
        Ok(Value::Timestamp(moved))
    } else {
        Err(Failure::error(TIMESTAMP_OVERFLOW))
    }
}

/// Returns the local time in the zone that the second argument gives by name or offset. The default
/// is UTC.
fn local(arguments: &Arguments<'_, '_>) -> Result<DateTime, Failure> {
    let Value::Timestamp(moment) = arguments.get(0)? else { return Err(Failure::NoOverload) };
    if arguments.len() == 1 {
        return Ok(civil(moment, 0));
    }
    let name = arguments.text(1)?;
    if name.contains(':') {
        return Ok(civil(moment, zone_offset(name)?));
    }
    let zone = values::zone::find(name).map_err(|error| Failure::error(error.to_string()))?;
    Ok(civil(moment, offset_at(&zone, moment).seconds()))
}

/// Returns a zone's UTC offset at a timestamp. Outside the supported range, it uses the nearest
/// supported time.
fn offset_at(zone: &TimeZone, moment: &Moment) -> Offset {
    let at = jiff::Timestamp::from_nanosecond(moment.nanos);
    let end = if moment.nanos < 0 { jiff::Timestamp::MIN } else { jiff::Timestamp::MAX };
    zone.to_offset(at.unwrap_or(end))
}

/// Parses a zone offset such as `+02:00`, `-2:30` or `02:00` to seconds.
fn zone_offset(text: &str) -> Result<i32, Failure> {
    let (hours, minutes) = text.split_once(':').unwrap_or((text, ""));
    let number = |part: &str| {
        part.parse::<i32>().map_err(|_| {
            Failure::error(format!("strconv.Atoi: parsing {}: invalid syntax", quoted(part)))
        })
    };
    // Clamp huge offsets to avoid overflow. A time beyond the calendar becomes its last day.
    let (hours_value, minutes) = (number(hours)?.clamp(-100_000, 100_000), number(minutes)?);
    if !(0..=59).contains(&minutes) {
        let message = format!("timezone offset minutes out of range [0, 59]: {text}");
        return Err(Failure::error(message));
    }
    let sign = if hours.starts_with('-') { -1 } else { 1 };
    Ok(hours_value * 3600 + sign * minutes * 60)
}

fn part<'a>(arguments: &Arguments<'_, 'a>, of: fn(&DateTime) -> i64) -> EvalResult<'a> {
    local(arguments).map(|time| Value::Int(of(&time)))
}

fn span_or_part<'a>(
    arguments: &Arguments<'_, 'a>,
    unit_nanos: i64,
    of: fn(&DateTime) -> i64,
) -> EvalResult<'a> {
    match arguments.get(0)? {
        Value::Duration(nanos) => Ok(Value::Int(nanos / unit_nanos)),
        _ => part(arguments, of),
    }
}

fn milliseconds<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    span_or_part(arguments, 1_000_000, |time| time.millisecond().into())
}
