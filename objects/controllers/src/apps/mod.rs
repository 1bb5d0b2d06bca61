//! The controllers that keep replicas of pods running.

pub mod deployment;
pub mod replicaset;
