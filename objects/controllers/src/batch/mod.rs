//! The controllers for batch workloads: Jobs, CronJobs and the cleanup of finished Jobs.

pub mod cronjob;
pub mod job;
pub mod ttl_after_finished;
