//! The Kubernetes REST API, served over the etcd service: from any endpoint, or from the store in
//! the same process.
//!
//! A request passes one way: `rest` reads it, `registry` does it by the resource row with the hooks
//! of its kind, `cache` answers reads, `storage` keeps it. Must not know: how the store works.

pub mod access;
mod aggregation;
pub mod audit;
pub mod cache;
mod calls;
pub mod encryption;
mod fairness;
mod metrics;
pub mod registry;
pub mod resources;
pub mod rest;
pub mod selector;
pub mod serve;
pub mod status;
pub mod storage;
pub mod tables;
mod validation;
