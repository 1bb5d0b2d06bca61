//! Compares cron schedules with recorded results of Kubernetes' parser, robfig/cron 3.0.1. Each
//! case has a zone, a time and a schedule, followed by the next time or the error. The cases are
//! random, and most are near a daylight saving transition.
//!
//! Zones whose clocks skip midnight or change by half an hour are excluded: on such days the
//! upstream parser skips runs or moves them to another day.

use engram_values::{cron::Schedule, zone};
use jiff::Timestamp;

fn next_time_or_error(zone_name: &str, after: &str, line: &str) -> String {
    let schedule = match Schedule::parse(line) {
        Ok(schedule) => schedule,
        Err(fault) => return format!("error: {fault}"),
    };
    let zone = zone::find(zone_name).expect("a zone");
    let after: Timestamp = after.parse().expect("a time");
    schedule.next(after, &zone).map_or("never".to_owned(), |next| next.to_string())
}

#[test]
fn next_scheduled_times_match_the_kubernetes_cron_parser() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/recorded_cron.txt");
    let text = std::fs::read_to_string(path).expect("the golden file");
    let mut differences = Vec::new();
    for case in text.lines() {
        let (case, wanted) = case.rsplit_once('|').expect("a result");
        let [zone, after, line] = case.splitn(3, '|').collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let actual = next_time_or_error(zone, after, line);
        if actual != wanted {
            differences.push(format!("{case}: {actual}, not {wanted}"));
        }
    }
    let first_differences = &differences[..differences.len().min(20)];
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        first_differences.join("\n")
    );
}
