//! The limits on open files and connections for this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of file descriptors reserved for the store, the log and peers, rather than for
/// clients. *Source*: etcd reserves 150; RocksDB needs more.
const FILES_RESERVED: u64 = 1024;
/// The largest number of open tables. A member accepts that many clients fewer.
const TABLES_MAX: u64 = 1024;
/// The minimum limit on client connections, however low the file limit is.
const CONNECTIONS_MIN: u64 = 64;

/// Raises the soft limit on open files to the hard limit, as Go programs do at startup.
pub fn raise() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current < limit.maximum {
        let wanted = Rlimit { current: limit.maximum, maximum: limit.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, wanted) {
            tracing::warn!(%error, "failed to raise the limit of open files");
        }
    }
}

/// Returns the maximum number of connections for one listener. *Source*: etcd limits each listener
/// in the same way.
pub fn connections_max() -> usize {
    let Some(files) = getrlimit(Resource::Nofile).current else { return usize::MAX };
    let reserved = FILES_RESERVED.min(files / 2);
    let connections = files.saturating_sub(reserved).max(CONNECTIONS_MIN);
    usize::try_from(connections).unwrap_or(usize::MAX)
}

/// Returns the number of tables that the store may keep open.
pub fn tables_max() -> u64 {
    getrlimit(Resource::Nofile).current.map_or(TABLES_MAX, |files| TABLES_MAX.min(files / 8))
}

/// The maximum number of peer connections. A member needs only a few, and unknown clients on the
/// peer port must not use up the file descriptors that real clients need.
const PEER_CONNECTIONS_MAX: u64 = 512;
/// The minimum limit on peer connections, however low the file limit is: a few for each of six
/// other members.
const PEER_CONNECTIONS_MIN: u64 = 24;

/// Returns the maximum number of connections for the peer listener.
///
/// Order: peers get a share of the file limit that is small enough to leave descriptors for clients
/// and the store, because a store that cannot open a file stops its member.
pub fn peer_connections_max() -> usize {
    let Some(files) = getrlimit(Resource::Nofile).current else {
        return usize::try_from(PEER_CONNECTIONS_MAX).unwrap_or(usize::MAX);
    };
    let connections = (files / 8).clamp(PEER_CONNECTIONS_MIN, PEER_CONNECTIONS_MAX);
    usize::try_from(connections).unwrap_or(usize::MAX)
}
