//! Consistency checkers for what clients observed: single keys, transactions, revisions, watches,
//! leases and locks.
//!
//! Invariants: a checker never repairs a history. A history that it cannot decide within its budget
//! is a checker failure, not a pass. The tests of each checker include histories that it must
//! reject.
//!
//! Must not know: servers, faults, sockets.

pub mod comparison;
pub mod effects;
pub mod finding;
pub mod history;
pub mod lease;
pub mod linear;
pub mod list_append;
pub mod lock;
pub mod revision;
pub mod watch;
pub mod watch_record;
