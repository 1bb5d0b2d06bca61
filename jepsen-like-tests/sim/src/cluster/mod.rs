//! The simulated members: their persistent state, and the starting, stopping and crashing of their
//! processes.
//!
//! Invariants: a dead process is immediately cut off from links, disks, observers and clients,
//! although its tasks may still be finishing. A member has at most one process at a time.
//!
//! Must not know: why a process dies.

mod self_repair;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft::{Consensus, RuntimeChoice, StartError, static_member_id};
use server::config::{self, ServerConfig};
use server::{ClientService, Member, MemberParts, Tuning};
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use services::etcdserverpb::watch_client::WatchClient;
use store::engine::Space;
use store::{MemberId, Reader};

use crate::canary::Canary;
use crate::clock::{self, ClockFaults};
use crate::disk;
use crate::durability::Disks;
use crate::network::Network;
use crate::observer::{Observer, ProcessName};
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::state::{ObservedEngines, RowLoss, SpontaneousFlushes};
use crate::world::SimWorld;

/// The user that administers the cluster when authentication is enabled.
pub(crate) const ROOT: &str = "root";
/// The user of all other clients when authentication is enabled.
pub(crate) const WORKER: &str = "worker";

/// A running process of a member.
pub(crate) struct SimProcess {
    pub(crate) member: Arc<Member>,
    /// The client API as seen by an unauthenticated client, a worker and root, respectively.
    stranger: ClientService,
    worker: ClientService,
    root: ClientService,
    pub(crate) observer: Arc<Observer>,
}

impl SimProcess {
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

    pub(crate) fn kv(&self) -> KvClient<ClientService> {
        KvClient::new(self.worker.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(crate) fn kv_of_stranger(&self) -> KvClient<ClientService> {
        KvClient::new(self.stranger.clone())
    }

    pub(crate) fn auth(&self) -> AuthClient<ClientService> {
        AuthClient::new(self.root.clone())
    }

    pub(crate) fn leases(&self) -> LeaseClient<ClientService> {
        LeaseClient::new(self.worker.clone())
    }

    pub(crate) fn members(&self) -> ClusterClient<ClientService> {
        ClusterClient::new(self.root.clone())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<ClientService> {
        MaintenanceClient::new(self.root.clone())
    }

    pub(crate) fn watches(&self) -> WatchClient<ClientService> {
        WatchClient::new(self.worker.clone()).max_decoding_message_size(usize::MAX)
    }
}

/// The lifecycle state of a slot, which holds the address and disk for one cluster member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotUse {
    /// No member has been added for the slot yet.
    Spare,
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
    config: Mutex<ServerConfig>,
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
    pub(crate) source: Option<Arc<source::SimSource>>,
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

/// Returns the initial cluster token, which gives a cluster and its source different IDs.
fn token(plan: &SimPlan) -> &'static str {
    if plan.moves { "follower" } else { "simulation" }
}

impl SimCluster {
    /// Creates a cluster of members that have not started yet, with spare slots for later members.
    pub(crate) fn new(world: &Arc<SimWorld>, plan: &SimPlan) -> Self {
        let size = plan.members + plan.joiners;
        let founders: Vec<usize> = (0..plan.members).collect();
        let slot = |member: usize| {
            let is_founder = member < plan.members;
            MemberSlot {
                id: Mutex::new(static_member_id(&[peer_url(member)], token(plan))),
                config: Mutex::new(config(member, &founders, "new", plan)),
                used: Mutex::new(if is_founder { SlotUse::Member } else { SlotUse::Spare }),
                process: Mutex::default(),
                starts: AtomicU64::new(0),
                starting: tokio::sync::Mutex::default(),
            }
        };
        let network = Network::new(world, (0..size).map(peer_url).collect());
        network.set_distances(plan.distance_max_ms, &mut world.dice("distances"));
        Self {
            world: Arc::clone(world),
            network,
            disks: Arc::new(Disks::new(size)),
            source: plan.moves.then(|| source::SimSource::new(world, plan)),
            slots: (0..size).map(slot).collect(),
            plan: plan.clone(),
            seeds: Mutex::new(world.dice("seeds of members")),
        }
    }

    /// Returns the number of member slots, including spare slots.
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

    /// Returns the slot index of the member with the given peer URL.
    pub(crate) fn with_url(&self, url: &str) -> Option<usize> {
        (0..self.size()).find(|member| peer_url(*member) == url)
    }

    /// Returns the index and peer URL of a slot for which no member has been added yet.
    pub(crate) fn spare(&self) -> Option<(usize, String)> {
        let is_spare = |member: &usize| *self.slots[*member].used.lock() == SlotUse::Spare;
        (0..self.size()).find(is_spare).map(|member| (member, peer_url(member)))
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

    /// Returns whether a member may have been added for this slot but will never be started.
    pub(crate) fn is_abandoned(&self, member: usize) -> bool {
        let slot = &self.slots[member];
        *slot.used.lock() == SlotUse::Closed && slot.starts.load(Ordering::Relaxed) == 0
    }

    /// Starts a newly added member, which joins the existing cluster that consists of `members`.
    pub(crate) async fn join(
        self: &Arc<Self>,
        member: usize,
        members: &[usize],
    ) -> Result<(), StartError> {
        let slot = &self.slots[member];
        *slot.config.lock() = config(member, members, "existing", &self.plan);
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

    /// Returns the member's running process, or `None` if the member is down.
    pub(crate) fn process(&self, member: usize) -> Option<Arc<SimProcess>> {
        self.slots[member].process.lock().clone()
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

    /// Starts members concurrently from their disks. A failure to start is a finding. Removed
    /// members are skipped.
    pub(crate) async fn start(self: &Arc<Self>, members: &[usize]) {
        if self.plan.repairs {
            let starts = members.iter().map(|member| self_repair::start(Arc::clone(self), *member));
            return starts.for_each(|start| drop(tokio::spawn(start)));
        }
        let known = self.members();
        let members: Vec<usize> =
            members.iter().copied().filter(|member| known.contains(member)).collect();
        let starts = members.iter().map(|member| self.start_one(*member));
        for (outcome, member) in futures::future::join_all(starts).await.into_iter().zip(&members) {
            if let Err(error) = outcome {
                self.world.report(format_args!("m{member} does not start: {error}"));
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
        let config = slot.config.lock().clone();
        let member = Member::start(config, self.parts(&observer)).await?;
        observer.open(&member);
        member.consensus().set_disk_budget(raft::DiskBudget::UNLIMITED);
        if let Some(source) = &self.source {
            member.start_following(Some(source.dialer(&observer)));
        }
        self.network.attach(member.peer_handler(), &observer);
        self.world.note(format_args!("{process} runs, revision {}", member.reader().revision()));
        let (world, readying) = (Arc::clone(&self.world), Arc::clone(&member));
        tokio::spawn(async move {
            let outcome = readying.ready().await;
            world.note(format_args!("{process} is ready: {outcome:?}"));
        });
        let anonymous = server::client_service(&member);
        let (worker, root) = (anonymous.as_user(WORKER), anonymous.as_user(ROOT));
        let is_open = self.world.is_planted(Canary::SkippedAuthentication);
        let stranger = if is_open { worker.clone() } else { anonymous };
        let running = Arc::new(SimProcess { member, stranger, worker, root, observer });
        *slot.process.lock() = Some(Arc::clone(&running));
        if self.plan.repairs {
            *slot.id.lock() = MemberId(running.member.ids().member_id);
            tokio::spawn(self_repair::supervise(Arc::clone(self), running));
        } else {
            tokio::spawn(Arc::clone(self).leave_when_removed(running));
        }
        Ok(())
    }

    /// Stops a process once it learns of its removal, as the real binary does.
    async fn leave_when_removed(self: Arc<Self>, process: Arc<SimProcess>) {
        tokio::select! {
            biased;
            () = process.observer.died() => return,
            () = process.consensus().removed() => {}
        }
        let member = process.observer.process.member;
        *self.slots[member].used.lock() = SlotUse::Closed;
        drop(self.take(member, "was removed"));
        process.observer.die();
        process.member.kill().await;
    }

    fn parts(&self, observer: &Arc<Observer>) -> MemberParts {
        let member = observer.process.member;
        let disk = &self.disks.0[member];
        let files = disk.files.lock().clone();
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
        MemberParts {
            engines: Arc::new(ObservedEngines::new(disk.engines.clone(), observer, flushes, loss)),
            log_files: disk::log_files(files, self.world.is_planted(Canary::LostSync)),
            transport: self.network.transport(observer),
            snapshot_dir: PathBuf::new(),
            runtime: RuntimeChoice::Caller { sync_takes: disk.sync_takes.clone() },
            clock: clock::of_process(origin, clock_faults, &mut clock_dice),
            seed: self.seeds.lock().seed(),
            tuning: Tuning {
                retention: self.plan.retention,
                log_limits: self.plan.log_limits,
                watch_limits: self.plan.watch_limits.clone(),
                lease_checkpoint_interval: self.plan.lease_checkpoint_interval,
            },
            publisher_wrapper: Some(Box::new(move |inner| wrapper.wrap_publisher(inner))),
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
        let Some(process) = self.process(member) else { return };
        self.world.note(format_args!("{} stops", process.observer.process));
        process.member.stop().await;
        // A repair may have replaced the process meanwhile.
        if !process.observer.is_dead() {
            drop(self.take(member, "stopped"));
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

    /// Waits until a member's Raft instance stops by itself. Returns false if it is still running
    /// after `within`.
    pub(crate) async fn stopped_by_itself(&self, member: usize, within: Duration) -> bool {
        let Some(process) = self.process(member) else { return true };
        tokio::time::timeout(within, process.consensus().stopped()).await.is_ok()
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

fn peer_url(member: usize) -> String {
    format!("http://m{member}:2380")
}

/// Builds a member's configuration from flags, with itself and `others` as the initial cluster.
fn config(member: usize, others: &[usize], state: &str, plan: &SimPlan) -> ServerConfig {
    let everybody: BTreeSet<usize> = others.iter().copied().chain([member]).collect();
    let everybody: Vec<_> = everybody.iter().map(|n| format!("m{n}={}", peer_url(*n))).collect();
    let line = format!(
        "--name m{member} --initial-advertise-peer-urls {} --initial-cluster {} \
         --initial-cluster-state {state} --strict-reconfig-check={} \
         --initial-cluster-token {token} --snapshot-count {} \
         --watch-progress-notify-interval {}ms --auto-repair={} {follow}",
        peer_url(member),
        everybody.join(","),
        plan.strict_changes,
        plan.retention.keep_entries,
        plan.progress_interval.as_millis(),
        plan.repairs,
        token = token(plan),
        follow = if plan.moves { source::FLAGS } else { "" },
    );
    let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    config::read(&args, &BTreeMap::new()).expect("these flags are valid").config
}
