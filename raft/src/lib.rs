//! Agrees on the order of commands, makes the log durable, and hands each committed batch to the
//! store exactly once.
//!
//! A command enters through [`Consensus::propose`]. The batcher joins the waiting commands into one
//! entry, which the Raft core appends and replicates. Once a quorum has stored the entry, the apply
//! task passes it to the store, then to the [`Publisher`], and only then responds to the proposer.
//! A follower forwards its commands directly to the leader, and responds once it has applied them
//! itself.
//!
//! Each module imports only modules that are listed below it:
//!
//! | module | purpose |
//! |---|---|
//! | `start` | opens, bootstraps or restores a member, and spawns its tasks |
//! | `consensus` | the running member: proposals, reads, elections, membership changes |
//! | `network` | sends votes, log entries and snapshots to peers |
//! | `space` | tracks the disk space of this member and of the cluster |
//! | `propose` | admits commands and batches them into log entries |
//! | `apply` | applies committed entries to the store, and wakes their proposers |
//! | `snapshot` | copies of the state, and their transfer format |
//! | `leadership` | tracks the current leader and the contact with it |
//! | `parts`, `config`, `identity` | the inputs of a member, and its ids |
//! | `peer` | the transport interface and its messages |
//! | `log` | the write-ahead log on disk |
//! | `runtime`, `types`, `errors`, `limits` | threads and shared definitions |
//!
//! Invariants: openraft's types stay behind [`Consensus`]; nothing here blocks the runtime that
//! sends heartbeats; every wait has a deadline and every queue a bound (`limits`).
//! Must not know: clients, watches, what a key is.

mod apply;
mod config;
mod consensus;
mod errors;
mod identity;
mod leadership;
mod limits;
pub mod log;
mod network;
mod parts;
mod peer;
mod propose;
mod runtime;
mod snapshot;
mod space;
mod start;
pub mod types;

pub use apply::digest::Corruption;
pub use apply::latency::ApplyTimes;
pub use config::{Bootstrap, InitialMember, MemberConfig, MembershipRules, Retention, Timing};
pub use consensus::disk_space::Shortage;
pub use consensus::membership::change::MemberChange;
pub use consensus::metrics::{DiskWaits, RaftMetrics};
pub use consensus::{ClusterMember, Consensus};
pub use errors::{
    MembershipError, PeerError, ProposeError, ReadIndexError, StartError, TransferError,
};
pub use identity::{
    ClusterId, DataMark, Identity, IdentityError, added_member_id, cluster_id, static_member_id,
};
pub use leadership::Leadership;
pub use limits::PipelineLimits;
pub use parts::{ConsensusParts, Publisher, RuntimeChoice, StateStep};
pub use peer::memory_network::MemoryNetwork;
pub use peer::url::PeerUrl;
pub use peer::{
    Lane, LeaderCalls, PeerAddress, PeerFuture, PeerHandler, PeerResponseStream, Transport,
};
pub use runtime::tasks;
pub use space::rules::DiskBudget;
pub use start::repair::{bind_repaired, read_repair_contacts};
pub use start::restore::{
    RestorePlan, RestoredState, bind_restored, build_migrated_state, build_restored_state,
};

/// The decisions on identity and removal, for the models that check them (docs/testing/models.md).
pub mod decisions {
    pub use crate::identity::epoch::{is_earlier, start_next};
    pub use crate::identity::local::{KnownPeers, LocalIdentity};
    pub use crate::identity::proofs::{
        LocalState, is_former_member, proves_removal, proves_superseded,
    };
}

/// The openraft node, instantiated with Engram's types and state machine.
pub(crate) type Raft = openraft::Raft<types::TypeConfig, apply::machine::Machine>;
