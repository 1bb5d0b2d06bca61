//! The controllers of nodes.

pub mod lifecycle;
pub mod taint_eviction;
