//! Sizes and intervals that have no command-line flag. A production member uses the defaults. The
//! simulation picks other values, so that rare code paths run often.
//!
//! Invariant: where a flag sets the same limit, tuning can only lower it.

use std::time::Duration;

use crate::config::ServerConfig;
use crate::limits::{
    LEASE_CHECKPOINT_INTERVAL, LEASE_CHECKPOINTS_PER_COMMAND_MAX, LEASE_RENEWAL_BATCH_MAX,
    REQUEST_OVERHEAD_BYTES,
};

/// The minimum size that a queued watch response counts against its stream's buffer. This bounds
/// the time needed to drain the buffer.
const QUEUED_RESPONSE_BYTES_MIN: usize = 1024;

/// A member's internal sizes and intervals that have no command-line flag.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// When the state is flushed and the log is truncated. The number of retained entries comes
    /// from a flag instead.
    pub retention: raft::Retention,
    /// The size limits of the Raft log files.
    pub log_limits: raft::log::LogLimits,
    /// The sizes of the batches and windows of consensus.
    pub pipeline: raft::PipelineLimits,
    /// The limits of the watch hub.
    pub watch_limits: watch::Limits,
    /// The interval between checkpoints of a long lease's remaining TTL.
    pub lease_checkpoint_interval: Duration,
    /// The maximum number of lease checkpoints in one command.
    pub lease_checkpoints_per_command_max: usize,
    /// The maximum number of renewals that are taken from a stream at once.
    pub lease_renewal_batch_max: usize,
}

impl Tuning {
    /// Returns the limits of the watch hub for a member with this configuration.
    pub(crate) fn watch_limits_for(&self, config: &ServerConfig) -> watch::Limits {
        let (tuned, flags) = (&self.watch_limits, &config.limits);
        let queue_items = flags.watch_stream_buffer_bytes.div_ceil(QUEUED_RESPONSE_BYTES_MIN);
        // Compat: etcd splits responses at the size of the largest message that it accepts.
        let fragment_bytes = config.max_request_bytes + REQUEST_OVERHEAD_BYTES;
        watch::Limits {
            watchers_per_stream_max: tuned.watchers_per_stream_max.min(flags.watches_per_stream),
            queue_bytes_max: tuned.queue_bytes_max.min(flags.watch_stream_buffer_bytes),
            queue_items_max: tuned.queue_items_max.min(queue_items),
            hub_queue_bytes_max: tuned.hub_queue_bytes_max.min(flags.watch_total_buffer_bytes),
            fragment_bytes_max: tuned.fragment_bytes_max.min(fragment_bytes),
            ..tuned.clone()
        }
    }
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            retention: raft::Retention::default(),
            log_limits: raft::log::LogLimits::default(),
            pipeline: raft::PipelineLimits::DEFAULT,
            watch_limits: watch::Limits {
                watchers_per_stream_max: usize::MAX,
                queue_bytes_max: usize::MAX,
                queue_items_max: usize::MAX,
                hub_queue_bytes_max: usize::MAX,
                fragment_bytes_max: usize::MAX,
                ..watch::Limits::default()
            },
            lease_checkpoint_interval: LEASE_CHECKPOINT_INTERVAL,
            lease_checkpoints_per_command_max: LEASE_CHECKPOINTS_PER_COMMAND_MAX,
            lease_renewal_batch_max: LEASE_RENEWAL_BATCH_MAX,
        }
    }
}
