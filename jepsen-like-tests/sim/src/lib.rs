//! Breaks a whole cluster from inside one seeded process.
//!
//! Three members, each the whole `server::Member` with its services, run as tasks of one paused,
//! single-threaded runtime; clients call the services in process. What members touch outside
//! themselves is simulated: links that delay, lose, repeat and part; log files that forget what was
//! not synced; engines that forget what was not flushed; clocks that move only when all tasks wait.
//!
//! Not in it: sockets, TLS, passwords (whose salts no seed decides).
//!
//! ```text
//!  clients  ──► KV ────┐            ┌─ links (network, wire): seeded weather, cuts
//!  holders  ──► Lease ─┤  member x3 ├─ log files (disk): a crash loses unsynced sectors
//!  watchers ──► Watch ─┤            ├─ engines (state): a crash loses what is not flushed
//!  operator ► Cluster ─┤
//!  alarms ─► Alarm ────┤
//!  admin. ─► Auth ─────┤
//!  nemesis ─ crash, cut┘     │      └─ clocks, disks that are slow or fail
//!                            └──► observers ──► ledger, lease book: what all must agree on
//! ```
//!
//! Invariants
//! - A run is a function of its seed: every event goes into a [`Trace`], and two runs of a seed
//!   have the same one.
//! - Checks are made at every event, not only at the end; the first thing that is wrong ends the
//!   run.
//! - What the simulation claims to find, it is shown to find: [`Canary`] plants bugs in its own
//!   parts, and the files below `planted/` those in a copy of the product's source.
//!
//! It must not know how the parts work, only what they promise; nor sockets, threads, real time.

mod administrator;
mod canary;
mod clients;
mod clock;
mod cluster;
mod disk;
mod durability;
mod faults;
mod findings;
mod holders;
mod lease_book;
mod ledger;
mod network;
mod observer;
mod operator;
mod operator_client;
mod panics;
mod partitions;
mod plan;
mod prohibitions;
mod random;
mod requests;
mod run;
mod space_alarms;
mod state;
mod trace;
mod trial;
mod verdict;
mod watchers;
mod world;

pub use canary::Canary;
pub use run::{RunOutcome, Settings, first_difference, run};
pub use trace::Trace;
