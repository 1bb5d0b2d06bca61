//! The reasons why a pod does not fit on a node, and the message that summarizes them for all
//! nodes.

use std::borrow::Cow;
use std::collections::BTreeMap;

pub(crate) type ReasonText = Cow<'static, str>;

#[derive(Debug, Clone)]
pub(crate) struct Rejection {
    pub(crate) kind: RejectionKind,
    pub(crate) reasons: Vec<ReasonText>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum RejectionKind {
    /// Other pods prevent the pod from fitting, so preemption may help.
    Occupied,
    /// The pod would not fit even if the node were empty.
    Unsuitable,
    /// The plugin failed with an error, which ends the scheduling attempt.
    Error,
}

impl Rejection {
    pub(crate) fn occupied(reason: impl Into<ReasonText>) -> Self {
        Self { kind: RejectionKind::Occupied, reasons: vec![reason.into()] }
    }

    pub(crate) fn unsuitable(reason: impl Into<ReasonText>) -> Self {
        Self { kind: RejectionKind::Unsuitable, reasons: vec![reason.into()] }
    }

    pub(crate) fn error(reason: String) -> Self {
        Self { kind: RejectionKind::Error, reasons: vec![reason.into()] }
    }

    pub(crate) fn text(&self) -> String {
        self.reasons.join(", ")
    }
}

/// Returns a message of the form `0/3 nodes are available: 1 …, 2 ….` Nodes without a rejection are
/// counted under the reason `default_reason`.
pub(crate) fn summary<'a>(
    nodes: usize,
    rejections: impl ExactSizeIterator<Item = &'a Rejection>,
    default_reason: &'a str,
) -> String {
    let mut counts = BTreeMap::from([(default_reason, nodes.saturating_sub(rejections.len()))]);
    for reason in rejections.flat_map(|rejection| &rejection.reasons) {
        *counts.entry(reason).or_default() += 1;
    }
    counts.retain(|reason, count| *count > 0 && !reason.is_empty());
    let mut parts: Vec<_> = counts.iter().map(|(text, count)| format!(" {count} {text}")).collect();
    // Compat: the parts are sorted as text, so "10 …" comes before "2 …".
    parts.sort();
    let end = if parts.is_empty() { "" } else { "." };
    format!("0/{nodes} nodes are available:{}{end}", parts.join(","))
}
