//! Runs three members under seeded faults, and compares restores with the states that they had.
//!
//! Between any two requests of a writer, it can crash, and the store, the leadership and the other
//! writers can move on. `ENGRAM_ARCHIVE_SEEDS=FIRST..END` runs other seeds.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use engram_archive::*;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::model::*;

const RETENTION: Duration = Duration::from_secs(120);

struct Cluster {
    world: World,
    random: Mutex<StdRng>,
    stores: [Arc<OneKeyStore>; 3],
    processes: [Mutex<Option<Arc<Process>>>; 3],
    /// The true time of each revision, from 1. A revision has its number as its value.
    times: Mutex<Vec<i64>>,
    fault_rate: Mutex<f64>,
    bytes_max: Option<u64>,
    has_wrong_clocks: bool,
}

struct Process {
    writer: ArchiveWriter,
    is_dead: Arc<AtomicBool>,
    /// Whether the upload and the upkeep are within a step.
    is_busy: [AtomicBool; 2],
}

impl Cluster {
    fn draw(&self, end: usize) -> usize {
        self.random.lock().random_range(0..end)
    }

    fn start(self: &Arc<Self>, member: usize) {
        let (cluster, is_dead) = (Arc::downgrade(self), Arc::new(AtomicBool::new(false)));
        let has_crashed = Arc::clone(&is_dead);
        let bucket =
            self.world.bucket.with_faults(move |_, _| choose_fault(&cluster, &has_crashed));
        let settings = ArchiveSettings {
            retention: RETENTION,
            snapshot_interval: 30 * SECOND,
            rehearsal_interval: Some(MINUTE),
            bytes_max: self.bytes_max,
            ..settings()
        };
        let writer = self.world.create_writer(&self.stores[member], settings, bucket);
        let process = Process { writer, is_dead, is_busy: Default::default() };
        let former = self.processes[member].lock().replace(process.into());
        former.inspect(|it| it.is_dead.store(true, Ordering::Relaxed));
    }

    fn put(&self) {
        self.world.pass(Duration::from_millis(1 + self.draw(1500) as u64));
        let mut times = self.times.lock();
        times.push(self.world.now_ms());
        let (value, time_ms) = (times.len().to_string(), self.stores[0].clock.now_ms());
        self.stores.iter().for_each(|store| _ = store.put_at(value.as_bytes(), time_ms));
    }

    fn step(&self, member: usize, task: usize) {
        let process = self.processes[member].lock().clone().expect("it was started");
        // The upkeep waits for the uploader, which cannot go on while it is interrupted.
        if process.is_busy[..=task].iter().all(|it| !it.load(Ordering::Relaxed))
            && !process.is_busy[1].load(Ordering::Relaxed)
        {
            process.is_busy[task].store(true, Ordering::Relaxed);
            [ArchiveWriter::upload, ArchiveWriter::maintain][task](&process.writer);
            process.is_busy[task].store(false, Ordering::Relaxed);
            let ArchiveStatus { head, error, .. } = process.writer.status();
            assert!(!head.rehearsal_failed && error.is_none_or(|it| !it.contains("panicked")));
        }
    }

    fn act(self: &Arc<Self>) {
        let (member, bucket) = (self.draw(3), &self.world.bucket);
        match self.draw(200) {
            0..50 => self.put(),
            50..180 => self.step(member, self.draw(2)),
            // The former leader does not always learn of its successor at once.
            180..184 => self.stores[member].leads.store(true, Ordering::Relaxed),
            184..190 => self.elect(member),
            190..192 => self.start(member),
            192 => {
                self.stores[member].buffer.reset(self.stores[member].position());
                self.start(member);
            }
            193..197 => _ = bucket.deliver_late(self.draw(100)),
            197 => bucket.limit_size((self.draw(3) == 0).then(|| bucket.bytes())),
            198 if self.has_wrong_clocks => {
                let error_ms = [0, 0, 0, CENTURY_MS, -300 * DAY_MS][self.draw(5)];
                self.stores.iter().for_each(|store| store.set_clock_error(error_ms));
            }
            _ => self.world.pass(10 * SECOND),
        }
    }

    fn elect(&self, leader: usize) {
        for (member, store) in self.stores.iter().enumerate() {
            store.leads.store(member == leader, Ordering::Relaxed);
        }
    }

    /// Restores a revision from each timeline that has it. Returns whether there is any.
    fn check_revision(&self, all: &[Timeline], revision: i64) -> bool {
        let restore =
            |it: &Timeline| fetch(&self.world.open(), Some(&it.name), Target::Revision(revision));
        let values = Vec::from_iter(all.iter().filter_map(|it| restore(it).ok()).map(|it| it.0));
        assert!(values.iter().all(|it| parse_value(it) == revision), "{revision}: {values:?}");
        !values.is_empty()
    }

    /// Checks random restores. `known` has revisions that could be restored, with the time of each.
    fn check(&self, known: &mut Vec<(i64, i64)>) {
        let (archive, times) = (self.world.open(), self.times.lock().clone());
        let all = archive.timelines().unwrap_or_default();
        let revision = 1 + times.len().saturating_sub(1 + self.draw(30));
        if self.check_revision(&all, revision as i64) {
            known.push((revision as i64, times[revision - 1]));
        }
        if let Some(oldest) = known.iter().map(|it| it.0).min() {
            let ends = all.iter().map(|it| it.end.revision);
            assert!(
                ends.filter(|it| *it >= oldest).any(|it| self.check_revision(&all, it)),
                "no chain"
            );
        }
        let start_ms = self.world.now_ms() - RETENTION.as_millis() as i64;
        let retained = known.iter().filter(|it| it.1 > start_ms && self.bytes_max.is_none());
        if let Some((revision, _)) = retained.min() {
            assert!(self.check_revision(&all, *revision), "revision {revision} was pruned early");
        }
        let time_ms = times[revision - 1] + self.draw(1000) as i64;
        if let Ok((value, state)) = fetch(&archive, None, Target::Time(time_ms)) {
            // No reader can notice a clock that was behind from the first point on.
            let timeline = all.iter().find(|it| it.name == state.timeline).expect("it is listed");
            let is_blind =
                timeline.head.began_ms < times[0] || timeline.head.began_ms > self.world.now_ms();
            let expected = times.partition_point(|it| *it <= time_ms) as i64;
            assert!(
                parse_value(&value) == expected || !state.notes.is_empty() || is_blind,
                "{value} at {time_ms}, not {expected}"
            );
        }
    }

    /// Ends the faults, and checks that the archive has the latest state and forgets the rest.
    fn check_recovery(self: &Arc<Self>) {
        *self.fault_rate.lock() = 0.0;
        self.world.bucket.limit_size(None);
        while self.world.bucket.deliver_late(0) {}
        (0..3).for_each(|member| self.start(member));
        self.elect(0);
        for round in 0..30 {
            self.put();
            self.world.pass(10 * SECOND);
            [(0, 0), (0, 1), (0, 0), (1, 0), (2, 0)].iter().for_each(|it| self.step(it.0, it.1));
            if round == 1 || round == 29 {
                assert_eq!(self.world.restore(Target::Latest), self.times.lock().len().to_string());
            }
        }
        assert_eq!(self.world.list_damage(), [""; 0]);
        assert!(
            self.world.list_files("/snapshots/").len() <= 6,
            "{:#?}",
            self.world.list_files("")
        );
    }
}

fn parse_value(value: &str) -> i64 {
    if value == "first" { 1 } else { value.parse().expect("a number") }
}

fn choose_fault(cluster: &Weak<Cluster>, is_dead: &AtomicBool) -> Option<BucketFault> {
    let cluster = cluster.upgrade()?;
    let rate = *cluster.fault_rate.lock();
    let happens = |share: f64| cluster.random.lock().random_bool(rate * share);
    if happens(1.0) {
        (0..cluster.draw(20)).for_each(|_| cluster.act());
    }
    if is_dead.load(Ordering::Relaxed) {
        return Some(BucketFault::Failed);
    }
    is_dead.store(happens(0.03), Ordering::Relaxed);
    let faults = [BucketFault::Failed, BucketFault::LostResponse, BucketFault::Late];
    happens(1.0).then(|| faults[cluster.draw(3)])
}

fn run(seed: u64) {
    let (world, mut random) = (World::default(), StdRng::seed_from_u64(seed));
    let cluster = Arc::new(Cluster {
        stores: [(); 3].map(|()| world.create_store()),
        times: vec![world.now_ms()].into(),
        world,
        processes: Default::default(),
        fault_rate: [0.01, 0.05, 0.15][random.random_range(0..3)].into(),
        bytes_max: random.random_bool(0.3).then_some(20_000),
        has_wrong_clocks: random.random(),
        random: random.into(),
    });
    (0..3).for_each(|member| cluster.start(member));
    cluster.elect(0);
    let mut known = Vec::new();
    for _ in 0..20 {
        (0..50).for_each(|_| cluster.act());
        cluster.check(&mut known);
    }
    cluster.check_recovery();
}

#[test]
fn restores_are_exact_despite_overlapping_writers_crashes_and_wrong_clocks() {
    let seeds = std::env::var("ENGRAM_ARCHIVE_SEEDS").unwrap_or_else(|_| "0..10".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let seeds = first.parse().unwrap()..end.parse().unwrap();
    let failed = Vec::from_iter(seeds.filter(|seed| {
        let has_failed = std::panic::catch_unwind(|| run(*seed)).is_err();
        has_failed.then(|| println!("seed {seed} has failed")).is_some()
    }));
    assert_eq!(failed, [0; 0]);
}
