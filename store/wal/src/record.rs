//! The protobuf messages in etcd's write-ahead log.
//!
//! *Source*: the published schemas of etcd's `walpb` and raft's `raftpb`.

use bytes::Bytes;

/// One record of a log file (`walpb.Record`).
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(int64, tag = "1")]
    pub(crate) kind: i64,
    /// The rolling checksum over the data of all records up to and including this record.
    #[prost(uint32, tag = "2")]
    pub(crate) crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) data: Bytes,
}

/// The types of log record.
pub mod record_kind {
    /// The IDs of the member and cluster that own the log.
    pub const METADATA: i64 = 1;
    /// A Raft log entry.
    pub const ENTRY: i64 = 2;
    /// The Raft hard state: term, vote and commit index.
    pub const STATE: i64 = 3;
    /// The rolling checksum at the end of the previous file.
    pub const CHECKSUM: i64 = 4;
    /// A snapshot marker: the database contained all entries up to its index.
    pub const SNAPSHOT: i64 = 5;
}

/// The IDs of the member and cluster that own the log (`etcdserverpb.Metadata`).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Metadata {
    #[prost(uint64, tag = "1")]
    pub(crate) node_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) cluster_id: u64,
}

/// A Raft log entry (`raftpb.Entry`).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WalEntry {
    /// The entry type, one of [`entry_kind`].
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// The term of the leader that wrote the entry.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The index of the entry in the log.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The encoded request, which is empty in the first entry of a term.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// The types of Raft log entry.
pub mod entry_kind {
    /// An ordinary request.
    pub const NORMAL: i32 = 0;
    /// A membership change.
    pub const CONF_CHANGE: i32 = 1;
}

/// The persistent Raft state of a member (`raftpb.HardState`).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HardState {
    /// The latest term that the member has seen.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The member that this member voted for in that term.
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    /// The highest index known to be committed.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// A snapshot marker (`walpb.Snapshot`): the database contained all entries up to its index.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SnapshotMark {
    /// The index of the last entry in the snapshot.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The term of the last entry in the snapshot.
    #[prost(uint64, tag = "2")]
    pub term: u64,
}

/// A membership change (`raftpb.ConfChange`).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ConfChange {
    /// The type of change: 0 adds a voter or promotes a learner, 1 removes a member, 2 updates a
    /// member, and 3 adds a learner.
    #[prost(int32, tag = "2")]
    pub kind: i32,
    /// The ID of the affected member.
    #[prost(uint64, tag = "3")]
    pub node_id: u64,
}
