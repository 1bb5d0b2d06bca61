//! The errors of this crate, grouped by who can handle them.
//!
//! Invariant: a caller can always distinguish "certainly not accepted" from "outcome unknown"; a
//! command that may have been committed is never reported as rejected.
//!
//! Must not know: gRPC. The API layer maps [`EtcdError`] to the wire.

use proto::status::EtcdError;
use store::MemberId;

/// An error that prevents a member from starting. The process must exit, and an operator must
/// intervene.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration contradicts itself.
    #[error("{0}")]
    Config(String),
    /// A peer already knows this member as started: its data directory was lost.
    ///
    /// Compat: the message begins with etcd's.
    #[error(
        "member {0:x} has already been bootstrapped, but its data directory is empty: check \
         --data-dir; if the data is lost, replace the member with `engram ctl member replace`"
    )]
    AlreadyBootstrapped(u64),
    /// The data directory holds a log but no identity, or an identity that cannot be read.
    #[error("identity of the data directory: {0}")]
    Identity(String),
    /// The cluster to join does not know this member, or no peer responded.
    ///
    /// Compat: the message is etcd's.
    #[error("{0}")]
    Join(String),
    /// The log or the identity file cannot be read or written.
    #[error("log: {0}")]
    Log(String),
    /// The log has lost entries or its vote.
    #[error("log: {0}")]
    LogDamaged(String),
    /// The state cannot be read or written.
    #[error(transparent)]
    Storage(#[from] store::StorageError),
    /// The Raft core failed to start.
    #[error("consensus: {0}")]
    Consensus(String),
    /// A file or thread could not be created.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl StartError {
    /// Returns whether the member's data is damaged or lost, so that only new data helps.
    pub fn is_data_loss(&self) -> bool {
        matches!(
            self,
            Self::AlreadyBootstrapped(_)
                | Self::Identity(_)
                | Self::LogDamaged(_)
                | Self::Storage(store::StorageError::Damaged(_))
        )
    }
}

/// The reason why a proposal did not return a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// There is no known leader with a quorum. The command was not accepted; retry after an
    /// election.
    #[error("no leader")]
    NoLeader,
    /// Too many commands are pending. The command was not accepted; retry later.
    #[error("too many requests")]
    TooManyRequests,
    /// The command exceeds the log's size limit. It was not accepted, and a retry does not help.
    #[error("request is too large")]
    TooLarge,
    /// The leader changed while the command was in flight: outcome unknown.
    #[error("leader changed, outcome unknown")]
    LeaderChanged,
    /// The deadline passed: outcome unknown.
    #[error("timed out, outcome unknown")]
    TimedOut,
    /// The deadline passed while the leader could not be reached: outcome unknown.
    #[error("timed out after the connection to the leader was lost, outcome unknown")]
    ConnectionLost,
    /// This member is stopping or has stopped. The outcome is unknown if the command had already
    /// been submitted.
    #[error("member stopped")]
    Stopped,
}

impl ProposeError {
    /// Returns the corresponding etcd error, whose message and code are in `proto::status`.
    pub fn etcd_error(self) -> EtcdError {
        match self {
            Self::NoLeader => EtcdError::NoLeader,
            Self::TooManyRequests => EtcdError::TooManyRequests,
            Self::TooLarge => EtcdError::RequestTooLarge,
            Self::LeaderChanged => EtcdError::TimeoutDueToLeaderFail,
            Self::TimedOut => EtcdError::Timeout,
            Self::ConnectionLost => EtcdError::TimeoutDueToConnectionLost,
            Self::Stopped => EtcdError::Stopped,
        }
    }

    /// Returns whether the command may have been committed, or may still be.
    pub fn is_outcome_unknown(self) -> bool {
        matches!(self, Self::LeaderChanged | Self::TimedOut | Self::ConnectionLost | Self::Stopped)
    }
}

/// The reason why a linearizable read cannot be served. Retrying is always safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    /// There is no known leader with a quorum.
    #[error("no leader")]
    NoLeader,
    /// No quorum confirmed the leader, or the local state did not catch up, before the deadline.
    #[error("timed out")]
    TimedOut,
    /// The leader changed during the read index request.
    #[error("leader changed")]
    LeaderChanged,
    /// This member is stopping or has stopped.
    #[error("member stopped")]
    Stopped,
}

impl ReadIndexError {
    /// Returns the corresponding etcd error, whose message and code are in `proto::status`.
    pub fn etcd_error(self) -> EtcdError {
        match self {
            Self::NoLeader => EtcdError::NoLeader,
            Self::TimedOut => EtcdError::Timeout,
            Self::LeaderChanged => EtcdError::LeaderChanged,
            Self::Stopped => EtcdError::Stopped,
        }
    }
}

/// The reason why a leadership transfer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This member is not the leader.
    #[error("not leader")]
    NotLeader,
    /// The chosen member is unknown or does not vote.
    #[error("bad leader transferee")]
    BadTransferee,
    /// No reachable voter can take over the leadership.
    #[error("unhealthy cluster")]
    Unhealthy,
    /// The chosen member did not take over in time.
    #[error("leader transfer took too long")]
    TimedOut,
    /// This member is stopping or has stopped.
    #[error("member stopped")]
    Stopped,
}

impl TransferError {
    /// Returns the corresponding etcd error, whose message and code are in `proto::status`.
    pub fn etcd_error(self) -> EtcdError {
        match self {
            Self::NotLeader => EtcdError::NotLeader,
            Self::BadTransferee => EtcdError::BadLeaderTransferee,
            Self::Unhealthy => EtcdError::Unhealthy,
            Self::TimedOut => EtcdError::Timeout,
            Self::Stopped => EtcdError::Stopped,
        }
    }
}

/// The reason why a membership change was rejected or has an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The member is not part of the cluster.
    #[error("member not found")]
    NotFound,
    /// The member is part of the cluster already.
    #[error("member ID already exist")]
    IdExists,
    /// A peer URL is used by another member.
    #[error("Peer URLs already exists")]
    PeerUrlsExist,
    /// Only a learner can be promoted.
    #[error("can only promote a learner member")]
    NotLearner,
    /// The learner lags too far behind the leader.
    #[error("can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    /// The cluster already has the maximum number of learners.
    #[error("too many learner members in cluster")]
    TooManyLearners,
    /// The change would leave no voter.
    #[error("re-configuration failed due to not enough started members")]
    NotEnoughStarted,
    /// The reachable voters would not form a quorum. Retry when more voters are back.
    #[error("unhealthy cluster")]
    QuorumUnreachable,
    /// Enough voters respond, but too few have been connected for long enough. Retry in a few
    /// seconds.
    #[error("unhealthy cluster")]
    NotSettled,
    /// Another membership change is in progress. Retry later.
    #[error("unhealthy cluster")]
    Busy,
    /// There is no known leader with a quorum.
    #[error("no leader")]
    NoLeader,
    /// The deadline passed: outcome unknown.
    #[error("timed out, outcome unknown")]
    TimedOut,
    /// This member is stopping or has stopped.
    #[error("member stopped")]
    Stopped,
}

impl MembershipError {
    /// Returns the corresponding etcd error, whose message and code are in `proto::status`.
    pub fn etcd_error(&self) -> EtcdError {
        match self {
            Self::NotFound => EtcdError::MemberNotFound,
            Self::IdExists => EtcdError::MemberExists,
            Self::PeerUrlsExist => EtcdError::PeerUrlExists,
            Self::NotLearner => EtcdError::MemberNotLearner,
            Self::LearnerNotReady => EtcdError::LearnerNotReady,
            Self::NotEnoughStarted => EtcdError::MemberNotEnoughStarted,
            Self::TooManyLearners => EtcdError::TooManyLearners,
            Self::Busy | Self::QuorumUnreachable | Self::NotSettled => EtcdError::Unhealthy,
            Self::NoLeader => EtcdError::NoLeader,
            Self::TimedOut => EtcdError::Timeout,
            Self::Stopped => EtcdError::Stopped,
        }
    }
}

/// The reason why a call to a peer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The peer cannot be reached: the call was certainly not handled.
    #[error("peer is unreachable: {0}")]
    Unreachable(String),
    /// The connection broke or the deadline passed: the call may have been handled.
    #[error("no response from peer: {0}")]
    NoResponse(String),
    /// The peer belongs to another cluster, is another member, or does not know the caller.
    #[error("peer rejected the identity: {0}")]
    Identity(String),
    /// The peer is stopping or temporarily cannot handle the call. The call was not handled.
    #[error("peer rejected the request: {0}")]
    Rejected(String),
    /// The peer received a snapshot that failed its verification, and has kept its state. The fault
    /// can be either member's.
    #[error("peer rejected the snapshot: {0}")]
    Damaged(String),
}

impl PeerError {
    /// Returns whether the peer certainly did not process the call.
    pub fn is_certainly_not_handled(&self) -> bool {
        !matches!(self, Self::NoResponse(_))
    }

    /// Returns the error for a call that reached a different member than it was addressed to.
    pub fn wrong_member(expected: MemberId, found: MemberId) -> Self {
        Self::Identity(format!("call for member {:x} reached member {:x}", found.0, expected.0))
    }
}
