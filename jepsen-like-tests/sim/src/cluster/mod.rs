//! The simulated members: their persistent state, and the starting, stopping and crashing of their
//! processes.
//!
//! Invariants: a dead process is immediately cut off from links, disks, observers and clients,
//! although its tasks may still be finishing. A member has at most one process at a time.
//!
//! Must not know: why a process dies.

mod flags;
mod roster;
mod source;
mod supervisor;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft::{Consensus, RuntimeChoice, StartError, static_member_id};
use server::config::ServerConfig;
use server::{Member, MemberParts};
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use services::etcdserverpb::watch_client::WatchClient;
use store::engine::Space;
use store::{MemberId, Reader};

pub(crate) use self::source::SimSource;
use crate::archive_feeds::ArchiveFeeds;
use crate::canary::Canary;
use crate::clock::{self, ClockFaults};
use crate::disk::SimLogFiles;
use crate::durability::Disks;
use crate::features::Feature;
use crate::limits;
use crate::member_book::{MemberBook, MemberFact};
use crate::network::{Network, peer_url};
use crate::observer::{Observer, ProcessName};
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::schedule::SimService;
use crate::state::{EngineFaults, ObservedEngines, RowLoss, SpontaneousFlushes};
use crate::volume::SimVolume;
use crate::world::SimWorld;

/// The user that administers the cluster when authentication is enabled.
pub(crate) const ROOT: &str = "root";
/// The user of all other clients when authentication is enabled.
pub(crate) const WORKER: &str = "worker";

/// A running process of a member.
pub(crate) struct SimProcess {
    pub(crate) member: Arc<Member>,
    /// The client API as seen by an unauthenticated client, a worker and root, respectively.
    stranger: SimService,
    worker: SimService,
    root: SimService,
    pub(crate) observer: Arc<Observer>,
    pub(crate) volume: SimVolume,
    /// Whether the process runs under the ID of a member whose data it has lost.
    is_impostor: bool,
    is_claimed: AtomicBool,
}

impl SimProcess {
    /// Announces that a fault is going to stop the process. Returns false if another fault already
    /// has.
    pub(crate) fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::Relaxed)
    }

    /// Returns whether a fault is stopping the process.
    pub(crate) fn is_claimed(&self) -> bool {
        self.is_claimed.load(Ordering::Relaxed)
    }

    /// Awaits a response. Returns `None` if the process dies or the timeout passes first.
    pub(crate) async fn await_response<T>(
        &self,
        timeout: Duration,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            () = self.observer.died() => None,
            response = response => Some(response),
            () = clock::pass(timeout) => None,
        }
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        self.member.consensus()
    }

    pub(crate) fn reader(&self) -> &Reader {
        self.member.reader()
    }

    /// Returns the client API as seen by a user.
    pub(crate) fn service(&self, user: &str) -> SimService {
        self.root.as_user(user)
    }

    pub(crate) fn kv(&self) -> KvClient<SimService> {
        KvClient::new(self.worker.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn kv_of_stranger(&self) -> KvClient<SimService> {
        KvClient::new(self.stranger.clone())
    }

    pub(crate) fn kv_of_root(&self) -> KvClient<SimService> {
        KvClient::new(self.root.clone())
    }

    pub(crate) fn auth(&self) -> AuthClient<SimService> {
        AuthClient::new(self.root.clone())
    }

    pub(crate) fn leases(&self) -> LeaseClient<SimService> {
        LeaseClient::new(self.worker.clone())
    }

    pub(crate) fn members(&self) -> ClusterClient<SimService> {
        ClusterClient::new(self.root.clone())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<SimService> {
        MaintenanceClient::new(self.root.clone())
    }

    pub(crate) fn watches(&self) -> WatchClient<SimService> {
        WatchClient::new(self.worker.clone()).max_decoding_message_size(usize::MAX)
    }
}

/// The lifecycle state of a slot, which holds the address and disk for one cluster member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotUse {
    /// No member has been added for the slot yet.
    Free,
    /// A member was added for the slot, but has not started.
    Added,
    /// The slot's member has started, and is not known to be removed.
    Member,
    /// The slot is never used again, because its member was removed or the request to add its
    /// member got no response.
    Closed,
}

struct MemberSlot {
    id: Mutex<MemberId>,
    config: Mutex<Arc<ServerConfig>>,
    is_off: AtomicBool,
    used: Mutex<SlotUse>,
    process: Mutex<Option<Arc<SimProcess>>>,
    starts: AtomicU64,
    starting: tokio::sync::Mutex<()>,
}

/// A simulated cluster with its members, network and disks.
pub(crate) struct SimCluster {
    pub(crate) world: Arc<SimWorld>,
    pub(crate) network: Network,
    pub(crate) disks: Arc<Disks>,
    /// The cluster that this one follows.
    pub(crate) source: Option<Arc<SimSource>>,
    pub(crate) book: Mutex<MemberBook>,
    pub(crate) roster: Mutex<roster::Roster>,
    pub(crate) archive_feeds: ArchiveFeeds,
    slots: Vec<MemberSlot>,
    plan: SimPlan,
    seeds: Mutex<Dice>,
}

impl Drop for SimCluster {
    /// Detaches all members, to break the reference cycle between them and the network.
    fn drop(&mut self) {
        (0..self.size()).for_each(|member| self.network.detach(member));
    }
}

impl SimCluster {
    /// Creates a cluster of members that have not started yet, with free slots for later members.
    pub(crate) fn new(world: &Arc<SimWorld>, plan: &SimPlan) -> Self {
        let size = plan.members + plan.joiners + usize::from(plan.has_spare);
        let founders = Vec::from_iter((0..plan.members).map(|member| peer_url(member, 0)));
        let static_id = |member| static_member_id(&[peer_url(member, 0)], flags::token(plan));
        let mut book = MemberBook::default();
        for (member, url) in founders.iter().enumerate() {
            let id = static_id(member).0;
            book.certain.extend([MemberFact::Added(id), MemberFact::Promoted(id)]);
            book.certain.insert(MemberFact::UrlGiven(url.clone()));
        }
        let slot = |member: usize| {
            let is_founder = member < plan.members;
            MemberSlot {
                id: Mutex::new(static_id(member)),
                config: Mutex::new(flags::config(world, plan, member, &founders).into()),
                is_off: AtomicBool::new(false),
                used: Mutex::new(if is_founder { SlotUse::Member } else { SlotUse::Free }),
                process: Mutex::default(),
                starts: AtomicU64::new(0),
                starting: tokio::sync::Mutex::default(),
            }
        };
        let network = Network::new(world, size);
        network.set_distances(plan.distance_max_ms, &mut world.dice("distances"));
        Self {
            world: Arc::clone(world),
            network,
            disks: Arc::new(Disks::new(size)),
            source: plan.moves.then(|| SimSource::new(world, plan)),
            book: Mutex::new(book),
            roster: Mutex::default(),
            archive_feeds: ArchiveFeeds::new(),
            slots: (0..size).map(slot).collect(),
            plan: plan.clone(),
            seeds: Mutex::new(world.dice("seeds of members")),
        }
    }

    /// Returns the number of member slots, including free slots.
    pub(crate) fn size(&self) -> usize {
        self.slots.len()
    }

    /// Returns the ID of the member in the given slot.
    pub(crate) fn id(&self, member: usize) -> MemberId {
        *self.slots[member].id.lock()
    }

    /// Returns the slot index of the member with the given ID.
    pub(crate) fn with_id(&self, id: MemberId) -> Option<usize> {
        (0..self.size()).find(|member| self.id(*member) == id)
    }

    /// Returns a member's configuration.
    pub(crate) fn config(&self, member: usize) -> Arc<ServerConfig> {
        Arc::clone(&self.slots[member].config.lock())
    }

    /// Returns whether a member has joined a cluster with a source, but without `--follow`.
    pub(crate) fn lacks_follow_flags(&self) -> bool {
        self.source.is_some() && (0..self.size()).any(|it| self.config(it).follow.source.is_none())
    }

    /// Returns the longest election timeout of any member.
    pub(crate) fn election_timeout_max(&self) -> Duration {
        (0..self.size()).map(|it| self.config(it).election_timeout).max().unwrap_or_default()
    }

    /// Returns a slot for which no member has been added yet.
    pub(crate) fn free_slot(&self) -> Option<usize> {
        self.used_as(&[SlotUse::Free]).into_iter().find(|it| self.plan.spare() != Some(*it))
    }

    /// Records that a member was added for a slot. `None` means that the outcome is unknown.
    pub(crate) fn added(&self, member: usize, id: Option<MemberId>) {
        let slot = &self.slots[member];
        *slot.used.lock() = if id.is_some() { SlotUse::Added } else { SlotUse::Closed };
        if let Some(id) = id {
            *slot.id.lock() = id;
        }
    }

    /// Returns whether a member may have been added for this slot but has never started.
    pub(crate) fn is_unstarted(&self, member: usize) -> bool {
        let slot = &self.slots[member];
        let may_be_added = matches!(*slot.used.lock(), SlotUse::Added | SlotUse::Closed);
        may_be_added && slot.starts.load(Ordering::Relaxed) == 0
    }

    /// Records that a slot's member is never started again.
    pub(crate) fn close(&self, member: usize) {
        self.world.note(format_args!("m{member} is closed"));
        *self.slots[member].used.lock() = SlotUse::Closed;
    }

    /// Cuts a member's power, and keeps it from starting until [`SimCluster::switch_on`].
    pub(crate) async fn switch_off(&self, member: usize, dice: &mut Dice) {
        self.slots[member].is_off.store(true, Ordering::Relaxed);
        let _not_starting = self.starting(member).await;
        self.crash(member, dice).await;
    }

    /// Starts a member that was switched off.
    pub(crate) async fn switch_on(self: &Arc<Self>, member: usize) {
        self.slots[member].is_off.store(false, Ordering::Relaxed);
        self.start(&[member]).await;
    }

    fn should_start(&self, member: usize) -> bool {
        let slot = &self.slots[member];
        *slot.used.lock() == SlotUse::Member
            && !slot.is_off.load(Ordering::Relaxed)
            && slot.process.lock().is_none()
    }

    /// Starts a newly added member, which joins the cluster whose members are at `urls`.
    pub(crate) async fn join(
        self: &Arc<Self>,
        member: usize,
        urls: &[String],
    ) -> Result<(), StartError> {
        let slot = &self.slots[member];
        let mut config = flags::config(&self.world, &self.plan, member, urls);
        // An operator may leave out --follow, once the cluster has recorded its source.
        let mut processes = self.running().into_iter().filter_map(|it| self.process(it));
        let report = processes.find_map(|it| it.reader().follow_state().report);
        config
            .follow
            .source
            .take_if(|_| member % 2 == 1 && report.is_some_and(|it| it.source.is_some()));
        *slot.config.lock() = config.into();
        self.start_one(member).await?;
        *slot.used.lock() = SlotUse::Member;
        Ok(())
    }

    /// Returns the slot indexes of the members that have started and are not known to be removed.
    pub(crate) fn members(&self) -> Vec<usize> {
        self.used_as(&[SlotUse::Member])
    }

    /// Returns the started members that are not known to be removed, plus the added members that
    /// have not started.
    pub(crate) fn members_and_added(&self) -> Vec<usize> {
        self.used_as(&[SlotUse::Member, SlotUse::Added])
    }

    fn used_as(&self, uses: &[SlotUse]) -> Vec<usize> {
        let is_used = |member: &usize| uses.contains(&*self.slots[*member].used.lock());
        (0..self.size()).filter(is_used).collect()
    }

    /// Returns the member's running process, or `None` if the member is down. A wiped sole
    /// founder counts as down, because it serves a cluster of its own until the others reach it.
    pub(crate) fn process(&self, member: usize) -> Option<Arc<SimProcess>> {
        let process = self.slots[member].process.lock().clone();
        process.filter(|process| !(process.is_impostor && self.is_sole_founder(member)))
    }

    fn is_sole_founder(&self, member: usize) -> bool {
        self.plan.members == 1 && member == 0
    }

    /// Returns whether a wiped member runs under its old ID.
    pub(crate) fn has_impostor(&self, member: usize) -> bool {
        self.slots[member].process.lock().as_ref().is_some_and(|process| process.is_impostor)
    }

    /// Returns the slot indexes of the members that have a running process.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.size()).filter(|member| self.process(*member).is_some()).collect()
    }

    /// Returns the members without a running process.
    pub(crate) fn down(&self) -> Vec<usize> {
        self.members().into_iter().filter(|member| self.process(*member).is_none()).collect()
    }

    /// Returns a running member that considers itself the confirmed leader.
    pub(crate) fn leader(&self) -> Option<usize> {
        self.running().into_iter().find(|member| {
            let process = self.process(*member);
            process.is_some_and(|process| process.member.leadership().is_leader)
        })
    }

    /// Starts members concurrently from their disks, unless they run or were removed. Does not wait
    /// for members with damaged or lost data, which may never start.
    pub(crate) async fn start(self: &Arc<Self>, members: &[usize]) {
        let mut starts = Vec::new();
        for &member in members {
            starts.push((member, tokio::spawn(supervisor::start(Arc::clone(self), member))));
        }
        for (member, start) in starts {
            while !start.is_finished() && self.victim_id(member).is_none() {
                clock::pass(Duration::from_millis(5)).await;
            }
        }
    }

    /// Keeps other tasks from starting a member that is being repaired.
    pub(crate) async fn starting(&self, member: usize) -> tokio::sync::MutexGuard<'_, ()> {
        self.slots[member].starting.lock().await
    }

    async fn start_one(self: &Arc<Self>, member: usize) -> Result<(), StartError> {
        let slot = &self.slots[member];
        let start = slot.starts.fetch_add(1, Ordering::Relaxed) + 1;
        let process = ProcessName { member, start };
        self.world.note(format_args!("{process} starts"));
        let observer = Observer::new(&self.world, &self.disks, process);
        let config = ServerConfig::clone(&self.config(member));
        let schedule = Arc::clone(&observer.schedule);
        let member = schedule.run(Box::pin(Member::start(config, self.parts(&observer)))).await?;
        let id = MemberId(member.ids().member_id);
        let is_wiped = self.roster.lock().wiped.contains(&process.member);
        let is_impostor = is_wiped && self.victim_id(process.member) == Some(id);
        match is_impostor && self.is_sole_founder(process.member) {
            true => observer.expect_corruption(),
            false => observer.open(&member),
        }
        member.consensus().set_disk_budget(raft::DiskBudget::UNLIMITED);
        let volume = SimVolume::default();
        if self.world.has(Feature::FullDisks) {
            let volume = volume.clone();
            schedule.enter(|| member.monitor_volume("data", move || Ok(volume.measure())));
        }
        if let Some(source) = &self.source {
            schedule.enter(|| member.start_following(source.dialer(&observer)));
        }
        self.network.attach(schedule.serve_peers(member.peer_handler()), &observer, is_impostor);
        self.world.note(format_args!("{process} runs, revision {}", member.reader().revision()));
        let (world, readying) = (Arc::clone(&self.world), Arc::clone(&member));
        tokio::spawn(schedule.run(Box::pin(async move {
            let outcome = readying.ready().await;
            world.note(format_args!("{process} is ready: {outcome:?}"));
        })));
        let anonymous = schedule.serve_clients(server::client_service(&member));
        let (worker, root) = (anonymous.as_user(WORKER), anonymous.as_user(ROOT));
        let is_open = self.world.is_planted(Canary::SkippedAuthentication);
        let stranger = if is_open { worker.clone() } else { anonymous };
        let running = Arc::new(SimProcess {
            member,
            stranger,
            worker,
            root,
            observer,
            volume,
            is_impostor,
            is_claimed: false.into(),
        });
        *slot.process.lock() = Some(Arc::clone(&running));
        *slot.id.lock() = id;
        tokio::spawn(supervisor::supervise(Arc::clone(self), running));
        Ok(())
    }

    fn parts(self: &Arc<Self>, observer: &Arc<Observer>) -> MemberParts {
        let member = observer.process.member;
        let disk = &self.disks.0[member];
        let sync_takes = *self.seeds.lock().pick(&[1, 1, 1, 5, 30, 200]);
        disk.set_usual(Duration::from_millis(sync_takes));
        let flushes = SpontaneousFlushes::new(
            self.plan.engine_flushes_per_mille,
            self.world.dice(&format!("flushes of {}", observer.process)),
        );
        let lost = match self.world.canary.filter(|_| member == 0) {
            Some(Canary::LostRow) => Some((Space::KeyValues, 20)),
            Some(Canary::LostAlarm) => Some((Space::Alarms, 1000)),
            _ => None,
        };
        let loss = lost.map(|(space, per_mille)| {
            let dice = self.world.dice(&format!("lost row {}", observer.process));
            RowLoss::new(space, per_mille, dice)
        });
        let origin = self.seeds.lock().millis(0, 1_000_000_000);
        let clock_faults = ClockFaults {
            run_fast: self.world.is_planted(Canary::FastClock),
            stand_still: self.plan.clocks_stand_still,
            leap: self.world.is_planted(Canary::LeapingClock),
        };
        let mut clock_dice = self.world.dice(&format!("clock of {}", observer.process));
        let wrapper = Arc::clone(observer);
        let record = self.archive_feeds.attach(observer);
        let cluster = Arc::downgrade(self);
        let is_damaged = move || cluster.upgrade().is_some_and(|it| it.is_sender_damaged(member));
        let faults = EngineFaults { flushes, loss, is_damaged: Box::new(is_damaged) };
        MemberParts {
            engines: Arc::new(ObservedEngines::new(disk.engines.clone(), observer, faults)),
            log_files: Arc::new(SimLogFiles {
                files: disk.take_over_log(),
                power_cuts: Arc::clone(&observer.schedule.power_cuts),
                lies: self.world.is_planted(Canary::LostSync),
            }),
            transport: self.network.transport(observer),
            snapshot_dir: PathBuf::new(),
            runtime: RuntimeChoice::Caller { sync_takes: observer.schedule.time_before_write() },
            clock: clock::of_process(origin, clock_faults, &mut clock_dice),
            seed: self.seeds.lock().seed(),
            tuning: limits::draw(&self.world, &self.plan, observer.process),
            publisher_wrapper: Some(Box::new(move |inner| record(wrapper.wrap_publisher(inner)))),
        }
    }

    /// Simulates a power loss. Each unsynced log sector is randomly kept or lost, and all unflushed
    /// engine writes are lost.
    pub(crate) async fn crash(&self, member: usize, dice: &mut Dice) {
        let Some(process) = self.take(member, "crashes") else { return };
        process.observer.die();
        let disk = &self.disks.0[member];
        let kept_per_mille = *dice.pick(&[0, 500, 900, 1000]);
        let left = disk.files.lock().fork(|| dice.chance(kept_per_mille));
        *disk.files.lock() = left;
        disk.engines.crash();
        // The dead process shuts down in the background.
        tokio::spawn(async move { process.member.kill().await });
    }

    /// Stops a member cleanly.
    pub(crate) async fn stop(&self, member: usize) {
        let Some(process) = self.process(member).filter(|it| it.claim()) else { return };
        self.world.note(format_args!("{} stops", process.observer.process));
        tokio::select! {
            biased;
            () = process.observer.died() => {}
            () = process.observer.schedule.run(Box::pin(process.member.stop())) => {}
        }
        // Another fault may have replaced the process meanwhile.
        if !process.observer.is_dead() {
            drop(self.take(member, "stopped"));
            // A late task of the stopped process must not write to the state of the next process.
            self.disks.0[member].engines.crash();
        }
        process.observer.die();
    }

    /// Makes an upcoming flush, write or log call of a member fail. The member must then stop by
    /// itself.
    pub(crate) fn break_disk(&self, member: usize, dice: &mut Dice) {
        let disk = &self.disks.0[member];
        let after = dice.between(0, 20);
        self.world.note(format_args!("disk of m{member} fails after {after}"));
        match dice.below(3) {
            0 => disk.files.lock().fail_after(after),
            1 => disk.engines.current().set_faults(faults(after + 1, 0)),
            _ => disk.engines.current().set_faults(faults(0, after / 10 + 1)),
        }
    }

    /// Sets the duration of each sync of a member's log.
    pub(crate) fn slow_disk(&self, member: usize, sync_takes: Duration) {
        self.world.note(format_args!("disk of m{member} takes {sync_takes:?} for a sync"));
        self.disks.0[member].sync_takes.set(sync_takes);
    }

    /// Restores the normal sync duration of a member's disk after a slow-disk fault.
    pub(crate) fn recover_disk(&self, member: usize) {
        self.world.note(format_args!("disk of m{member} has recovered"));
        self.disks.0[member].recover();
    }

    fn take(&self, member: usize, reason: &str) -> Option<Arc<SimProcess>> {
        let process = self.slots[member].process.lock().take()?;
        self.world.note(format_args!("{} {reason}", process.observer.process));
        self.network.detach(member);
        Some(process)
    }
}

fn faults(write: u64, flush: u64) -> store::engine::Faults {
    store::engine::Faults { write, flush }
}
