//! The door: the etcd gRPC services, health, metrics, clocks and configuration.
//!
//! A request passes one way: `doors` accepts it, `rpc` checks its shape, `member` proposes or
//! reads, `errors` maps what went wrong, `header` says who answered. The leader's clock for leases
//! lives in `lease`.
//! Must not know: how the log or the state are stored, arguments and environment, signals.

pub mod clock;
pub mod config;
pub mod limits;
pub mod methods;
pub mod tls;
pub mod version;

mod auth;
mod certificates;
mod connection_info;
mod coordination;
mod discovery;
mod disk_space;
mod doors;
mod errors;
mod founding;
mod header;
mod health;
mod http;
mod large_reads;
mod lease;
mod log_text;
mod member;
mod members;
mod metrics;
mod metrics_page;
mod peer_meter;
mod plain_error;
mod publish;
mod quota;
mod random;
mod rpc;
mod snapshot;
mod spans;
mod tasks;
mod traffic;
mod tuning;

pub use connection_info::ConnectionInfo;
pub use discovery::{DiscoveryError, FindServers, discover, discover_by_domain};
pub use disk_space::VolumeSpace;
pub use doors::{
    ClientRuntimes, ClientService, ClientThreads, Connection, ConnectionFilter, Listener,
    ReservedAddress, client_service, incoming_peers, reserve, reserve_all, serve_client_http,
    serve_clients, serve_metrics,
};
pub use errors::ServeError;
pub use founding::check_founding;
pub use health::DAMAGE_ADVICE;
pub use http::{GATEWAY_PATHS, GatewayPath, ProbeCheck, fuzz_gateway};
pub use member::{Ids, Member, MemberParts, PublisherWrapper};
pub use tls::PeerCertificate;
pub use tuning::Tuning;
