//! The HTTP pages: health, version, metrics, debugging, and the JSON gateway.
//!
//! Compat: paths, bodies and codes are etcd's. Must not know: gRPC, outside of `gateway`.

mod access;
mod console;
mod debug;
mod gateway;
mod health;
mod pages;
mod remote_console;

pub(crate) use access::Access;
pub(crate) use gateway::Gateway;
pub use gateway::{GATEWAY_PATHS, GatewayPath, fuzz_gateway};
pub use health::ProbeCheck;
pub(crate) use pages::{client_pages, metrics_pages, not_found};
pub use remote_console::serve_remote_console;
