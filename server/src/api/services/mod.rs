//! etcd's gRPC services on top of a [`crate::member::Member`], one file per service.
//!
//! Invariant: a handler validates the request, calls the member and fills in the header; it keeps
//! no state. Must not know: how the member reaches consensus or where state is stored.

pub(crate) mod admin;
mod auth;
mod cluster;
mod coordination;
mod downgrade;
mod election;
mod health;
mod kv;
mod lease;
mod lock;
mod long_response;
mod maintenance;
mod range_stream;
mod snapshot;
pub(crate) mod status;
pub(crate) mod stream_end;
mod waiting;
mod watch;
pub(crate) mod watch_guard;

pub(crate) use auth::AuthService;
pub(crate) use cluster::ClusterService;
pub(crate) use election::ElectionService;
pub(crate) use health::HealthService;
pub(crate) use kv::KvService;
pub(crate) use lease::LeaseService;
pub(crate) use lock::LockService;
pub(crate) use long_response::LongResponse;
pub(crate) use maintenance::MaintenanceService;
pub(crate) use watch::WatchService;
