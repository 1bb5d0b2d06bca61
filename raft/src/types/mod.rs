//! The types openraft is instantiated with, and their translation to the messages that cross nodes.
//!
//! Invariants: one leader per term (`leader_id_std`), as etcd's clients read `raft_term`; a batch
//! is encoded once, where it is proposed, and the same bytes are stored and sent; what
//! crosses nodes or outlives a release is a message of `raft_proto::log`, never serde.
//! Must not know: files, sockets, the store.

mod batch;
mod cause;
pub(crate) mod membership;

use openraft::OptionalSend;
use openraft::entry::RaftEntry as _;
use openraft::impls::leader_id_std;
use openraft::vote::{RaftLeaderId as _, RaftVote as _};
use openraft_rt::deterministic_rng::DeterministicRng;
use prost::Message as _;
use raft_proto::log;

pub use crate::runtime::core_runtime::CoreRuntime;
pub use batch::EncodedBatch;
pub use cause::CoreErrorCause;
use membership::{decode_membership, encode_membership};

/// openraft's runtime: tokio, with randomness that flows from the member's seed.
///
/// Tasks that openraft spawns must be created in a scope of it: see `DeterministicRng::scope`.
pub type Runtime = DeterministicRng<CoreRuntime>;

/// The openraft type configuration for Engram.
#[derive(Debug, Clone, Copy, Default, Eq, PartialEq, Ord, PartialOrd)]
pub struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = EncodedBatch;
    type R = ();
    type NodeId = u64;
    type Node = PeerNode;
    type Term = u64;
    type LeaderId = leader_id_std::LeaderId<u64, u64>;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, PeerNode>;
    type Payload = Payload;
    type Entry = Entry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = Callback<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = CoreErrorCause;
}

/// Identifies an established leader: its term.
pub type CommittedLeaderId =
    <leader_id_std::LeaderId<u64, u64> as openraft::vote::RaftLeaderId>::Committed;
/// openraft's log ID: the term and index of an entry.
pub type RaftLogId = openraft::LogId<CommittedLeaderId>;
/// A Raft vote, which is committed once the candidate has won the election.
pub type Vote = openraft::Vote<leader_id_std::LeaderId<u64, u64>>;
/// An entry of the log.
pub type Entry = openraft::Entry<CommittedLeaderId, Payload>;
/// The payload of an entry.
pub type Payload = openraft::EntryPayload<EncodedBatch, Membership>;
/// The members of the cluster.
pub type Membership = openraft::Membership<u64, PeerNode>;
/// The members of the cluster, and the entry that set them.
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership>;
/// The metrics that the openraft core publishes.
pub type CoreMetrics = openraft::RaftMetrics<TypeConfig>;
/// The metadata of a snapshot: its last log ID and its membership.
pub type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership>;

/// The data that a membership stores for each member, apart from whether the member votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PeerNode {
    /// Peer URLs, in the order of the configuration.
    pub peer_urls: Vec<String>,
    /// Whether the member was added as a voter to a running cluster. It starts voting once it has
    /// caught up. The flag then stays set, because openraft cannot change it together with the
    /// voter set.
    pub added_as_voter: bool,
    /// The mark of the member's data directory, once the leader has recorded it. No other directory
    /// can then act as this member.
    pub data_mark: Option<[u8; 16]>,
}

type OnCommit = Box<dyn FnOnce(RaftLogId) + Send>;
type OnComplete<T> = Box<dyn FnOnce(Option<T>) + Send>;

/// The callbacks that openraft invokes when an entry is committed, and when it is applied or
/// discarded.
///
/// Invariant: the completion callback runs exactly once. It receives `None` if openraft stops and
/// drops the entry without a result.
pub struct Callback<T> {
    on_commit: Option<OnCommit>,
    on_complete: Option<OnComplete<T>>,
}

impl<T> Callback<T> {
    /// Calls `on_commit` at most once, `on_complete` exactly once.
    pub fn new(
        on_commit: impl FnOnce(RaftLogId) + Send + 'static,
        on_complete: impl FnOnce(Option<T>) + Send + 'static,
    ) -> Self {
        Self { on_commit: Some(Box::new(on_commit)), on_complete: Some(Box::new(on_complete)) }
    }
}

impl<T> Drop for Callback<T> {
    fn drop(&mut self) {
        if let Some(on_complete) = self.on_complete.take() {
            on_complete(None);
        }
    }
}

impl<T: OptionalSend + 'static> openraft::raft::responder::Responder<TypeConfig, T>
    for Callback<T>
{
    fn on_commit(&mut self, log_id: RaftLogId) {
        if let Some(on_commit) = self.on_commit.take() {
            on_commit(log_id);
        }
    }

    fn on_complete(mut self, result: T) {
        if let Some(on_complete) = self.on_complete.take() {
            on_complete(Some(result));
        }
    }
}

/// Converts an entry to the protobuf message that is sent to peers and stored in the log.
pub fn entry_to_message(entry: &Entry) -> log::Entry {
    use log::entry::Payload as Message;
    let payload = match &entry.payload {
        Payload::Blank => Message::Blank(log::Blank {}),
        Payload::Normal(batch) => batch.to_message(),
        Payload::Membership(membership) => Message::Membership(encode_membership(membership)),
    };
    log::Entry {
        term: entry.log_id.leader_id.term,
        index: entry.log_id.index,
        payload: Some(payload),
    }
}

/// Converts a protobuf message to an entry. Returns `None` if the payload is unknown to this
/// release or the membership cannot be decoded: a newer member wrote the entry, and this member
/// must not guess.
pub fn entry_from_message(message: log::Entry) -> Option<Entry> {
    use log::entry::Payload as Message;
    let payload = match message.payload? {
        Message::Blank(_) => Payload::Blank,
        Message::Batch(bytes) => Payload::Normal(EncodedBatch::from_bytes(bytes)),
        Message::CompressedBatch(batch) => Payload::Normal(EncodedBatch::from_compressed(batch)?),
        Message::Membership(bytes) | Message::MarkedMembership(bytes) => {
            Payload::Membership(decode_membership(&bytes)?)
        }
    };
    Some(Entry::new(log_id(message.term, message.index), payload))
}

/// Returns about the size that an entry would have without compression.
pub(crate) fn plain_entry_bytes(entry: &log::Entry) -> usize {
    let saved = match &entry.payload {
        Some(log::entry::Payload::CompressedBatch(batch)) => {
            (batch.plain_bytes as usize).saturating_sub(batch.block.len())
        }
        _ => 0,
    };
    entry.encoded_len() + saved
}

/// Builds an openraft log ID from a term and an index.
pub fn log_id(term: u64, index: u64) -> RaftLogId {
    RaftLogId::new_term_index(term, index)
}

/// Converts a store log ID to an openraft log ID. openraft counts entries from 0. The store, status
/// and metrics count from 1, as etcd does, and use 0 for "none".
pub fn from_store(outside: store::LogId) -> RaftLogId {
    debug_assert!(outside.index > 0, "positions outside the core count from 1");
    log_id(outside.term, outside.index.saturating_sub(1))
}

/// Converts an openraft log ID to a store log ID. This is the inverse of [`from_store`].
pub fn to_store(log_id: &RaftLogId) -> store::LogId {
    store::LogId { term: log_id.leader_id.term, index: log_id.index + 1 }
}

/// Builds a vote for `node_id` in `term`. `committed` means that the node won the election.
pub fn vote(term: u64, node_id: u64, committed: bool) -> Vote {
    Vote::from_leader_id(leader_id_std::LeaderId::new(term, node_id), committed)
}
