//! Every bound of this room in one place.

use std::time::Duration;

/// The addresses of a name are known within this time.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection attempt to one address ends after this time.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A name's next address is tried too when the one before has said nothing for this time.
///
/// *Source*: RFC 8305, section 5.
pub(crate) const CONNECT_NEXT_AFTER: Duration = Duration::from_millis(250);

/// A TLS handshake over it ends after this time.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// A silent connection is asked for a sign of life at this interval.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A connection for heartbeats without an answer to that is given up after this time.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The same for connections that carry large messages: the question waits behind what was sent
/// before it, up to a window's worth, which a line of 1 MB/s takes ten seconds for. That the peer's
/// machine is gone shows by [`TCP_USER_TIMEOUT`] long before.
pub(crate) const BULK_PING_TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes that wait in this machine's socket before more are taken, besides what is on the line:
/// what is urgent on the same connection waits behind no more than these.
pub(crate) const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// Data that the peer's kernel does not acknowledge for this long breaks the connection.
pub(crate) const TCP_USER_TIMEOUT: Duration = Duration::from_secs(3);

/// Largest message, in bytes: one entry may hold a single large command, plus its envelope.
pub(crate) const MESSAGE_BYTES_MAX: usize = 96 << 20;

/// HTTP/2 window of one stream, in bytes: what a lane can have on its way without waiting.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// HTTP/2 window of a connection, in bytes.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// Calls on one connection that were cancelled before the server accepted them. tokio lets a task
/// read fewer calls than this in one turn.
pub(crate) const PENDING_RESETS_MAX: usize = 32_768;

/// Largest HTTP/2 frame, in bytes: fewer frames for large appends.
pub(crate) const FRAME_BYTES_MAX: u32 = 256 << 10;

const _: () = assert!(PING_TIMEOUT.as_secs() < BULK_PING_TIMEOUT.as_secs());
const _: () = assert!(STREAM_WINDOW_BYTES <= CONNECTION_WINDOW_BYTES);
