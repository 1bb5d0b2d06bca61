//! One watcher: its position and its response options.
//!
//! Invariants: for a watcher that is behind, all events below `next` have been sent, and none from
//! `next` on. For a live watcher, the events below `next` have been sent or belong to the current
//! catch-up round, and all events from `next` on are queued. A watcher reads history only once it
//! is announced, meaning that its `created` response has been sent.

use std::sync::Arc;

use store::Revision;

use crate::interest::Interest;
use crate::interval::GroupSlot;

/// The source of a watcher's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The watcher receives events from its stream's queue, which its group fills.
    Live(GroupId),
    /// The watcher reads events from history.
    Behind,
    /// The watcher receives nothing until its start revision is next.
    Future,
}

/// A watcher's unique number: watch ids can be reused after a cancel.
pub(crate) type Serial = u64;

/// One watcher of a stream.
pub(crate) struct Watcher {
    pub(crate) serial: Serial,
    pub(crate) interest: Arc<Interest>,
    pub(crate) mode: Mode,
    /// The first revision that the watcher still needs from the source that its mode selects.
    pub(crate) next: Revision,
    /// The requested start revision, where 0 means "from now". No progress notification is sent
    /// below it.
    pub(crate) start: Revision,
    pub(crate) fragment: bool,
    pub(crate) progress_notify: bool,
    pub(crate) announced: bool,
    /// Whether the watcher had no events since the last tick, so that the next tick should send a
    /// progress notification.
    pub(crate) idle: bool,
    /// Whether a periodic progress notification for this watcher is in the queue.
    pub(crate) progress_queued: bool,
}

/// A watcher to which events are being delivered.
#[derive(Clone, Copy)]
pub(crate) struct Recipient {
    pub(crate) id: i64,
    pub(crate) serial: Serial,
    pub(crate) fragment: bool,
}

/// A group's id, never reused; the slot locates the group while it exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupId {
    pub(crate) serial: u64,
    pub(crate) slot: GroupSlot,
}
