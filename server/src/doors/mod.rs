//! The listeners of clients: what is accepted, how a stream ends, how serving stops.
//!
//! Invariants: gRPC and HTTP/1.1 share a port; every connection and stream has its bounds from
//! `limits`; when the member stops, streams end with a status that sends clients elsewhere.

mod accept;
mod buffered_socket;
mod connection;
mod dispatch;
mod drain;
mod frames;
mod grpc_go;
mod health_list;
mod http1;
mod http2;
mod in_process;
mod listen;
mod outbox;
mod pings;
mod protocol;
mod serve;
mod services;
mod stream_end;
mod threads;

pub use accept::incoming_peers;
pub(crate) use buffered_socket::{LongAnswers, OnItsWay};
pub use connection::{Connection, ConnectionInfo, PeerCertificate};
pub(crate) use dispatch::{GrpcDoor, MeteredBody};
pub(crate) use drain::Traffic;
pub use in_process::{ClientService, client_service};
pub use listen::{ConnectionFilter, Listener, ReservedAddress, reserve, reserve_all};
pub use serve::{serve_client_http, serve_clients, serve_metrics};
pub(crate) use stream_end::StreamEnd;
pub use threads::{ClientRuntimes, ClientThreads};
