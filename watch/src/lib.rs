//! Turns the ordered stream of applied events into ordered, gap-free streams for any number of
//! watchers, fast or slow.
//!
//! ```text
//!  apply task ── Hub::publish ──► groups (interval index) ──► one bounded queue per stream
//!                                                                   │
//!  client task ◄── WatchOutput::next ◄──────────────────────────────┘
//!                        ▲
//!  scan task ──── Hub::scan_step: one read of History for all streams that are behind
//!  value task ─── Hub::previous_values_step: the previous values for all streams
//! ```
//!
//! Invariants:
//! - For each watcher, revisions strictly increase, none is skipped, and none is below its start.
//!   The events of a revision arrive together, in one response or in its fragments.
//! - Published ≤ applied: [`Hub::publish`] asserts that the revision is already in [`History`].
//! - Publishing never waits for a client: it encodes events, pushes them onto bounded queues and
//!   wakes the readers. A full queue is emptied, and its watchers get the missing events from
//!   [`History`]. If all queues together are too large, the largest is emptied.
//! - A watcher is in exactly one mode: *live* (its group pushes to its stream's queue), *behind*
//!   (it reads history and has nothing queued), or *future* (its start revision is not reached and
//!   it has nothing queued).
//! - Progress notifications use the same queue as events, and are sent only while all the watchers
//!   that they cover are live.
//!
//!
//! Locks: take the hub's lock before a stream's lock, and never hold two stream locks at once. No
//! lock is held across an await or a history read.
//!
//! This crate must not know clocks (the caller drives the ticks), runtimes, gRPC, Raft, or the
//! identity of a client.

mod batch;
mod control;
mod counters;
mod fragment;
mod groups;
mod history;
mod hub;
mod index;
mod interest;
mod interval;
mod limits;
mod output;
mod previous;
mod queue;
mod registry;
mod response;
mod scan;
mod stream;
mod watcher;

pub use control::WatchControl;
pub use counters::Counters;
pub use history::History;
pub use hub::Hub;
pub use limits::Limits;
pub use output::WatchOutput;
