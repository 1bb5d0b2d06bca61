//! The backup archive: snapshots in etcd's format, and every change between them with its time.
//!
//! A member feeds a [`ChangeBuffer`], which an [`Archiver`] uploads. An [`Archive`] lists its
//! [`Timeline`]s, returns the [`PastState`] at a [`Target`], or builds a [`Journal`] of keys.
//! `docs/reference/archive-format.md` describes the files, and ADR 29 the design.
//!
//! Every function that accesses an archive blocks, so asynchronous code must call it on another
//! thread. Must not know: how the store keeps its state, consensus, what the keys mean.

mod bucket;
mod error;
mod format;
mod keys;
mod memory;
mod read;
mod storage;
mod time;
mod write;

pub use bucket::{ArchiveUrl, check_free_space};
pub use error::{ArchiveError, Result};
pub use keys::{PrivateKeys, PublicKeys};
pub use memory::{BucketFault, BucketRequest, MemoryBucket};
pub use read::Archive;
pub use read::inspect::{Inspection, RestorableRange};
pub use read::journal::{Journal, JournalQuery, KeyVersion};
pub use read::state::{PastState, Progress};
pub use read::target::Target;
pub use read::timeline::Timeline;
pub use time::{InvalidTime, format_time, now_ms, parse_time};
pub use write::archiver::Archiver;
pub use write::buffer::{ArchiveClock, ChangeBuffer};
pub use write::{
    ArchiveSettings, ArchiveSource, ArchiveStatus, ArchiveWriter, ClusterKeys, OpenSnapshot,
};
