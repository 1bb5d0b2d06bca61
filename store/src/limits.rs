//! The limits of this crate, in one place.

use crate::engine::Space;

/// The state machine version that this release implements. A batch or command that requires a
/// higher version stops the member. Raise it whenever a command or membership entry produces a
/// different state than in the previous release. Version 2: a membership may contain voters that
/// have no vote yet. Version 3: see [`CONTROLS_VERSION`]. Version 4: see [`IDENTITY_VERSION`].
pub const STATE_MACHINE_VERSION: u32 = 4;

/// The state machine version of release 0.4.0, in which the membership holds the members' data
/// marks. The leader raises the cluster to it as soon as every member supports it.
pub const IDENTITY_VERSION: u32 = 4;

/// The state machine version from which a lease records the log index of its grant, and a command
/// may have a fence index.
pub const LEASE_FENCE_VERSION: u32 = 4;

/// The state machine version that installs a seed in one step, records the source's settings and a
/// successor, and slows writers.
pub const SUCCESSION_VERSION: u32 = 4;

/// The state machine version from which the log may have compressed batches.
pub const COMPRESSION_VERSION: u32 = 4;

/// The state machine version that has client limits, prefix quotas and repairs.
pub const CONTROLS_VERSION: u32 = 3;

/// The maximum number of client limits, and of prefix quotas.
pub(crate) const CONTROLS_MAX: usize = 256;

/// The maximum number of keys that a new quota may cover. Writes wait while they are measured.
pub(crate) const QUOTA_KEYS_MAX: usize = 1_000_000;

/// The state machine version that every new store starts with, including in later releases. A
/// member that replays the log from its first entry must reach the same state as the original
/// members.
pub(crate) const FIRST_STATE_MACHINE_VERSION: u32 = 1;

/// The maximum TTL of a lease. *Units*: seconds. Source: etcd's `MaxLeaseTTL`.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;

/// The maximum nesting depth of transactions. etcd has no such limit, but a log entry wraps the
/// request in a few more messages, and the decoder rejects the whole entry if it is more than 100
/// levels deep.
pub const TXN_DEPTH_MAX: usize = 32;

/// The maximum message nesting depth that prost decodes.
const DECODE_DEPTH_MAX: usize = 100;

/// The maximum number of message levels around a request: the log entry, batch, command and peer
/// envelope.
const ENVELOPE_DEPTH_MAX: usize = 8;

const _: () = assert!(TXN_DEPTH_MAX * 2 + ENVELOPE_DEPTH_MAX < DECODE_DEPTH_MAX);

/// The maximum number of rows fetched from the engine in one call.
pub(crate) const FETCH_ROWS_MAX: usize = 1024;

/// The maximum number of attempts to pin a state. An attempt fails if a compaction is applied
/// meanwhile.
pub(crate) const READ_ATTEMPTS_MAX: usize = 16;

/// The maximum decoded size of a stored state record. The membership is the largest record.
/// *Units*: bytes.
pub(crate) const RECORD_BYTES_MAX: usize = 16 * 1024 * 1024;

const _: () = assert!(Space::ALL.len() <= u8::MAX as usize);
