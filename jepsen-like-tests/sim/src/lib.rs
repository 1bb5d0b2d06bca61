//! A deterministic simulation that runs a whole cluster under faults in one seeded process.
//!
//! The members, each a complete `server::Member` with its services, run as tasks of one paused,
//! single-threaded runtime, and clients call the services in process. The environment of the
//! members is simulated: links delay, drop, duplicate and partition messages; log files lose
//! unsynced data; engines lose unflushed data; and clocks advance only when all tasks wait.
//!
//! Not covered: sockets, TLS, and passwords, whose salts do not depend on the seed.
//!
//! ```text
//!  clients  ──► KV ────┐            ┌─ links (network, wire): seeded delays, losses, cuts
//!  holders  ──► Lease ─┤  member x3 ├─ log files (disk): a crash loses unsynced sectors
//!  watchers ──► Watch ─┤            ├─ engines (state): a crash loses unflushed writes
//!  operator ► Cluster ─┤
//!  alarms ─► Alarm ────┤
//!  admin. ─► Auth ─────┤
//!  nemesis ─ crash, cut┘     │      └─ clocks, disks that are slow or fail
//!                            └──► observers ──► ledger, lease book: the agreed history
//! ```
//!
//! Invariants:
//! - A run is determined by its seed: every event goes into a [`Trace`], and two runs of a seed
//!   have the same trace.
//! - Checks run at every event, not only at the end, and the first violation ends the run.
//! - The checks are shown to work: [`Canary`] plants bugs in the simulated components, and the
//!   files under `planted/` plant bugs in a copy of the product's source.
//!
//! Must not know: how the components work, only their guarantees; nor sockets, threads or real
//! time.

mod administrator;
mod archive_feeds;
mod archives;
mod batches;
mod canary;
mod churn;
mod clients;
mod clock;
mod cluster;
mod disk;
mod durability;
mod faults;
mod features;
mod findings;
mod holders;
mod lease_book;
mod ledger;
mod limits;
mod member_book;
mod moves;
mod network;
mod observer;
mod operator;
mod operator_client;
mod panics;
mod partitions;
mod plan;
mod power_cuts;
mod prohibitions;
mod random;
mod rare;
mod repair;
mod repair_disk;
mod requests;
mod run;
mod schedule;
mod space_alarms;
mod stalls;
mod standby;
mod state;
mod stragglers;
mod trace;
mod trial;
mod triggers;
mod verdict;
mod volume;
mod watchers;
mod world;

pub use canary::Canary;
pub use clients::rpc_name;
pub use features::{Feature, FeatureOverrides};
pub use rare::RareState;
pub use run::{RunOutcome, Settings, first_difference, run};
pub use trace::Trace;
