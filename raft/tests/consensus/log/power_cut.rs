//! Simulates a power failure between any two disk calls: during a group write, a segment roll,
//! segment recycling, or the recovery of a torn log. All acknowledged records must survive, and the
//! recovered log must be a prefix of the written records.
//!
//! Must not know: openraft.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use engram_raft::log::{Driver, LogPosition, MemoryLogFiles};

use super::support::{ManualLog, Plain, entry};

/// A seeded xorshift generator, which is the test's only source of randomness.
struct XorShiftRng(u64);

impl XorShiftRng {
    fn next_below(&mut self, sides: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % sides
    }
}

/// The contents of the log after a given record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct LogContents {
    entries: Vec<Plain>,
    vote: Option<u8>,
    purged: u64,
}

impl LogContents {
    fn from_log(manual_log: &ManualLog) -> Self {
        let purged = manual_log.log.ends().0.map_or(0, |purged| purged.index);
        Self { entries: manual_log.all(), vote: manual_log.log.vote().map(|vote| vote[0]), purged }
    }

    fn next_index(&self) -> u64 {
        self.entries.last().map_or(self.purged, |last| last.index) + 1
    }
}

/// A log together with its expected contents after each record, oldest first.
struct LogUnderTest {
    manual_log: ManualLog,
    history: Vec<LogContents>,
    /// The index in `history` of the latest state that is known to be durable.
    durable: Arc<AtomicUsize>,
    term: u64,
}

impl LogUnderTest {
    fn open(files: &MemoryLogFiles, term: u64) -> Option<Self> {
        let manual_log = ManualLog::open(files).ok()?;
        let history = vec![LogContents::from_log(&manual_log)];
        Some(Self { manual_log, history, durable: Arc::default(), term })
    }

    fn now(&self) -> LogContents {
        self.history.last().expect("the first state is there from the start").clone()
    }

    /// Returns a sync callback that marks all states so far as durable.
    fn acknowledge(&self) -> engram_raft::log::SyncCallback {
        let (durable, upto) = (Arc::clone(&self.durable), self.history.len() - 1);
        Box::new(move |result: io::Result<()>| {
            if result.is_ok() {
                durable.fetch_max(upto, Ordering::AcqRel);
            }
        })
    }

    fn append(&mut self, rng: &mut XorShiftRng) -> io::Result<()> {
        let mut held = self.now();
        let mut entries = Vec::new();
        for _ in 0..=rng.next_below(4) {
            let long = [30, 400, 1800, 9000][rng.next_below(4) as usize];
            let next = entry(self.term, held.next_index(), rng.next_below(long) as usize);
            held.entries.push(next.clone());
            entries.push(next);
            self.history.push(held.clone());
        }
        self.manual_log.log.append(entries, self.acknowledge())
    }

    fn vote(&mut self, rng: &mut XorShiftRng) -> io::Result<()> {
        let vote = rng.next_below(200) as u8;
        self.history.push(LogContents { vote: Some(vote), ..self.now() });
        self.manual_log.log.save_vote(Bytes::from(vec![vote; 18]), self.acknowledge())
    }

    fn truncate(&mut self, rng: &mut XorShiftRng) -> io::Result<()> {
        let mut held = self.now();
        let keep = held.entries.len().saturating_sub(rng.next_below(4) as usize);
        held.entries.truncate(keep);
        self.term += 1;
        let last = held.next_index() - 1;
        self.history.push(held);
        self.manual_log.log.truncate_after(Some(last))
    }

    fn purge(&mut self, rng: &mut XorShiftRng) -> io::Result<()> {
        let mut held = self.now();
        let count = rng.next_below(held.entries.len() as u64 + 1) as usize;
        let Some(last) = held.entries.drain(..count).next_back() else { return Ok(()) };
        held.purged = last.index;
        self.history.push(held);
        self.manual_log.log.purge(LogPosition { term: last.term, index: last.index })
    }

    fn commit(&mut self) -> io::Result<()> {
        let last = self.now().entries.last().map(|last| (last.term, last.index));
        let Some((term, index)) = last else { return Ok(()) };
        self.manual_log.log.save_committed(LogPosition { term, index })
    }

    /// Runs random operations until the disk fails or `steps` operations are done.
    fn run_random_steps(&mut self, rng: &mut XorShiftRng, steps: u64) {
        for _ in 0..steps {
            let outcome = match rng.next_below(10) {
                0..=3 => self.append(rng),
                4 => self.vote(rng),
                5 => self.truncate(rng),
                6 => self.purge(rng),
                7 => self.commit(),
                8 => {
                    self.manual_log.driver.run_idle_work();
                    Ok(())
                }
                _ => Ok(()),
            };
            if outcome.is_err() {
                return;
            }
            if rng.next_below(2) == 0 {
                Driver::step_untimed(&mut self.manual_log.driver);
            }
        }
    }

    /// Returns the states that a crash may leave behind: the last acknowledged state and all later
    /// ones.
    fn possible_states(&self) -> &[LogContents] {
        &self.history[self.durable.load(Ordering::Acquire)..]
    }
}

/// Simulates a crash in which each unsynced sector survives with a randomly chosen probability,
/// from 0 to 1.
fn crash(files: &MemoryLogFiles, rng: &mut XorShiftRng) -> MemoryLogFiles {
    let of_eight = rng.next_below(9);
    files.fork(|| rng.next_below(8) < of_eight)
}

/// Runs the log three times. The first run crashes after `calls` disk calls, the second crashes
/// during or soon after recovery, and the third must find everything acknowledged before. Returns
/// whether the first run finished without a disk failure.
fn run_crash_sequence(seed: u64, calls: u64) -> bool {
    let mut rng = XorShiftRng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    let files = MemoryLogFiles::new();
    files.fail_after(calls);
    let mut finished = false;
    let mut possible = vec![LogContents::default()];
    if let Some(mut member) = LogUnderTest::open(&files, 1) {
        member.run_random_steps(&mut rng, 60);
        finished = member.manual_log.log.save_committed(LogPosition { term: 0, index: 0 }).is_ok();
        possible = member.possible_states().to_vec();
    }
    let files = crash(&files, &mut rng);
    let second = files.fork(|| true);
    second.fail_after(rng.next_below(30));
    if let Some(mut member) = LogUnderTest::open(&second, 100) {
        let found = member.now();
        assert!(
            possible.contains(&found),
            "seed {seed}, {calls} calls: {found:?}\nnot in {possible:?}"
        );
        member.run_random_steps(&mut rng, 10);
        possible = member.possible_states().to_vec();
    }
    let third = crash(&second, &mut rng);
    let member = LogUnderTest::open(&third, 1000);
    let mut member = member.unwrap_or_else(|| panic!("seed {seed}, {calls} calls: damage"));
    let found = member.now();
    assert!(
        possible.contains(&found),
        "seed {seed}, {calls} calls: {found:?}\nnot in {possible:?}"
    );
    member.run_random_steps(&mut rng, 10);
    Driver::step_untimed(&mut member.manual_log.driver);
    let last = member.now();
    drop(member);
    let again = ManualLog::open(&third.fork(|| false)).expect("a valid log");
    assert!(!again.torn, "seed {seed}, {calls} calls: a log that was synced has no torn tail");
    assert_eq!(LogContents::from_log(&again), last, "seed {seed}, {calls} calls");
    finished
}

#[test]
fn acknowledged_records_survive_a_power_cut_at_any_disk_call() {
    // Seed 9 covers a regression: a segment was left without its leading copy of the vote, and the
    // next purge lost the vote.
    for seed in 0..12 {
        // Move the crash point forward until the first run completes all its operations.
        let _ = (0..400).find(|calls| run_crash_sequence(seed, *calls));
    }
}
