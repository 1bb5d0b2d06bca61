//! The anomalies of list-append histories, and their counterexamples.
//!
//! Must not know: how an anomaly is found.

use super::ListTransaction;
use crate::finding::{Finding, Promise, Seconds};

/// A way in which a history is not strictly serializable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnomalyKind {
    /// A list has an element that no transaction appended.
    UnwrittenElement,
    /// A list has an element twice.
    DuplicateElement,
    /// A list has an element of an aborted transaction.
    AbortedRead,
    /// A list ends between two appends of another transaction.
    IntermediateRead,
    /// The appends of one transaction are not next to each other and in order.
    SplitAppends,
    /// A read disagrees with the appends of its own transaction.
    InternalRead,
    /// Two reads of the same key returned lists of which neither is a prefix of the other.
    IncompatibleOrders,
    /// A cycle of write-write dependencies.
    WriteCycle,
    /// A cycle of write-write and write-read dependencies.
    CircularInformationFlow,
    /// A cycle with one read-write dependency.
    ReadSkew,
    /// A cycle with several read-write dependencies.
    WriteSkew,
    /// A cycle in which one transaction ended before the next was sent.
    RealTimeCycle,
}

impl AnomalyKind {
    fn name(self) -> &'static str {
        match self {
            Self::UnwrittenElement => "Read of an unwritten element",
            Self::DuplicateElement => "Duplicate element",
            Self::AbortedRead => "Aborted read (G1a)",
            Self::IntermediateRead => "Intermediate read (G1b)",
            Self::SplitAppends => "Split transaction",
            Self::InternalRead => "Inconsistent read within a transaction",
            Self::IncompatibleOrders => "Incompatible orders",
            Self::WriteCycle => "Write cycle (G0)",
            Self::CircularInformationFlow => "Circular information flow (G1c)",
            Self::ReadSkew => "Read skew or lost update (G-single)",
            Self::WriteSkew => "Write skew (G2)",
            Self::RealTimeCycle => "Violation of real-time order",
        }
    }
}

/// An anomaly with its counterexample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anomaly {
    /// The kind of anomaly.
    pub kind: AnomalyKind,
    /// The explanation, and the transactions that it refers to as T1, T2 and so on.
    pub finding: Finding,
}

impl Anomaly {
    /// Describes an anomaly. Only the steps on `keys` are shown.
    pub(super) fn new(
        kind: AnomalyKind,
        explanation: &str,
        transactions: &[&ListTransaction],
        keys: &[&str],
    ) -> Self {
        let describe = |(number, transaction): (usize, &&ListTransaction)| {
            let ListTransaction { client, invoked_ns, outcome, steps } = transaction;
            let step_texts = steps.iter().filter(|step| keys.contains(&step.key()));
            let mut step_texts: Vec<String> = step_texts.map(ToString::to_string).collect();
            if step_texts.len() < steps.len() {
                step_texts.push("…".to_owned());
            }
            let (sent, step_texts) = (Seconds(*invoked_ns), step_texts.join(", "));
            format!("T{number}: {sent} client {client}: {step_texts}; {outcome}")
        };
        let finding = Finding {
            promise: Promise::StrictlySerializable,
            text: format!("{}: {explanation}", kind.name()),
            evidence: (1..).zip(transactions).map(describe).collect(),
        };
        Self { kind, finding }
    }
}
