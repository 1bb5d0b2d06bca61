//! The results of applying an entry. They are replicated data, identical on every member.
//!
//! This module must not know the status codes of any transport: each API layer maps [`ApplyError`]
//! to its own codes.

use proto::status::EtcdError;
use proto::{etcdserverpb, spliced};
use thiserror::Error;

use crate::event::RevisionEvents;
use crate::types::{Digest, LeaseId, Revision};

/// Whether to build range results and previous values, which only the member that proposed the
/// entry needs. The state and digest do not depend on the mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseMode {
    /// Builds the complete response.
    Materialise,
    /// Omits the parts that require reads: ranges inside transactions, and previous values.
    Skip,
}

/// The error of a rejected command. It is part of the replicated result, so every member computes
/// the same error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{}", .0.message())]
pub struct ApplyError(pub EtcdError);

impl From<EtcdError> for ApplyError {
    fn from(error: EtcdError) -> Self {
        Self(error)
    }
}

/// The response to a command. Its headers contain only the revision; the gRPC service fills in the
/// other fields.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// A key was written.
    Put(spliced::PutResponse),
    /// Zero or more keys were deleted.
    DeleteRange(spliced::DeleteRangeResponse),
    /// A transaction ran one of its branches.
    Txn(spliced::TxnResponse),
    /// The history was compacted logically. The rows are removed later.
    Compaction,
    /// A lease was granted.
    LeaseGrant {
        /// The lease ID.
        id: LeaseId,
        /// The granted TTL. *Units*: seconds.
        ttl: i64,
    },
    /// A lease was revoked and its keys were deleted.
    LeaseRevoke,
    /// The remaining TTLs of leases were recorded.
    LeaseCheckpoint,
    /// The alarms that were requested or changed, sorted by member and type.
    Alarm(etcdserverpb::AlarmResponse),
    /// A member's name and client URLs are recorded.
    MemberAttributes,
    /// A downgrade was started or cleared.
    Downgrade,
    /// A limit, a quota, or the record of a repair or a move was changed.
    Controls,
    /// Revisions or leases of the source were copied.
    Mirrored,
    /// The history or the revision has changed in a way that no events describe.
    Replaced,
    /// The state machine version was raised, or was already at least as high.
    StateMachineVersion,
    /// A user, a role or the authentication setting was changed, or a token was issued.
    Auth(AuthEffect),
}

/// The effect of a command on auth tokens.
#[derive(Clone, PartialEq, Eq)]
pub enum AuthEffect {
    /// No token is affected.
    Other,
    /// All tokens of this user are invalidated.
    UserEnded(String),
    /// All tokens of these users are invalidated.
    UsersEnded(Vec<String>),
    /// Authentication was disabled, which invalidates all tokens.
    Disabled,
    /// A token was issued.
    Token {
        /// The user that the token belongs to.
        username: String,
        /// The complete token.
        token: String,
    },
}

/// Formats the effect without revealing the token.
impl std::fmt::Debug for AuthEffect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            AuthEffect::Other => f.write_str("Other"),
            AuthEffect::UserEnded(name) => write!(f, "UserEnded({name:?})"),
            AuthEffect::UsersEnded(names) => write!(f, "UsersEnded({names:?})"),
            AuthEffect::Disabled => f.write_str("Disabled"),
            AuthEffect::Token { username, .. } => write!(f, "Token of {username:?}"),
        }
    }
}

/// The result of one command of a batch.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// The response or the error. A rejected command has changed nothing.
    pub result: Result<Response, ApplyError>,
    /// The store's revision right after the command.
    pub revision: Revision,
}

/// The position of a command in its batch, and one of its effects that no event shows.
pub type OtherEffect = (usize, proto::archive::effect::Kind);

/// The result of applying one log entry.
#[derive(Clone, Debug, PartialEq)]
pub struct AppliedBatch {
    /// The outcome of each command, in order.
    pub outcomes: Vec<Outcome>,
    /// The consecutive revisions that the entry created, each with its changes.
    pub events: Vec<RevisionEvents>,
    /// The changes of leases, users, roles and the compacted revision, in order.
    pub other_effects: Vec<OtherEffect>,
    /// The state digest after the entry.
    pub digest: Digest,
    /// The store's revision after the entry.
    pub revision: Revision,
}

impl AppliedBatch {
    /// Returns whether the events describe only a part of the entry's changes.
    pub fn replaces_history(&self) -> bool {
        self.outcomes.iter().any(|outcome| matches!(outcome.result, Ok(Response::Replaced)))
    }
}
