//! Compares cron schedules with recorded results of Kubernetes' parser, robfig/cron 3.0.1. Each
//! case has a zone, a time and a schedule, followed by the next time or the error. The cases are
//! random, and most are near a daylight saving transition.
//!
//! Zones whose clocks skip midnight or change by half an hour are excluded: on such days the
//! upstream parser skips runs or moves them to another day.

use engram_values::{cron::Schedule, zone};
use jiff::Timestamp;

fn answer(zone_name: &str, after: &str, line: &str) -> String {
    let schedule = match Schedule::parse(line) {
        Ok(schedule) => schedule,
        Err(fault) => return format!("error: {fault}"),
    };
    let zone = zone::find(zone_name).expect("a zone");
    let after: Timestamp = after.parse().expect("a time");
    schedule.next(after, &zone).map_or("never".to_owned(), |next| next.to_string())
}

#[test]
fn cron_lines_are_met_when_kubernetes_meets_them() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cron_answers.txt");
    let text = std::fs::read_to_string(path).expect("the golden file");
    let mut differences = Vec::new();
    for question in text.lines() {
        let (question, wanted) = question.rsplit_once('|').expect("a result");
        let [zone, after, line] = question.splitn(3, '|').collect::<Vec<_>>()[..] else {
            panic!("{question}")
        };
        let ours = answer(zone, after, line);
        if ours != wanted {
            differences.push(format!("{question}: {ours}, not {wanted}"));
        }
    }
    let shown = &differences[..differences.len().min(20)];
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), shown.join("\n"));
}
