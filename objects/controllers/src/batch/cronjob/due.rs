//! Decides whether a CronJob is due to start a Job.

use std::iter::successors;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::CronJob;
use values::cron::Schedule;

/// The number of missed start times above which the controller records a warning.
const MISSED_MAX: usize = 100;

/// The action that a CronJob's schedule currently requires.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Due {
    /// No Job is due.
    Not,
    /// A Job is due for this scheduled time.
    At { time: Timestamp, many_missed: bool },
    /// A Job was due at this scheduled time, but its starting deadline has passed.
    TooLate(Timestamp),
}

/// Finds the most recent scheduled time for which no Job has been started yet.
pub(super) fn due(cron_job: &CronJob, schedule: &Schedule, zone: &TimeZone, now: Timestamp) -> Due {
    let created = cron_job.metadata.creation_timestamp.as_ref().map_or(now, |t| t.0);
    let last_scheduled = cron_job.status.as_ref().and_then(|s| s.last_schedule_time.as_ref());
    let mut since = last_scheduled.map_or(created, |t| t.0);
    let deadline = cron_job.spec.starting_deadline_seconds;
    let deadline = deadline.map(SignedDuration::from_secs);
    if let Some(earliest) = deadline.and_then(|d| now.checked_sub(d).ok()) {
        since = since.max(earliest);
    }
    let Some(time) = schedule.last(since, now, zone) else { return Due::Not };
    if deadline.is_some_and(|deadline| now.duration_since(time) > deadline) {
        return Due::TooLate(time);
    }
    let missed = successors(schedule.next(since, zone), |time| schedule.next(*time, zone));
    let missed = missed.take_while(|missed| *missed <= now).take(MISSED_MAX + 1).count();
    Due::At { time, many_missed: missed > MISSED_MAX }
}

/// Formats a time as RFC 3339 in the given time zone.
pub(super) fn rfc3339(time: Timestamp, zone: &TimeZone) -> String {
    match zone.to_offset(time) {
        offset if offset.is_zero() => values::time::text(time),
        _ => time.to_zoned(zone.clone()).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn cron_job(last: Option<&str>, deadline: Option<i64>) -> CronJob {
        let cron_job = json!({
            "metadata": {"name": "c", "creationTimestamp": "2026-11-21T12:00:30Z"},
            "spec": {"schedule": "* * * * *", "startingDeadlineSeconds": deadline,
                "jobTemplate": {}},
            "status": {"lastScheduleTime": last},
        });
        serde_json::from_value(cron_job).expect("a CronJob")
    }

    fn at(cron_job: &CronJob, now: &str) -> Due {
        let schedule = Schedule::parse("* * * * *").expect("a schedule");
        due(cron_job, &schedule, &TimeZone::UTC, now.parse().expect("a time"))
    }

    fn due_at(time: &str, many_missed: bool) -> Due {
        Due::At { time: time.parse().expect("a time"), many_missed }
    }

    #[test]
    fn only_the_latest_missed_start_time_is_due() {
        let new = cron_job(None, None);
        assert_eq!(at(&new, "2026-11-21T12:00:59Z"), Due::Not);
        assert_eq!(at(&new, "2026-11-21T12:01:00Z"), due_at("2026-11-21T12:01:00Z", false));
        assert_eq!(at(&new, "2026-11-21T12:05:10Z"), due_at("2026-11-21T12:05:00Z", false));
        assert_eq!(at(&new, "2026-11-21T15:05:10Z"), due_at("2026-11-21T15:05:00Z", true));
        let done = cron_job(Some("2026-11-21T12:05:00Z"), None);
        assert_eq!(at(&done, "2026-11-21T12:05:10Z"), Due::Not);
    }

    #[test]
    fn start_times_older_than_the_starting_deadline_are_skipped() {
        let strict = cron_job(Some("2026-11-21T12:01:00Z"), Some(20));
        assert_eq!(at(&strict, "2026-11-21T12:05:10Z"), due_at("2026-11-21T12:05:00Z", false));
        assert_eq!(at(&strict, "2026-11-21T12:05:30Z"), Due::Not);
    }

    #[test]
    fn only_one_job_is_due_after_a_long_pause() {
        let paused = cron_job(Some("2024-01-01T00:00:00Z"), None);
        assert_eq!(at(&paused, "2026-11-21T12:05:10Z"), due_at("2026-11-21T12:05:00Z", true));
    }

    #[test]
    fn maximum_starting_deadline_behaves_like_no_deadline() {
        let unlimited = cron_job(Some("2026-11-21T12:01:00Z"), Some(i64::MAX));
        assert_eq!(at(&unlimited, "2026-11-21T12:02:10Z"), due_at("2026-11-21T12:02:00Z", false));
    }
}
