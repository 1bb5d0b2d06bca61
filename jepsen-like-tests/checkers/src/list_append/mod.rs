//! Strict serializability of transactions that read lists and append unique elements to them.
//!
//! A list shows the order of all appends to its key. `versions` recovers that order, and rejects
//! reads that no order explains. `graph` derives which transaction must precede which, and looks
//! for a cycle. `anomaly` describes the results. Time and memory are O(n log n) in the size of the
//! history, and the revisions of the store are not used.
//!
//! Invariants: a history has no anomaly exactly if some serial order explains it and agrees with
//! real time. A transaction with an unknown outcome counts as committed only if one of its elements
//! was read; it may have committed at any time after it was sent.
//!
//! Must not know: how a store runs a transaction.
//!
//! # Source
//! Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations"
//! (VLDB 2020). The names G0 to G2 are from Adya's thesis, "Weak Consistency" (1999).

mod anomaly;
mod graph;
#[cfg(test)]
mod tests;
mod versions;

use std::fmt;

pub use anomaly::{Anomaly, AnomalyKind};

use crate::finding::Seconds;

/// The maximum number of anomalies reported for one history.
const ANOMALIES_MAX: usize = 20;
/// The maximum number of elements of a list that are displayed.
const PRINTED_ELEMENTS_MAX: usize = 6;

/// One transaction of one client. All lists start out empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListTransaction {
    /// The client that sent the transaction.
    pub client: usize,
    /// The time at which the transaction was sent.
    pub invoked_ns: u64,
    /// The outcome of the transaction.
    pub outcome: ListOutcome,
    /// The transaction's reads and appends, in order. The read results are valid only if the
    /// transaction committed.
    pub steps: Vec<ListStep>,
}

/// The outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListOutcome {
    /// The response arrived at this time, and reported a commit.
    Committed(u64),
    /// The response arrived at this time, and reported that nothing was written.
    Aborted(u64),
    /// The client got an error or no response.
    Unknown,
}

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListStep {
    /// A read of a whole list.
    Read {
        /// The key of the list.
        key: String,
        /// The elements, including the transaction's own earlier appends.
        list: Vec<u64>,
    },
    /// An append to a list.
    Append {
        /// The key of the list.
        key: String,
        /// An element that no other step appends to this key.
        element: u64,
    },
}

/// Returns the anomalies of a history. An empty result means that the history is strictly
/// serializable.
#[must_use]
pub fn check(history: &[ListTransaction]) -> Vec<Anomaly> {
    match versions::ListVersions::recover(history) {
        Ok(versions) => graph::DependencyGraph::build(history, &versions).cycles(),
        Err(anomalies) => anomalies,
    }
}

impl ListTransaction {
    fn reads(&self) -> impl Iterator<Item = (&str, &[u64])> {
        self.steps.iter().filter_map(|step| match step {
            ListStep::Read { key, list } => Some((key.as_str(), list.as_slice())),
            ListStep::Append { .. } => None,
        })
    }

    fn appends(&self) -> impl Iterator<Item = (&str, u64)> {
        self.steps.iter().filter_map(|step| match step {
            ListStep::Append { key, element } => Some((key.as_str(), *element)),
            ListStep::Read { .. } => None,
        })
    }
}

impl ListStep {
    /// Returns the key of the list.
    #[must_use]
    pub fn key(&self) -> &str {
        let (Self::Read { key, .. } | Self::Append { key, .. }) = self;
        key
    }
}

impl fmt::Display for ListStep {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read { key, list } => write!(out, "read {key:?} = {}", ListTail(list)),
            Self::Append { key, element } => write!(out, "append {element} to {key:?}"),
        }
    }
}

impl fmt::Display for ListOutcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Committed(at_ns) => write!(out, "{} committed", Seconds(*at_ns)),
            Self::Aborted(at_ns) => write!(out, "{} aborted", Seconds(*at_ns)),
            Self::Unknown => out.write_str("outcome unknown"),
        }
    }
}

/// A wrapper that displays only the last elements of a list.
struct ListTail<'a>(&'a [u64]);

impl fmt::Display for ListTail<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hidden = self.0.len().saturating_sub(PRINTED_ELEMENTS_MAX);
        let elements: Vec<String> = self.0[hidden..].iter().map(u64::to_string).collect();
        write!(out, "[{}{}]", if hidden > 0 { "…, " } else { "" }, elements.join(", "))
    }
}
