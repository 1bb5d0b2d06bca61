//! The dependency graph between committed transactions, and the search for cycles in it.
//!
//! The first nodes are the transactions of the history. The others are junctions: where each of m
//! transactions precedes each of n others, a junction needs m + n edges instead of m × n.
//!
//! Invariants: every serial order that explains the history respects every edge. The number of
//! edges is linear in the size of the history.
//!
//! Must not know: how the order of a key's elements was recovered.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::versions::ListVersions;
use super::{ANOMALIES_MAX, Anomaly, AnomalyKind, ListOutcome, ListTransaction};

/// The maximum number of a cycle's transactions from which the search for a shorter cycle starts.
const SEARCHES_MAX: usize = 16;

/// The reason why one transaction must precede another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Precedence<'a> {
    /// The first transaction appended `earlier` to the key, and the second appended `later`.
    WriteWrite { key: &'a str, earlier: u64, later: u64 },
    /// The second transaction read the element that the first appended.
    WriteRead { key: &'a str, element: u64 },
    /// The first transaction read the key without the element that the second appended.
    ReadWrite { key: &'a str, element: u64 },
    /// The first transaction committed before the second was sent.
    RealTime,
}

/// The target and reason of an edge. An edge into a junction has no reason; the edge that leaves
/// the junction has one.
type DependencyEdge<'a> = (usize, Option<Precedence<'a>>);

/// Each transaction of a cycle, with the reason why it precedes the next.
type DependencyCycle<'a> = Vec<(usize, Precedence<'a>)>;

pub(super) struct DependencyGraph<'a> {
    history: &'a [ListTransaction],
    edges: Vec<Vec<DependencyEdge<'a>>>,
}

impl<'a> DependencyGraph<'a> {
    pub(super) fn build(history: &'a [ListTransaction], versions: &ListVersions<'a>) -> Self {
        let mut graph = Self { history, edges: vec![Vec::new(); history.len()] };
        let mut by_key: BTreeMap<&str, (Vec<_>, Vec<_>)> = BTreeMap::new();
        for &index in versions.committed() {
            for (key, list) in history[index].reads() {
                by_key.entry(key).or_default().0.push((index, list));
            }
            for (key, element) in history[index].appends() {
                by_key.entry(key).or_default().1.push((index, element));
            }
        }
        for (key, (reads, appends)) in by_key {
            graph.add_key(versions, key, &reads, appends);
        }
        graph.add_real_time(versions.committed());
        graph
    }

    #[cfg(test)]
    pub(super) fn edge_count(&self) -> usize {
        self.edges.iter().map(Vec::len).sum()
    }

    fn add_edge(&mut self, from: usize, to: usize, reason: Precedence<'a>) {
        if from != to {
            self.edges[from].push((to, Some(reason)));
        }
    }

    fn add_junction(&mut self, sources: impl IntoIterator<Item = usize>) -> usize {
        let junction = self.edges.len();
        self.edges.push(Vec::new());
        for source in sources {
            self.edges[source].push((junction, None));
        }
        junction
    }

    fn add_key(
        &mut self,
        versions: &ListVersions<'a>,
        key: &'a str,
        reads: &[(usize, &[u64])],
        mut appends: Vec<(usize, u64)>,
    ) {
        let order = versions.order(key);
        let writer = |element| versions.writer(key, element);
        for (&earlier, &later) in order.iter().zip(order.iter().skip(1)) {
            let reason = Precedence::WriteWrite { key, earlier, later };
            self.add_edge(writer(earlier), writer(later), reason);
        }
        let mut last_readers = Vec::new();
        for &(reader, list) in reads {
            if let Some(&element) = list.last() {
                self.add_edge(writer(element), reader, Precedence::WriteRead { key, element });
            }
            match order.get(list.len()) {
                Some(&element) => {
                    self.add_edge(reader, writer(element), Precedence::ReadWrite { key, element });
                }
                None => last_readers.push(reader),
            }
        }
        // The appends that no transaction read follow all other appends and reads, in any order.
        let read: HashSet<u64> = order.iter().copied().collect();
        appends.retain(|(_, element)| !read.contains(element));
        if let Some(&earlier) = order.last() {
            for &(appender, later) in &appends {
                let reason = Precedence::WriteWrite { key, earlier, later };
                self.add_edge(writer(earlier), appender, reason);
            }
        }
        self.add_unread_appends(key, &last_readers, &appends);
    }

    /// Adds edges so that each reader precedes each appender other than itself.
    fn add_unread_appends(&mut self, key: &'a str, readers: &[usize], appends: &[(usize, u64)]) {
        let is_reader: HashSet<usize> = readers.iter().copied().collect();
        // A transaction that is both a reader and an appender would reach itself through a
        // junction, so use that transaction in place of the junction.
        let middle = match appends.iter().find(|(appender, _)| is_reader.contains(appender)) {
            Some(&(both, element)) => {
                for &reader in readers {
                    self.add_edge(reader, both, Precedence::ReadWrite { key, element });
                }
                both
            }
            None => self.add_junction(readers.iter().copied()),
        };
        for &(appender, element) in appends {
            self.add_edge(middle, appender, Precedence::ReadWrite { key, element });
        }
    }

    /// Adds a chain of junctions, one for each reported commit, in the order of time.
    fn add_real_time(&mut self, committed: &[usize]) {
        let history = self.history;
        let end = |&index: &usize| match history[index].outcome {
            ListOutcome::Committed(at_ns) => Some((at_ns, index)),
            ListOutcome::Aborted(_) | ListOutcome::Unknown => None,
        };
        let mut ends: Vec<(u64, usize)> = committed.iter().filter_map(end).collect();
        ends.sort_unstable();
        let mut chain: Vec<usize> = Vec::with_capacity(ends.len());
        for &(_, index) in &ends {
            chain.push(self.add_junction(chain.last().copied().into_iter().chain([index])));
        }
        for &index in committed {
            let ended = ends.partition_point(|(at_ns, _)| *at_ns < history[index].invoked_ns);
            if let Some(&junction) = chain[..ended].last() {
                self.add_edge(junction, index, Precedence::RealTime);
            }
        }
    }

    /// Returns one short cycle of each strongly connected component.
    pub(super) fn cycles(&self) -> Vec<Anomaly> {
        let components = self.components();
        let mut searched = HashSet::new();
        let starts = (0..self.history.len()).filter(|&start| searched.insert(components[start]));
        let shorten = |cycle: DependencyCycle<'a>| {
            let others = cycle.iter().take(SEARCHES_MAX);
            let others = others.filter_map(|(start, _)| self.shortest_cycle(*start, &components));
            others.min_by_key(Vec::len)
        };
        let cycles = starts.filter_map(|start| shorten(self.shortest_cycle(start, &components)?));
        cycles.take(ANOMALIES_MAX).map(|cycle| self.describe(&cycle)).collect()
    }

    /// Labels each node with its strongly connected component (Kosaraju's algorithm).
    fn components(&self) -> Vec<usize> {
        let count = self.edges.len();
        let mut sources = vec![Vec::new(); count];
        let mut is_visited = vec![false; count];
        let mut finished = Vec::with_capacity(count);
        for root in 0..count {
            if std::mem::replace(&mut is_visited[root], true) {
                continue;
            }
            let mut path = vec![(root, self.edges[root].iter())];
            while let Some((node, edges)) = path.last_mut() {
                let Some(&(target, _)) = edges.next() else {
                    finished.push(*node);
                    path.pop();
                    continue;
                };
                sources[target].push(*node);
                if !std::mem::replace(&mut is_visited[target], true) {
                    path.push((target, self.edges[target].iter()));
                }
            }
        }
        let mut components = vec![usize::MAX; count];
        for &root in finished.iter().rev() {
            let mut pending = vec![root];
            while let Some(node) = pending.pop() {
                if components[node] == usize::MAX {
                    components[node] = root;
                    pending.extend(&sources[node]);
                }
            }
        }
        components
    }

    /// Returns the cycle through `start` with the fewest transactions, by a breadth-first search.
    fn shortest_cycle(&self, start: usize, components: &[usize]) -> Option<DependencyCycle<'a>> {
        // For each node, the transaction from which it was first reached.
        let mut reached: HashMap<usize, DependencyEdge<'a>> = HashMap::new();
        let mut queue = VecDeque::from([(start, start)]);
        while !reached.contains_key(&start) {
            let (node, transaction) = queue.pop_front()?;
            for &(target, reason) in &self.edges[node] {
                if components[target] != components[start] || reached.contains_key(&target) {
                    continue;
                }
                reached.insert(target, (transaction, reason));
                // A junction does not count towards the cycle's length.
                match reason {
                    Some(_) => queue.push_back((target, target)),
                    None => queue.push_front((target, transaction)),
                }
            }
        }
        let mut cycle = Vec::new();
        let mut node = start;
        while cycle.is_empty() || node != start {
            let (previous, reason) = reached[&node];
            cycle.push((previous, reason?));
            node = previous;
        }
        cycle.reverse();
        Some(cycle)
    }

    fn describe(&self, cycle: &[(usize, Precedence<'a>)]) -> Anomaly {
        let mut text = format!("no order of these {} transactions is possible.", cycle.len());
        let mut keys = Vec::new();
        for (first, (_, reason)) in (1..).zip(cycle) {
            let second = first % cycle.len() + 1;
            let (key, explanation) = match *reason {
                Precedence::WriteWrite { key, earlier, later } => {
                    (Some(key), format!("{earlier} was appended to {key:?} before {later}"))
                }
                Precedence::WriteRead { key, element } => {
                    (Some(key), format!("T{second} read its {element} in {key:?}"))
                }
                Precedence::ReadWrite { key, element } => {
                    (Some(key), format!("it read {key:?} without T{second}'s {element}"))
                }
                Precedence::RealTime => (None, format!("it committed before T{second} was sent")),
            };
            keys.extend(key);
            text += &format!(" T{first} precedes T{second}, because {explanation}.");
        }
        let transactions: Vec<_> = cycle.iter().map(|(index, _)| &self.history[*index]).collect();
        Anomaly::new(classify(cycle), &text, &transactions, &keys)
    }
}

fn classify(cycle: &[(usize, Precedence<'_>)]) -> AnomalyKind {
    let reasons = || cycle.iter().map(|(_, reason)| reason);
    let has_read = reasons().any(|it| matches!(it, Precedence::WriteRead { .. }));
    match reasons().filter(|it| matches!(it, Precedence::ReadWrite { .. })).count() {
        _ if reasons().any(|it| *it == Precedence::RealTime) => AnomalyKind::RealTimeCycle,
        0 if has_read => AnomalyKind::CircularInformationFlow,
        0 => AnomalyKind::WriteCycle,
        1 => AnomalyKind::ReadSkew,
        _ => AnomalyKind::WriteSkew,
    }
}
