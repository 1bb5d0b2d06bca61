//! Writes an archive in two kinds of steps: `changes` uploads the buffer, and `upkeep` takes
//! snapshots, prunes and rehearses. `archiver` repeats each on a thread.
//!
//! Invariants: no step holds a lock that the member needs while it waits for the bucket. Only
//! `archiver` sleeps, and time and randomness are handed in, so that a simulation can run the
//! steps.

pub(crate) mod archiver;
pub(crate) mod buffer;
mod changes;
mod follow;
mod prune;
mod resume;
mod retention;
mod shared;
mod upkeep;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use proto::archive::{Position, TimelineHead};

use crate::bucket::ArchiveUrl;
use crate::error::Result;
use crate::keys::PublicKeys;
use crate::memory::MemoryBucket;
use crate::read::state::PastState;
use crate::storage::Storage;
use buffer::ChangeBuffer;
use changes::Uploader;
use shared::{Shared, Task};
use upkeep::Upkeep;

/// The settings of one archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveSettings {
    /// The address of the archive.
    pub url: ArchiveUrl,
    /// Whether the archive belongs to this member alone. The member then writes it even as a
    /// follower, and encrypts only the cluster's keys, so that it can read the past.
    pub is_local: bool,
    /// The keys for which files are encrypted.
    pub public_keys: PublicKeys,
    /// How far back a restore can go.
    pub retention: Duration,
    /// The size above which the retention is shortened.
    pub bytes_max: Option<u64>,
    /// The longest time for which a change waits for others to share its upload.
    pub upload_interval: Duration,
    /// The longest time between two snapshots of a store that changes.
    pub snapshot_interval: Duration,
    /// The time between two rehearsals.
    pub rehearsal_interval: Option<Duration>,
    /// The folder for temporary files, which is on the volume of the member's data.
    pub scratch: PathBuf,
}

/// The keys and settings of an `engram cluster`.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKeys {
    /// A public name of the cluster, of at most 64 bytes.
    pub owner: String,
    /// The secret content, which is archived only if there is a public key.
    pub content: Vec<u8>,
}

/// A callback that receives the position of a snapshot, and a function that writes its file.
pub type OpenSnapshot<'a> =
    &'a dyn Fn(Position, &dyn Fn(&mut dyn Write) -> Result<()>) -> Result<()>;

/// The member whose state is archived. Its methods may block.
pub trait ArchiveSource: Send + Sync + 'static {
    /// Returns whether the member leads.
    fn is_leader(&self) -> bool;

    /// Returns the ID of the member's cluster.
    fn cluster_id(&self) -> Result<u64>;

    /// Waits until the buffer has every entry that was committed before the call.
    fn catch_up(&self) -> Result<()>;

    /// Like [`Self::catch_up`], but a standby also waits for the writes of its source. Only then is
    /// the archive marked as complete up to the time of the call.
    fn confirm_current(&self) -> Result<()> {
        self.catch_up()
    }

    /// Returns whether no member runs release 0.3.0 anymore.
    fn is_upgraded(&self) -> bool;

    /// Captures the current state, and calls `open` with it. The position needs no time.
    fn snapshot(&self, open: OpenSnapshot<'_>) -> Result<()>;

    /// Hashes the current state, restores the state that `fetch` returns for its position, and
    /// compares the hashes.
    fn rehearse(&self, fetch: &dyn Fn(Position) -> Result<PastState>) -> Result<()>;

    /// Returns the keys of the `engram cluster`, if the member belongs to one.
    fn cluster_keys(&self) -> Result<Option<ClusterKeys>>;
}

/// The state of an archive's writer, for metrics.
#[derive(Clone, Debug, Default)]
pub struct ArchiveStatus {
    /// Whether this member has to write the archive.
    pub is_writer: bool,
    /// The age of the oldest write that cannot be restored yet.
    pub gap: Duration,
    /// The latest record of the timeline.
    pub head: TimelineHead,
    /// The size of the archive at the last pruning.
    pub bytes: u64,
    /// The age of the oldest snapshot, if this member is the writer.
    pub retained: Duration,
    /// Whether a shared archive lacks the keys of its `engram cluster`, for want of a public key.
    pub lacks_keys: bool,
    /// Whether the archive is a folder on the volume of the member's data.
    pub is_on_data_volume: bool,
    /// The last error of a task, unless that task has succeeded since.
    pub error: Option<String>,
}

impl ArchiveStatus {
    /// Returns whether the size limit or another program has removed points within the retention.
    pub fn is_shortened(&self) -> bool {
        self.head.shortened_under_mib != 0
    }
}

/// The writer of one archive. It acts only when one of its steps is called.
pub struct ArchiveWriter {
    shared: Arc<Shared>,
    uploader: Mutex<Uploader>,
    upkeep: Mutex<Upkeep>,
}

impl ArchiveWriter {
    /// Creates a writer. `seed` determines the names of its folders, and must differ from that of
    /// any other writer.
    pub fn new(
        settings: ArchiveSettings,
        buffer: Arc<ChangeBuffer>,
        source: Arc<dyn ArchiveSource>,
        seed: u64,
    ) -> Self {
        let shared = Arc::new(Shared::new(settings, buffer, source));
        let uploader = Uploader::new(Arc::clone(&shared), seed).into();
        Self { shared, uploader, upkeep: Mutex::default() }
    }

    /// Makes a new writer use a bucket in memory instead of its URL.
    #[must_use]
    pub fn in_memory(self, bucket: MemoryBucket) -> Self {
        self.shared.storage.get_or_init(|| Storage::Memory(bucket));
        self
    }

    /// Uploads the changes that are due. A follower instead drops those that the leader has
    /// archived. Returns whether the step has succeeded; the status has its error.
    pub fn upload(&self) -> bool {
        self.shared.run(Task::Upload, || self.uploader.lock().step())
    }

    /// Prunes, takes a snapshot and rehearses, as far as these are due. Returns whether the step
    /// has succeeded.
    pub fn maintain(&self) -> bool {
        let flush = || self.uploader.lock().flush();
        self.shared.run(Task::Upkeep, || self.upkeep.lock().step(&self.shared, &flush))
    }

    /// Makes the next uploads finish the work of this member. Returns whether they have done so.
    pub fn stop(&self) -> bool {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.uploader.try_lock().is_some_and(|uploader| uploader.is_finished())
    }

    /// Returns the settings.
    pub fn settings(&self) -> &ArchiveSettings {
        &self.shared.settings
    }

    /// Returns the current status.
    pub fn status(&self) -> ArchiveStatus {
        self.shared.status()
    }
}
