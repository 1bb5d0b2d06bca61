//! The timeouts and size limits of the peer transport.

use std::time::Duration;

/// The timeout for resolving a host name.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for a connection attempt to one address.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay before a host's next address is also tried while the previous attempt is still
/// pending.
///
/// *Source*: RFC 8305, section 5.
pub(crate) const CONNECT_NEXT_AFTER: Duration = Duration::from_millis(250);

/// The timeout for a TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval between HTTP/2 keepalive pings on an idle connection.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for a ping response on a heartbeat connection, after which the connection is closed.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for a ping response on connections that carry large messages. The ping queues behind
/// up to one window of data, which takes about ten seconds on a 1 MB/s link. [`TCP_USER_TIMEOUT`]
/// detects a dead host much sooner.
pub(crate) const BULK_PING_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of unsent bytes in the local socket buffer, not counting bytes in flight.
/// This limits how much data an urgent frame on the same connection queues behind.
pub(crate) const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// Data that the peer's kernel does not acknowledge for this long breaks the connection.
pub(crate) const TCP_USER_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum message size in bytes. One entry may hold a single large command, plus its envelope.
pub(crate) const MESSAGE_BYTES_MAX: usize = 96 << 20;

/// The HTTP/2 flow-control window of one stream in bytes, which is how much data a lane can have in
/// flight.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// HTTP/2 window of a connection, in bytes.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// The maximum number of calls per connection that may be cancelled before the server accepts them.
/// tokio lets a task read fewer calls than this before it yields.
pub(crate) const PENDING_RESETS_MAX: usize = 32_768;

/// The maximum HTTP/2 frame size in bytes. A large value means fewer frames for large appends.
pub(crate) const FRAME_BYTES_MAX: u32 = 256 << 10;

const _: () = assert!(PING_TIMEOUT.as_secs() < BULK_PING_TIMEOUT.as_secs());
const _: () = assert!(STREAM_WINDOW_BYTES <= CONNECTION_WINDOW_BYTES);
