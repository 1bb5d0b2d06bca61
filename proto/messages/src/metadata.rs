//! The names of the gRPC metadata that etcd clients and servers exchange.
//!
//! Invariant: names are lowercase, as HTTP/2 requires.
//!
//! Must not know: any gRPC library.

/// The metadata key that makes the server reject the call, or close the stream, while it has no
/// leader.
pub const REQUIRE_LEADER: &str = "hasleader";
/// The value of [`REQUIRE_LEADER`] that switches it on.
pub const REQUIRE_LEADER_ON: &str = "true";
/// The metadata key for the client's API version, such as `3.7`.
pub const CLIENT_API_VERSION: &str = "client-api-version";
/// The authentication token, as gRPC clients send it.
pub const TOKEN: &str = "token";
/// The authentication token, as HTTP gateways and some clients send it, with or without `Bearer `.
pub const AUTHORIZATION: &str = "authorization";
/// The user on whose behalf a client sends a transaction, for the archive. Only Engram reads it.
pub const AUTHOR: &str = "engram-author-bin";
/// The length at which an [`AUTHOR`] is cut.
pub const AUTHOR_BYTES_MAX: usize = 512;
/// The ID, in hexadecimal, of the cluster that replays a write into its former primary.
pub const SUCCESSOR: &str = "engram-successor";
