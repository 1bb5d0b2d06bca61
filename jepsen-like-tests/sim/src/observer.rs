//! Checks invariants while a member applies log entries: at every write to its storage engine, and
//! at every batch of events that it publishes to watchers.
//!
//! Invariants checked:
//! - The applied index rises by one, unless a snapshot is installed.
//! - The revision never decreases or skips a number, and is never below the compacted revision.
//! - Entries and revisions match the ledger, and leases match the lease book.
//! - A batch is visible in the member's state before it is published.
//! - A member's vote survives a power loss.
//! - A member whose snapshot was rejected as damaged finds that damage before it sends another.
//! - No client gets an internal error.
//!
//! A process is not checked if it is dead (even if its tasks still run) or if its state was
//! corrupted on purpose.
//!
//! Must not know: links, clients.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use proto::archive::Position;
use raft::{Publisher, StateStep};
use raft_proto::log::command::Request;
use raft_proto::peer::VoteResponse;
use server::Member;
use store::engine::Engine;
use store::{AppliedBatch, Reader, Revision, RevisionEvents};
use tokio::sync::watch as channel;
use tonic::{Code, Status};

use crate::canary::Canary;
use crate::durability::Disks;
use crate::lease_book;
use crate::power_cuts;
use crate::prohibitions::Prohibitions;
use crate::random::Dice;
use crate::schedule::Schedule;
use crate::world::SimWorld;

/// The share of entries, per thousand, that are checked for durability on a quorum of disks.
const DURABILITY_SAMPLE_PER_MILLE: u32 = 60;

/// Checks the applied state, published events, votes and errors of one member process against the
/// simulation's invariants. A restarted member gets a new observer.
pub(crate) struct Observer {
    pub(crate) world: Arc<SimWorld>,
    disks: Arc<Disks>,
    /// The identity of the observed process: the member's slot index and its start count.
    pub(crate) process: ProcessName,
    pub(crate) schedule: Arc<Schedule>,
    died: channel::Sender<bool>,
    reader: OnceLock<Reader>,
    /// A weak reference, because the member's apply path holds this observer.
    member: OnceLock<Weak<Member>>,
    /// The revision up to which events were published.
    published: AtomicI64,
    /// Whether the process has been short of disk space, so that it may have delegated writes.
    pub(crate) was_short: AtomicBool,
    /// Whether the process has installed a snapshot.
    pub(crate) has_installed: AtomicBool,
    /// Whether the member's state was corrupted on purpose, so that it contradicts the other
    /// members.
    is_corrupt: AtomicBool,
    seen: Mutex<ObservedProgress>,
    dice: Mutex<Dice>,
}

/// Identifies a process by its member's slot index and the number of times the member was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessName {
    pub(crate) member: usize,
    pub(crate) start: u64,
}

impl fmt::Display for ProcessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}.{}", self.member, self.start)
    }
}

#[derive(Default)]
struct ObservedProgress {
    applied: Option<u64>,
    revision: Option<i64>,
    /// Whether a snapshot was installed, which allows the applied index to jump.
    jumped: bool,
    /// The operations that the state prohibited at the last check.
    forbidden: Prohibitions,
    /// The members that have rejected a snapshot of this process as damaged.
    rejected_by: BTreeSet<usize>,
}

impl Observer {
    pub(crate) fn new(
        world: &Arc<SimWorld>,
        disks: &Arc<Disks>,
        process: ProcessName,
    ) -> Arc<Self> {
        Arc::new(Self {
            world: Arc::clone(world),
            disks: Arc::clone(disks),
            process,
            schedule: Schedule::new(world, disks, process.member, process.start),
            died: channel::Sender::new(false),
            reader: OnceLock::new(),
            member: OnceLock::new(),
            published: AtomicI64::new(0),
            has_installed: AtomicBool::new(false),
            was_short: AtomicBool::new(false),
            is_corrupt: disks.0[process.member].has_diverged.load(Ordering::Relaxed).into(),
            seen: Mutex::default(),
            dice: Mutex::new(world.dice(&format!("observer of {process}"))),
        })
    }

    /// Starts observing the state of a member that has started.
    pub(crate) fn open(&self, member: &Arc<Member>) {
        let reader = member.reader();
        self.member.get_or_init(|| Arc::downgrade(member));
        assert!(self.reader.set(reader.clone()).is_ok(), "a process is opened once");
        self.published.store(reader.revision().0, Ordering::Relaxed);
        self.schedule.power_cuts.start(reader.applied_index());
        self.check_state();
        self.check_leases();
    }

    /// Wraps `inner`, which notifies the member's watchers, to observe what consensus publishes.
    pub(crate) fn wrap_publisher(self: Arc<Self>, inner: Arc<dyn Publisher>) -> Arc<dyn Publisher> {
        Arc::new(ObservingPublisher { observer: self, inner })
    }

    /// Marks the process as dead.
    pub(crate) fn die(&self) {
        self.died.send_replace(true);
        self.schedule.end();
    }

    pub(crate) fn is_dead(&self) -> bool {
        *self.died.borrow()
    }

    /// Waits until the process dies.
    pub(crate) async fn died(&self) {
        let mut died = self.died.subscribe();
        drop(died.wait_for(|died| *died).await);
    }

    /// Marks the member's state as deliberately corrupt, so that it is exempt from checks.
    pub(crate) fn expect_corruption(&self) {
        self.is_corrupt.store(true, Ordering::Relaxed);
    }

    /// Returns whether the process is exempt from checks, because it is dead or deliberately
    /// corrupt.
    pub(crate) fn is_disregarded(&self) -> bool {
        self.is_dead() || self.is_corrupt.load(Ordering::Relaxed)
    }

    /// Reports a finding if the member returned an `Internal` error. After an internal failure a
    /// member must stop, and its clients must only learn that it has stopped.
    pub(crate) fn check_error(&self, error: &Status) {
        if error.code() == Code::Internal && !self.is_disregarded() {
            self.found(format_args!("returned an internal error: {}", error.message()));
        }
    }

    /// Records and checks that `receiver` has rejected a snapshot of this process as damaged.
    pub(crate) fn check_damaged_snapshot(&self, receiver: usize) {
        let is_repeated = !self.seen.lock().rejected_by.insert(receiver);
        let has_noticed = self.reader.get().is_none_or(|reader| reader.damage().is_some());
        if is_repeated && !has_noticed && !self.is_disregarded() {
            self.found(format_args!("keeps sending damaged snapshots to m{receiver}"));
        }
    }

    /// Checks a vote response: a granted vote must already be durable.
    pub(crate) fn check_vote(&self, response: &VoteResponse) {
        let vote = response.vote.as_ref().filter(|_| response.vote_granted && !self.is_dead());
        if let Some(vote) = vote {
            self.world.check(self.process, self.disks.check_vote(self.process.member, vote.term));
        }
    }

    /// Checks that a revision was published to watchers before a response reported it.
    pub(crate) fn check_published(&self, revision: i64) {
        let published = self.published();
        // A member with a full disk returns the outcome of a write that it has not applied.
        if published < revision && !self.was_short.load(Ordering::Relaxed) {
            self.found(format_args!("responded with {revision}, but has published {published}"));
        }
    }

    /// Returns the revision up to which this process has published events to its watchers.
    pub(crate) fn published(&self) -> i64 {
        self.published.load(Ordering::Relaxed)
    }

    /// Checks the member's applied state against the ledger. Called before each engine write, when
    /// the previous entry is visible.
    pub(crate) fn check_state(&self) {
        let Some(reader) = self.reader.get().filter(|_| !self.is_disregarded()) else { return };
        let (log_id, digest) = reader.digest_at_applied();
        let (compacted, current) = (reader.compacted_revision(), reader.revision());
        if compacted > current {
            self.found(format_args!("compacted {compacted} is above the current {current}"));
        }
        if log_id.index == 0 {
            return;
        }
        let mut seen = self.seen.lock();
        let jumped = std::mem::take(&mut seen.jumped);
        let before = seen.applied.replace(log_id.index);
        seen.forbidden = Prohibitions::from_state(reader);
        drop(seen);
        let follows = before.is_none_or(|before| {
            (before..=before + 1).contains(&log_id.index) || (jumped && before < log_id.index)
        });
        if !follows {
            self.found(format_args!("entry {log_id} was applied after {before:?}"));
        }
        let noted = self.world.ledger.lock().applied(log_id, digest);
        if matches!(noted, Ok(true)) && !reader.auth_enabled() {
            self.world.ledger.lock().record_disabled_auth(log_id.index);
        }
        if before != Some(log_id.index) {
            self.world.ledger.lock().record_alarms(log_id.index, reader.alarms());
            self.world.note(format_args!(
                "{} applied {log_id} digest {digest} revision {current} compacted {compacted}",
                self.process
            ));
        }
        match noted {
            Ok(true) if self.dice.lock().chance(DURABILITY_SAMPLE_PER_MILLE) => {
                self.world.check(self.process, self.disks.check(log_id, self.voters()));
            }
            Ok(_) => {}
            Err(what) => self.found(format_args!("{what}")),
        }
    }

    /// Tries a restart from a copy of the engine, with a probability of `per_mille` in 1000.
    pub(crate) fn sample_restart(&self, engine: &dyn Engine, per_mille: u32) {
        let Some(reader) = self.reader.get().filter(|_| !self.is_disregarded()) else { return };
        if self.dice.lock().chance(per_mille) {
            let source = format!("a power cut would ruin the state of {}", self.process);
            self.world.check(source, power_cuts::check_state(engine, reader));
        }
    }

    /// Returns the number of voters in the membership that this member knows.
    pub(crate) fn voters(&self) -> usize {
        let member = self.member.get().and_then(Weak::upgrade);
        let members = member.map(|member| member.consensus().members()).unwrap_or_default();
        members.iter().filter(|member| !member.is_learner && !member.is_pending).count()
    }

    fn check_leases(&self) {
        let Some(reader) = self.reader.get() else { return };
        let (index, leases) = (reader.applied_index(), reader.leases());
        let mut book = self.world.leases.lock();
        let noted = book.state(index, &lease_book::ids(&leases));
        let noted = noted.and_then(|()| book.record_checkpoints(index, &leases));
        self.world.check(self.process, noted);
    }

    fn copies_source(&self) -> bool {
        self.reader.get().is_some_and(|reader| reader.follow_phase().copies_source())
    }

    fn found(&self, what: fmt::Arguments<'_>) {
        self.world.report(format_args!("{}: {what}", self.process));
    }

    /// Checks revisions against the ledger, and that they follow the previous revision without a
    /// gap, unless a standby has replaced its copy.
    fn compare(&self, batch: &AppliedBatch) {
        if let Some(source) = self.world.source.lock().as_ref().filter(|_| self.copies_source()) {
            self.world.ledger.lock().copy_revisions(&source.ledger.lock(), batch.revision.0);
        }
        let is_replaced = batch.replaces_history();
        for revision in &batch.events {
            let noted = self.world.ledger.lock().published(revision);
            self.world.check(self.process, noted);
            let now = revision.revision.0;
            let before = self.seen.lock().revision.replace(now);
            if before.is_some_and(|before| before + 1 != now) && !is_replaced {
                self.found(format_args!("published revision {now} after {before:?}"));
            }
        }
        if is_replaced {
            self.seen.lock().revision = Some(batch.revision.0);
            self.world.leases.lock().skip_to(batch.revision.0, &self.world.ledger.lock());
        }
    }

    /// Forwards the batch to the watchers, unaltered unless a bug is planted.
    fn forward(&self, inner: &dyn Publisher, batch: &AppliedBatch) {
        let planted = self.world.is_planted(Canary::LostEvent) && self.process.member == 1;
        match batch.events.split_last() {
            Some((last, earlier)) if planted && self.dice.lock().chance(50) => {
                let mut events = earlier.to_vec();
                let kept = last.events[1..].into();
                events.push(RevisionEvents { revision: last.revision, events: kept });
                inner.publish(&AppliedBatch { events, ..batch.clone() });
            }
            _ => inner.publish(batch),
        }
        self.published.store(batch.revision.0, Ordering::Relaxed);
    }
}

struct ObservingPublisher {
    observer: Arc<Observer>,
    inner: Arc<dyn Publisher>,
}

impl Publisher for ObservingPublisher {
    fn publish(&self, batch: &AppliedBatch) {
        let ObservingPublisher { observer, inner } = self;
        if observer.is_dead() {
            // No event leaves a dead process, but its tasks still assert "publish before reply".
            let empty = AppliedBatch {
                outcomes: Vec::new(),
                events: Vec::new(),
                other_effects: Vec::new(),
                ..*batch
            };
            return inner.publish(&empty);
        }
        if observer.is_disregarded() {
            return inner.publish(batch);
        }
        let forbidden_before = observer.seen.lock().forbidden;
        observer.check_state();
        let forbidden = observer.seen.lock().forbidden.intersect(forbidden_before);
        // The source has decided about a copied revision, and cannot tell whose write it gets.
        if !(observer.copies_source() || observer.world.is_source) {
            observer.world.check(observer.process, forbidden.check(&batch.events));
        }
        observer.compare(batch);
        let followed = observer.world.leases.lock().follow(&batch.events);
        observer.world.check(observer.process, followed);
        observer.check_leases();
        if let Some(visible) = observer.reader.get().map(Reader::revision)
            && visible < batch.revision
        {
            observer.found(format_args!(
                "revision {} is published, but only {visible} is visible",
                batch.revision
            ));
        }
        observer.forward(&**inner, batch);
    }

    fn advanced(&self, position: Position, step: StateStep<'_>) {
        if let StateStep::Batch(batch, applied) = step
            && !self.observer.is_disregarded()
        {
            let accepted =
                batch.commands.iter().zip(&applied.outcomes).filter(|it| it.1.result.is_ok());
            let requests = Vec::from_iter(accepted.filter_map(|it| match it.0.request {
                Some(Request::Alarm(request)) => Some(request),
                _ => None,
            }));
            self.observer.world.ledger.lock().record_alarm_requests(position.index, &requests);
        }
    }

    fn installed(&self, revision: Revision) {
        let ObservingPublisher { observer, inner } = self;
        if observer.is_dead() {
            return;
        }
        observer.world.note(format_args!("{} installed revision {revision}", observer.process));
        let mut seen = observer.seen.lock();
        if seen.revision.is_some_and(|before| before > revision.0) {
            observer.found(format_args!("installed {revision} after {:?}", seen.revision));
        }
        (seen.revision, seen.jumped) = (Some(revision.0), true);
        // A damaged disk spoils the new state too, which the member can only learn anew.
        seen.rejected_by.clear();
        drop(seen);
        observer.has_installed.store(true, Ordering::Relaxed);
        inner.installed(revision);
        observer.published.store(revision.0, Ordering::Relaxed);
        observer.check_state();
    }
}
