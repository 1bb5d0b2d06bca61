//! Starts and restarts members as the binary does with `--auto-repair`. A process may die at any
//! step of its repair.
//!
//! Invariant checked: at most one member is being replaced at a time.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use raft::StartError;
use server::SelfRepair;
use store::StorageError;
use tokio::time::timeout;

use super::{SimCluster, SimProcess};
use crate::clock;
use crate::observer::{Observer, ProcessName};
use crate::random::Dice;
use crate::repair_disk::{DAMAGE, SimRepairDisk};

/// Starts a member, as often as its repair takes.
pub(super) fn start(cluster: Arc<SimCluster>, member: usize) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let _only_start = cluster.starting(member).await;
        while cluster.process(member).is_none() {
            let (repair, mut dice) = new_repair(&cluster, member);
            if interrupt(&mut dice, repair.before_start()).await.is_none() {
                continue;
            }
            let started = match cluster.disks.0[member].is_damaged.load(Relaxed) && dice.chance(500)
            {
                true => Err(StartError::Storage(StorageError::Damaged(DAMAGE.to_owned()))),
                false => cluster.start_one(member).await,
            };
            if let Err(error) = started {
                let outcome = interrupt(&mut dice, repair.after_failed_start(&error)).await;
                cluster
                    .world
                    .note(format_args!("m{member} failed with {error}; repair: {outcome:?}"));
                if outcome == Some(false) {
                    return cluster.world.report(format_args!("m{member} is denied its repair"));
                }
            }
        }
    })
}

/// Runs beside a process, and restarts it when it is removed, finds that it was wiped, or is
/// granted its repair.
pub(super) async fn supervise(cluster: Arc<SimCluster>, process: Arc<SimProcess>) {
    let member = process.observer.process.member;
    let (repair, mut dice) = new_repair(&cluster, member);
    let interval = dice.millis(100, 5000);
    let find_damage = async {
        // The check repeats, because the member forgets the damage when it installs a snapshot.
        loop {
            clock::pass(interval).await;
            if cluster.disks.0[member].is_damaged.load(Relaxed) {
                process.reader().record_damage(DAMAGE.to_owned());
            }
        }
    };
    tokio::select! {
        biased;
        () = process.observer.died() => return,
        () = find_damage => return,
        () = check_one_at_a_time(&cluster, &process) => return,
        () = process.consensus().removed() => {}
        () = stopped_empty(&process) => {}
        () = repair.watch(&process.member) => {}
    }
    let not_starting = cluster.starting(member).await;
    cluster.crash(member, &mut dice).await;
    interrupt(&mut dice, repair.after_stop(&process.member)).await;
    drop(not_starting);
    start(Arc::clone(&cluster), member).await;
}

/// Resolves once a wiped member has stopped. Any other stop is a finding.
async fn stopped_empty(process: &SimProcess) {
    process.consensus().stopped().await;
    if !process.has_stopped_empty() {
        std::future::pending::<()>().await;
    }
}

impl SimProcess {
    /// Returns whether the process started without its data, and stopped when a peer reached it.
    pub(crate) fn has_stopped_empty(&self) -> bool {
        let reason = self.consensus().data_loss();
        self.reader().applied_index() == 0
            && reason.is_some_and(|it| it.contains("with another data directory"))
    }
}

async fn check_one_at_a_time(cluster: &SimCluster, process: &SimProcess) {
    loop {
        let voters = process.consensus().members().iter().filter(|it| !it.is_pending).count();
        if (1..cluster.size() - 1).contains(&voters) {
            return cluster.world.report(format_args!("repairs have left only {voters} voters"));
        }
        clock::pass(Duration::from_millis(100)).await;
    }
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
        config: Arc::new(cluster.slots[member].config.lock().clone()),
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
