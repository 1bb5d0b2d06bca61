//! etcd's error table: one row per error, with the gRPC code and the exact message.
//!
//! Invariants: messages are unique and identical to etcd's, because clients identify an error by
//! its message and not by its code. A row never changes, because a message may be part of the
//! replicated state.
//!
//! The last rows are Engram's own, and occur only if an operator uses limits.
//!
//! Compat: etcd returns `NotEnoughStartedMembers` and `TooManyRequests` with the code Unknown on
//! the wire, because it maps them to its client-side form. This table has the published codes;
//! clients match on the message and see no difference.
//!
//! Must not know: where an error arises, or any gRPC library.

mod code;
mod table;

pub use code::Code;
pub use table::EtcdError;

/// The cancel reason for a watch whose start revision is compacted or negative.
pub const WATCH_COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
/// The cancel reason for a watch on an empty key range.
pub const WATCH_RANGE_EMPTY: &str = "mvcc: watcher range is empty";
/// The cancel reason for a watch whose ID is already in use on its stream.
pub const WATCH_ID_DUPLICATE: &str = "mvcc: duplicate watch ID provided on the WatchStream";
