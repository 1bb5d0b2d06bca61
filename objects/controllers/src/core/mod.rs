//! The controllers that count and collect objects of every kind.

pub mod garbage;
pub mod namespace;
pub mod pod_collector;
pub mod quota;
