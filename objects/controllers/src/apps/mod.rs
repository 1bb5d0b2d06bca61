//! The controllers that keep replicas of pods running.

pub mod daemonset;
pub mod deployment;
mod history;
pub mod replicaset;
pub mod statefulset;
mod workload;
