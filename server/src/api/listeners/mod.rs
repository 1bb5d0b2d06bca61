//! The listeners of clients: what is accepted, how a stream ends, how serving stops.
//!
//! Invariants: gRPC and HTTP/1.1 share a port; every connection and stream has its bounds from
//! `limits`; when the member stops, streams end with a status that sends clients elsewhere.

mod accept;
mod buffered_socket;
mod connection;
mod drain;
mod frames;
mod http1;
mod http2;
mod listen;
mod outbox;
mod pings;
mod protocol;
mod serve;
mod threads;

pub use accept::incoming_peers;
pub use connection::Connection;
pub use listen::{ConnectionFilter, Listener, ReservedAddress, reserve, reserve_all};
pub use serve::{serve_client_http, serve_clients, serve_metrics};
pub use threads::{ClientRuntimes, ClientThreads};
