//! The Kubernetes controllers, which reconcile the actual state with the desired state. They use
//! only the Kubernetes REST API.
//!
//! Invariants: no controller reads the store, keeps state that a restart would lose, or polls. Each
//! controller subscribes to shared informers, puts keys on a de-duplicating queue, and reconciles
//! one key at a time ([`controller_runtime::controller`]). The controllers work with both Engram's
//! API server and kube-apiserver.
//!
//! Must not know: the store, the API server's wire format, or which process it runs in.

pub mod access;
pub mod admission;
pub mod apps;
pub mod autoscaling;
pub mod batch;
pub mod core;
pub mod joining;
pub mod manifests;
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
