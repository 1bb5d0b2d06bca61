//! A store of puts to one key, and the helpers of the tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bbolt::etcd::{AddRow, Contents, SnapshotLayout};
use engram_archive::*;
use parking_lot::Mutex;
use prost::Message as _;
use proto::archive::{Change, Effect, Position, effect};
use proto::mvccpb::KeyValue;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3600);
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);
pub(crate) const DAY_MS: i64 = 24 * 3600 * 1000;
/// A clock with this error shows a time that has not come yet.
pub(crate) const CENTURY_MS: i64 = 36_500 * DAY_MS;
/// The true time at the start of a test, in September 2020.
const START_MS: i64 = 1_600_000_000_000;

/// A bucket, and the true time.
#[derive(Default)]
pub(crate) struct World {
    pub(crate) bucket: MemoryBucket,
    elapsed_ms: Arc<AtomicU64>,
    seeds: AtomicU64,
}

impl World {
    pub(crate) fn now_ms(&self) -> i64 {
        START_MS + self.elapsed_ms.load(Ordering::Relaxed).cast_signed()
    }

    pub(crate) fn pass(&self, period: Duration) {
        self.elapsed_ms.fetch_add(period.as_millis() as u64, Ordering::Relaxed);
    }

    /// Creates a member that has the value "first" at revision 1.
    pub(crate) fn create_store(&self) -> Arc<OneKeyStore> {
        let clock = Arc::new(TestClock { elapsed_ms: self.elapsed_ms.clone(), error_ms: 0.into() });
        let store = OneKeyStore {
            buffer: ChangeBuffer::with_clock(8 << 20, clock.clone()).into(),
            clock,
            state: Mutex::default(),
            leads: true.into(),
            is_replaced: false.into(),
            has_quorum: true.into(),
            can_snapshot: true.into(),
            is_upgraded: false.into(),
            keys: Mutex::default(),
            cluster_id: 1.into(),
        };
        store.put(b"first");
        store.into()
    }

    pub(crate) fn create_writer(
        &self,
        store: &Arc<OneKeyStore>,
        settings: ArchiveSettings,
        bucket: MemoryBucket,
    ) -> ArchiveWriter {
        let seed = self.seeds.fetch_add(1, Ordering::Relaxed);
        ArchiveWriter::new(settings, store.buffer.clone(), store.clone(), seed).in_memory(bucket)
    }

    /// Creates a writer, and lets it archive the current state.
    pub(crate) fn start(
        &self,
        store: &Arc<OneKeyStore>,
        settings: ArchiveSettings,
    ) -> ArchiveWriter {
        let writer = self.create_writer(store, settings, self.bucket.clone());
        self.step(&writer, SECOND);
        writer
    }

    /// Lets time pass, and then lets a writer do all that is due.
    pub(crate) fn step(&self, writer: &ArchiveWriter, period: Duration) {
        self.pass(period);
        writer.upload();
        writer.maintain();
        writer.upload();
    }

    /// Puts a value, and lets the writer upload it a second later.
    pub(crate) fn archive(
        &self,
        store: &OneKeyStore,
        writer: &ArchiveWriter,
        value: &str,
    ) -> Position {
        let position = store.put(value.as_bytes());
        self.step(writer, SECOND);
        position
    }

    /// Puts a value after each of `count` periods, and returns their positions.
    pub(crate) fn archive_every(
        &self,
        (store, writer): (&OneKeyStore, &ArchiveWriter),
        period: Duration,
        count: usize,
    ) -> Vec<Position> {
        Vec::from_iter((0..count).map(|_| {
            self.pass(period - SECOND);
            self.archive(store, writer, "filler")
        }))
    }

    pub(crate) fn open(&self) -> Archive {
        Archive::in_memory(self.bucket.clone(), PrivateKeys::default())
    }

    pub(crate) fn timelines(&self) -> Vec<Timeline> {
        self.open().timelines().expect("a timeline")
    }

    /// Returns the value at a target, or the error's text.
    pub(crate) fn restore(&self, target: Target) -> String {
        restore(&self.open(), None, target)
    }

    /// Returns the paths that contain a text.
    pub(crate) fn list_files(&self, text: &str) -> Vec<String> {
        self.bucket.files().into_keys().filter(|path| path.contains(text)).collect()
    }

    pub(crate) fn list_damage(&self) -> Vec<String> {
        let inspect = |it: &Timeline| self.open().inspect(it, true).expect("a result").damage;
        self.timelines().iter().flat_map(inspect).map(|it| it.to_string()).collect()
    }
}

/// Stops a writer as a member does.
#[track_caller]
pub(crate) fn stop(writer: ArchiveWriter) {
    writer.stop();
    writer.upload();
    assert!(writer.stop(), "{:?}", writer.status().error);
}

pub(crate) struct TestClock {
    elapsed_ms: Arc<AtomicU64>,
    pub(crate) error_ms: AtomicI64,
}

impl ArchiveClock for TestClock {
    fn elapsed(&self) -> Duration {
        Duration::from_millis(self.elapsed_ms.load(Ordering::Relaxed))
    }

    fn now_ms(&self) -> i64 {
        START_MS + self.elapsed().as_millis() as i64 + self.error_ms.load(Ordering::Relaxed)
    }
}

pub(crate) struct OneKeyStore {
    pub(crate) buffer: Arc<ChangeBuffer>,
    pub(crate) clock: Arc<TestClock>,
    /// The position and the only row of the snapshot.
    state: Mutex<(Position, Vec<u8>)>,
    pub(crate) leads: AtomicBool,
    /// Whether another member leads, which this one learns when it catches up.
    pub(crate) is_replaced: AtomicBool,
    pub(crate) can_snapshot: AtomicBool,
    pub(crate) has_quorum: AtomicBool,
    pub(crate) is_upgraded: AtomicBool,
    /// The keys of the `engram cluster`, if the store belongs to one.
    pub(crate) keys: Mutex<Option<&'static str>>,
    cluster_id: AtomicU64,
}

impl OneKeyStore {
    pub(crate) fn position(&self) -> Position {
        self.state.lock().0
    }

    pub(crate) fn set_clock_error(&self, error_ms: i64) {
        self.clock.error_ms.store(error_ms, Ordering::Relaxed);
    }

    pub(crate) fn put(&self, value: &[u8]) -> Position {
        self.put_at(value, self.clock.now_ms()).0
    }

    /// Puts a value that was proposed at a time. Returns its position and its encoded change.
    pub(crate) fn put_at(&self, value: &[u8], time_ms: i64) -> (Position, Vec<u8>) {
        let mut state = self.state.lock();
        let (index, revision) = (state.0.index + 1, state.0.revision + 1);
        let add = |sum: u64, it: &u8| sum.wrapping_mul(0x100_0000_01b3) ^ u64::from(*it);
        let digest = value.iter().take(8).fold(state.0.digest, add);
        let row = KeyValue {
            key: "k".into(),
            value: value.to_vec().into(),
            mod_revision: revision,
            ..Default::default()
        };
        *state = (Position { index, digest, revision, time_ms }, row.encode_to_vec());
        let effects = vec![Effect { kind: Some(effect::Kind::Put(state.1.clone().into())) }];
        let change = Change { index, revision, time_ms, effects, ..Change::default() };
        let change = change.encode_length_delimited_to_vec();
        self.buffer.push(state.0, change.clone().into());
        (state.0, change)
    }

    /// Raises the revision and changes the cluster ID, as a restore from an archive does.
    pub(crate) fn raise_revision(&self) {
        self.cluster_id.fetch_add(1, Ordering::Relaxed);
        self.bump_revision(self.clock.now_ms() * 1000);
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
}

impl ArchiveSource for OneKeyStore {
    fn is_leader(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    fn cluster_id(&self) -> Result<u64> {
        Ok(self.cluster_id.load(Ordering::Relaxed))
    }

    fn catch_up(&self) -> Result<()> {
        if !self.has_quorum.load(Ordering::Relaxed) {
            return Err(ArchiveError::Unavailable("no leader".to_owned()));
        }
        self.leads.fetch_and(!self.is_replaced.load(Ordering::Relaxed), Ordering::Relaxed);
        Ok(())
    }

    fn is_upgraded(&self) -> bool {
        self.is_upgraded.load(Ordering::Relaxed)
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
        open(position, &|output| {
            let checksum = SnapshotLayout::measure(read)?.write(output, read)?;
            Ok(output.write_all(&checksum)?)
        })
    }

    fn rehearse(&self, fetch: &dyn Fn(Position) -> Result<PastState>) -> Result<()> {
        fetch(self.position()).map(drop)
    }

    fn cluster_keys(&self) -> Result<Option<ClusterKeys>> {
        Ok(self.keys.lock().map(|it| ClusterKeys { owner: "owner".to_owned(), content: it.into() }))
    }
}

/// Returns the default settings of a member, without rehearsals.
pub(crate) fn settings() -> ArchiveSettings {
    ArchiveSettings {
        url: ArchiveUrl::Folder("/unused".into()),
        is_local: false,
        public_keys: PublicKeys::default(),
        retention: 7 * DAY,
        bytes_max: None,
        upload_interval: SECOND,
        snapshot_interval: 6 * HOUR,
        rehearsal_interval: None,
        scratch: std::env::temp_dir(),
    }
}

/// Returns the start of the key's value at a target, and the state.
pub(crate) fn fetch(
    archive: &Archive,
    timeline: Option<&str>,
    target: Target,
) -> Result<(String, PastState)> {
    let (all, mut last) = (archive.timelines()?, Vec::new());
    let timeline = Timeline::choose_to_restore(&all, timeline, target)?;
    let state = archive.fetch(timeline, target, &|_, _| ())?;
    state.read(&mut |_, row| -> Result<()> {
        last = row.to_vec();
        Ok(())
    })?;
    let value = KeyValue::decode(&last[..]).expect("a row").value;
    Ok((String::from_utf8_lossy(&value[..value.len().min(8)]).into_owned(), state))
}

/// Returns the start of the key's value at a target, or the error's text.
pub(crate) fn restore(archive: &Archive, timeline: Option<&str>, target: Target) -> String {
    fetch(archive, timeline, target).map_or_else(|error| error.to_string(), |it| it.0)
}

pub(crate) fn query_journal(since_ms: Option<i64>, until: Target) -> JournalQuery<'static> {
    let (wants, timeout) = (&|_: &[u8]| true, Duration::MAX);
    JournalQuery { since_ms, until, timeline: None, live_revision: 0, wants, timeout }
}

/// Returns bytes that cannot be compressed.
pub(crate) fn draw_bytes(count: usize) -> Vec<u8> {
    let mut bytes = vec![0; count];
    rand::fill(&mut bytes[..]);
    bytes
}

#[track_caller]
pub(crate) fn assert_has(text: impl AsRef<str>, part: &str) {
    assert!(text.as_ref().contains(part), "{:?} lacks {part:?}", text.as_ref());
}
