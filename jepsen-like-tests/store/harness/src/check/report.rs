//! The report of a check: its rounds and findings, and their terminal output.
//!
//! Invariant: the report claims only what was measured, and each violated guarantee is shown with
//! the operations that demonstrate it.
//!
//! Must not know: how anything was found.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use checkers::finding::{Finding, Promise, Seconds};
use checkers::history::Operation;
use checkers::list_append::ListOutcome;
use checkers::watch_record::{ResponseKind, WatchRecord};

use super::rare_states::RareStates;
use super::timeline::Timeline;
use super::traffic::Evidence;
use crate::rounds::load::RoundLoad;

/// The maximum number of counterexample lines printed for a finding on a terminal.
const EVIDENCE_LINES_MAX: usize = 8;

/// The complete results of a check.
#[derive(Debug, Default)]
pub(super) struct CheckReport {
    /// A description of the checked cluster, such as `etcd 3.4.23, 3 members on this machine`.
    pub(super) subject: String,
    /// The command that repeats the check.
    pub(super) repeat_command: String,
    pub(super) rounds: Vec<RoundReport>,
    /// Each leader with the time from which it led; `None` means no leader.
    pub(super) leaders: Vec<(u64, Option<String>)>,
    pub(super) timeline: Timeline,
    /// The guarantees that were checked at least once.
    pub(super) checked: BTreeSet<Promise>,
    /// The error that ended the check early, if any.
    pub(super) error: Option<String>,
    pub(super) counts: CheckCounts,
    /// The findings, each with the name of its round or scenario.
    pub(super) findings: Vec<(String, Finding)>,
    /// How often the known faults of etcd violated each guarantee. These are no findings.
    pub(super) known: BTreeMap<Promise, usize>,
}

/// The results of one round or scenario.
#[derive(Debug, Default)]
pub(super) struct RoundReport {
    pub(super) name: String,
    /// A description of the action performed on the cluster.
    pub(super) action: String,
    /// The start and the end of the fault, in nanoseconds.
    pub(super) fault_ns: (u64, u64),
    /// The beginning and the end of the whole round, in nanoseconds.
    pub(super) span_ns: (u64, u64),
    /// The longest time without an acknowledged write.
    pub(super) gap_ns: u64,
    pub(super) findings: usize,
}

/// The numbers of operations, watches, leases and transactions that were checked.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct CheckCounts {
    pub(super) completed: usize,
    pub(super) incomplete: usize,
    pub(super) watches: usize,
    pub(super) events: usize,
    pub(super) progress: usize,
    pub(super) compactions: u64,
    pub(super) leases: usize,
    /// The numbers of multi-key transactions, by outcome.
    pub(super) committed: usize,
    pub(super) aborted: usize,
    pub(super) unknown: usize,
    pub(super) rare: RareStates,
}

impl CheckReport {
    /// Adds a round's client activity to the counts and the timeline. Returns the longest time
    /// without an acknowledged write.
    pub(super) fn count(&mut self, evidence: &Evidence) -> u64 {
        let operations = &evidence.keys.operations;
        self.plot_responses(operations);
        let counts = &mut self.counts;
        counts.rare.add_evidence(evidence);
        let completed = operations.iter().filter(|it| it.returned_ns.is_some()).count();
        counts.completed += completed;
        counts.incomplete += operations.len() - completed;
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
        longest_gap(operations)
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

    /// Adds a round to the report, and prints its result.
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
        println!("  {}: {}{gap}: {verdict}", round.name, round.action);
        self.findings.extend(findings.into_iter().map(|finding| (round.name.clone(), finding)));
        self.rounds.push(round);
    }

    /// Returns the findings grouped by guarantee.
    pub(super) fn by_promise(&self) -> BTreeMap<Promise, Vec<&(String, Finding)>> {
        let mut by_promise: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for found in &self.findings {
            by_promise.entry(found.1.promise).or_default().push(found);
        }
        by_promise
    }

    /// Removes the violations of these guarantees from `findings`, and counts them as known.
    pub(super) fn take_known(&mut self, findings: &mut Vec<Finding>, promises: &[Promise]) {
        for finding in findings.extract_if(.., |finding| promises.contains(&finding.promise)) {
            *self.known.entry(finding.promise).or_default() += 1;
        }
    }

    /// Returns a line for each guarantee that a known fault of etcd has violated.
    pub(super) fn describe_known_faults(&self) -> String {
        let describe = |(promise, count): (&Promise, &usize)| {
            format!(
                "Known fault of etcd, seen {count} times. It breaks: {}.\n",
                promise.description()
            )
        };
        self.known.iter().map(describe).collect()
    }

    /// Returns the summary that is printed at the end of a check.
    pub(super) fn summary(&self) -> String {
        let mut text = "\n".to_owned();
        // Scenarios run only a few sequential steps and record no counts.
        if self.counts != CheckCounts::default() {
            let _ = writeln!(text, "Checked: {}.", self.counts.describe());
            let _ = writeln!(text, "Transactions: {}.", self.counts.describe_transactions());
            text += &wrapped(&format!("Reached: {}.", self.counts.rare), "");
        }
        text += &self.describe_known_faults();
        let by_promise = self.by_promise();
        if by_promise.is_empty() && self.error.is_none() {
            text += "Nothing is wrong.\n";
        }
        for (number, (promise, findings)) in by_promise.iter().enumerate() {
            let (round, first) = findings[0];
            let count = findings.len();
            let _ = write!(text, "\n{}. Broken: {}", number + 1, promise.description());
            let _ = match count {
                1 => writeln!(text, " ({round}).\n"),
                _ => writeln!(text, " ({count} times; the first: {round}).\n"),
            };
            text += &wrapped(&first.text, "   ");
            for line in first.evidence.iter().take(EVIDENCE_LINES_MAX) {
                let _ = writeln!(text, "     {line}");
            }
        }
        let _ = write!(text, "\nAgain: {}\n", self.repeat_command);
        text
    }
}

impl CheckCounts {
    /// Describes the counts in a phrase without a final period.
    pub(super) fn describe(&self) -> String {
        let Self { completed, incomplete, watches, events, progress, compactions, leases, .. } =
            self;
        format!(
            "{completed} responses ({incomplete} requests without one), {events} events and \
             {progress} progress notifications on {watches} watches, {leases} leases, \
             {compactions} compactions"
        )
    }

    /// Describes the multi-key transactions in a phrase without a final period.
    pub(super) fn describe_transactions(&self) -> String {
        let Self { committed, aborted, unknown, .. } = self;
        format!("{committed} committed, {aborted} aborted, {unknown} with unknown outcome")
    }
}

fn kinds(watch: &WatchRecord) -> impl Iterator<Item = &ResponseKind> {
    watch.responses.iter().map(|response| &response.kind)
}

/// Returns the longest time between two acknowledged writes.
fn longest_gap(operations: &[Operation]) -> u64 {
    let writes = operations.iter().filter(|operation| operation.action.writes());
    let mut times: Vec<u64> = writes.filter_map(|operation| operation.returned_ns).collect();
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

/// Wraps a text into lines of at most 100 characters.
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
        let evidence = vec!["the evidence".to_owned()];
        Finding { promise, text: "Something happened.".into(), evidence }
    }

    #[test]
    fn summary_reports_each_violated_guarantee_once() {
        let mut report = CheckReport { repeat_command: "do it".into(), ..CheckReport::default() };
        let round = |name: &str| RoundReport { name: name.into(), ..RoundReport::default() };
        report.add(round("round 1"), Vec::new());
        assert!(report.summary().contains("Nothing is wrong."));
        let (lost, early) = (finding(Promise::WatchComplete), finding(Promise::ProgressCovers));
        report.add(round("round 2"), vec![lost.clone(), early, lost]);
        let summary = report.summary();
        let text = "1. Broken: A watch delivers every change, or reports a compaction \
                    (2 times; the first: round 2).\n\n   Something happened.\n     the evidence\n";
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
