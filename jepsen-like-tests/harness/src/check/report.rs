//! What a check did and found, and how that is printed on a terminal.
//!
//! Invariant: the report names no more than what was measured; a promise that was broken is shown
//! with the operations that show it.
//!
//! Must not know: how anything was found.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use checkers::finding::{Finding, Promise, Seconds};
use checkers::history::Operation;
use checkers::list_append::ListOutcome;
use checkers::watch_record::{ResponseKind, WatchRecord};

use super::timeline::Timeline;
use super::traffic::Evidence;
use crate::rounds::client::RoundLoad;

/// Lines that show a finding on a terminal.
const SHOWN_LINES_MAX: usize = 8;

/// All of a check.
#[derive(Debug, Default)]
pub(super) struct CheckReport {
    /// What was checked: `etcd 3.4.23, 3 members on this machine`.
    pub(super) subject: String,
    /// The command that does it again.
    pub(super) again: String,
    pub(super) rounds: Vec<RoundReport>,
    /// Each leader with the time from which it led; `None` means no leader.
    pub(super) leaders: Vec<(u64, Option<String>)>,
    pub(super) timeline: Timeline,
    /// The promises that were checked at least once.
    pub(super) checked: BTreeSet<Promise>,
    /// Why the check ended early.
    pub(super) error: Option<String>,
    pub(super) counts: CheckCounts,
    /// With the number of the round, or the name of the scenario.
    pub(super) findings: Vec<(String, Finding)>,
}

/// A round or a scenario.
#[derive(Debug, Default)]
pub(super) struct RoundReport {
    pub(super) name: String,
    /// What was done to the cluster.
    pub(super) what: String,
    /// From when to when that took, in nanoseconds.
    pub(super) fault_ns: (u64, u64),
    /// The beginning and the end of the whole round, in nanoseconds.
    pub(super) span_ns: (u64, u64),
    /// The longest time without an acknowledged write.
    pub(super) gap_ns: u64,
    pub(super) findings: usize,
}

/// How much was checked.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct CheckCounts {
    pub(super) answered: usize,
    pub(super) unanswered: usize,
    pub(super) watches: usize,
    pub(super) events: usize,
    pub(super) progress: usize,
    pub(super) compactions: u64,
    pub(super) leases: usize,
    /// Transactions over several keys, by their outcome.
    pub(super) committed: usize,
    pub(super) aborted: usize,
    pub(super) unknown: usize,
}

impl CheckReport {
    /// Adds what the clients of a round did; gives the longest time without an acknowledged write.
    pub(super) fn count(&mut self, evidence: &Evidence) -> u64 {
        self.plot_responses(&evidence.operations);
        let counts = &mut self.counts;
        let answered = evidence.operations.iter().filter(|it| it.returned_ns.is_some()).count();
        counts.answered += answered;
        counts.unanswered += evidence.operations.len() - answered;
        for transaction in &evidence.transactions {
            let (count, returned_ns) = match transaction.outcome {
                ListOutcome::Committed(at_ns) => (&mut counts.committed, Some(at_ns)),
                ListOutcome::Aborted(at_ns) => (&mut counts.aborted, Some(at_ns)),
                ListOutcome::Unknown => (&mut counts.unknown, None),
            };
            *count += 1;
            if let Some(returned_ns) = returned_ns {
                self.timeline.add_response(transaction.invoked_ns, returned_ns);
            }
        }
        counts.watches += evidence.watches.len();
        counts.compactions += evidence.compactions;
        counts.leases += evidence.leases.len();
        for kind in evidence.watches.iter().flat_map(kinds) {
            match kind {
                ResponseKind::Changes(changes) => counts.events += changes.len(),
                ResponseKind::Progress => counts.progress += 1,
                ResponseKind::Created | ResponseKind::Compacted(_) => {}
            }
        }
        longest_gap(&evidence.operations)
    }

    /// Adds the operations that got a response to the timeline.
    pub(super) fn plot_responses(&mut self, operations: &[Operation]) {
        for operation in operations {
            if let Some(returned_ns) = operation.returned_ns {
                self.timeline.add_response(operation.invoked_ns, returned_ns);
            }
        }
    }

    /// Moves the errors of a load to the timeline.
    pub(super) fn plot_errors(&mut self, load: &RoundLoad) {
        load.take_errors().iter().for_each(|error| self.timeline.add_error(error));
    }

    /// Adds a round and says how it went.
    pub(super) fn add(&mut self, round: RoundReport, findings: Vec<Finding>) {
        let verdict = match findings.len() {
            0 => "right".to_owned(),
            1 => "1 finding".to_owned(),
            many => format!("{many} findings"),
        };
        let gap = match round.gap_ns / 1_000_000 {
            0 => String::new(),
            gap_ms => format!(", up to {gap_ms} ms without a write"),
        };
        println!("  {}: {}{gap}: {verdict}", round.name, round.what);
        self.findings.extend(findings.into_iter().map(|finding| (round.name.clone(), finding)));
        self.rounds.push(round);
    }

    /// The findings of each promise.
    pub(super) fn by_promise(&self) -> BTreeMap<Promise, Vec<&(String, Finding)>> {
        let mut by_promise: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for found in &self.findings {
            by_promise.entry(found.1.promise).or_default().push(found);
        }
        by_promise
    }

    /// The end of the report on a terminal.
    pub(super) fn summary(&self) -> String {
        let mut text = "\n".to_owned();
        // Scenarios do a few things, one after the other.
        if self.counts != CheckCounts::default() {
            let _ = writeln!(text, "Checked: {}.", self.counts.says());
            let _ = writeln!(text, "Transactions: {}.", self.counts.describe_transactions());
        }
        let by_promise = self.by_promise();
        if by_promise.is_empty() && self.error.is_none() {
            text += "Nothing is wrong.\n";
        }
        for (number, (promise, findings)) in by_promise.iter().enumerate() {
            let (round, first) = findings[0];
            let count = findings.len();
            let _ = write!(text, "\n{}. Broken: {}", number + 1, promise.says());
            let _ = match count {
                1 => writeln!(text, " ({round}).\n"),
                _ => writeln!(text, " ({count} times; the first: {round}).\n"),
            };
            text += &wrapped(&first.text, "   ");
            for line in first.shown_by.iter().take(SHOWN_LINES_MAX) {
                let _ = writeln!(text, "     {line}");
            }
        }
        let _ = write!(text, "\nAgain: {}\n", self.again);
        text
    }
}

impl CheckCounts {
    /// In words, without a full stop.
    pub(super) fn says(&self) -> String {
        let Self { answered, unanswered, watches, events, progress, compactions, leases, .. } =
            self;
        format!(
            "{answered} answers ({unanswered} requests without one), {events} events and \
             {progress} progress notifications on {watches} watches, {leases} leases, \
             {compactions} compactions"
        )
    }

    /// Describes the transactions over several keys, without a full stop.
    pub(super) fn describe_transactions(&self) -> String {
        let Self { committed, aborted, unknown, .. } = self;
        format!("{committed} committed, {aborted} aborted, {unknown} with unknown outcome")
    }
}

fn kinds(watch: &WatchRecord) -> impl Iterator<Item = &ResponseKind> {
    watch.responses.iter().map(|response| &response.kind)
}

/// The longest time between two acknowledged writes.
fn longest_gap(operations: &[Operation]) -> u64 {
    let writes = operations.iter().filter(|operation| operation.action.writes());
    let mut times: Vec<u64> = writes.filter_map(|operation| operation.returned_ns).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

/// A text in lines of at most a hundred characters.
fn wrapped(text: &str, indent: &str) -> String {
    let (mut wrapped, mut line) = (String::new(), indent.to_owned());
    for word in text.split(' ') {
        if line.chars().count() + word.chars().count() > 99 && line != indent {
            wrapped += &format!("{}\n", line.trim_end());
            indent.clone_into(&mut line);
        }
        line += word;
        line.push(' ');
    }
    wrapped + line.trim_end() + "\n"
}

/// Formats a time for the report.
pub(super) fn seconds(at_ns: u64) -> String {
    Seconds(at_ns).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use checkers::history::ClientAction;

    fn finding(promise: Promise) -> Finding {
        let shown_by = vec!["what was told".to_owned()];
        Finding { promise, text: "Something happened.".into(), shown_by }
    }

    #[test]
    fn findings_are_told_once_for_each_promise() {
        let mut report = CheckReport { again: "do it".into(), ..CheckReport::default() };
        let round = |name: &str| RoundReport { name: name.into(), ..RoundReport::default() };
        report.add(round("round 1"), Vec::new());
        assert!(report.summary().contains("Nothing is wrong."));
        let (lost, early) = (finding(Promise::WatchComplete), finding(Promise::ProgressCovers));
        report.add(round("round 2"), vec![lost.clone(), early, lost]);
        let summary = report.summary();
        let text = "1. Broken: A watch leaves out no change, or says that it was compacted \
                    (2 times; the first: round 2).\n\n   Something happened.\n     what was told\n";
        assert!(summary.contains(text), "{summary}");
        assert!(summary.contains("2. Broken: A progress notification"), "{summary}");
        assert!(summary.ends_with("\nAgain: do it\n"), "{summary}");
    }

    #[test]
    fn the_longest_gap_is_between_two_acknowledged_writes() {
        let write = |returned_ns| Operation {
            client: 0,
            key: "k".into(),
            invoked_ns: 0,
            returned_ns,
            revision: 2,
            action: ClientAction::Write { value: "v".into() },
        };
        let operations = [write(Some(5)), write(None), write(Some(1)), write(Some(12))];
        assert_eq!(longest_gap(&operations), 7);
    }

    #[test]
    fn long_texts_are_wrapped_between_words() {
        let text = "word ".repeat(40);
        let wrapped = wrapped(text.trim(), "  ");
        assert!(wrapped.lines().all(|line| line.starts_with("  word") && line.len() <= 100));
        assert_eq!(wrapped.split_whitespace().count(), 40);
    }
}
