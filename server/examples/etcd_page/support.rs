//! The support levels that the page uses, and their table cells.

use std::collections::BTreeMap;

/// How something of etcd's is here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SupportLevel {
    /// As in etcd.
    Same,
    /// As in etcd and more, or without a fault of etcd's.
    Better,
    /// It works, with the exceptions in the note.
    Partly,
    /// Accepted without effect.
    Ignored,
    /// Refused with a reason.
    Refused,
    /// Not there.
    Missing,
}

impl SupportLevel {
    pub(crate) const ALL: [SupportLevel; 6] = [
        SupportLevel::Same,
        SupportLevel::Better,
        SupportLevel::Partly,
        SupportLevel::Ignored,
        SupportLevel::Refused,
        SupportLevel::Missing,
    ];

    /// Its word on the page.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            SupportLevel::Same => "same",
            SupportLevel::Better => "better",
            SupportLevel::Partly => "partly",
            SupportLevel::Ignored => "ignored",
            SupportLevel::Refused => "refused",
            SupportLevel::Missing => "missing",
        }
    }
}

/// How far something is, and what shows it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SupportClaim {
    pub(crate) state: SupportLevel,
    /// What differs; empty when nothing does.
    pub(crate) note: &'static str,
    /// Suites and tests, the strongest first.
    pub(crate) proofs: &'static [&'static str],
}

/// As in etcd.
pub(crate) const fn same(proofs: &'static [&'static str]) -> SupportClaim {
    SupportClaim { state: SupportLevel::Same, note: "", proofs }
}

/// As in etcd, with a word of explanation.
pub(crate) const fn noted(note: &'static str, proofs: &'static [&'static str]) -> SupportClaim {
    SupportClaim { state: SupportLevel::Same, note, proofs }
}

/// Better than in etcd, in what the note says.
pub(crate) const fn better(note: &'static str, proofs: &'static [&'static str]) -> SupportClaim {
    SupportClaim { state: SupportLevel::Better, note, proofs }
}

/// Works, with the exceptions in the note.
pub(crate) const fn partly(note: &'static str, proofs: &'static [&'static str]) -> SupportClaim {
    SupportClaim { state: SupportLevel::Partly, note, proofs }
}

/// Not there, for the reason given.
pub(crate) const fn missing(note: &'static str, proofs: &'static [&'static str]) -> SupportClaim {
    SupportClaim { state: SupportLevel::Missing, note, proofs }
}

impl SupportClaim {
    /// The last three cells of a row.
    pub(crate) fn cells(&self) -> String {
        format!("{} | {} | {} |", self.state.word(), self.note, proofs(self.proofs))
    }
}

/// The cell of what shows something.
fn proofs(all: &[&str]) -> String {
    all.iter().map(|proof| format!("`{proof}`")).collect::<Vec<_>>().join(", ")
}

/// How many of a kind are in each state.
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
