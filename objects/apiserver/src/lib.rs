//! The Kubernetes REST API, served on top of the etcd API. The store is either a remote endpoint or
//! runs in the same process.
//!
//! A request flows in one direction: `rest` parses it, `registry` executes it using the resource's
//! definition and the hooks of its kind, `cache` serves reads, and `storage` persists writes. Must
//! not know: how the store works.

pub mod access;
pub mod admission;
mod aggregation;
pub mod audit;
mod authenticators;
pub mod cache;
mod calls;
mod controllers;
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
#[cfg(test)]
mod tests;
mod validation;
