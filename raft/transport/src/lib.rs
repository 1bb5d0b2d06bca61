//! The peer transport over tonic, with separate connections for heartbeats, log replication and
//! snapshots.
//!
//! [`TonicTransport`] is the client side and [`serve`] is the server side. Both speak
//! `engram.peer.Peer` over HTTP/2, so a plain TCP proxy can sit between two members.
//!
//! Invariants: a dead connection is detected within seconds (HTTP/2 pings, TCP user timeout); a
//! call that certainly never reached its peer is distinguished from a call that may have. Must not
//! know: openraft, the meaning of a call. The handler checks identities.

mod client;
mod connect;
mod limits;
mod server;
mod status;

pub use client::TonicTransport;
pub use connect::{PeerDialer, PeerTls, prepare};
pub use server::{PeerService, serve, tcp_incoming};
