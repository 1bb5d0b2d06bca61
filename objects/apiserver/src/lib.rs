//! The Kubernetes REST API, served on top of the etcd API. The store is either a remote endpoint or
//! runs in the same process.
//!
//! A request flows in one direction: `rest` parses it, `registry` executes it using the resource's
//! definition and the hooks of its kind, `cache` serves reads, and `storage` persists writes. Must
//! not know: how the store works.

pub mod admission;
mod aggregation;
pub mod audit;
mod authenticators;
mod authorizers;
mod controllers;
mod fairness;
pub mod registry;
mod resource_metrics;
pub mod resources;
pub mod rest;
pub mod serve;
#[cfg(test)]
mod tests;

pub use api_base::{access, selector, status, tables};
use api_base::{calls, metrics, validation};
pub use api_storage::{cache, encryption, storage};
