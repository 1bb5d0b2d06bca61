//! Checkers of what clients saw: single keys, transactions, revisions, watches and leases.
//!
//! Invariants: a checker never repairs a history; what it cannot decide within its budget is a
//! failure of its own, not a pass. Each has histories it must refuse among its tests.
//!
//! Must not know: servers, faults, sockets.

pub mod finding;
pub mod history;
pub mod lease;
pub mod linear;
pub mod list_append;
pub mod revision;
pub mod watch;
pub mod watch_record;
