//! Tests of in-process clusters with one, three or five members on an in-memory network.

mod cluster;
mod delayed_appends;
mod disk_rollback;
mod failover;
mod force_once;
mod high_latency;
mod identities;
mod membership;
mod partitions;
mod pending_voters;
mod single;
mod snapshots;
mod three;
mod transfers;
mod votes;
mod wire;
