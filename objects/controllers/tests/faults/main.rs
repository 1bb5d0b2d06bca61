//! Runs single controllers in virtual time, against a scripted API server and caches that lag.

mod collector;
mod migration;
mod namespaces;
mod nodes;
mod quotas;
mod releases;
mod server;
mod tokens;
mod workloads;
