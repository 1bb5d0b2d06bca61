//! The limits of this crate, in one place.
//!
//! Invariant: whatever its client does, a stream holds at most `queue_bytes_max` of queued events
//! (or a single larger batch), `control_responses_max` responses to requests, and the history and
//! responses of one catch-up round.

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
    /// The maximum size queued across all streams, counting shared events once. Beyond it, a slow
    /// stream falls behind even if its own queue is not full. *Units*: bytes.
    pub hub_queue_bytes_max: usize,
    /// The maximum number of unread responses to requests per stream. Beyond it, further requests
    /// wait.
    pub control_responses_max: usize,
    /// The maximum number of revisions per history read and per catch-up round. Source: etcd sends
    /// at most 1000 at once.
    pub catch_up_revisions_max: usize,
    /// The maximum size of one history read, and of the responses of one catch-up round. *Units*:
    /// bytes.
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

/// The bytes reserved for the previous value of a put, in addition to the size of the new value.
pub(crate) const PREVIOUS_OF_PUT_BYTES: usize = 256;

/// The bytes reserved for the previous value of a delete, whose size is unknown until it is read.
pub(crate) const PREVIOUS_OF_DELETE_BYTES: usize = 4 * KIB;

/// The number of deletes with previous values after which a response ends with its current
/// revision.
pub(crate) const DELETES_WITH_PREVIOUS_MAX: usize = 32;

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
