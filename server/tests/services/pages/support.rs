//! The support levels that the page uses, and their table cells.

use std::collections::BTreeMap;

/// The level at which Engram supports an etcd feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SupportLevel {
    /// The feature behaves as in etcd.
    Same,
    /// The feature does more than in etcd, or lacks an etcd bug.
    Better,
    /// The feature works, with the exceptions listed in the note.
    Partly,
    /// The feature is accepted but has no effect.
    Ignored,
    /// The feature is rejected with an explanation.
    Rejected,
    /// The feature is not implemented.
    Missing,
}

impl SupportLevel {
    pub(crate) const ALL: [SupportLevel; 6] = [
        SupportLevel::Same,
        SupportLevel::Better,
        SupportLevel::Partly,
        SupportLevel::Ignored,
        SupportLevel::Rejected,
        SupportLevel::Missing,
    ];

    /// Returns the label of this support level on the page.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            SupportLevel::Same => "same",
            SupportLevel::Better => "better",
            SupportLevel::Partly => "partly",
            SupportLevel::Ignored => "ignored",
            SupportLevel::Rejected => "refused",
            SupportLevel::Missing => "missing",
        }
    }
}

/// The support level of a feature, with its note.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SupportClaim {
    pub(crate) state: SupportLevel,
    /// A description of the differences from etcd, or empty if there are none.
    pub(crate) note: &'static str,
}

/// The claim that the feature behaves as in etcd.
pub(crate) const SAME: SupportClaim = noted("");

/// Returns a claim that the feature behaves as in etcd, with an explanatory note.
pub(crate) const fn noted(note: &'static str) -> SupportClaim {
    SupportClaim { state: SupportLevel::Same, note }
}

/// Returns a claim that the feature improves on etcd as the note describes.
pub(crate) const fn better(note: &'static str) -> SupportClaim {
    SupportClaim { state: SupportLevel::Better, note }
}

/// Returns a claim that the feature works, with the exceptions in the note.
pub(crate) const fn partly(note: &'static str) -> SupportClaim {
    SupportClaim { state: SupportLevel::Partly, note }
}

/// Returns a claim that the feature is not implemented, for the reason in the note.
pub(crate) const fn missing(note: &'static str) -> SupportClaim {
    SupportClaim { state: SupportLevel::Missing, note }
}

impl SupportClaim {
    /// Formats the last two cells of a table row: the support level and the note.
    pub(crate) fn cells(&self) -> String {
        format!("{} | {} |", self.state.label(), self.note)
    }
}

/// The number of features of one kind at each support level.
#[derive(Debug, Default)]
pub(crate) struct Counts(BTreeMap<SupportLevel, usize>);

impl Counts {
    pub(crate) fn add(&mut self, state: SupportLevel) {
        *self.0.entry(state).or_default() += 1;
    }

    pub(crate) fn row(&self, name: &str) -> String {
        let counts = SupportLevel::ALL.iter().map(|state| match self.0.get(state) {
            Some(count) => format!(" {count} |"),
            None => " – |".to_owned(),
        });
        format!("| {name} |{}\n", counts.collect::<String>())
    }
}
