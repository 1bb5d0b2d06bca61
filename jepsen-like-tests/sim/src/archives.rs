//! Lets every member write one shared backup archive, under faults of the bucket and wrong clocks.
//!
//! The writers run as steps of one task. Requests fail, lose their responses or arrive late, and
//! the volume fills at times.
//!
//! Invariants checked:
//! - A point that can be restored has the keys, leases, users, roles and limits that a member had
//!   there. The same holds for each rehearsal.
//! - Once the archive has a point, it never loses its last one. Without a size limit, it loses no
//!   point within the retention.
//! - The time of a change restores that change, unless the restore reports two meanings.
//! - After the faults, it restores the latest state without a choice between timelines.
//!
//! Must not know: which faults strike the members.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use archive::{
    Archive, ArchiveError, ArchiveSettings, ArchiveSource, ArchiveUrl, ArchiveWriter, BucketFault,
    ClusterKeys, MemoryBucket, OpenSnapshot, PastState, Target, Timeline,
};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use proto::archive::Position;
use proto::mvccpb::KeyValue;
use store::{Reader, StorageError};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::archive_feeds::{ArchiveFeed, START_MS};
use crate::clock;
use crate::cluster::{SimCluster, SimProcess};
use crate::features::Feature;
use crate::random::Dice;
use crate::verdict::LIVENESS_TIMEOUT;
use crate::world::SimWorld;

const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;
const CLOCK_ERRORS_MS: [i64; 6] = [0, 0, 300, -5_000, -YEAR_MS, 100 * YEAR_MS];

/// The task that drives the writers.
pub(crate) struct ArchiveTask {
    is_healed: Arc<AtomicBool>,
    task: Option<JoinHandle<()>>,
}

/// Starts the writers if the run has archives.
pub(crate) fn start(cluster: &Arc<SimCluster>) -> ArchiveTask {
    let is_healed = Arc::new(AtomicBool::new(false));
    let task = cluster.world.has(Feature::Archives).then(|| {
        let driver = ArchiveDriver::new(cluster, Arc::clone(&is_healed));
        tokio::spawn(driver.run())
    });
    ArchiveTask { is_healed, task }
}

/// Ends the faults of the bucket, and waits until the latest state can be restored.
pub(crate) async fn finish(archives: ArchiveTask) {
    archives.is_healed.store(true, Ordering::Relaxed);
    if let Some(task) = archives.task {
        // If the task panicked, the panic hook has already recorded the panic.
        drop(task.await);
    }
}

struct ArchiveDriver {
    cluster: Arc<SimCluster>,
    dice: Dice,
    is_healed: Arc<AtomicBool>,
    bucket: MemoryBucket,
    settings: ArchiveSettings,
    faults_per_mille: u32,
    writers: BTreeMap<usize, (Arc<MemberSource>, ArchiveWriter)>,
    /// States that members really had.
    samples: Vec<(Position, StoreState)>,
    has_had_snapshot: bool,
    /// The newest log index at each step.
    indexes: Vec<(Instant, u64)>,
    /// The indexes that the timelines had at the previous check.
    covered: Vec<RangeInclusive<u64>>,
}

impl ArchiveDriver {
    fn new(cluster: &Arc<SimCluster>, is_healed: Arc<AtomicBool>) -> Self {
        let mut dice = cluster.world.dice("archives");
        let settings = ArchiveSettings {
            url: ArchiveUrl::Folder("/unused".into()),
            is_local: false,
            public_keys: Default::default(),
            retention: dice.millis(4_000, 40_000),
            bytes_max: dice.chance(250).then_some(100_000),
            upload_interval: *dice.pick(&[Duration::from_millis(100), Duration::from_secs(1)]),
            snapshot_interval: dice.millis(3_000, 15_000),
            rehearsal_interval: Some(dice.millis(5_000, 15_000)),
            scratch: std::env::temp_dir(),
        };
        Self {
            cluster: Arc::clone(cluster),
            faults_per_mille: *dice.pick(&[0, 20, 100, 250]),
            dice,
            is_healed,
            bucket: MemoryBucket::default(),
            settings,
            writers: BTreeMap::new(),
            samples: Vec::new(),
            has_had_snapshot: false,
            indexes: Vec::new(),
            covered: Vec::new(),
        }
    }

    async fn run(mut self) {
        let world = Arc::clone(&self.cluster.world);
        while !self.is_healed.load(Ordering::Relaxed) {
            self.step_writers().await;
            // The ledger learns late of an entry that changes nothing.
            let applied = self.writers.values().map(|it| it.0.process.reader().applied_index());
            let index = applied.fold(world.ledger.lock().newest_index(), u64::max);
            self.indexes.push((Instant::now(), index));
            self.disturb();
            if self.dice.chance(200) {
                self.take_sample();
            }
            if self.dice.chance(50) {
                world.check("the archive", self.check_random_points());
            }
        }
        self.bucket.limit_size(None);
        while self.bucket.deliver_late(0) {}
        let (index, end) = (world.ledger.lock().newest_index(), Instant::now() + LIVENESS_TIMEOUT);
        let mut latest = self.check_latest(index);
        while latest.is_err() && Instant::now() < end {
            self.step_writers().await;
            latest = self.check_latest(index);
        }
        if latest.is_err() {
            self.trace_files();
        }
        world.check("the archive does not recover", latest);
        for _ in 0..5 {
            world.check("the archive", self.check_random_points());
        }
    }

    fn trace_files(&self) {
        let world = &self.cluster.world;
        world.note(format_args!("the archive has {:#?}", self.bucket.files().keys()));
        for Timeline { name, end, head, .. } in self.open().timelines().unwrap_or_default() {
            world.note(format_args!("{name} ends at {end:?}: {head:?}"));
        }
    }

    async fn step_writers(&mut self) {
        clock::pass(self.dice.millis(20, 300)).await;
        for member in 0..self.cluster.size() {
            let process = self.cluster.process(member).filter(|it| !it.observer.is_disregarded());
            let name = process.as_ref().map(|it| it.observer.process);
            let is_gone = |it: &(Arc<MemberSource>, _)| Some(it.0.process.observer.process) != name;
            // A process that is stopped may still upload its last changes.
            if self.writers.get(&member).is_some_and(is_gone)
                && let Some((source, writer)) = self.writers.remove(&member)
                && self.dice.chance(500)
                && source.process.observer.is_dead()
            {
                writer.stop();
                writer.upload();
            }
            let Some(process) = process else { continue };
            if !self.writers.contains_key(&member) {
                let created = self.create_writer(member, process);
                self.writers.insert(member, created);
            }
            let (source, writer) = &self.writers[&member];
            writer.upload();
            if self.dice.chance(300) {
                writer.maintain();
            }
            let (status, name) = (writer.status(), source.process.observer.process);
            if status.is_writer {
                let end = status.head.end.map(|it| it.index);
                self.cluster
                    .world
                    .note(format_args!("{name} archived {end:?}: {:?}", status.error));
            }
            if status.head.rehearsal_failed {
                self.cluster.world.report(format_args!("{name} could not restore the archive"));
            }
        }
    }

    fn create_writer(
        &mut self,
        member: usize,
        process: Arc<SimProcess>,
    ) -> (Arc<MemberSource>, ArchiveWriter) {
        let (world, name) = (Arc::clone(&self.cluster.world), process.observer.process);
        let feed = self.cluster.archive_feeds.feeds.lock()[&member].clone();
        let dice = Mutex::new(world.dice(&format!("bucket of {name}")));
        let (is_healed, per_mille) = (Arc::clone(&self.is_healed), self.faults_per_mille);
        let bucket = self.bucket.with_faults(move |_, _| {
            let mut dice = dice.lock();
            let faults = [BucketFault::Failed, BucketFault::LostResponse, BucketFault::Late];
            let fails = dice.chance(per_mille) && !is_healed.load(Ordering::Relaxed);
            fails.then(|| *dice.pick(&faults))
        });
        let (buffer, seed) = (Arc::clone(&feed.buffer), self.dice.seed());
        let source = Arc::new(MemberSource { world, process, feed });
        let writer = ArchiveWriter::new(self.settings.clone(), buffer, source.clone(), seed);
        (source, writer.in_memory(bucket))
    }

    fn disturb(&mut self) {
        if self.dice.chance(100) {
            self.bucket.deliver_late(self.dice.below(100));
        }
        if self.dice.chance(20) {
            self.bucket.limit_size(self.dice.chance(300).then(|| self.bucket.bytes()));
        }
        for (source, _) in self.writers.values() {
            if self.dice.chance(10) {
                let error_ms = *self.dice.pick(&CLOCK_ERRORS_MS);
                source.feed.clock.error_ms.store(error_ms, Ordering::Relaxed);
            }
        }
    }

    fn take_sample(&mut self) {
        let source = self.writers.values().nth(self.dice.below(self.writers.len().max(1)));
        self.samples.extend(source.and_then(|it| StoreState::export(it.0.process.reader()).ok()));
    }

    fn open(&self) -> Archive {
        Archive::in_memory(self.bucket.clone(), Default::default())
    }

    /// Restores a sampled point, a random time and the end of a timeline.
    fn check_random_points(&mut self) -> Result<()> {
        let archive = self.open();
        let all = archive.timelines().unwrap_or_default();
        let fetch = |timeline, target| archive.fetch(timeline, target, &|_, _| ());
        let latest = all.iter().rev().find_map(|it| fetch(it, Target::Latest).ok());
        ensure!(latest.is_some() || !self.has_had_snapshot, "its last chain is gone");
        self.has_had_snapshot = latest.is_some();
        self.check_retention(&all)?;
        let elapsed_ms = self.cluster.archive_feeds.began.elapsed().as_millis() as u64;
        let time = Target::Time(START_MS + self.dice.between(0, elapsed_ms).cast_signed());
        let past = Timeline::choose(&all, None, time).and_then(|it| fetch(it, time)).ok();
        latest.iter().chain(&past).try_for_each(|state| self.compare_with_ledger(state))?;
        let recent = &self.samples[self.samples.len().saturating_sub(30)..];
        let Some((at, expected)) = recent.get(self.dice.below(recent.len().max(1))) else {
            return Ok(());
        };
        for timeline in all.iter().filter(|it| it.end.index >= at.index) {
            match fetch(timeline, Target::Exact(at.index, at.revision)) {
                Ok(state) => {
                    expected.compare(&state)?;
                    if self.has_one_writer(state.position.index) {
                        check_time_of(&archive, timeline, state.position)?;
                    }
                }
                // The point is before the first snapshot, or only a late snapshot precedes it.
                Err(ArchiveError::Invalid(_) | ArchiveError::Damaged { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Returns whether only one folder has an entry. Each writer gives an entry its own time here.
    fn has_one_writer(&self, index: u64) -> bool {
        let find_folder = |path: String| {
            let (folder, name) = path.split_once("/batches/").or(path.split_once("/changes/"))?;
            let [start, end] = [0, 3].map(|at| name.split('-').nth(at)?.parse::<u64>().ok());
            (start? < index && index <= end?).then(|| folder.to_owned())
        };
        BTreeSet::from_iter(self.bucket.files().into_keys().filter_map(find_folder)).len() == 1
    }

    fn check_retention(&mut self, all: &[Timeline]) -> Result<()> {
        let mut covered = Vec::new();
        for timeline in all {
            let ranges = self.open().inspect(timeline, false)?.ranges;
            covered.extend(ranges.iter().map(|it| it.first.index..=it.last.index));
        }
        let before = std::mem::replace(&mut self.covered, covered);
        let first = self.covered.iter().map(|it| *it.start()).min().unwrap_or(u64::MAX);
        let ArchiveSettings { retention, bytes_max, .. } = self.settings;
        let recent = self.indexes.iter().filter(|it| it.0.elapsed() < retention);
        for (at, index) in recent.filter(|it| it.1 < first && bytes_max.is_none()) {
            let (age, was_covered) = (at.elapsed(), before.iter().any(|it| it.contains(index)));
            ensure!(!was_covered, "entry {index} was pruned after {age:?} of {retention:?}");
        }
        Ok(())
    }

    fn compare_with_ledger(&self, state: &PastState) -> Result<()> {
        let (keys, revision) = (StoreState::restore(state)?.keys, state.position.revision);
        let ledger = self.cluster.world.ledger.lock();
        // The ledger of a cluster with a source can lack the revisions that a copy has skipped.
        let is_equal = keys.values().eq(ledger.range(&[0], &[0], revision));
        ensure!(is_equal || self.cluster.source.is_some(), "revision {revision} has {keys:?}");
        Ok(())
    }

    fn check_latest(&self, index_min: u64) -> Result<()> {
        let archive = self.open();
        let all = archive.timelines()?;
        let timeline = Timeline::choose(&all, None, Target::Latest)?;
        ensure!(timeline.end.index >= index_min, "it ends at {:?}", timeline.end);
        self.compare_with_ledger(&archive.fetch(timeline, Target::Latest, &|_, _| ())?)
    }
}

/// Restores the time of a point, if that point is a change. Files and snapshots have digests.
fn check_time_of(archive: &Archive, timeline: &Timeline, point: Position) -> Result<()> {
    let time = Target::Time(point.time_ms);
    if point.digest == 0
        && let Ok(PastState { position, notes, .. }) = archive.fetch(timeline, time, &|_, _| ())
    {
        let is_ambiguous = notes.iter().any(|it| it.contains("can mean revision"));
        ensure!(position.index >= point.index || is_ambiguous, "{time} omits {point:?}: {notes:?}");
    }
    Ok(())
}

struct MemberSource {
    world: Arc<SimWorld>,
    process: Arc<SimProcess>,
    feed: ArchiveFeed,
}

impl ArchiveSource for MemberSource {
    fn is_leader(&self) -> bool {
        self.process.member.leadership().is_leader
    }

    fn cluster_id(&self) -> archive::Result<u64> {
        Ok(self.process.member.ids().cluster_id)
    }

    /// Fails where a member would wait, because a step cannot.
    fn catch_up(&self) -> archive::Result<()> {
        self.process.reader().with_export(|_| Ok::<_, StorageError>(())).map_err(unavailable)?;
        let is_current = self.feed.buffer.end().index >= self.world.ledger.lock().newest_index();
        is_current.then_some(()).ok_or_else(|| unavailable("the member is behind"))
    }

    fn snapshot(&self, open: OpenSnapshot<'_>) -> archive::Result<()> {
        self.process.member.open_archive_snapshot(open)
    }

    fn rehearse(
        &self,
        fetch: &dyn Fn(Position) -> archive::Result<PastState>,
    ) -> archive::Result<()> {
        let (position, live) = StoreState::export(self.process.reader()).map_err(unavailable)?;
        self.world.check("a rehearsal", live.compare(&fetch(position)?));
        Ok(())
    }

    fn is_upgraded(&self) -> bool {
        true
    }

    fn cluster_keys(&self) -> archive::Result<Option<ClusterKeys>> {
        Ok(None)
    }
}

fn unavailable(error: impl std::fmt::Display) -> ArchiveError {
    ArchiveError::Unavailable(error.to_string())
}

/// The parts of a state that a restore must keep.
#[derive(Debug, Default, PartialEq)]
struct StoreState {
    keys: BTreeMap<Bytes, KeyValue>,
    /// The ID, the granted TTL and the checkpoint of each lease.
    leases: Vec<[i64; 3]>,
    /// The encoded users and roles.
    accounts: Vec<Vec<u8>>,
    is_auth_enabled: bool,
    records: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl StoreState {
    fn export(reader: &Reader) -> Result<(Position, Self), StorageError> {
        reader.with_export(|export| {
            let mut state = Self::default();
            let head = export.read(&mut |name, row| state.add_row::<StorageError>(name, row))?;
            let leases =
                head.leases.iter().map(|it| [it.id.0, it.granted_ttl_s, it.remaining_ttl_s]);
            state.leases = leases.collect();
            state.accounts.extend(head.auth.users().map(|it| it.encode_to_vec()));
            state.accounts.extend(head.auth.roles().map(|it| it.encode_to_vec()));
            state.is_auth_enabled = head.auth.enabled();
            state.records = head.records.into_iter().collect();
            Ok((export.position(), state))
        })
    }

    fn restore(past: &PastState) -> Result<Self> {
        let mut state = Self::default();
        let contents = past.read(&mut |name, row| state.add_row::<ArchiveError>(name, row))?;
        state.leases =
            contents.leases.iter().map(|it| [it.id, it.ttl_s, it.remaining_ttl_s]).collect();
        state.accounts.extend(contents.users.iter().map(|it| it.encode_to_vec()));
        state.accounts.extend(contents.roles.iter().map(|it| it.encode_to_vec()));
        (state.is_auth_enabled, state.records) = (contents.auth_enabled, contents.records);
        Ok(state)
    }

    /// Applies a row of the history. The name of a deletion has a mark after its 17 bytes.
    fn add_row<E>(&mut self, name: &[u8], row: &[u8]) -> Result<(), E> {
        let kv = KeyValue::decode(row).expect("a member writes valid rows");
        if name.len() > 17 || kv.key.is_empty() {
            self.keys.remove(&kv.key);
        } else {
            self.keys.insert(kv.key.clone(), kv);
        }
        Ok(())
    }

    fn compare(&self, past: &PastState) -> Result<()> {
        let restored = Self::restore(past).context("a restored state cannot be read")?;
        ensure!(restored == *self, "{:?} is restored as {restored:?}, not {self:?}", past.position);
        Ok(())
    }
}
