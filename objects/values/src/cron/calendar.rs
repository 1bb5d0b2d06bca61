//! Finds the minutes that match the five fields of a cron schedule.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;

use super::ScheduleError;
use super::field::{FieldRange, FieldSet};

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];
const FIELDS: [FieldRange; 5] = [
    FieldRange { min: 0, max: 59, names: &[] },
    FieldRange { min: 0, max: 23, names: &[] },
    FieldRange { min: 1, max: 31, names: &[] },
    FieldRange { min: 1, max: 12, names: &MONTHS },
    FieldRange { min: 0, max: 6, names: &WEEKDAYS },
];
/// Compat: the number of years after the current year that are searched for a match.
const YEARS_MAX: i16 = 5;

/// The allowed values of each of the five cron fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Calendar {
    minutes: FieldSet,
    hours: FieldSet,
    days: FieldSet,
    months: FieldSet,
    weekdays: FieldSet,
}

impl Calendar {
    /// Parses five cron fields. *Errors*: a wrong number of fields, or the error of the first
    /// invalid field.
    pub(super) fn parse(line: &str) -> Result<Self, ScheduleError> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(ScheduleError::FieldCount(fields.into_iter().map(str::to_owned).collect()));
        };
        Ok(Calendar {
            minutes: FIELDS[0].parse(minutes)?,
            hours: FIELDS[1].parse(hours)?,
            days: FIELDS[2].parse(days)?,
            months: FIELDS[3].parse(months)?,
            weekdays: FIELDS[4].parse(weekdays)?,
        })
    }

    /// Returns the first matching minute after `after`, in the zone's local time.
    pub(super) fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let mut from = Timestamp::from_second(after.as_second() + 1).ok()?;
        let year_max = zone.to_offset(from).to_datetime(from).year() + YEARS_MAX;
        // The UTC offset is constant between two zone transitions. Each such span is searched
        // separately, so a repeated hour matches twice and a skipped hour never.
        loop {
            let offset = zone.to_offset(from);
            let change = zone.following(from).next().map(|change| change.timestamp());
            let matched = self.next_local(offset.to_datetime(from), year_max);
            let matched = matched.and_then(|local| offset.to_timestamp(local).ok());
            match (matched, change) {
                (Some(matched), None) => return Some(matched),
                (Some(matched), Some(change)) if matched < change => return Some(matched),
                (_, Some(change)) if offset.to_datetime(change).year() <= year_max => from = change,
                _ => return None,
            }
        }
    }

    /// Returns the first matching minute that starts at or after `first_at_or_after`.
    fn next_local(&self, from: DateTime, year_max: i16) -> Option<DateTime> {
        let has_begun = from.second() > 0;
        let (mut date, mut hour) = (from.date(), from.hour());
        let mut minute = from.minute() + i8::from(has_begun);
        while date.year() <= year_max {
            if self.has_day(date)
                && let Some((hour, minute)) = self.next_in_day(hour, minute)
            {
                return Some(date.at(hour, minute, 0, 0));
            }
            (date, hour, minute) = (date.tomorrow().ok()?, 0, 0);
        }
        None
    }

    /// Returns the first matching hour and minute at or after the given ones. `minute` may be 60.
    fn next_in_day(&self, hour: i8, minute: i8) -> Option<(i8, i8)> {
        let in_this_hour = self.minutes.first_at_or_after(minute).filter(|_| self.hours.has(hour));
        if let Some(minute) = in_this_hour {
            return Some((hour, minute));
        }
        Some((self.hours.first_at_or_after(hour + 1)?, self.minutes.first_at_or_after(0)?))
    }

    fn has_day(&self, date: Date) -> bool {
        let of_month = self.days.has(date.day());
        let of_week = self.weekdays.has(date.weekday().to_sunday_zero_offset());
        let day = if self.days.is_open || self.weekdays.is_open {
            of_month && of_week
        } else {
            of_month || of_week
        };
        day && self.months.has(date.month())
    }
}
