//! The limits that etcd does not have. `docs/reference/store-limits.md` describes them.
//!
//! Invariant: no limit is zero. Must not know: how a limit is enforced.

use super::ConfigError;
use super::values::Values;

/// The cap for all limits. It is effectively unlimited, yet fits in every semaphore and sum.
const UNLIMITED: usize = usize::MAX >> 4;

/// The values of the flags that set limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreLimits {
    /// `--max-watches-per-stream`.
    pub watches_per_stream: usize,
    /// `--watch-stream-buffer-bytes`.
    pub watch_stream_buffer_bytes: usize,
    /// `--watch-total-buffer-bytes`.
    pub watch_total_buffer_bytes: usize,
    /// `--max-pending-writes`.
    pub pending_writes: usize,
    /// `--max-pending-write-bytes`.
    pub pending_write_bytes: usize,
    /// `--max-concurrent-lists`.
    pub concurrent_lists: usize,
    /// `--max-concurrent-snapshots`.
    pub concurrent_snapshots: usize,
    /// `--max-snapshot-idle-seconds`.
    pub snapshot_idle_seconds: usize,
    /// `--max-concurrent-password-checks`.
    pub concurrent_password_checks: usize,
}

impl StoreLimits {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, ConfigError> {
        Ok(Self {
            watches_per_stream: limit(values, "max-watches-per-stream")?,
            watch_stream_buffer_bytes: limit(values, "watch-stream-buffer-bytes")?,
            watch_total_buffer_bytes: limit(values, "watch-total-buffer-bytes")?,
            pending_writes: limit(values, "max-pending-writes")?,
            pending_write_bytes: limit(values, "max-pending-write-bytes")?,
            concurrent_lists: limit(values, "max-concurrent-lists")?,
            concurrent_snapshots: limit(values, "max-concurrent-snapshots")?,
            snapshot_idle_seconds: limit(values, "max-snapshot-idle-seconds")?,
            concurrent_password_checks: limit(values, "max-concurrent-password-checks")?,
        })
    }
}

fn limit(values: &Values<'_>, name: &str) -> Result<usize, ConfigError> {
    match values.number(name) {
        0 => Err(ConfigError::unusable(format!("--{name} must be >0 (set to 0)"))),
        number => Ok(usize::try_from(number).map_or(UNLIMITED, |number| number.min(UNLIMITED))),
    }
}
