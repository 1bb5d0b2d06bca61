//! Runs single controllers in virtual time, against a scripted API server and caches that lag.

mod collector;
mod namespaces;
mod quotas;
mod releases;
mod server;
mod workloads;
