//! The controllers of work that ends.

pub mod cronjob;
pub mod job;
pub mod ttl_after_finished;
