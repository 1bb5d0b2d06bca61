//! The events at which a fault can strike. The windows around them are too short for faults at
//! random times to hit.

use crate::rare::RareState;

/// An event on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// The member has granted a vote, and its response is on the way.
    Vote,
    /// The member has begun to lead a new term.
    Election,
    /// The member has purged a part of its log.
    Purge,
    /// The member receives a chunk of a snapshot.
    Snapshot,
    /// The member receives an entry that changes the membership.
    MemberChange,
    /// The member is requested to take over the leadership.
    Transfer,
}

impl Trigger {
    /// Returns the state that a fault at this event reaches.
    pub(crate) fn rare_state(self) -> RareState {
        match self {
            Self::Vote => RareState::FaultAtVote,
            Self::Election => RareState::FaultAtElection,
            Self::Purge => RareState::FaultAtPurge,
            Self::Snapshot => RareState::FaultAtSnapshot,
            Self::MemberChange => RareState::FaultAtMemberChange,
            Self::Transfer => RareState::FaultAtTransfer,
        }
    }
}
