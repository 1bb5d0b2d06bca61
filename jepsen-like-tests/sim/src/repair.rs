//! Damages or wipes the data of a minority while all other faults are injected.
//!
//! Invariants checked: an affected member with `--auto-repair` is repaired exactly once, and no
//! other member is. A wiped member stops once the cluster reaches it. A member that dies during its
//! repair blocks no other repair, and no spare stays idle while a voter is missing. The usual
//! checks show that no write is lost.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use proto::admin::Repair;
use proto::admin::repair::State;
use store::limits::IDENTITY_VERSION;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::network::member_at;
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::rare::RareState;
use crate::repair_disk::DAMAGE;
use crate::trial::corrupt_state;
use crate::verdict::{LIVENESS_TIMEOUT, eventually, members_converged, write_through};

const REPAIRS_TIMEOUT: Duration = Duration::from_secs(120);
/// The time for which a dead member's repair delays the next one, in election timeouts.
const ABANDON_ELECTIONS: u32 = 60;
/// The time after which the operator gives up a member that cannot rely on a repair.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the founders know each other's data directories, if the run may destroy one. Before
/// that, a wiped member cannot be detected.
pub(crate) async fn wait_until_prepared(cluster: &SimCluster) {
    let founders = cluster.members();
    let is_prepared = |member: &usize| {
        cluster.process(*member).is_some_and(|it| {
            it.reader().state_machine_version() >= IDENTITY_VERSION
                && it.consensus().known_identities().len() == founders.len()
        })
    };
    let all = || !destroys_data(cluster) || founders.iter().all(is_prepared);
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    eventually(cluster, deadline, "the data directories were not recorded", all).await;
}

/// Returns whether the run damages or wipes the data of members.
pub(crate) fn destroys_data(cluster: &SimCluster) -> bool {
    cluster.world.has(Feature::Wipes) || cluster.world.has(Feature::DamagedDisks)
}

/// Damages or wipes voters at random times. There are too few victims to found a cluster together.
pub(crate) async fn damage(cluster: &Arc<SimCluster>, plan: &SimPlan) {
    let world = &cluster.world;
    let end = Instant::now() + plan.chaos;
    let damage_one = async |number: usize| {
        let mut dice = world.dice(&format!("victim {number}"));
        let wipes =
            world.has(Feature::Wipes) && !(world.has(Feature::DamagedDisks) && dice.chance(500));
        let waits_for_sender = !wipes && number == 0 && dice.chance(600);
        if waits_for_sender && damage_a_sender(cluster, plan.chaos * 3 / 4).await {
            return;
        }
        let delay_max_ms = *dice.pick(&[1_000, 8_000]);
        clock::pass(dice.millis(0, delay_max_ms).min(end - Instant::now())).await;
        while !cluster.can_lose_a_voter() {
            if Instant::now() >= end {
                return;
            }
            clock::pass(dice.millis(10, 500)).await;
        }
        let voters = cluster.sound_voters();
        let member = if dice.chance(250) { voters[0] } else { *dice.pick(&voters) };
        if wipes {
            cluster.add_victim(member);
            wipe(cluster, plan, member, &mut dice).await;
        } else {
            cluster.damage(member);
            if let Some(process) = cluster.process(member) {
                process.reader().record_damage(DAMAGE.to_owned());
            }
        }
        if dice.chance(400) {
            die_in_repair(cluster, member, end, &mut dice).await;
        }
    };
    if destroys_data(cluster) {
        join_all((0..(plan.members / 2).max(1)).map(damage_one)).await;
    }
}

/// Switches a victim off for good at some point of its repair, if that begins before `end`.
async fn die_in_repair(cluster: &SimCluster, member: usize, end: Instant, dice: &mut Dice) {
    let old_id = cluster.victim_id(member).map(|id| id.0);
    let is_own = |it: Repair| it.state() == State::Running && Some(it.old_id) == old_id;
    let knows_repair = |other| cluster.process(other)?.reader().repair().map(is_own);
    while !cluster.running().into_iter().any(|other| knows_repair(other) == Some(true)) {
        if Instant::now() >= end {
            return;
        }
        clock::pass(Duration::from_millis(50)).await;
    }
    let delay_max_ms = *dice.pick(&[0, 1_000, 4_000]);
    clock::pass(dice.millis(0, delay_max_ms)).await;
    cluster.roster.lock().unrepairable.insert(member);
    cluster.close(member);
    cluster.switch_off(member, dice).await;
    cluster.world.reach(RareState::MemberDiedInRepair);
}

/// Damages the first voter that sends a snapshot within `span`. Returns whether there was one.
async fn damage_a_sender(cluster: &SimCluster, span: Duration) -> bool {
    cluster.roster.lock().damages_next_sender = true;
    clock::pass(span).await;
    !std::mem::take(&mut cluster.roster.lock().damages_next_sender)
}

async fn wipe(cluster: &Arc<SimCluster>, plan: &SimPlan, member: usize, dice: &mut Dice) {
    cluster.switch_off(member, dice).await;
    cluster.world.note(format_args!("the data of m{member} is lost"));
    let disk = &cluster.disks.0[member];
    disk.wipe();
    disk.contacts.lock().take_if(|_| dice.chance(500));
    cluster.roster.lock().wiped.insert(member);
    if member >= plan.members {
        cluster.world.reach(RareState::JoinerWiped);
    } else if plan.members == 1 {
        cluster.world.reach(RareState::SoleFounderWiped);
        // Its flags name no member from which it could request a repair.
        if disk.contacts.lock().as_ref().is_none_or(|contacts| contacts.peers.is_empty()) {
            cluster.roster.lock().unrepairable.insert(member);
        }
    }
    // The leader would reject the member at once, so it is often away when the member returns.
    let away = cluster.leader().filter(|_| dice.chance(700));
    cluster.switch_on(member).await;
    if let Some(leader) = away {
        cluster.network.isolate_for(leader, dice.millis(500, 8_000)).await;
    }
}

/// Waits for the repairs that must succeed, and switches off the victims that are not repaired.
pub(crate) async fn finish(cluster: &SimCluster) {
    let began = Instant::now();
    let deadline = began + REPAIRS_TIMEOUT + cluster.election_timeout_max() * ABANDON_ELECTIONS;
    let victims = cluster.roster.lock().victims.clone();
    for (&member, &old_id) in &victims {
        let is_repaired = || cluster.id(member) != old_id;
        let repairs = cluster.config(member).upkeep.auto_repair;
        let is_given_up =
            || !repairs || (!cluster.must_repair(member) && began.elapsed() > OPERATOR_TIMEOUT);
        let failure = format!("m{member} was not repaired");
        eventually(cluster, deadline, &failure, || is_repaired() || is_given_up()).await;
        // The cluster does not call the address of a removed member.
        let is_removed =
            || cluster.committed_members().is_some_and(|all| all.iter().all(|it| it.id != old_id));
        let has_stopped = || !cluster.has_impostor(member) || is_removed();
        let failure = format!("the wiped m{member} did not stop");
        eventually(cluster, Instant::now() + LIVENESS_TIMEOUT, &failure, has_stopped).await;
        if is_repaired() {
            cluster.world.reach(RareState::MemberRepaired);
        } else {
            cluster.close(member);
            cluster.switch_off(member, &mut cluster.world.dice("last crash")).await;
        }
    }
    check_repair_counts(cluster);
    let failure = "the spare did not take the place of a missing voter";
    eventually(cluster, Instant::now() + REPAIRS_TIMEOUT, failure, || is_spare_settled(cluster))
        .await;
}

/// Returns whether all wanted voters run and vote, or no spare is left to replace one.
fn is_spare_settled(cluster: &SimCluster) -> bool {
    let is_spare = |slot: &usize| cluster.config(*slot).upkeep.is_spare;
    let Some(spare) = cluster.running().into_iter().find(is_spare) else { return true };
    let Some(members) = cluster.committed_members() else { return false };
    let voters = Vec::from_iter(members.iter().filter(|it| !it.is_learner));
    let works = |it: &&raft::ClusterMember| {
        !it.is_pending && cluster.process(member_at(&it.peer_urls[0])).is_some()
    };
    // An operator may want any number of voters, and may add voters that never start.
    if cluster.world.has(Feature::Joins) && (0..cluster.size()).any(|it| cluster.is_unstarted(it)) {
        return true;
    }
    let wanted = if cluster.world.has(Feature::Joins) { 1 } else { cluster.size() - 1 };
    let is_idle = members.iter().any(|it| it.id == cluster.id(spare) && it.is_learner);
    voters.len() >= wanted && (!is_idle || voters.iter().all(works))
}

/// Checks that only the victims have set their data aside, and each repaired victim once.
pub(crate) fn check_repair_counts(cluster: &SimCluster) {
    for (member, disk) in cluster.disks.0.iter().enumerate() {
        let count = disk.repaired_ids.lock().len();
        // A wiped member that has missed the grant of its repair joins with its empty directory.
        let is_wiped = cluster.roster.lock().wiped.contains(&member);
        let expected = match cluster.victim_id(member) {
            None => 0..=0,
            Some(old_id) if old_id == cluster.id(member) || is_wiped => 0..=1,
            Some(_) => 1..=1,
        };
        if !expected.contains(&count) {
            cluster.world.report(format_args!("m{member} was repaired {count} times"));
        }
    }
}

/// Alters an entry on its way to a follower, and checks that the cluster accepts writes again by
/// itself.
pub(crate) async fn check_divergence_is_repaired(cluster: &SimCluster) {
    let running = cluster.running();
    let Some(leader) = cluster.leader().filter(|_| running.len() >= 3) else { return };
    let is_fit =
        |it: &usize| *it != leader && cluster.must_repair(*it) && cluster.victim_id(*it).is_none();
    let Some(member) = running.iter().copied().find(is_fit) else { return };
    let old_id = cluster.id(member).0;
    cluster.add_victim(member);
    cluster.disks.0[member].has_diverged.store(true, Relaxed);
    if !corrupt_state(cluster, member, leader).await {
        return;
    }
    let is_done = |member: &usize| {
        let repair = cluster.process(*member).and_then(|process| process.reader().repair());
        repair.is_some_and(|it| it.old_id == old_id && it.state() == State::Done)
    };
    let all = || running.iter().all(is_done) && members_converged(cluster);
    let failure = "the diverged member was not repaired";
    if eventually(cluster, Instant::now() + REPAIRS_TIMEOUT, failure, all).await {
        cluster.world.reach(RareState::DivergenceRepaired);
        check_repair_counts(cluster);
        write_through(cluster, member, Instant::now() + LIVENESS_TIMEOUT).await;
    }
}
