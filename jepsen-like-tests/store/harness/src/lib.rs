//! Injects faults into clusters of real binaries from outside, and checks what their clients
//! observed.
//!
//! Invariants: the harness interacts with servers only through their sockets, flags and process
//! IDs; every run derives from a seed, which it prints with the command that repeats the run; a
//! fault that could not be injected fails the run.
//!
//! Must not know: any crate of the store, because shared code would hide its own bugs.

pub mod access;
pub mod auth;
pub mod bad_input;
pub mod bench;
pub mod check;
pub mod clients;
pub mod ctl;
pub mod diff;
pub mod digest;
pub mod drills;
pub mod etcdctl;
mod faults;
mod http_client;
pub mod metrics;
pub mod process;
pub mod rounds;
pub mod silent;
pub mod snapshots;
mod trust;

pub(crate) use rig::pause;
