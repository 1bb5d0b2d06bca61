//! Damages or wipes the data of a minority while all other faults are injected.
//!
//! Invariant checked: each affected member is repaired exactly once, and no other member is. The
//! usual checks show that no write is lost.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use proto::admin::repair::State;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::SimCluster;
use crate::plan::SimPlan;
use crate::repair_disk::DAMAGE;
use crate::verdict::{LIVENESS_TIMEOUT, eventually, members_converged, write_through};

const REPAIRS_TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the cluster has run long enough to repair itself, and picks the members to damage.
pub(crate) async fn pick_victims(cluster: &SimCluster, plan: &SimPlan) -> Vec<usize> {
    if !plan.repairs {
        return Vec::new();
    }
    let is_prepared = |member: usize| {
        let version = cluster.process(member).map(|it| it.reader().state_machine_version());
        version >= Some(store::limits::CONTROLS_VERSION)
            && cluster.disks.0[member].contacts.lock().is_some()
    };
    let all = || (0..plan.members).all(is_prepared);
    eventually(cluster, Instant::now() + LIVENESS_TIMEOUT, "repairs are not enabled", all).await;
    let first = cluster.world.dice("victims").below(plan.members);
    (0..plan.members / 2).map(|offset| (first + offset) % plan.members).collect()
}

/// Damages or wipes each victim at a random time.
pub(crate) async fn damage(cluster: &Arc<SimCluster>, victims: &[usize]) {
    let damage_one = async |&member: &usize| {
        let (mut dice, disk) =
            (cluster.world.dice(&format!("damage of m{member}")), &cluster.disks.0[member]);
        clock::pass(dice.millis(0, 4000)).await;
        let _not_starting = cluster.starting(member).await;
        if dice.chance(500) {
            cluster.world.note(format_args!("the data of m{member} is damaged"));
            disk.is_damaged.store(true, Relaxed);
            return cluster
                .process(member)
                .iter()
                .for_each(|it| it.reader().record_damage(DAMAGE.to_owned()));
        }
        cluster.world.note(format_args!("the data of m{member} is lost"));
        cluster.crash(member, &mut dice).await;
        disk.wipe();
        disk.contacts.lock().take_if(|_| dice.chance(500));
        cluster.start(&[member]).await;
    };
    join_all(victims.iter().map(damage_one)).await;
}

/// Waits until exactly these members have been repaired, each once.
pub(crate) async fn finish(cluster: &SimCluster, victims: &[usize]) {
    let is_done = |member: usize| {
        let repair = cluster.process(member).and_then(|process| process.reader().repair());
        let count = cluster.disks.0[member].repaired_ids.lock().len();
        repair.is_some_and(|it| it.state() == State::Done)
            && count == usize::from(victims.contains(&member))
    };
    let all =
        || victims.is_empty() || ((0..cluster.size()).all(is_done) && members_converged(cluster));
    if !eventually(cluster, Instant::now() + REPAIRS_TIMEOUT, "the repairs did not finish", all)
        .await
        && let Some(leader) = cluster.leader().and_then(|leader| cluster.process(leader))
    {
        let (repair, members) = (leader.reader().repair(), leader.consensus().members());
        cluster.world.report(format_args!("the leader has {repair:x?} and {members:?}"));
    }
}

/// Alters an entry on its way to a follower, and checks that the cluster accepts writes again by
/// itself.
pub(crate) async fn check_divergence_is_repaired(cluster: &SimCluster, repaired: &[usize]) {
    let Some(leader) = cluster.leader() else { return };
    let member = (0..cluster.size()).find(|it| *it != leader && !repaired.contains(it));
    let Some((member, process)) = member.and_then(|it| Some((it, cluster.process(it)?))) else {
        return;
    };
    process.observer.expect_corruption();
    cluster.disks.0[member].has_diverged.store(true, Relaxed);
    cluster.network.corrupt(member);
    write_through(cluster, leader, Instant::now() + LIVENESS_TIMEOUT).await;
    finish(cluster, &[repaired, &[member]].concat()).await;
    write_through(cluster, member, Instant::now() + LIVENESS_TIMEOUT).await;
}
