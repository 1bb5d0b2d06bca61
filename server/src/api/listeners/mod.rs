//! The client listeners: accepting connections, ending streams, and shutting down.
//!
//! Invariants: gRPC and HTTP/1.1 share a port; every connection and stream is bounded by `limits`;
//! when the member stops, streams end with a status that makes clients retry on another member.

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
mod unread_body;

pub use accept::incoming_peers;
pub use connection::Connection;
pub use listen::{ConnectionFilter, Listener, ReservedAddress, reserve, reserve_all};
pub use serve::{serve_client_http, serve_clients, serve_metrics};
pub use threads::{ClientRuntimes, ClientThreads};
