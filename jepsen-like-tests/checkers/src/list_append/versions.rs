//! Recovers the order of the appends to each key from the lists that were read.
//!
//! Invariant: in a recovered [`ListVersions`], every read of a committed transaction is a prefix of
//! its key's order, and each element of that order has a committed writer.
//!
//! Must not know: the order of transactions.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::AnomalyKind::{
    AbortedRead, DuplicateElement, IncompatibleOrders, IntermediateRead, InternalRead,
    SplitAppends, UnwrittenElement,
};
use super::{ANOMALIES_MAX, Anomaly, ListOutcome, ListStep, ListTail, ListTransaction};

/// The transaction that appended an element.
#[derive(Debug, Clone, Copy)]
struct ElementWriter {
    transaction: usize,
    /// The element that the same transaction appended to the key just before.
    previous: Option<u64>,
    /// The element that the same transaction appended to the key just after.
    next: Option<u64>,
}

/// The longest list that any read of a key returned.
#[derive(Debug, Clone, Copy)]
struct LongestRead<'a> {
    transaction: usize,
    list: &'a [u64],
}

/// The committed transactions of a history, and the order of each key's elements. A transaction is
/// identified by its index in the history.
pub(super) struct ListVersions<'a> {
    history: &'a [ListTransaction],
    writers: HashMap<(&'a str, u64), ElementWriter>,
    /// The indexes of the committed transactions, in ascending order.
    committed: Vec<usize>,
    longest: BTreeMap<&'a str, LongestRead<'a>>,
}

impl<'a> ListVersions<'a> {
    /// Recovers the order of appends from a history. *Errors*: the anomalies that single reads, or
    /// pairs of reads, reveal.
    pub(super) fn recover(history: &'a [ListTransaction]) -> Result<Self, Vec<Anomaly>> {
        let writers = index_writers(history);
        let committed = find_committed(history, &writers);
        let mut longest: BTreeMap<&str, LongestRead> = BTreeMap::new();
        for &transaction in &committed {
            for (key, list) in history[transaction].reads() {
                if longest.get(key).is_none_or(|known| known.list.len() < list.len()) {
                    longest.insert(key, LongestRead { transaction, list });
                }
            }
        }
        let versions = Self { history, writers, committed, longest };
        let of_orders =
            versions.longest.iter().filter_map(|(key, read)| versions.check_order(key, *read));
        let of_reads = versions.committed.iter().filter_map(|&index| versions.check_reads(index));
        let anomalies: Vec<Anomaly> = of_orders.chain(of_reads).take(ANOMALIES_MAX).collect();
        if anomalies.is_empty() { Ok(versions) } else { Err(anomalies) }
    }

    pub(super) fn committed(&self) -> &[usize] {
        &self.committed
    }

    /// Returns the elements of a key that were read, in the order of their appends.
    pub(super) fn order(&self, key: &str) -> &'a [u64] {
        self.longest.get(key).map_or(&[], |read| read.list)
    }

    /// Returns the transaction that appended an element of [`Self::order`].
    pub(super) fn writer(&self, key: &'a str, element: u64) -> usize {
        self.writers[&(key, element)].transaction
    }

    /// Checks the elements of a key's longest read.
    fn check_order(&self, key: &'a str, read: LongestRead<'a>) -> Option<Anomaly> {
        let reader = &self.history[read.transaction];
        let mut seen = HashSet::new();
        let mut before = None;
        for &element in read.list {
            let anomaly = |kind, problem: &str, transactions: &[&ListTransaction]| {
                let text = format!("T1 read {element} in {key:?}{problem}.");
                Some(Anomaly::new(kind, &text, transactions, &[key]))
            };
            let Some(origin) = self.writers.get(&(key, element)) else {
                return anomaly(UnwrittenElement, ", but no transaction appended it", &[reader]);
            };
            let both = [reader, &self.history[origin.transaction]];
            if !seen.insert(element) {
                return anomaly(DuplicateElement, " twice, but T2 appended it once", &both);
            }
            if matches!(both[1].outcome, ListOutcome::Aborted(_)) {
                return anomaly(AbortedRead, ", but T2, which appended it, aborted", &both);
            }
            if let Some(previous) = origin.previous.filter(|previous| before != Some(*previous)) {
                let problem = format!(", but not directly after {previous}, as T2 appended it");
                return anomaly(SplitAppends, &problem, &both);
            }
            before = Some(element);
        }
        None
    }

    /// Checks the reads of a committed transaction.
    fn check_reads(&self, index: usize) -> Option<Anomaly> {
        let mut appended: HashMap<&str, Vec<u64>> = HashMap::new();
        self.history[index].steps.iter().find_map(|step| match step {
            ListStep::Append { key, element } => {
                appended.entry(key).or_default().push(*element);
                None
            }
            ListStep::Read { key, list } => {
                let own = appended.get(key.as_str()).map_or(&[][..], Vec::as_slice);
                self.check_prefix(index, key, list)
                    .or_else(|| self.check_end(index, key, list, own))
            }
        })
    }

    fn check_prefix(&self, index: usize, key: &str, list: &[u64]) -> Option<Anomaly> {
        let longest = self.longest.get(key)?;
        let at = list.iter().zip(longest.list).position(|(one, other)| one != other)?;
        let text = format!(
            "{key:?} begins with {} for T1 and with {} for T2. An append was lost or reordered.",
            ListTail(&list[..=at]),
            ListTail(&longest.list[..=at])
        );
        let both = [&self.history[index], &self.history[longest.transaction]];
        Some(Anomaly::new(IncompatibleOrders, &text, &both, &[key]))
    }

    /// Checks that a list consists of the complete appends of other transactions, followed by
    /// `own`.
    fn check_end(&self, index: usize, key: &'a str, list: &[u64], own: &[u64]) -> Option<Anomaly> {
        let reader = &self.history[index];
        let origin = |element: &u64| self.writers.get(&(key, *element));
        let is_own = |element: &u64| origin(element).is_some_and(|it| it.transaction == index);
        let Some(foreign) = list.strip_suffix(own).filter(|rest| !rest.iter().any(is_own)) else {
            let (list, own) = (ListTail(list), ListTail(own));
            let text = format!("T1 read {list} in {key:?} when its own appends were {own}.");
            return Some(Anomaly::new(InternalRead, &text, &[reader], &[key]));
        };
        let last = foreign.last()?;
        let writer = origin(last)?;
        let next = writer.next?;
        let text = format!("T1 read {last} in {key:?} without {next}, but T2 appended both.");
        let both = [reader, &self.history[writer.transaction]];
        Some(Anomaly::new(IntermediateRead, &text, &both, &[key]))
    }
}

fn index_writers(history: &[ListTransaction]) -> HashMap<(&str, u64), ElementWriter> {
    let mut writers: HashMap<(&str, u64), ElementWriter> = HashMap::new();
    for (transaction, appender) in history.iter().enumerate() {
        let mut last = HashMap::new();
        for (key, element) in appender.appends() {
            let previous = last.insert(key, element);
            if let Some(earlier) = previous.and_then(|it| writers.get_mut(&(key, it))) {
                earlier.next = Some(element);
            }
            writers.insert((key, element), ElementWriter { transaction, previous, next: None });
        }
    }
    writers
}

/// Returns the transactions that reported a commit, and those of unknown outcome whose elements a
/// committed transaction read.
fn find_committed<'a>(
    history: &'a [ListTransaction],
    writers: &HashMap<(&'a str, u64), ElementWriter>,
) -> Vec<usize> {
    let reported = |it: &ListTransaction| matches!(it.outcome, ListOutcome::Committed(_));
    let mut is_committed: Vec<bool> = history.iter().map(reported).collect();
    let mut pending: Vec<usize> = (0..history.len()).filter(|&it| is_committed[it]).collect();
    while let Some(reader) = pending.pop() {
        for (key, list) in history[reader].reads() {
            for writer in list.iter().filter_map(|element| writers.get(&(key, *element))) {
                let index = writer.transaction;
                if history[index].outcome == ListOutcome::Unknown && !is_committed[index] {
                    is_committed[index] = true;
                    pending.push(index);
                }
            }
        }
    }
    (0..history.len()).filter(|&it| is_committed[it]).collect()
}
