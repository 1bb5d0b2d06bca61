//! Controllers: what makes declared objects come true, as clients of the Kubernetes REST API and of
//! nothing else.
//!
//! Invariants: no controller reads a store, keeps state that a restart would miss, or polls. Each
//! listens to shared informers, puts keys on a de-duplicating queue, and
//! compares what is with what is declared, one key at a time ([`controller_runtime::controller`]).
//! Any API server will do: ours, or the real kube-apiserver.
//!
//! Must not know: the store, the wire of the API server, or which process it runs in.

pub mod access;
pub mod admission;
pub mod apps;
pub mod autoscaling;
pub mod batch;
pub mod core;
pub mod joining;
pub mod migration;
pub mod network;
pub mod node;
mod own_writes;
mod pod_control;
mod pods_by_label;
pub mod policy;
pub mod resource;
mod start;
pub mod storage;

pub use start::{Options, UnknownController, run, run_campaigning};
