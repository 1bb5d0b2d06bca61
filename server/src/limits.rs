//! All limits of the client-facing server. Sizes are in bytes unless the name says otherwise.

use std::time::Duration;

/// The maximum election timeout. *Source*: etcd `maxElectionMs`.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
/// The default storage quota. *Source*: etcd: 2 GiB.
pub const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;
/// The storage quota above which a warning is logged. *Source*: etcd: 8 GiB.
pub const QUOTA_BYTES_ADVISED_MAX: u64 = 8 * 1024 * 1024 * 1024;
/// The value of `--max-request-bytes` above which a warning is logged. *Source*: etcd: 10 MiB.
pub const REQUEST_BYTES_ADVISED_MAX: u64 = 10 * 1024 * 1024;
/// The largest value that Engram accepts for `--max-request-bytes`. etcd only warns above 10 MiB.
pub const REQUEST_BYTES_CEILING: u64 = 64 * 1024 * 1024;
/// A message may be this much larger on the wire than `--max-request-bytes`. *Source*: etcd.
pub const REQUEST_OVERHEAD_BYTES: usize = 512 * 1024;
/// How often the leader looks for expired leases. *Source*: etcd.
pub const LEASE_SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of revokes of expired leases that are proposed but not yet applied. They fill
/// only a few log entries, which bounds the delay for other writes.
pub const LEASE_REVOKES_IN_FLIGHT_MAX: usize = 4096;
/// The maximum interval between checkpoints of the remaining TTL of a lease that is not renewed.
/// *Source*: etcd.
pub const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);
/// The maximum number of lease checkpoints in one command. *Source*: etcd.
pub const LEASE_CHECKPOINTS_PER_COMMAND_MAX: usize = 1000;
/// The maximum number of renewals of one stream that share a call to the leader, and its check of
/// the leadership.
pub const LEASE_RENEWAL_BATCH_MAX: usize = 64;
/// How long a stopping leader may take to checkpoint the remaining TTLs of all leases.
pub const LEASE_HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);
/// The least time that a new leader adds to every lease, and the longest time for which a leader
/// renews leases without hearing from a quorum. It is a constant, because the members' election
/// timeouts may differ.
pub const LEASE_EXTENSION_MIN: Duration = Duration::from_secs(1);
/// The delay before a failed revoke of an expired lease is retried. *Source*: etcd.
pub const LEASE_REVOKE_RETRY: Duration = Duration::from_secs(3);
/// The number of keys in the first chunk of a RangeStream. *Source*: etcd.
pub const RANGE_STREAM_FIRST_CHUNK_KEYS: i64 = 10;
/// How long a RangeStream is safe from compactions. Meanwhile it keeps compacted rows on disk, and
/// an old version of the key index in memory.
pub const RANGE_STREAM_PINNED_MAX: Duration = Duration::from_secs(300);
/// Streams opened with `hasleader` are ended after this many election timeouts without a leader.
pub const NO_LEADER_TIMEOUTS_MAX: u32 = 3;
/// The HTTP/2 flow-control window of a stream. A request of the default maximum size fits without a
/// round trip.
pub const HTTP2_STREAM_WINDOW: u32 = 2 * 1024 * 1024;
/// The HTTP/2 flow-control window of a connection.
pub const HTTP2_CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;
/// The maximum HTTP/2 frame size. With large frames, large list pages need fewer writes.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 64 * 1024;
/// The maximum number of keys in a medium list, which never waits behind larger lists. This is
/// twice kubectl's page size.
pub const PAGE_KEYS_MAX: i64 = 1000;
/// The size of a snapshot chunk. It is four times etcd's, because each chunk costs client and
/// server a message, and every client accepts messages of this size.
pub const SNAPSHOT_CHUNK_BYTES: u64 = 128 * 1024;
/// The maximum number of snapshot chunks queued for a client. Reading the file pauses while the
/// queue is full.
pub const SNAPSHOT_CHUNKS_QUEUED_MAX: usize = 16;
/// The size limit of a gateway JSON value, as a multiple of the maximum request size. Base64 needs
/// 4/3, and names, whitespace and escapes add more. A larger value is rejected while it is read.
pub const GATEWAY_VALUE_PER_REQUEST_BYTE: usize = 4;
/// The idle time before the first TCP keep-alive probe of a client connection, and the interval
/// between probes. *Source*: etcd.
pub const CLIENT_TCP_KEEPALIVE: Duration = Duration::from_secs(30);
/// The timeout for the TLS handshake, and for the first byte of any connection. *Source*: etcd: 10
/// s for handshakes; without TLS, etcd waits forever.
pub const CLIENT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout, after the handshake, for receiving the complete HTTP/2 preface or as many bytes of
/// an HTTP/1 request.
pub const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The header of an HTTP/1 request must be complete this long after its first byte. *Source*: etcd.
pub const HTTP1_HEADER_TIMEOUT: Duration = Duration::from_secs(300);
/// The maximum number of header lines in an HTTP/1 request. hyper requires a limit; Go limits only
/// the bytes.
pub const HTTP1_HEADER_LINES_MAX: usize = 4096;
/// The maximum size of a request's headers. *Source*: Go's HTTP server.
pub const HEADER_BYTES_MAX: u32 = 1024 * 1024;

const _: () = assert!(HTTP2_STREAM_WINDOW as usize >= 1_572_864 + REQUEST_OVERHEAD_BYTES);
const _: () = assert!(HTTP2_CONNECTION_WINDOW >= HTTP2_STREAM_WINDOW);

/// How long calls may take to finish once the member stops.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(5);
