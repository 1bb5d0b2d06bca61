//! A store of puts to one key, and the helpers of the tests.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bbolt::etcd::{AddRow, Contents, SnapshotLayout};
use engram_archive::*;
use parking_lot::Mutex;
use prost::Message as _;
use proto::archive::{Change, Effect, Position, effect};
use proto::mvccpb::KeyValue;

/// With this buffer, every put is uploaded at once, and three puts overflow it.
pub(crate) const SMALL_BUFFER: usize = 400;

pub(crate) struct OneKeyStore {
    buffer: Arc<ChangeBuffer>,
    /// The position and the only row of the snapshot.
    state: Mutex<(Position, Vec<u8>)>,
    pub(crate) leads: AtomicBool,
    pub(crate) can_snapshot: AtomicBool,
    /// Whether the store belongs to an `engram cluster`.
    pub(crate) has_keys: AtomicBool,
    cluster_id: AtomicU64,
}

impl OneKeyStore {
    pub(crate) fn new(buffer_bytes: usize) -> Arc<Self> {
        let model = Self {
            buffer: ChangeBuffer::new(buffer_bytes).into(),
            state: Mutex::default(),
            leads: true.into(),
            can_snapshot: true.into(),
            has_keys: false.into(),
            cluster_id: 1.into(),
        };
        model.put(b"first");
        model.into()
    }

    pub(crate) fn put(&self, value: &[u8]) -> Position {
        self.put_at(value, now_ms())
    }

    /// Puts a value while the clock shows a time.
    pub(crate) fn put_at(&self, value: &[u8], time_ms: i64) -> Position {
        let mut state = self.state.lock();
        let (index, revision) = (state.0.index + 1, state.0.revision + 1);
        let digest = value
            .iter()
            .take(8)
            .fold(state.0.digest, |sum, it| sum.wrapping_mul(31) ^ u64::from(*it));
        let row = KeyValue {
            key: "k".into(),
            value: value.to_vec().into(),
            mod_revision: revision,
            ..Default::default()
        };
        *state = (Position { index, digest, revision, time_ms }, row.encode_to_vec());
        let effects = vec![Effect { kind: Some(effect::Kind::Put(state.1.clone().into())) }];
        let change = Change { index, revision, time_ms, effects, ..Change::default() };
        self.buffer.push(state.0, change.encode_length_delimited_to_vec().into());
        state.0
    }

    /// Raises the revision and changes the cluster ID, as a restore from an archive does.
    pub(crate) fn raise_revision(&self) {
        self.cluster_id.fetch_add(1, Ordering::Relaxed);
        self.bump_revision(now_ms() * 1000);
    }

    /// Raises the revision, as a restore from a snapshot file does.
    pub(crate) fn bump_revision(&self, revisions: i64) {
        self.state.lock().0.revision += revisions;
        self.put(b"restored");
    }

    /// Makes changes that no writer can upload, so that the next one begins a new timeline.
    pub(crate) fn lose_changes(&self) {
        self.put(b"lost");
        self.buffer.reset(self.put(b"gap"));
    }

    pub(crate) fn spawn(self: &Arc<Self>, settings: ArchiveSettings) -> Archiver {
        Archiver::start(settings, self.buffer.clone(), self.clone()).expect("threads")
    }

    /// Starts a writer, and waits until the current state can be restored.
    pub(crate) fn start(self: &Arc<Self>, settings: ArchiveSettings) -> Archiver {
        let archiver = self.spawn(settings);
        self.wait_for(&archiver);
        archiver
    }

    pub(crate) fn wait_for(&self, archiver: &Archiver) {
        wait_until(|| {
            let ArchiveStatus { head, gap, .. } = archiver.status();
            head.snapshot.is_some() && gap.is_zero()
        });
    }

    /// Puts a value, and waits until it is archived.
    pub(crate) fn archive(&self, archiver: &Archiver, value: &[u8]) -> Position {
        let position = self.put(value);
        self.wait_for(archiver);
        position
    }
}

impl ArchiveSource for OneKeyStore {
    fn is_leader(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    fn cluster_id(&self) -> Result<u64> {
        Ok(self.cluster_id.load(Ordering::Relaxed))
    }

    fn catch_up(&self) -> Result<()> {
        Ok(())
    }

    fn snapshot(&self, open: OpenSnapshot<'_>) -> Result<()> {
        if !self.can_snapshot.load(Ordering::Relaxed) {
            return Err(ArchiveError::Unavailable("no snapshot".to_owned()));
        }
        let (position, row) = self.state.lock().clone();
        let read = |add: AddRow<'_, ArchiveError>| {
            add(&[&position.revision.to_be_bytes()[..], b"_", &[0; 8]].concat(), &row)?;
            Ok(Contents { consistent_index: position.index, ..Contents::default() })
        };
        open(Position { time_ms: now_ms(), ..position }, &|output| {
            let checksum = SnapshotLayout::measure(read)?.write(output, read)?;
            Ok(output.write_all(&checksum)?)
        })
    }

    fn rehearse(&self, fetch: &dyn Fn(Position) -> Result<PastState>) -> Result<()> {
        let position = self.state.lock().0;
        fetch(position).map(drop)
    }

    fn cluster_keys(&self) -> Result<Option<ClusterKeys>> {
        let keys = ClusterKeys { owner: "owner".to_owned(), content: b"keys".to_vec() };
        Ok(self.has_keys.load(Ordering::Relaxed).then_some(keys))
    }
}

pub(crate) fn settings(folder: &Path) -> ArchiveSettings {
    ArchiveSettings {
        url: ArchiveUrl::Folder(folder.to_owned()),
        is_local: false,
        public_keys: PublicKeys::default(),
        retention: Duration::from_secs(3600),
        bytes_max: None,
        snapshot_interval: Duration::from_secs(3600),
        rehearsal_interval: None,
        scratch: std::env::temp_dir(),
    }
}

pub(crate) fn open(folder: &Path, keys: PrivateKeys) -> Archive {
    Archive::open(&settings(folder).url, keys, std::env::temp_dir()).expect("a folder")
}

/// Returns the start of the key's value at a target, or the error's text.
pub(crate) fn restore(archive: &Archive, timeline: Option<&str>, target: Target) -> String {
    let read = || -> Result<String> {
        let (all, mut last) = (archive.timelines()?, Vec::new());
        let state = archive.fetch(
            Timeline::choose_to_restore(&all, timeline, target)?,
            target,
            &|_, _| (),
        )?;
        state.read(&mut |_, row| -> Result<()> {
            last = row.to_vec();
            Ok(())
        })?;
        let value = KeyValue::decode(&last[..]).expect("a row").value;
        Ok(String::from_utf8_lossy(&value[..value.len().min(8)]).into_owned())
    };
    read().unwrap_or_else(|error| error.to_string())
}

/// Lists the finished files in one folder of every timeline.
pub(crate) fn list_files(folder: &Path, kind: &str) -> Vec<PathBuf> {
    let list = |path: &Path| path.read_dir().into_iter().flatten().flatten().map(|it| it.path());
    let mut files = Vec::from_iter(list(folder).flat_map(|timeline| list(&timeline.join(kind))));
    files.retain(|path| !path.to_string_lossy().contains('#'));
    files.sort();
    files
}

#[track_caller]
pub(crate) fn wait_until(mut check: impl FnMut() -> bool) {
    let began = Instant::now();
    while !check() {
        assert!(began.elapsed() < Duration::from_secs(60), "timed out");
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

/// Writes until the current revision has been pruned from the timeline that is not `other`.
pub(crate) fn wait_for_pruning(
    archive: &Archive,
    store: &OneKeyStore,
    archiver: &Archiver,
    other: &Timeline,
) {
    let target = Target::Revision(store.archive(archiver, b"old").revision);
    let own = archive.timelines().expect("a list").into_iter().find(|it| it.name != other.name);
    let own = own.expect("a second timeline");
    wait_until(|| {
        store.archive(archiver, b"new");
        restore(archive, Some(&own.name), target).contains("before the first point")
    });
}
