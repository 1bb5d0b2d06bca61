//! The entries of the deny-list, and the rule by which two copies of it are merged.
//!
//! Invariants: an entry denies every credential of a name, except those that it lists, so it needs
//! neither a record nor the date of a certificate. Copies converge in any order of merging.
//!
//! Must not know: files, the store, and other servers.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum HolderKind {
    /// All client certificates of a user of Kubernetes, such as those from `kubeconfig`
    User,
    /// All certificates that `credentials` has issued for a name
    Application,
    /// The client certificates of a node, and the tokens of its pods
    #[value(alias = "node")]
    Worker,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Revocation {
    pub(crate) kind: HolderKind,
    pub(crate) name: String,
    /// The Unix time of the command, or a later time that exceeds that of the former entry.
    pub(crate) changed_at_ms: i64,
    pub(crate) is_undone: bool,
    /// The credentials that were issued afterwards: the digests of a user's certificates, or an
    /// application's users in the store.
    pub(crate) reissued: BTreeSet<String>,
}

/// The entries by their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Revocations(BTreeMap<String, Revocation>);

impl HolderKind {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Application => "application",
            Self::Worker => "worker",
        }
    }

    pub(crate) fn key_of(self, name: &str) -> String {
        format!("{}/{name}", self.as_str())
    }
}

impl Revocation {
    /// Keeps the later entry. Of two entries with the same time, a revocation outranks its undoing.
    pub(crate) fn merge(&mut self, other: Self) {
        let rank = |entry: &Self| (entry.changed_at_ms, !entry.is_undone);
        match rank(&other).cmp(&rank(self)) {
            std::cmp::Ordering::Greater => *self = other,
            std::cmp::Ordering::Equal => self.reissued.extend(other.reissued),
            std::cmp::Ordering::Less => {}
        }
    }
}

impl Revocations {
    pub(crate) fn merge(&mut self, entries: impl IntoIterator<Item = Revocation>) {
        for entry in entries {
            let key = entry.kind.key_of(&entry.name);
            self.0.entry(key).or_insert_with(|| entry.clone()).merge(entry);
        }
    }

    /// Returns all entries, including those that were undone.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Revocation> {
        self.0.values()
    }

    pub(crate) fn contains(&self, entry: &Revocation) -> bool {
        self.0.get(&entry.kind.key_of(&entry.name)) == Some(entry)
    }

    /// Returns the revocation that is in force for a name.
    pub(crate) fn find(&self, kind: HolderKind, name: &str) -> Option<&Revocation> {
        self.0.get(&kind.key_of(name)).filter(|entry| !entry.is_undone)
    }

    pub(crate) fn denies(&self, kind: HolderKind, name: &str, credential: &str) -> bool {
        self.find(kind, name).is_some_and(|entry| !entry.reissued.contains(credential))
    }

    /// Returns a revocation that outranks the present entry, whatever the clock shows.
    pub(crate) fn build_next(&self, kind: HolderKind, name: &str) -> Revocation {
        let former_ms = self.0.get(&kind.key_of(name)).map_or(0, |entry| entry.changed_at_ms);
        Revocation {
            kind,
            name: name.to_owned(),
            changed_at_ms: jiff::Timestamp::now().as_millisecond().max(former_ms.saturating_add(1)),
            is_undone: false,
            reissued: BTreeSet::new(),
        }
    }
}
