//! Breaks clusters of real binaries from outside and checks what their clients saw.
//!
//! Invariants: it knows the servers by their sockets, their flags and their process ids alone;
//! every run is drawn from a seed that it prints, with the command that repeats it; a fault that
//! could not be installed fails the run instead of passing it.
//!
//! Must not know: any room of the store; it would then test what it shares.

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

pub(crate) use programs::pause;
