//! The limits and timeouts of a cache.

use std::sync::LazyLock;
use std::time::Duration;

/// The time for which changes are kept so that a disconnected watcher can resume. A watcher that
/// falls further behind is closed, and a watch that starts further back gets 410.
///
/// *Source*: kube-apiserver keeps 75 seconds, but no more than 102,400 changes.
pub(super) const RECENT_AGE: Duration = Duration::from_secs(75);
/// The maximum number and total size of the changes younger than `RECENT_AGE`. The size limit
/// applies only above `RECENT_MIN` changes.
pub(super) const RECENT_MAX: usize = 102_400;
pub(super) const RECENT_BYTES_MAX: usize = 256 << 20;
/// The number and total size up to which changes older than `RECENT_AGE` are still kept, because so
/// few changes cost little memory.
pub(super) const OLDER_MAX: usize = 4096;
pub(super) const OLDER_BYTES_MAX: usize = 2 << 20;
pub(super) const RECENT_MIN: usize = 256;
/// The number of later changes after which the serialized lines of a change are freed.
pub(super) const LINES_MAX: usize = 1024;
/// The maximum number of changes that a watcher takes from the ring at once. A watcher buffers no
/// more than this.
pub(super) const TAKE_MAX: usize = 64;
/// The number of earlier snapshots kept for paginated lists. Older states are read from the store.
pub(super) const STATES_MAX: usize = 64;
/// The maximum number of objects in one chunk of a snapshot. An update copies the pointers of one
/// chunk.
pub(super) const CHUNK_MAX: usize = 256;
/// The page sizes for filling the cache and for serving a list from the store.
pub(super) const FILL_PAGE: usize = 1000;
pub(super) const PAGE_MAX: usize = 10_000;
/// The number of pages that are decoded at a time while the cache of a large resource is filled.
/// There is one for each core, up to a limit on the memory that the pages take.
pub(super) static FILL_THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).clamp(2, 32));
/// The maximum time that a read waits for the cache to reach its revision.
///
/// *Source*: kube-apiserver waits three seconds, then tells the client to retry after one second.
pub(super) const FRESH_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const RETRY_AFTER_SECONDS: u32 = 1;
/// The interval at which a waiting read repeats its progress request. The store does not respond to
/// progress requests while the watch is catching up.
pub(super) const PROGRESS_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The interval of progress requests on an idle watch, which keep bookmarks ahead of compaction.
pub(super) const IDLE_PROGRESS: Duration = Duration::from_secs(10);
/// The initial and maximum delay before the task retries after a store failure. The delay grows
/// because the caches of all resources retry at the same time.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The number of undecryptable objects whose decryption is retried at a time, and the interval.
pub(super) const DECRYPT_RETRIES_MAX: usize = 10;
pub(super) const DECRYPT_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between bookmarks for a watcher that requested them, and the time before the
/// watch's timeout at which a final bookmark is sent.
///
/// *Source*: kube-apiserver uses one minute and two seconds.
pub(super) const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
pub(super) const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);

const _: () = assert!(TAKE_MAX < RECENT_MIN && RECENT_MIN <= OLDER_MAX);
const _: () = assert!(OLDER_MAX <= RECENT_MAX && OLDER_BYTES_MAX <= RECENT_BYTES_MAX);
const _: () = assert!(CHUNK_MAX >= 2);
