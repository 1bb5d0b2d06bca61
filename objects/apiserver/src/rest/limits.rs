//! Size limits and timeouts for requests and connections.

use std::time::Duration;

/// The maximum size of a request body, in bytes. Compat: the same as in kube-apiserver.
pub(crate) const BODY_BYTES_MAX: usize = 3 * 1024 * 1024;
/// How long the client of an upgraded connection may take to accept data.
pub(crate) const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a write that has reached the store continues after its client has disconnected.
pub(crate) const FINISH_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may stay open without a request.
///
/// *Source*: kube-apiserver keeps idle connections for 90 s, as Go's clients do.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// The maximum number of open requests per connection, including watches.
pub(crate) const STREAMS_PER_CONNECTION_MAX: u32 = 1_000;
/// The maximum size of a request's headers, in bytes.
pub(crate) const HEAD_BYTES_MAX: u32 = 1024 * 1024;
/// The HTTP/2 flow control windows of a stream and of a connection, in bytes.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 4 * 1024 * 1024;

/// The limits, in bytes and time, for draining a request body after an early response.
pub(crate) const UNREAD_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
pub(crate) const UNREAD_TIMEOUT: Duration = Duration::from_secs(1);
