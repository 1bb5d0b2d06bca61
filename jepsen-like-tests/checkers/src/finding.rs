//! The violations that checkers report, described for a reader who does not know the checker.
//!
//! Must not know: how a violation was found.

use std::fmt;

/// A guarantee that a store gives its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Promise {
    /// Operations take effect in a single order that is consistent with real time.
    OneOrder,
    /// Transactions over several keys take effect in a single order that is consistent with real
    /// time.
    StrictlySerializable,
    /// No write takes effect twice.
    WriteOnce,
    /// A write that was not accepted, or was rejected, never takes effect.
    FailedWriteHasNoEffect,
    /// A transaction that only compares sees every write that was acknowledged before it began.
    ComparisonIsCurrent,
    /// The store's revision never decreases.
    RevisionRises,
    /// Each response shows the store as it was at the response's revision.
    ResponsesMatchRevision,
    /// A watch begins at its requested start revision.
    WatchBegins,
    /// A watch without a start revision begins after the revision in its first response.
    WatchBeginsAfterCreation,
    /// A watch delivers every change, or reports that its revision was compacted.
    WatchComplete,
    /// A watch delivers each change once, in order and unaltered.
    WatchInOrder,
    /// A watch delivers the changes of one revision together.
    WatchWhole,
    /// All changes that a progress notification covers are delivered before the notification.
    ProgressCovers,
    /// A lease stays alive as long as it is renewed in time.
    LeaseLives,
    /// A lease that has ended cannot be renewed.
    LeaseEnds,
    /// A lock has at most one holder.
    LockExclusive,
    /// A lock has at most one holder, even after a failed `Lock` call with the same lease.
    RepeatedLockExclusive,
    /// A jump of a member's wall clock neither ends nor prolongs a lease.
    LeaseIgnoresClock,
    /// A member with damaged files either fails or returns correct values.
    DamageDetected,
    /// Members that applied the same revisions hold the same data.
    MembersAgree,
    /// A cluster accepts writes while a majority of its members are running.
    Serves,
}

impl Promise {
    /// All guarantees, in declaration order.
    pub const ALL: [Self; 21] = [
        Self::OneOrder,
        Self::StrictlySerializable,
        Self::WriteOnce,
        Self::FailedWriteHasNoEffect,
        Self::ComparisonIsCurrent,
        Self::RevisionRises,
        Self::ResponsesMatchRevision,
        Self::WatchBegins,
        Self::WatchBeginsAfterCreation,
        Self::WatchComplete,
        Self::WatchInOrder,
        Self::WatchWhole,
        Self::ProgressCovers,
        Self::LeaseLives,
        Self::LeaseEnds,
        Self::LockExclusive,
        Self::RepeatedLockExclusive,
        Self::LeaseIgnoresClock,
        Self::DamageDetected,
        Self::MembersAgree,
        Self::Serves,
    ];

    /// Returns the guarantee as a sentence without a full stop.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::OneOrder => {
                "Reads and writes take effect in one order, each between its request and response"
            }
            Self::StrictlySerializable => {
                "Transactions over several keys are strictly serializable"
            }
            Self::WriteOnce => "No write takes effect twice",
            Self::FailedWriteHasNoEffect => {
                "A write that was not accepted or was rejected never takes effect"
            }
            Self::ComparisonIsCurrent => "A transaction that only compares is linearizable",
            Self::RevisionRises => "The revision never falls",
            Self::ResponsesMatchRevision => {
                "A response shows the store as of the response's revision"
            }
            Self::WatchBegins => "A watch begins at the revision that it was opened at",
            Self::WatchBeginsAfterCreation => {
                "A watch without a start revision begins after the revision of its creation"
            }
            Self::WatchComplete => "A watch delivers every change, or reports a compaction",
            Self::WatchInOrder => "A watch delivers each change once, in order and unaltered",
            Self::WatchWhole => "A watch delivers the changes of one revision together",
            Self::ProgressCovers => "A progress notification comes after what it covers",
            Self::LeaseLives => "A lease lives on while it is renewed in time",
            Self::LeaseEnds => "A lease that has ended cannot be renewed",
            Self::LockExclusive => "A lock has one holder at a time",
            Self::RepeatedLockExclusive => "A lock has one holder after a Lock call was repeated",
            Self::LeaseIgnoresClock => "A jump of the wall clock neither ends nor prolongs a lease",
            Self::DamageDetected => "A member with damaged files returns no wrong value",
            Self::MembersAgree => "All members hold the same data",
            Self::Serves => "A cluster accepts writes while most of its members run",
        }
    }
}

/// A violation of a guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The guarantee that was violated.
    pub promise: Promise,
    /// A description of the violation, in two or three sentences.
    pub text: String,
    /// The operations and events that demonstrate the violation, one per line, in time order.
    pub evidence: Vec<String>,
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} [{}]", self.text, self.evidence.join("; "))
    }
}

/// A time in a history, which is displayed as seconds since the history began.
#[derive(Debug, Clone, Copy)]
pub struct Seconds(
    /// Nanoseconds since the history began.
    pub u64,
);

impl fmt::Display for Seconds {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{:03} s", self.0 / 1_000_000_000, self.0 / 1_000_000 % 1_000)
    }
}
