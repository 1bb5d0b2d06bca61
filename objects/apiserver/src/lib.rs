//! The Kubernetes API server, on top of the etcd API. The store is either a remote endpoint or runs
//! in the same process.
//!
//! `serve` starts a server. `rest` passes each request through the filters, which use `audit`,
//! `authenticators`, `authorizers` and `fairness`. It then hands the request to the crate
//! `registry`, or through `aggregation` to an extension server. `controllers` run in the
//! background. `webhook` calls the servers that authenticate, authorize and audit requests.
//!
//! Must not know: how the store works.

mod aggregation;
pub mod audit;
mod authenticators;
mod authorizers;
mod configuration;
mod controllers;
mod expression;
mod fairness;
pub mod past;
mod resource_metrics;
pub mod rest;
pub mod serve;
#[cfg(test)]
mod tests;
mod webhook;
