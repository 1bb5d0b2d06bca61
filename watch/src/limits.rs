//! The limits of this crate, in one place.
//!
//! Invariant: whatever its client does, a stream holds at most `queue_bytes_max` of queued events
//! (or a single larger batch), `control_responses_max` responses to requests, the history and
//! responses of one catch-up round, and one response with previous values.

/// Limits on the memory and the work per step of a hub and its streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of watchers on one stream. A further create request gets a response that
    /// is both created and canceled.
    pub watchers_per_stream_max: usize,
    /// The maximum size of the queued events per stream, including overhead. Beyond it, the
    /// stream's watchers fall behind and read history. *Units*: bytes.
    pub queue_bytes_max: usize,
    /// The maximum number of queued event batches and periodic progress notifications per stream.
    /// Beyond it, the stream's watchers fall behind.
    pub queue_items_max: usize,
    /// The maximum size queued across all streams, counting shared events once. Beyond it, the
    /// streams with the largest queues fall behind. *Units*: bytes.
    pub hub_queue_bytes_max: usize,
    /// The maximum number of unread responses to requests per stream. Beyond it, further requests
    /// wait.
    pub control_responses_max: usize,
    /// The maximum number of revisions per history read and per catch-up round. Source: etcd sends
    /// at most 1000 at once.
    pub catch_up_revisions_max: usize,
    /// The maximum size of one history read, and of the events of one catch-up round without their
    /// previous values. *Units*: bytes.
    pub catch_up_bytes_max: usize,
    /// The maximum number of a stream's watchers in one catch-up round.
    pub catch_up_watchers_max: usize,
    /// The size of events after which a response ends with its current revision. *Units*: bytes.
    pub response_bytes_max: usize,
    /// The size above which a response is split, for watchers that requested fragments. *Units*:
    /// bytes. Source: etcd uses its maximum request size plus 512 KiB.
    pub fragment_bytes_max: usize,
}

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// The accounted overhead of a queued batch, in addition to its events. *Units*: bytes.
pub(crate) const BATCH_OVERHEAD_BYTES: usize = 256;

/// The number of events whose previous values are read without a break.
pub(crate) const PREVIOUS_TURN_EVENTS_MAX: usize = 128;

/// The number of turns in one step of reading previous values, which share the cost of a switch to
/// another thread.
pub(crate) const PREVIOUS_TURNS_PER_STEP: usize = 32;

/// The size of the newest events with previous values that are kept for other streams of the same
/// group. *Units*: bytes.
pub(crate) const PREVIOUS_CACHE_BYTES_MAX: usize = 8 * MIB;

/// The number of watchers that a closing stream removes per lock acquisition, so that publishing is
/// not blocked for long.
pub(crate) const CLOSE_SLICE: usize = 256;

/// The number of reads after which a scan returns its partial result, so that the other watchers of
/// its stream get a round.
pub(crate) const SCAN_READS_MAX: usize = 64;

const QUEUE_BYTES_DEFAULT: usize = 128 * MIB;
const RESPONSE_BYTES_DEFAULT: usize = MIB;
const FRAGMENT_BYTES_DEFAULT: usize = 2 * MIB;

const _: () = assert!(RESPONSE_BYTES_DEFAULT < QUEUE_BYTES_DEFAULT);
const _: () = assert!(RESPONSE_BYTES_DEFAULT < FRAGMENT_BYTES_DEFAULT);

impl Limits {
    /// Panics if a limit is zero. Such a limit would block all progress, so the caller's mistake is
    /// caught at startup.
    pub(crate) fn assert_valid(&self) {
        let rounds = [
            self.catch_up_revisions_max,
            self.catch_up_bytes_max,
            self.catch_up_watchers_max,
            self.control_responses_max,
        ];
        assert!(rounds.iter().all(|bound| *bound > 0), "a bound is zero: {self:?}");
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            watchers_per_stream_max: 1_000_000,
            queue_bytes_max: QUEUE_BYTES_DEFAULT,
            queue_items_max: 128 * 1024,
            hub_queue_bytes_max: 512 * MIB,
            control_responses_max: 1024,
            catch_up_revisions_max: 1000,
            catch_up_bytes_max: MIB,
            catch_up_watchers_max: 4096,
            response_bytes_max: RESPONSE_BYTES_DEFAULT,
            fragment_bytes_max: FRAGMENT_BYTES_DEFAULT,
        }
    }
}
