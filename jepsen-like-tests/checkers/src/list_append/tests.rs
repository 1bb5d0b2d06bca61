//! Tests the list-append checker with one history per anomaly, and compares it with a brute-force
//! search of all serial orders on seeded histories.

use std::collections::{BTreeMap, BTreeSet};

use super::AnomalyKind::{
    self, AbortedRead, CircularInformationFlow, DuplicateElement, IncompatibleOrders,
    IntermediateRead, InternalRead, ReadSkew, RealTimeCycle, SplitAppends, UnwrittenElement,
    WriteCycle, WriteSkew,
};
use super::ListOutcome::{self, Aborted, Committed, Unknown};
use super::graph::DependencyGraph;
use super::versions::ListVersions;
use super::{ListStep, ListTransaction, check};

type ModelLists = BTreeMap<String, Vec<u64>>;

/// Parses steps such as `x+1 y=1,2 z=`: an append to x, and reads of y and z.
fn transaction(invoked_ns: u64, outcome: ListOutcome, steps: &str) -> ListTransaction {
    let parse = |step: &str| {
        let key = step[..1].to_owned();
        let list: Vec<u64> = step[2..].split_terminator(',').map(|n| n.parse().unwrap()).collect();
        match &step[1..2] {
            "+" => ListStep::Append { key, element: list[0] },
            _ => ListStep::Read { key, list },
        }
    };
    ListTransaction { client: 0, invoked_ns, outcome, steps: steps.split(' ').map(parse).collect() }
}

/// Returns a committed transaction that overlaps in time with all others that this function
/// returns.
fn concurrent(steps: &str) -> ListTransaction {
    transaction(0, Committed(100), steps)
}

fn kinds(history: &[ListTransaction]) -> Vec<AnomalyKind> {
    let kinds: Vec<_> = check(history).iter().map(|anomaly| anomaly.kind).collect();
    assert_eq!(kinds.is_empty(), has_serial_order(history), "{history:#?}");
    kinds
}

#[test]
fn each_anomaly_of_concurrent_transactions_is_named() {
    let cases: [(&[&str], AnomalyKind); 14] = [
        (&["x=7"], UnwrittenElement),
        (&["x+1", "x=1,1"], DuplicateElement),
        (&["x+1 x+2", "x=1"], IntermediateRead),
        (&["x+1 x+2", "x=2"], SplitAppends),
        (&["x+1 x+2", "x+3", "x=1,3,2"], SplitAppends),
        (&["x+1 x="], InternalRead),
        (&["x=1 x+1"], InternalRead),
        (&["x+1", "x+2", "x=1", "x=2"], IncompatibleOrders),
        (&["x+1 y+1", "x+2 y+2", "x=1,2 y=2,1"], WriteCycle),
        (&["x+1 y=1", "y+1 x=1"], CircularInformationFlow),
        (&["x+1 y+1", "x=1 y="], ReadSkew),
        (&["x= x+1", "x= x+2", "x=1,2"], ReadSkew),
        (&["x= y+1", "y= x+1"], WriteSkew),
        (&["x+1", "y+1", "x=1 y=", "x= y=1"], WriteSkew),
    ];
    for (steps, kind) in cases {
        let history: Vec<_> = steps.iter().copied().map(concurrent).collect();
        assert_eq!(kinds(&history), [kind], "{steps:?}");
    }
}

#[test]
fn an_element_of_an_aborted_transaction_must_not_be_read() {
    let aborted = || transaction(0, Aborted(1), "y=9 x+1");
    assert_eq!(kinds(&[aborted(), concurrent("x=1")]), [AbortedRead]);
    assert_eq!(kinds(&[aborted(), concurrent("x=")]), []);
}

#[test]
fn a_read_must_see_the_commits_that_ended_before_it_was_sent() {
    let append = || transaction(0, Committed(5), "x+1");
    assert_eq!(kinds(&[append(), transaction(6, Committed(7), "x=")]), [RealTimeCycle]);
    assert_eq!(kinds(&[append(), transaction(5, Committed(7), "x=")]), []);
}

#[test]
fn transaction_with_unknown_outcome_may_commit_late_or_never_but_atomically() {
    let unknown = || transaction(10, Unknown, "z= x+1 y+1");
    let read = |at_ns, steps| transaction(at_ns, Committed(at_ns + 1), steps);
    assert_eq!(kinds(&[unknown(), read(20, "x= y=")]), []);
    assert_eq!(kinds(&[unknown(), read(20, "x="), read(30, "y=1")]), []);
    assert_eq!(kinds(&[unknown(), read(20, "x=1 y=")]), [ReadSkew]);
    assert_eq!(kinds(&[unknown(), read(20, "x=1"), read(30, "x=")]), [RealTimeCycle]);
    assert_eq!(kinds(&[unknown(), read(0, "x=1")]), [RealTimeCycle]);
    // The unknown transaction's read of z is stale, which matters only if it committed.
    assert_eq!(kinds(&[read(0, "z+1"), unknown()]), []);
    assert_eq!(kinds(&[read(0, "z+1"), unknown(), read(20, "x=1")]), [RealTimeCycle]);
}

#[test]
fn counterexample_describes_a_short_cycle_in_sentences() {
    const SECOND: u64 = 1_000_000_000;
    let at = |s: u64, steps: &str| transaction(s * SECOND, Committed(s * SECOND + 1), steps);
    let mut history: Vec<_> = (1..=50).map(|n| at(n, &format!("x+{n}"))).collect();
    let all: Vec<String> = (1..=50).map(|n| n.to_string()).collect();
    history.extend([at(60, &format!("x={}", all.join(","))), at(70, "x=1,2,3,4,5,6,7")]);
    let [anomaly] = &check(&history)[..] else { panic!("expected one anomaly") };
    assert_eq!(
        anomaly.finding.text,
        "Violation of real-time order: no order of these 2 transactions is possible. T1 precedes \
         T2, because it committed before T2 was sent. T2 precedes T1, because it read \"x\" \
         without T1's 8."
    );
    let evidence = [
        "T1: 8.000 s client 0: append 8 to \"x\"; 8.000 s committed",
        "T2: 70.000 s client 0: read \"x\" = […, 2, 3, 4, 5, 6, 7]; 70.000 s committed",
    ];
    assert_eq!(anomaly.finding.evidence, evidence);
}

#[test]
fn edge_count_stays_linear_when_all_readers_precede_all_writers() {
    const HALF: u64 = 10_000;
    let reads = (0..HALF).map(|n| transaction(2 * n, Committed(2 * n + 1), "x="));
    let append = |n| transaction(2 * n, Committed(2 * n + 1), &format!("x+{n}"));
    let history: Vec<_> = reads.chain((HALF..2 * HALF).map(append)).collect();
    let versions = ListVersions::recover(&history).unwrap();
    let graph = DependencyGraph::build(&history, &versions);
    assert!(graph.edge_count() <= 4 * history.len(), "{} edges", graph.edge_count());
    assert_eq!(graph.cycles(), []);
}

#[test]
fn serial_executions_pass() {
    for seed in 0..200 {
        let history = HistoryGenerator(seed).serial(200, 8);
        assert_eq!(check(&history), [], "seed {seed}");
    }
}

#[test]
fn the_verdict_agrees_with_a_search_of_all_serial_orders() {
    let (mut passed, mut found) = (0, BTreeSet::new());
    for seed in 0..20_000 {
        let mut generator = HistoryGenerator(seed);
        let mut history = generator.serial(2 + seed % 5, 2);
        for _ in 0..=generator.below(2) {
            generator.damage(&mut history);
        }
        let kinds = kinds(&history);
        passed += u32::from(kinds.is_empty());
        found.extend(kinds);
    }
    assert!((4_000..16_000).contains(&passed), "{passed} histories passed");
    assert_eq!(found.len(), 12, "only these kinds occurred: {found:?}");
}

/// Returns whether a valid serial order exists, by trying every order with and without each
/// transaction of unknown outcome.
fn has_serial_order(history: &[ListTransaction]) -> bool {
    fn search(rest: &[&ListTransaction], lists: &ModelLists) -> bool {
        if rest.iter().all(|it| it.outcome == Unknown) {
            return true;
        }
        (0..rest.len()).any(|index| {
            let (mut rest, mut lists) = (rest.to_vec(), lists.clone());
            let next = rest.remove(index);
            let is_earlier = |it: &&ListTransaction| match it.outcome {
                Committed(at_ns) => at_ns < next.invoked_ns,
                Aborted(_) | Unknown => false,
            };
            let run = |step: &ListStep| {
                let stored = lists.entry(step.key().to_owned()).or_default();
                match step {
                    ListStep::Read { list, .. } => return list == stored,
                    ListStep::Append { element, .. } => stored.push(*element),
                }
                true
            };
            !rest.iter().any(is_earlier) && next.steps.iter().all(run) && search(&rest, &lists)
        })
    }
    let candidates: Vec<_> =
        history.iter().filter(|it| !matches!(it.outcome, Aborted(_))).collect();
    search(&candidates, &ModelLists::new())
}

/// A generator of random histories, which holds the state of a `SplitMix64` generator.
struct HistoryGenerator(u64);

impl HistoryGenerator {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap()
    }

    /// Runs transactions one after the other, and returns them shuffled, with overlapping times.
    fn serial(&mut self, count: u64, keys: u64) -> Vec<ListTransaction> {
        let (mut stored, mut history) = (ModelLists::new(), Vec::new());
        for number in 0..count {
            let (mut lists, mut steps) = (stored.clone(), Vec::new());
            for step in 0..=self.below(4) {
                let (key, element) = (format!("k{}", self.below(keys)), number * 10 + step);
                let list = lists.entry(key.clone()).or_default();
                if self.below(2) == 0 {
                    steps.push(ListStep::Read { key, list: list.clone() });
                } else {
                    list.push(element);
                    steps.push(ListStep::Append { key, element });
                }
            }
            let at_ns = 100 + number * 3;
            let (invoked_ns, returned_ns) = (at_ns - self.below(9), at_ns + self.below(9));
            let (outcome, takes_effect) = match self.below(10) {
                0 => (Aborted(returned_ns), false),
                1 => (Unknown, false),
                2 => (Unknown, true),
                _ => (Committed(returned_ns), true),
            };
            if takes_effect {
                stored = lists;
            }
            let place = self.index(history.len() + 1);
            history.insert(place, ListTransaction { client: 0, invoked_ns, outcome, steps });
        }
        history
    }

    /// Randomly changes a time, an outcome or a step. The history may still be valid afterwards.
    fn damage(&mut self, history: &mut [ListTransaction]) {
        let (one, other) = (self.index(history.len()), self.index(history.len()));
        let foreign = history[other].appends().last().map_or(999, |(_, element)| element);
        let victim = &mut history[one];
        match self.below(8) {
            0 => {
                victim.invoked_ns = 90 + self.below(40);
                victim.outcome = Committed(victim.invoked_ns + self.below(3));
            }
            1 => victim.outcome = if self.below(2) == 0 { Aborted(200) } else { Unknown },
            change => {
                for step in &mut victim.steps {
                    let ListStep::Read { list, .. } = step else { continue };
                    match change {
                        _ if self.below(3) == 0 => {}
                        2 | 3 => list.push(foreign),
                        4 => list.reverse(),
                        _ => list.truncate(self.index(list.len().max(1))),
                    }
                }
            }
        }
    }
}
