//! The kinds of rows in the `Meta` space, and which of them a restore keeps.
//!
//! Invariant: an entry writes no row that is missing here. `apply::effects` asserts this, so every
//! test of a new record fails until the record has a decision.

use super::records::{
    COMPACTION_NAME, DOWNGRADE_NAME, MEMBERSHIP_NAME, REMOVED_NAME, STATE_NAME, SUMMARIES_NAME,
};
use super::summary::SUMMARY_PREFIX;
use crate::controls::{FOLLOW_NAME, LIMITS, QUOTAS, REPAIR_NAME};

/// A kind of row in the `Meta` space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaRow {
    State,
    Compaction,
    Summary,
    Summaries,
    Membership,
    Removed,
    Downgrade,
    Limit,
    Quota,
    Repair,
    Follow,
}

/// A kind of row that snapshots and archives carry as a record, because etcd has no place for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeptRecord {
    Limit,
    Quota,
}

impl MetaRow {
    /// Returns the kind of the row with this name.
    pub(crate) fn of(name: &[u8]) -> Option<Self> {
        Some(match name {
            _ if name.starts_with(SUMMARY_PREFIX) => Self::Summary,
            _ if name.starts_with(LIMITS) => Self::Limit,
            _ if name.starts_with(QUOTAS) => Self::Quota,
            STATE_NAME => Self::State,
            COMPACTION_NAME => Self::Compaction,
            SUMMARIES_NAME => Self::Summaries,
            MEMBERSHIP_NAME => Self::Membership,
            REMOVED_NAME => Self::Removed,
            DOWNGRADE_NAME => Self::Downgrade,
            REPAIR_NAME => Self::Repair,
            FOLLOW_NAME => Self::Follow,
            _ => return None,
        })
    }

    /// Decides whether a restore keeps the row as a record.
    pub(crate) fn kept_record(self) -> Option<KeptRecord> {
        match self {
            Self::Limit => Some(KeptRecord::Limit),
            Self::Quota => Some(KeptRecord::Quota),
            // etcd's own buckets hold the revisions and the status of authentication.
            Self::State | Self::Compaction => None,
            // They are derived from the history.
            Self::Summary | Self::Summaries => None,
            // They describe the former members, and a restored cluster has new members.
            Self::Membership | Self::Removed | Self::Downgrade | Self::Repair => None,
            // A restored cluster is independent: it must not copy from a source or write to it.
            Self::Follow => None,
        }
    }
}
