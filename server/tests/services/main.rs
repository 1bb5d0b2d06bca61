//! Tests of a member's gRPC services and HTTP endpoints through its client port.

mod admin;
mod auth;
mod auth_advisories;
mod auth_table;
mod coordination;
mod corruption;
mod gateway;
mod health;
mod kv;
mod lease;
mod listeners;
mod maintenance;
mod members;
mod snapshot;
mod support;
mod upkeep;
mod watch;
