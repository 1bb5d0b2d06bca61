//! Parses cron schedules (five fields, or a descriptor such as `@daily`) and computes when they
//! fire.
//!
//! Shape: minute, hour, day of month, month, day of week; `*`, `?`, lists, ranges, steps, and names
//! of months and days; descriptors such as `@hourly` and `@every 1h30m`; and, in old objects, a
//! time zone prefix: `TZ=Europe/Berlin 0 3 * * *`.
//!
//! Invariants: a schedule fires at the minutes that match its fields in its zone's local time, so
//! twice in an hour that daylight saving time repeats and never in an hour that it skips. If both
//! day fields are restricted, a day must match either; otherwise it must match both. `*` is not a
//! restriction, but a step above 1 is.
//!
//! *Source*: the parser that Kubernetes uses, robfig/cron 3.0.1.

mod calendar;
mod error;
mod field;

use std::iter::successors;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::{duration, zone};
use calendar::Calendar;
pub use error::ScheduleError;

/// A parsed cron schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// The time zone from the schedule's `TZ=` or `CRON_TZ=` prefix.
    zone: Option<TimeZone>,
    times: Times,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Times {
    /// The schedule fires at the minutes that match five cron fields.
    Calendar(Calendar),
    /// The schedule fires at a fixed interval, in whole seconds.
    Every(SignedDuration),
}

impl Schedule {
    /// Parses a cron schedule.
    ///
    /// *Errors*: the message of Kubernetes' cron parser.
    pub fn parse(line: &str) -> Result<Self, ScheduleError> {
        if line.is_empty() {
            return Err(ScheduleError::Empty);
        }
        let Some(zoned) = line.strip_prefix("TZ=").or_else(|| line.strip_prefix("CRON_TZ=")) else {
            return Ok(Schedule { zone: None, times: Times::parse(line)? });
        };
        let Some((name, rest)) = zoned.split_once(' ') else {
            return Err(ScheduleError::OnlyZone);
        };
        let found = zone::find(name)
            .map_err(|reason| ScheduleError::Zone { name: name.to_owned(), reason });
        Ok(Schedule { zone: Some(found?), times: Times::parse(rest.trim())? })
    }

    /// Returns the first scheduled time after `after`, or `None` if there is none in this year or
    /// the next five. `zone` applies if the schedule has no zone of its own.
    pub fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        match &self.times {
            Times::Calendar(calendar) => calendar.next(after, self.zone.as_ref().unwrap_or(zone)),
            Times::Every(every) => whole_seconds(after).checked_add(*every).ok(),
        }
    }

    /// Returns the last scheduled time that is after `after` and not after `until`.
    ///
    /// The search takes few steps even if `after` is years in the past.
    pub fn last(&self, after: Timestamp, until: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        if let Times::Every(every) = self.times {
            let start = whole_seconds(after);
            let periods = until.duration_since(start).as_secs() / every.as_secs();
            let passed = SignedDuration::from_secs(periods * every.as_secs());
            return start.checked_add(passed).ok().filter(|_| periods > 0);
        }
        // Search the last hour, then the last eight hours, and so on.
        let mut width = SignedDuration::from_hours(1);
        loop {
            let from = until.checked_sub(width).map_or(after, |from| from.max(after));
            let scheduled = successors(self.next(from, zone), |time| self.next(*time, zone));
            let last = scheduled.take_while(|time| *time <= until).last();
            if last.is_some() || from == after {
                return last;
            }
            width = width.saturating_mul(8);
        }
    }
}

impl Times {
    fn parse(line: &str) -> Result<Self, ScheduleError> {
        let fields = match line {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            descriptor if descriptor.starts_with('@') => return every(descriptor),
            fields => fields,
        };
        Calendar::parse(fields).map(Times::Calendar)
    }
}

fn every(descriptor: &str) -> Result<Times, ScheduleError> {
    let Some(text) = descriptor.strip_prefix("@every ") else {
        return Err(ScheduleError::Descriptor(descriptor.to_owned()));
    };
    let nanos = duration::parse(text)
        .map_err(|reason| ScheduleError::Duration { line: descriptor.to_owned(), reason })?;
    let seconds = SignedDuration::from_nanos(nanos).as_secs();
    Ok(Times::Every(SignedDuration::from_secs(seconds.max(1))))
}

fn whole_seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

#[cfg(test)]
mod tests;
