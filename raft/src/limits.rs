//! All size and time limits of this crate.
//!
//! Invariant: nothing in this crate grows without bound under load. Each queue, message and cache
//! has its limit here, and assertions below tie dependent limits together.
//!
//! Must not know: flags and their defaults (those belong to `server`).

use std::time::Duration;

/// The sizes of the batches and windows between a proposal and the store. The simulation lowers
/// them, so that a few clients fill them. *Shape*: each is at least 1, and no maximum is raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PipelineLimits {
    /// The size at which a batch or a forwarded call is full, in bytes.
    pub batch_bytes_max: usize,
    /// The number of commands at which a batch or a forwarded call is full.
    pub batch_commands_max: usize,
    /// The size from which a batch is compressed, in bytes. A sync writes whole pages anyway.
    pub compressed_bytes_min: usize,
    /// The bytes of uncommitted commands at which no further batch is submitted. The commands
    /// beyond it wait for their client's turn.
    pub uncommitted_bytes_max: usize,
    /// The maximum number of lease revoke commands that are moved ahead of other commands in one
    /// batch.
    pub urgent_commands_max: usize,
    /// The maximum number of entries in one append message. In practice the byte limit applies
    /// first.
    pub append_entries_max: u64,
    /// The maximum number of unacknowledged append messages in flight to one peer.
    pub appends_in_flight_max: usize,
    /// The maximum total bytes of unacknowledged append messages in flight to one peer.
    pub append_bytes_in_flight_max: usize,
    /// The size of one chunk of a snapshot file on the wire, in bytes.
    pub snapshot_chunk_bytes: usize,
    /// The maximum number of entries passed to the apply thread at once.
    pub apply_entries_max: usize,
    /// The maximum total bytes of entries passed to the apply thread at once.
    pub apply_bytes_max: usize,
    /// The number of rows after which a step of a compaction ends.
    pub compact_rows_max: usize,
    /// The size of the state's files, in bytes, below which a start reads and verifies every value.
    pub verified_state_bytes: u64,
}

impl PipelineLimits {
    /// The limits of a real member.
    pub const DEFAULT: Self = Self {
        batch_bytes_max: BATCH_BYTES_MAX,
        batch_commands_max: BATCH_COMMANDS_MAX,
        compressed_bytes_min: 4 << 10,
        uncommitted_bytes_max: 2 * BATCH_BYTES_MAX,
        urgent_commands_max: 1024,
        append_entries_max: 512,
        appends_in_flight_max: 64,
        append_bytes_in_flight_max: 16 << 20,
        snapshot_chunk_bytes: 1 << 20,
        apply_entries_max: 64,
        apply_bytes_max: 4 << 20,
        compact_rows_max: COMPACT_ROWS_MAX,
        verified_state_bytes: 64 << 20,
    };
}

/// The maximum encoded size of a batch of several commands, in bytes. A single larger command gets
/// a batch of its own.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// The largest batch that is compressed, in bytes. A larger one would delay the heartbeats. This is
/// a part of the log's format, because a reader rejects a larger size.
pub(crate) const COMPRESSED_BATCH_BYTES_MAX: usize = 2 << 20;

/// The maximum number of commands in one batch.
pub(crate) const BATCH_COMMANDS_MAX: usize = 4096;

/// The number of uncommitted batches from which the next batch collects commands for
/// [`BATCH_SPACING`]. Two keep a fast disk and network busy, and more would only be smaller.
pub(crate) const BATCHES_UNSPACED_MAX: u32 = 2;

/// The time between further batches, for each uncommitted batch. It stays short beside a commit, so
/// a command rarely misses the next sync, and a commit of 100 ms has only about 30 batches.
pub(crate) const BATCH_SPACING: Duration = Duration::from_micros(100);

/// The default limit on commands that are queued, not committed or not applied.
pub(crate) const PENDING_COMMANDS_MAX: usize = 65_536;

/// The default limit on the total bytes of commands that are queued, not committed or not applied.
pub(crate) const PENDING_BYTES_MAX: usize = 256 << 20;

/// The maximum size of a single command in the log, in bytes. It exceeds etcd's default request
/// limit of 1.5 MiB plus a header, with a margin for a raised `--max-request-bytes`.
pub(crate) const COMMAND_BYTES_MAX: usize = 64 << 20;

/// The highest term accepted from a peer. No cluster reaches it, and it leaves enough terms for all
/// later elections.
pub(crate) const TERM_MAX: u64 = 1 << 62;

/// The highest log index accepted from a peer. No cluster reaches it, and it leaves enough indexes
/// for all later entries.
pub(crate) const LOG_INDEX_MAX: u64 = 1 << 62;

/// The maximum number of remembered peer data directories. A cluster has few, even with replaced
/// members; unknown callers on the peer port must not fill the file and memory.
pub(crate) const KNOWN_PEERS_MAX: usize = 1024;

/// Largest append message sent to a peer, in bytes, unless a single entry is larger.
pub(crate) const APPEND_BYTES_MAX: usize = 1 << 20;

/// How long a partly received snapshot stays on disk so that a sender can resume it.
pub(crate) const PARTIAL_SNAPSHOT_KEPT: Duration = Duration::from_secs(600);

/// How long a new snapshot transfer waits for the previous transfer to stop.
pub(crate) const SNAPSHOT_TURN_MAX: Duration = Duration::from_secs(3);

/// The number of recent state digests that a member keeps for comparison with its peers.
pub(crate) const DIGESTS_KEPT: usize = 4096;

/// The maximum number of rows that one step of physical compaction visits between two batches.
pub(crate) const COMPACT_ROWS_MAX: usize = 512;

/// While entries arrive, a compaction rests this many times as long as its last step took.
pub(crate) const COMPACTION_REST_FACTOR: u32 = 24;

/// How long the member counts as busy after each command. A compaction rests only while the member
/// is busy, which it is all the time from 2,000 commands a second.
pub(crate) const BUSY_PER_COMMAND: Duration = Duration::from_micros(500);

/// The longest time for which the member counts as busy after its last command.
pub(crate) const BUSY_MAX: Duration = Duration::from_millis(50);

/// The longest time for which a follower collects commands while its last call to the leader has
/// no response.
pub(crate) const FORWARD_WAIT_MAX: Duration = Duration::from_millis(1);

/// The minimum time for which a leadership transfer pauses writes while its target catches up. The
/// pause is normally an election timeout, but with short timeouts one slow sync would fail the
/// transfer.
pub(crate) const TRANSFER_PAUSE_MIN: Duration = Duration::from_secs(1);

/// How long `shutdown` waits for a peer to take the leadership over.
pub(crate) const TRANSFER_ON_SHUTDOWN: Duration = Duration::from_millis(1000);

const _: () = assert!(BATCH_BYTES_MAX <= PENDING_BYTES_MAX);
const _: () = assert!(BATCH_COMMANDS_MAX <= PENDING_COMMANDS_MAX);
const _: () = assert!(APPEND_BYTES_MAX <= PipelineLimits::DEFAULT.append_bytes_in_flight_max);
const _: () = assert!(BATCH_BYTES_MAX <= APPEND_BYTES_MAX);
const _: () = assert!(PipelineLimits::DEFAULT.urgent_commands_max <= BATCH_COMMANDS_MAX);
