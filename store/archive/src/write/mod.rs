//! Writes an archive on two threads: `changes` uploads the buffer, and `upkeep` takes snapshots,
//! prunes and rehearses.
//!
//! Invariant: neither thread holds a lock that the member needs while it waits for the bucket.

pub(crate) mod buffer;
mod changes;
mod clock;
mod prune;
mod upkeep;

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use proto::archive::{Position, TimelineHead};

use crate::bucket::{ArchiveUrl, Bucket};
use crate::error::{ArchiveError, Result};
use crate::keys::{PrivateKeys, PublicKeys};
use crate::read::state::PastState;
use buffer::ChangeBuffer;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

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
    /// The longest time between two snapshots of a store that changes.
    pub snapshot_interval: Duration,
    /// The time between two rehearsals.
    pub rehearsal_interval: Option<Duration>,
    /// The folder for temporary files.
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

    /// Captures the current state, and calls `open` with it.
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
    /// The last error of either thread, unless it has succeeded since.
    pub error: Option<String>,
}

impl ArchiveStatus {
    /// Returns whether the size limit or another program has removed points within the retention.
    pub fn is_shortened(&self) -> bool {
        self.head.shortened_under_mib != 0
    }
}

/// The running writer of one archive.
pub struct Archiver {
    shared: Arc<Writer>,
    uploads: JoinHandle<()>,
}

/// The state that both threads share.
struct Writer {
    settings: ArchiveSettings,
    buffer: Arc<ChangeBuffer>,
    source: Arc<dyn ArchiveSource>,
    bucket: OnceLock<Bucket>,
    /// A key that never leaves this process. It lets a rehearsal read the files of this process.
    own_key: PrivateKeys,
    /// The keys for snapshots and changes.
    data_keys: PublicKeys,
    is_stopping: AtomicBool,
    state: Mutex<WriterState>,
}

#[derive(Default)]
struct WriterState {
    session: Option<Session>,
    /// Since when the writer has not known of a snapshot that its changes continue.
    unrestorable_since: Option<Instant>,
    /// The size of the changes that this process has written: uncompressed, and as stored.
    written_bytes: (u64, u64),
    archive_bytes: u64,
    retained: Duration,
    /// The files that were merged into others.
    obsolete: Vec<String>,
    errors: [Option<String>; 2],
}

/// A period in which only this process extends a timeline.
#[derive(Clone)]
struct Session {
    began: Instant,
    timeline: String,
    head: TimelineHead,
}

impl Archiver {
    /// Starts the threads. An archive that cannot be reached is reported and retried.
    pub fn start(
        settings: ArchiveSettings,
        buffer: Arc<ChangeBuffer>,
        source: Arc<dyn ArchiveSource>,
    ) -> std::io::Result<Self> {
        let mut data_keys =
            if settings.is_local { PublicKeys::default() } else { settings.public_keys.clone() };
        let own_key =
            settings.rehearsal_interval.map(|_| data_keys.add_generated()).unwrap_or_default();
        let (bucket, is_stopping, state) = Default::default();
        let shared = Arc::new(Writer {
            settings,
            buffer,
            source,
            bucket,
            own_key,
            data_keys,
            is_stopping,
            state,
        });
        let spawn = |name: &str, run: fn(&Writer)| {
            let shared = Arc::clone(&shared);
            std::thread::Builder::new().name(name.to_owned()).spawn(move || run(&shared))
        };
        spawn("archive-upkeep", upkeep::run)?;
        Ok(Self { uploads: spawn("archive-changes", changes::run)?, shared })
    }

    /// Returns the settings.
    pub fn settings(&self) -> &ArchiveSettings {
        &self.shared.settings
    }

    /// Returns the current status.
    pub fn status(&self) -> ArchiveStatus {
        let (is_writer, (backlog, _)) = (self.shared.must_write(), self.shared.buffer.backlog());
        let state = self.shared.state.lock();
        let gap = backlog.max(state.unrestorable_since.map_or(Duration::ZERO, |it| it.elapsed()));
        let head = state.session.as_ref().map(|it| it.head.clone()).unwrap_or_default();
        let ArchiveSettings { is_local, public_keys, .. } = self.settings();
        ArchiveStatus {
            is_writer,
            gap: if is_writer { gap } else { Duration::ZERO },
            bytes: state.archive_bytes,
            retained: if is_writer { state.retained } else { Duration::ZERO },
            lacks_keys: !is_local && !head.owner.is_empty() && public_keys.is_empty(),
            head,
            error: state.errors.iter().flatten().next().cloned(),
        }
    }

    /// Makes the writer upload the rest of the buffer and stop. Returns whether it has done so.
    pub fn stop(&self) -> bool {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.uploads.thread().unpark();
        self.uploads.is_finished()
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Writer {
    fn must_write(&self) -> bool {
        self.settings.is_local || self.source.is_leader()
    }

    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    fn session(&self) -> Option<Session> {
        self.state.lock().session.clone()
    }

    /// Changes the record of a timeline, unless its session has ended.
    fn update_head(&self, session: &Session, update: impl FnOnce(&mut TimelineHead)) {
        if let Some(current) =
            self.state.lock().session.as_mut().filter(|it| it.began == session.began)
        {
            update(&mut current.head);
        }
    }

    fn bucket(&self) -> Result<&Bucket> {
        match self.bucket.get() {
            Some(bucket) => Ok(bucket),
            None => Bucket::open_for_writing(&self.settings.url)
                .map(|it| self.bucket.get_or_init(|| it)),
        }
    }

    /// Repeats a thread's step until the writer stops. After an error, the pause doubles.
    fn repeat(&self, thread: usize, pause_max: Duration, mut step: impl FnMut() -> Result<()>) {
        let (url, mut pause, mut warned) = (&self.settings.url, POLL_INTERVAL, None::<Instant>);
        while !self.is_stopping() {
            let panicked = |_| Err(ArchiveError::Unavailable("the writer panicked".to_owned()));
            let error = catch_unwind(AssertUnwindSafe(&mut step)).unwrap_or_else(panicked).err();
            match &error {
                Some(error)
                    if !self.is_stopping()
                        && warned.is_none_or(|it| it.elapsed() > WARNING_INTERVAL) =>
                {
                    tracing::warn!(archive = %url, %error, "cannot update the backup archive");
                    warned = Some(Instant::now());
                }
                None if warned.take().is_some() => {
                    tracing::info!(archive = %url, "the backup archive works again")
                }
                _ => {}
            }
            pause = if error.is_some() { (pause * 2).min(pause_max) } else { POLL_INTERVAL };
            self.state.lock().errors[thread] = error.map(|error| error.to_string());
            std::thread::park_timeout(pause);
        }
    }
}
