//! Tests of a member's gRPC services and HTTP endpoints through its client port.

mod admin;
mod auth;
mod auth_advisories;
mod auth_table;
mod cancelled_reads;
mod coordination;
mod corruption;
mod full_disks;
mod gateway;
mod health;
mod kv;
mod lease;
mod lease_faults;
mod listeners;
mod lock_faults;
mod maintenance;
mod members;
mod pages;
mod paused;
mod slow_clients;
mod snapshot;
mod stale_reads;
mod support;
mod upkeep;
mod watch;
mod watch_permissions;
