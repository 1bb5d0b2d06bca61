//! The Kubernetes test harness, which runs the same requests, command lines and scenarios against
//! upstream Kubernetes and Engram.
//!
//! Invariants: it knows the servers only by their sockets, flags and process IDs. All randomness
//! comes from a seed, which is printed with the command that repeats the run.
//!
//! Must not know: any crate of the product, because it would then share the bugs that it tests for.

pub mod bench;
pub mod client;
pub(crate) mod cluster;
pub mod control_plane;
pub mod controllers;
pub mod cost;
pub mod diff;
pub mod ecosystem;
pub mod encrypted;
pub mod extremes;
pub(crate) mod fields;
pub mod front_end;
pub mod guards;
pub mod histories;
pub mod job_handover;
pub mod kubectl;
pub mod page;
pub mod process;
pub mod record;
pub mod served;
pub mod sides;
pub mod swap;
pub mod take_over;
pub mod walk;
pub mod webhook_server;
mod widget_conversion;
pub mod workload;

pub(crate) use rig::pause;
