//! Tests of in-process clusters with one, three or five members on an in-memory network, and
//! of the log.

mod batching;
mod cancelled_callers;
mod cluster;
mod damaged_snapshots;
mod delayed_appends;
mod disk_rollback;
mod failover;
mod force_once;
mod held_streams;
mod high_latency;
mod identities;
mod late_responses;
mod log;
mod lost_disks;
mod membership;
mod outages;
mod partitions;
mod pending_voters;
mod single;
mod snapshots;
mod three;
mod transfers;
mod votes;
mod warnings;
mod wire;
mod written_bytes;
