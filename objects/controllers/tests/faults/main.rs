//! Runs single controllers in virtual time, against a scripted API server and caches that lag.
//! The module `kube_apiserver` runs all controllers together against a real server.

mod collector;
mod joining;
mod kube_apiserver;
mod migration;
mod namespaces;
mod nodes;
mod quotas;
mod releases;
mod server;
mod tokens;
mod unknown_outcomes;
mod workloads;
