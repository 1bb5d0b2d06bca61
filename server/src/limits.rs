//! The bounds of the doors, in one place. Sizes in bytes unless the name says otherwise.

use std::time::Duration;

/// Longest election timeout. *Source*: etcd `maxElectionMs`.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
/// Quota when none is given. *Source*: etcd: 2 GiB.
pub const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;
/// A larger quota is warned about. *Source*: etcd: 8 GiB.
pub const QUOTA_BYTES_ADVISED_MAX: u64 = 8 * 1024 * 1024 * 1024;
/// A larger `--max-request-bytes` is warned about. *Source*: etcd: 10 MiB.
pub const REQUEST_BYTES_ADVISED_MAX: u64 = 10 * 1024 * 1024;
/// Largest value that `--max-request-bytes` may have here. etcd only warns above 10 MiB.
pub const REQUEST_BYTES_CEILING: u64 = 64 * 1024 * 1024;
/// A message may be this much larger on the wire than `--max-request-bytes`. *Source*: etcd.
pub const REQUEST_OVERHEAD_BYTES: usize = 512 * 1024;
/// How often the leader looks for expired leases. *Source*: etcd.
pub const LEASE_SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// Most revokes of expired leases that are proposed and not yet applied. They fill a few log
/// entries, which is all that another write can find ahead of it.
pub const LEASE_REVOKES_IN_FLIGHT_MAX: usize = 4096;
/// How often the remaining time of a lease that is not renewed is written into the log, at least.
/// *Source*: etcd.
pub const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);
/// Most checkpoints in one command. *Source*: etcd.
pub const LEASE_CHECKPOINTS_PER_COMMAND_MAX: usize = 1000;
/// How long a leader that stops may take to write down what is left of its leases.
pub const LEASE_HAND_OVER: Duration = Duration::from_millis(500);
/// After how long an expired lease whose revoke failed is tried again. *Source*: etcd.
pub const LEASE_REVOKE_RETRY: Duration = Duration::from_secs(3);
/// First chunk of a RangeStream, in keys. *Source*: etcd.
pub const RANGE_STREAM_FIRST_CHUNK_KEYS: i64 = 10;
/// Streams opened with `hasleader` are ended after this many election timeouts without a leader.
pub const NO_LEADER_TIMEOUTS_MAX: u32 = 3;
/// HTTP/2 stream window: one request of full size fits without a round trip.
pub const HTTP2_STREAM_WINDOW: u32 = 2 * 1024 * 1024;
/// HTTP/2 connection window.
pub const HTTP2_CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;
/// Largest HTTP/2 frame we send; large pages then need fewer writes.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 64 * 1024;
/// Keys that one read may find on a thread that serves all clients; larger reads have threads of
/// their own. Twice a page of kubectl's.
pub const PAGE_KEYS_MAX: i64 = 1000;
/// One piece of a snapshot. Four of etcd's: each costs client and server a message, and any client
/// takes messages of this size.
pub const SNAPSHOT_CHUNK_BYTES: u64 = 128 * 1024;
/// Pieces that wait for the client; when full, reading of the file stops.
pub const SNAPSHOT_CHUNKS_QUEUED_MAX: usize = 16;
/// A JSON value may have this many bytes for each byte of the largest request: base64 needs 4/3,
/// and names, spaces and escapes come on top. What is larger is refused while it is read.
pub const GATEWAY_VALUE_PER_REQUEST_BYTE: usize = 4;
/// How long a client's connection is idle before TCP probes it, and between two probes.
/// *Source*: etcd.
pub const CLIENT_PROBES: Duration = Duration::from_secs(30);
/// A TLS handshake, and the first byte of any connection, must have come within this time.
/// *Source*: etcd: 10 s for handshakes; in the clear it waits for ever.
pub const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// After that, a whole HTTP/2 preface or as much of a request must come within this time.
pub const FIRST_REQUEST_WITHIN: Duration = Duration::from_secs(10);
/// The header of an HTTP/1 request must be complete this long after its first byte. *Source*: etcd.
pub const HTTP1_HEADERS_WITHIN: Duration = Duration::from_secs(300);
/// Most lines in the header of an HTTP/1 request. hyper needs a number; Go counts only bytes.
pub const HTTP1_HEADER_LINES_MAX: usize = 4096;
/// Largest header of a request. *Source*: Go's HTTP server.
pub const HEADER_BYTES_MAX: u32 = 1024 * 1024;

const _: () = assert!(HTTP2_STREAM_WINDOW as usize >= 1_572_864 + REQUEST_OVERHEAD_BYTES);
const _: () = assert!(HTTP2_CONNECTION_WINDOW >= HTTP2_STREAM_WINDOW);

/// How long calls may take to finish once the member stops.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(5);
