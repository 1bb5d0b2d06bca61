//! The state that the steps of one writer share.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use proto::archive::TimelineHead;

use super::buffer::ChangeBuffer;
use super::{ArchiveSettings, ArchiveSource, ArchiveStatus};
use crate::bucket::Bucket;
use crate::error::{ArchiveError, Result};
use crate::format::FolderName;
use crate::keys::{PrivateKeys, PublicKeys};
use crate::read::Archive;
use crate::storage::Storage;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const HEAD_INTERVAL_MIN: Duration = Duration::from_secs(10);

pub(super) struct Shared {
    pub(super) settings: ArchiveSettings,
    pub(super) buffer: Arc<ChangeBuffer>,
    pub(super) source: Arc<dyn ArchiveSource>,
    pub(super) storage: OnceLock<Storage>,
    /// A key that never leaves this process. It lets a rehearsal read the files of this process.
    own_key: PrivateKeys,
    /// The keys for snapshots and changes.
    pub(super) data_keys: PublicKeys,
    pub(super) is_stopping: AtomicBool,
    pub(super) state: Mutex<WriterState>,
}

#[derive(Default)]
pub(super) struct WriterState {
    pub(super) session: Option<Session>,
    /// Since when the writer has not known of a snapshot that its changes continue.
    pub(super) unrestorable_since: Option<Duration>,
    pub(super) written: WrittenBytes,
    pub(super) archive_bytes: u64,
    is_on_data_volume: bool,
    /// The time of the oldest snapshot.
    pub(super) oldest_ms: Option<i64>,
    /// Whether the file with the cluster's keys has to be written again.
    pub(super) has_lost_keys: bool,
    /// The error of each failing task, and the time at which one was last logged.
    errors: BTreeMap<Task, (String, Duration)>,
}

/// The size of the changes that this process has written.
#[derive(Clone, Copy, Default)]
pub(super) struct WrittenBytes {
    pub(super) plain: u64,
    pub(super) stored: u64,
}

/// The parts of a writer's work that fail independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Upload,
    Upkeep,
    Pruning,
    Rehearsal,
}

/// A period in which this process extends one timeline without a break.
#[derive(Clone)]
pub(super) struct Session {
    /// The first folder, which identifies the session, and the current folder.
    pub(super) id: FolderName,
    pub(super) folder: FolderName,
    pub(super) head: TimelineHead,
    /// The monotonic time at which the uptime was `head.uptime_ms`.
    pub(super) counted: Duration,
}

impl Session {
    /// Returns for how long writers have archived the store. It never runs faster than real time.
    pub(super) fn uptime_ms(&self, now: Duration) -> u64 {
        self.head.uptime_ms.saturating_add(now.saturating_sub(self.counted).as_millis() as u64)
    }
}

impl Shared {
    pub(super) fn new(
        settings: ArchiveSettings,
        buffer: Arc<ChangeBuffer>,
        source: Arc<dyn ArchiveSource>,
    ) -> Self {
        let mut data_keys =
            if settings.is_local { PublicKeys::default() } else { settings.public_keys.clone() };
        let own_key =
            settings.rehearsal_interval.map(|_| data_keys.add_generated()).unwrap_or_default();
        let (storage, is_stopping, state) = Default::default();
        Self { settings, buffer, source, storage, own_key, data_keys, is_stopping, state }
    }

    pub(super) fn now(&self) -> Duration {
        self.buffer.clock().elapsed()
    }

    /// Returns the interval at which the writer saves its head, and at which followers read it.
    pub(super) fn head_interval(&self) -> Duration {
        self.settings.upload_interval.max(HEAD_INTERVAL_MIN)
    }

    pub(super) fn is_writer(&self) -> bool {
        self.settings.is_local || self.source.is_leader()
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub(super) fn session(&self) -> Option<Session> {
        self.state.lock().session.clone()
    }

    /// Changes the record of a timeline, unless its session has ended.
    pub(super) fn update_head(&self, id: &FolderName, update: impl FnOnce(&mut TimelineHead)) {
        let mut state = self.state.lock();
        if let Some(session) = state.session.as_mut().filter(|it| it.id == *id) {
            update(&mut session.head);
        }
    }

    pub(super) fn storage(&self) -> Result<&Storage> {
        if let Some(storage) = self.storage.get() {
            return Ok(storage);
        }
        let bucket = Bucket::open_for_writing(&self.settings.url)?;
        let find_volume = |path: &Path| path.metadata().ok().map(|it| it.dev());
        let volume = self.settings.url.folder().and_then(find_volume);
        let is_on_data_volume = volume.is_some() && volume == find_volume(&self.settings.scratch);
        self.state.lock().is_on_data_volume = is_on_data_volume;
        Ok(self.storage.get_or_init(|| Storage::Bucket(bucket)))
    }

    pub(super) fn open_archive(&self) -> Result<Archive> {
        let (keys, scratch) = (self.own_key.clone(), self.settings.scratch.clone());
        Ok(Archive { storage: self.storage()?.clone(), keys, scratch })
    }

    /// Runs a step of a task, and logs and records its error. Returns whether it has succeeded.
    pub(super) fn run(&self, task: Task, step: impl FnOnce() -> Result<()>) -> bool {
        let panicked = |_| Err(ArchiveError::Unavailable("the writer panicked".to_owned()));
        let result = catch_unwind(AssertUnwindSafe(step)).unwrap_or_else(panicked);
        let (url, now) = (&self.settings.url, self.now());
        let logged = self.state.lock().errors.get(&task).map(|it| it.1);
        let Err(error) = result else {
            self.state.lock().errors.remove(&task);
            if logged.is_some() {
                tracing::info!(archive = %url, "the backup archive works again");
            }
            return true;
        };
        let logged = logged.filter(|at| now.saturating_sub(*at) < WARNING_INTERVAL);
        if logged.is_none() && (task == Task::Upload || !self.is_stopping()) {
            tracing::warn!(archive = %url, %error, "cannot update the backup archive");
        }
        self.state.lock().errors.insert(task, (error.to_string(), logged.unwrap_or(now)));
        false
    }

    /// Forgets the session, and the errors of the tasks that only a session has.
    pub(super) fn end_session(&self) -> Option<Session> {
        let mut state = self.state.lock();
        state.errors.retain(|task, _| *task <= Task::Upkeep);
        state.session.take()
    }

    pub(super) fn status(&self) -> ArchiveStatus {
        let (is_writer, (backlog, _)) = (self.is_writer(), self.buffer.backlog());
        let (now, now_ms, state) = (self.now(), self.buffer.clock().now_ms(), self.state.lock());
        let unrestorable = state.unrestorable_since.map(|since| now.saturating_sub(since));
        let retained_ms = state.oldest_ms.filter(|_| is_writer).map(|it| now_ms.abs_diff(it));
        let head = state.session.as_ref().map(|it| it.head.clone()).unwrap_or_default();
        let ArchiveSettings { is_local, public_keys, .. } = &self.settings;
        ArchiveStatus {
            is_writer,
            gap: if is_writer {
                backlog.max(unrestorable.unwrap_or_default())
            } else {
                Duration::ZERO
            },
            bytes: state.archive_bytes,
            retained: Duration::from_millis(retained_ms.unwrap_or(0)),
            lacks_keys: !is_local && !head.owner.is_empty() && public_keys.is_empty(),
            head,
            is_on_data_volume: state.is_on_data_volume,
            error: state.errors.values().next().map(|it| it.0.clone()),
        }
    }
}
