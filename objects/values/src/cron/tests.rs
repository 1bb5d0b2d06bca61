//! Tests when cron schedules fire, and the error messages for invalid schedules.

use super::*;

fn next_in(zone: &str, line: &str, after: &str) -> String {
    let schedule = Schedule::parse(line).expect("a schedule");
    let zone = zone::find(zone).expect("a zone");
    let next = schedule.next(after.parse().expect("a time"), &zone);
    next.map(|time| time.to_string()).unwrap_or_default()
}

fn next(line: &str, after: &str) -> String {
    next_in("UTC", line, after)
}

#[test]
fn next_time_honors_lists_ranges_steps_and_names() {
    let after = "2026-11-21T12:34:56Z";
    for (line, wanted) in [
        ("* * * * *", "2026-11-21T12:35:00Z"),
        ("*/15 * * * *", "2026-11-21T12:45:00Z"),
        ("34 12 * * *", "2026-11-22T12:34:00Z"),
        ("0 9-17/4 * * mon-fri", "2026-11-23T09:00:00Z"),
        ("5,10 0 29 feb ?", "2028-02-29T00:05:00Z"),
        ("36,, * * * *", "2026-11-21T12:36:00Z"),
        ("@monthly", "2026-12-01T00:00:00Z"),
        ("@every 90s", "2026-11-21T12:36:26Z"),
        ("@every 1ms", "2026-11-21T12:34:57Z"),
    ] {
        assert_eq!(next(line, after), wanted, "{line}");
    }
    assert_eq!(next("* * * * *", "2026-11-21T12:34:59.9Z"), "2026-11-21T12:35:00Z");
}

#[test]
fn either_day_field_may_match_if_both_are_restricted() {
    // The 21st is a Saturday.
    let after = "2026-11-21T12:00:00Z";
    for (line, wanted) in [
        ("0 0 13 * fri", "2026-11-27T00:00:00Z"),
        ("0 0 23 * fri", "2026-11-23T00:00:00Z"),
        ("0 0 */2 * sun", "2026-11-22T00:00:00Z"),
        ("0 0 */2 * thu", "2026-11-23T00:00:00Z"),
        ("0 0 */1 * thu", "2026-11-26T00:00:00Z"),
        ("0 0 24,* * thu", "2026-11-26T00:00:00Z"),
        ("0 0 24 * */3", "2026-11-22T00:00:00Z"),
    ] {
        assert_eq!(next(line, after), wanted, "{line}");
    }
}

#[test]
fn schedule_fires_twice_in_an_hour_repeated_by_daylight_saving() {
    // At 06:00 UTC, clocks in New York go back to 01:00.
    let next = |line, after| next_in("America/New_York", line, after);
    assert_eq!(next("*/15 * * * *", "2026-11-01T05:45:00Z"), "2026-11-01T06:00:00Z");
    assert_eq!(next("30 1 * * *", "2026-11-01T05:00:00Z"), "2026-11-01T05:30:00Z");
    assert_eq!(next("30 1 * * *", "2026-11-01T05:30:00Z"), "2026-11-01T06:30:00Z");
    assert_eq!(next("30 1 * * *", "2026-11-01T06:30:00Z"), "2026-11-02T06:30:00Z");
}

#[test]
fn schedule_does_not_fire_in_an_hour_skipped_by_daylight_saving() {
    // At 07:00 UTC, clocks in New York jump from 02:00 to 03:00.
    let next = |line, after| next_in("America/New_York", line, after);
    assert_eq!(next("30 2 * * *", "2026-03-08T05:00:00Z"), "2026-03-09T06:30:00Z");
    assert_eq!(next("0 * * * *", "2026-03-08T06:00:00Z"), "2026-03-08T07:00:00Z");
}

#[test]
fn impossible_schedule_has_no_next_time() {
    for line in ["0 0 31 feb *", ", * * * *"] {
        assert_eq!(next_in("Europe/Berlin", line, "2026-01-01T00:00:00Z"), "", "{line}");
    }
}

#[test]
fn time_zone_prefix_overrides_the_default_zone() {
    let after = "2026-07-01T00:00:00Z";
    for line in ["TZ=Asia/Tokyo 0 12 * * *", "CRON_TZ=Asia/Tokyo  @every 3h"] {
        assert_eq!(next_in("Europe/Berlin", line, after), "2026-07-01T03:00:00Z", "{line}");
    }
}

#[test]
fn invalid_schedules_return_the_upstream_error_messages() {
    let no_space = "invalid schedule format: runtime error: slice bounds out of range [:-1]";
    for (line, fault) in [
        ("", "empty spec string"),
        ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
        ("60 * * * *", "end of range (60) above maximum (59): 60"),
        ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("1/2/3 * * * *", "too many slashes: 1/2/3"),
        ("*/-2 * * * *", "negative number (-2) not allowed: -2"),
        ("x * * * *", "failed to parse int from x: strconv.Atoi: parsing \"x\": invalid syntax"),
        ("@often", "unrecognized descriptor: @often"),
        ("@every day", "failed to parse duration @every day: time: invalid duration \"day\""),
        ("TZ=UTC", no_space),
        ("CRON_TZ=", no_space),
        ("TZ=Mars 0 0 * * *", "provided bad location Mars: unknown time zone Mars"),
    ] {
        assert_eq!(Schedule::parse(line).unwrap_err().to_string(), fault, "{line}");
    }
}

#[test]
fn last_scheduled_time_is_found_even_if_the_range_starts_years_ago() {
    let last = |line: &str, after: &str, until: &str| {
        let schedule = Schedule::parse(line).expect("a schedule");
        let (after, until) = (after.parse().expect("a time"), until.parse().expect("a time"));
        schedule.last(after, until, &TimeZone::UTC).map(|t| t.to_string()).unwrap_or_default()
    };
    let until = "2026-11-21T12:34:56Z";
    for (line, after, wanted) in [
        ("* * * * *", "2001-01-01T00:00:00Z", "2026-11-21T12:34:00Z"),
        ("* * * * *", "2026-11-21T12:34:00Z", ""),
        ("0 0 1 jan *", "2001-01-01T00:00:00Z", "2026-01-01T00:00:00Z"),
        ("0 0 31 feb *", "2001-01-01T00:00:00Z", ""),
        ("@every 7m", "2026-11-21T00:00:30Z", "2026-11-21T12:29:30Z"),
        ("@every 7m", "2026-11-21T12:30:00Z", ""),
    ] {
        assert_eq!(last(line, after, until), wanted, "{line} after {after}");
    }
}
