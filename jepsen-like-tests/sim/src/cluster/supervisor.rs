//! Starts, stops and repairs members as the binary and its service manager do. A process may die
//! at any step of its repair.
//!
//! Invariants checked: a member with sound data always starts, reports no damage, and stops by
//! itself only if it was removed. At most one member is being repaired at a time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use raft::StartError;
use server::{RepairProgress, SelfRepair};
use store::StorageError;
use tokio::time::timeout;

use super::{SimCluster, SimProcess};
use crate::clock;
use crate::features::Feature;
use crate::member_book::MemberFact;
use crate::observer::{Observer, ProcessName};
use crate::random::Dice;
use crate::rare::RareState;
use crate::repair_disk::{DAMAGE, SimRepairDisk};

/// The time after which a process that has exited is started again.
const RESTART_DELAY: Duration = Duration::from_millis(300);

/// Starts a member again and again, until it runs or is not meant to run any more.
pub(super) fn start(cluster: Arc<SimCluster>, member: usize) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        while cluster.should_start(member) {
            let only_start = cluster.starting(member).await;
            if !cluster.should_start(member) || try_start(&cluster, member).await {
                return;
            }
            drop(only_start);
            clock::pass(RESTART_DELAY).await;
        }
    })
}

/// Starts a member once, and returns whether it runs.
async fn try_start(cluster: &Arc<SimCluster>, member: usize) -> bool {
    let (repair, mut dice) = new_repair(cluster, member);
    let repairs = repair.config.upkeep.auto_repair;
    if !repairs || interrupt(&mut dice, repair.before_start()).await.is_some() {
        let started = match cluster.disks.0[member].is_damaged.load(Relaxed) && dice.chance(500) {
            true => Err(StartError::Storage(StorageError::Damaged(DAMAGE.to_owned()))),
            false => cluster.start_one(member).await,
        };
        let Err(error) = started else { return true };
        cluster.world.note(format_args!("m{member} exits: {error}"));
        let is_about_data = error.is_data_loss() || matches!(error, StartError::Join(_));
        if !is_about_data || cluster.victim_id(member) != Some(cluster.id(member)) {
            cluster.world.report(format_args!("m{member} does not start: {error}"));
        } else if repairs {
            interrupt(&mut dice, repair.after_failed_start(&error)).await;
        }
    }
    check_denial(cluster, member, &repair);
    false
}

fn check_denial(cluster: &SimCluster, member: usize, repair: &SelfRepair) {
    let RepairProgress::Denied(cause) = repair.progress.borrow().clone() else { return };
    if cluster.must_repair(member) && cluster.victim_id(member).is_some() {
        cluster.world.report(format_args!("m{member} is denied its repair: {cause}"));
    }
}

/// Runs beside a process, and ends it when it is removed, finds that it was wiped, or is granted
/// its repair.
pub(super) async fn supervise(cluster: Arc<SimCluster>, process: Arc<SimProcess>) {
    let member = process.observer.process.member;
    let (repair, mut dice) = new_repair(&cluster, member);
    let repairs = repair.config.upkeep.auto_repair;
    let watch = process.observer.schedule.run(Box::pin(repair.watch(&process.member)));
    let is_removed = tokio::select! {
        biased;
        () = process.observer.died() => return,
        () = find_damage(&cluster, &process, dice.millis(100, 5000)) => return,
        () = check_one_at_a_time(&cluster, &process) => return,
        () = process.consensus().removed() => check_removal(&cluster, &process),
        () = check_stop(&cluster, &process) => false,
        () = watch, if repairs => false,
    };
    let not_starting = cluster.starting(member).await;
    let has_failed = process.consensus().failure().is_some();
    if !process.observer.is_dead() {
        cluster.crash(member, &mut dice).await;
        let is_granted = match repairs {
            true => interrupt(&mut dice, repair.after_stop(&process.member)).await,
            false => Some(false),
        };
        check_denial(&cluster, member, &repair);
        if is_removed && is_granted == Some(false) && !has_failed {
            return cluster.close(member);
        }
    }
    drop(not_starting);
    clock::pass(RESTART_DELAY).await;
    start(Arc::clone(&cluster), member).await;
}

/// Checks a member's claim that it was removed, and returns whether the claim is final.
fn check_removal(cluster: &SimCluster, process: &SimProcess) -> bool {
    let (name, id) = (process.observer.process, process.member.ids().member_id);
    cluster.world.note(format_args!("{name} exits as removed"));
    // A member without a log believes any leader, because it has nothing to lose.
    if process.consensus().last_log_id().index == 0 && process.reader().applied_index() == 0 {
        return false;
    }
    let mut book = cluster.book.lock();
    if !book.may_be_removed(id) {
        cluster.world.report(format_args!("{name} exits as removed, but no removal was requested"));
    }
    book.certain.insert(MemberFact::Removed(id));
    cluster.world.reach(RareState::RemovedMemberStopped);
    true
}

/// Resolves once a wiped member has stopped. Any other stop that was not injected is a finding.
async fn check_stop(cluster: &SimCluster, process: &SimProcess) {
    process.consensus().stopped().await;
    if process.is_impostor && process.consensus().data_loss().is_some() {
        return cluster.world.reach(RareState::WipedMemberStopped);
    }
    if process.claim() {
        let (name, failure) = (process.observer.process, process.consensus().failure());
        cluster.world.report(format_args!("{name} stopped by itself: {failure:?}"));
    }
    std::future::pending().await
}

/// Checks the disk at intervals, because a member forgets its damage when it installs a snapshot.
async fn find_damage(cluster: &SimCluster, process: &SimProcess, interval: Duration) {
    loop {
        clock::pass(interval).await;
        if cluster.disks.0[process.observer.process.member].is_damaged.load(Relaxed) {
            // During the faults, a leader has to find its damage through its snapshots.
            let is_disturbed = cluster.world.is_disturbed.load(Relaxed);
            if !(is_disturbed && process.member.leadership().is_leader) {
                process.reader().record_damage(DAMAGE.to_owned());
            }
        } else if let Some(damage) = process.reader().damage()
            && !(process.is_claimed() || process.observer.is_disregarded())
        {
            let name = process.observer.process;
            cluster.world.report(format_args!("{name} has a sound disk, but reports: {damage}"));
        }
    }
}

async fn check_one_at_a_time(cluster: &SimCluster, process: &SimProcess) {
    // An operator may remove any number of members.
    let is_unattended = || (0..cluster.size()).all(|member| cluster.must_repair(member));
    while !cluster.world.has(Feature::Joins) && is_unattended() {
        let voters = process.consensus().members().iter().filter(|it| !it.is_pending).count();
        if (1..cluster.plan.members - 1).contains(&voters) {
            return cluster.world.report(format_args!("repairs have left only {voters} voters"));
        }
        clock::pass(Duration::from_millis(100)).await;
    }
    std::future::pending().await
}

fn new_repair(cluster: &SimCluster, member: usize) -> (SelfRepair, Dice) {
    let dice = |name: &str| cluster.world.dice(&format!("{name} {}", cluster.world.moment()));
    let observer = Observer::new(&cluster.world, &cluster.disks, ProcessName { member, start: 0 });
    let disk = SimRepairDisk {
        disks: Arc::clone(&cluster.disks),
        member,
        dice: dice("repair disk").into(),
    };
    let repair = SelfRepair {
        config: cluster.config(member),
        disk: Arc::new(disk),
        transport: cluster.network.transport(&observer),
        seed: dice("mark").seed(),
        progress: tokio::sync::watch::Sender::default(),
    };
    (repair, dice("repair"))
}

/// Runs a step of a repair. Returns `None` if the process dies meanwhile.
async fn interrupt<T>(dice: &mut Dice, step: impl Future<Output = io::Result<T>>) -> Option<T> {
    timeout(dice.millis(1, 8000), step).await.ok()?.ok()
}
