//! The controllers of nodes.

pub mod lifecycle;
pub mod ranges;
pub mod taint_eviction;
pub mod ttl;
