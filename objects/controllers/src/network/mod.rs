//! The controllers of Services and their addresses.

pub mod endpoints;
pub mod ip_range;
pub mod load_balancers;
pub mod mirroring;
pub mod service_ranges;
mod slices;
mod subsets;
