//! How much is taken at once.

use std::time::Duration;

/// The largest request body, in bytes. Compat: kube-apiserver's.
pub(crate) const BODY_BYTES_MAX: usize = 3 * 1024 * 1024;
/// The timeout of requests other than watches.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a write that has reached the store goes on after its client has gone.
pub(crate) const FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a handshake may take.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may be without a request.
///
/// *Source*: kube-apiserver keeps idle ones 90 s, as long as Go's clients do.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Requests that a connection may have open, watches included.
pub(crate) const STREAMS_PER_CONNECTION_MAX: u32 = 1_000;
/// The size of a request's head, in bytes.
pub(crate) const HEAD_BYTES_MAX: u32 = 1024 * 1024;
/// What is read ahead of one stream and of one connection, in bytes.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// What is read, in bytes, and for how long, of a request that was answered before its end.
pub(crate) const UNREAD_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
pub(crate) const UNREAD_TIMEOUT: Duration = Duration::from_secs(1);
