//! The contents of etcd's database: ten buckets, whose entries are decoded into types and encoded
//! from them.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | main i64 BE, `_`, sub i64 BE; `t` for a tombstone | `mvccpb.KeyValue` |
//! | `meta` | see [`meta`](self::names) | numbers, JSON, text |
//! | `lease` | id i64 BE | `leasepb.Lease` |
//! | `alarm` | `etcdserverpb.AlarmMember` | empty |
//! | `auth` | `authEnabled`, `authRevision` | one byte; u64 BE |
//! | `authUsers`, `authRoles` | name | `authpb.User`, `authpb.Role` |
//! | `members`, `members_removed` | id in hexadecimal | JSON; `removed` |
//! | `cluster` | `clusterVersion` | text |
//!
//! Engram adds the bucket `engram` if it has state that etcd lacks. etcd ignores that bucket.
//!
//! Invariant: reading and then writing a database preserves every entry that this module knows.

mod read;
mod stream;
mod summary;
mod write;

use std::collections::BTreeMap;

use proto::authpb::{Role, User};
use proto::etcdserverpb::AlarmMember;

pub use read::{HistoryChange, contents, each_change};
pub use stream::{AddRow, SnapshotLayout};
pub use summary::{Summary, summary};
pub use write::write;

/// The names of etcd's buckets, and of the keys in its `meta` bucket.
pub mod names {
    /// The bucket with the revision history of all keys.
    pub const KEY: &str = "key";
    /// The bucket with database-wide metadata, such as the consistent index.
    pub const META: &str = "meta";
    /// The bucket with the leases.
    pub const LEASE: &str = "lease";
    /// The bucket with the active alarms.
    pub const ALARM: &str = "alarm";
    /// The bucket with the auth-enabled flag and the auth revision.
    pub const AUTH: &str = "auth";
    /// The bucket with the users.
    pub const AUTH_USERS: &str = "authUsers";
    /// The bucket with the roles.
    pub const AUTH_ROLES: &str = "authRoles";
    /// The bucket with the cluster members.
    pub const MEMBERS: &str = "members";
    /// The bucket with the IDs of removed members.
    pub const MEMBERS_REMOVED: &str = "members_removed";
    /// The bucket with the cluster version.
    pub const CLUSTER: &str = "cluster";
    /// The bucket with Engram's own records.
    pub const ENGRAM: &str = "engram";

    pub(crate) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
    pub(crate) const TERM: &[u8] = b"term";
    pub(crate) const CONF_STATE: &[u8] = b"confState";
    pub(crate) const SCHEDULED: &[u8] = b"scheduledCompactRev";
    pub(crate) const FINISHED: &[u8] = b"finishedCompactRev";
    pub(crate) const STORAGE_VERSION: &[u8] = b"storageVersion";
    pub(crate) const AUTH_ENABLED: &[u8] = b"authEnabled";
    pub(crate) const AUTH_REVISION: &[u8] = b"authRevision";
    pub(crate) const CLUSTER_VERSION: &[u8] = b"clusterVersion";
}

/// A lease as etcd stores it.
///
/// *Source*: etcd's `leasepb.Lease`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct EtcdLease {
    /// The lease ID.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// The granted TTL. *Units*: seconds.
    #[prost(int64, tag = "2")]
    pub ttl_s: i64,
    /// The remaining TTL at the last checkpoint, or 0 if there is none and the full TTL applies.
    /// *Units*: seconds.
    #[prost(int64, tag = "3")]
    pub remaining_ttl_s: i64,
}

/// A member as etcd stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdMember {
    /// The member ID.
    pub id: u64,
    /// The member's name. It is empty until the member has started.
    pub name: String,
    /// The URLs at which other members reach this member.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach this member.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner, which receives the log but does not vote.
    pub is_learner: bool,
}

/// The contents of an etcd database, except for the key history.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contents {
    /// The index of the last applied entry.
    pub consistent_index: u64,
    /// The term of the last applied entry.
    pub term: u64,
    /// The revision of the latest scheduled compaction, if there was one.
    pub scheduled_compaction: Option<i64>,
    /// The revision of the latest compaction that has finished deleting obsolete key versions.
    pub finished_compaction: Option<i64>,
    /// etcd's storage version, such as `3.7.0`. It is empty before etcd 3.6.
    pub storage_version: String,
    /// The cluster version, such as `3.7.0`.
    pub cluster_version: String,
    /// The leases, in ascending order of their IDs as unsigned numbers.
    pub leases: Vec<EtcdLease>,
    /// Active alarms.
    pub alarms: Vec<AlarmMember>,
    /// Whether authentication is enabled.
    pub auth_enabled: bool,
    /// The revision of users and roles, or 0 if the entry is missing.
    pub auth_revision: u64,
    /// The users, ordered by name.
    pub users: Vec<User>,
    /// The roles, ordered by name.
    pub roles: Vec<Role>,
    /// The members, ordered by the hexadecimal text of their IDs.
    pub members: Vec<EtcdMember>,
    /// The IDs of removed members, which are never reused.
    pub removed_members: Vec<u64>,
    /// Engram's own records by name, such as client limits. They are opaque to this crate.
    pub records: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Contents {
    /// Returns the revision below which reads are rejected, or `None` if the history was never
    /// compacted.
    pub fn compacted(&self) -> Option<i64> {
        self.scheduled_compaction.max(self.finished_compaction)
    }
}
