//! The basic types of the store: revisions, IDs and log positions. They are newtypes, so that they
//! cannot be mixed up.
//!
//! They have no behaviour beyond ordering and conversion. This module must not know engines or
//! protobuf messages.

use std::fmt;

/// A main revision: the logical clock of the store, incremented by each transaction that writes.
///
/// *Units*: a count; a new store is at 1. 0 means "none" or "latest", as in etcd's API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub i64);

/// The full revision of one change: the main revision and the number of the change within it.
///
/// Order: by main revision, then by sub revision, which is the order in which changes were made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowRevision {
    /// The revision of the transaction.
    pub main: Revision,
    /// The number of the change within the transaction, from 0 to [`RowRevision::SUB_MAX`].
    pub sub: u32,
}

impl RowRevision {
    /// The largest sub revision, which allows about two billion changes in one transaction.
    pub const SUB_MAX: u32 = u32::MAX >> 1;

    /// Creates the revision of change `sub` in the transaction with revision `main`.
    pub const fn new(main: i64, sub: u32) -> Self {
        Self { main: Revision(main), sub }
    }
}

/// The ID of a lease. 0 means "no lease", as in etcd's API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

/// A member's id. 0 means "no member".
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// A position in the Raft log: the entry's index and the term that wrote it.
///
/// Order: term first, then index, which is Raft's order of logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId {
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// The entry's index, from 1.
    pub index: u64,
}

/// The rolling digest of all applied entries. Members at the same applied index have the same
/// digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Digest(pub u64);

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for RowRevision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.main, self.sub)
    }
}

/// Formats a lease ID as etcd's tools do: the two's complement in lower-case hexadecimal.
impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// Formats a member ID in lower-case hexadecimal, as etcd's tools do. `Debug` matches `Display`
/// because logs print IDs nested in other values.
impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.term, self.index)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
