//! Final tests that a cluster must pass after all faults have been healed.
//!
//! Invariants checked: a leader that can reach a quorum stays leader despite distant members, a
//! follower that rejoins after being cut off, or slow disks on other members. With slow disks, the
//! leader can also confirm its leadership at any time. A member whose state differs is named in a
//! CORRUPT alarm, no write succeeds while the alarm is active, and the alarm is raised again as
//! long as the corruption remains.
//!
//! Must not know: the earlier events of the run.

use std::time::Duration;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use store::Revision;
use tokio::time::Instant;

use crate::cluster::SimCluster;
use crate::network::ALTERED;
use crate::plan::Trial;
use crate::rare::RareState;
use crate::verdict::{LIVENESS_TIMEOUT, eventually, members_converged, write_through};
use crate::{clock, requests};

/// The time for which the healed cluster is observed.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(8);

/// Runs the trial on a healed cluster and checks that the leader does not change.
pub(crate) async fn check_leader_is_stable(cluster: &SimCluster, trial: Trial) {
    let terms = || cluster.world.ledger.lock().terms();
    let before = terms();
    let followers = followers(cluster);
    match (trial, &followers[..]) {
        // The other members still form a quorum without this follower.
        (Trial::FollowerReturns, [one, _, ..]) => cut_off(cluster, *one).await,
        (Trial::SlowFollowers, [_, ..]) => write_with_slow_followers(cluster, &followers).await,
        _ => clock::pass(OBSERVATION_PERIOD).await,
    }
    let elections = terms() - before;
    if elections > 0 {
        cluster
            .world
            .report(format_args!("{elections} leader changes in a healthy cluster: {trial:?}"));
    }
}

/// Returns all running members except the leader.
fn followers(cluster: &SimCluster) -> Vec<usize> {
    let leader = cluster.leader();
    cluster.running().into_iter().filter(|member| Some(*member) != leader).collect()
}

async fn cut_off(cluster: &SimCluster, member: usize) {
    cluster.network.isolate_for(member, OBSERVATION_PERIOD / 2).await;
    clock::pass(OBSERVATION_PERIOD / 2).await;
}

async fn write_with_slow_followers(cluster: &SimCluster, followers: &[usize]) {
    let mut dice = cluster.world.dice("slow followers");
    for follower in followers {
        cluster.slow_disk(*follower, dice.millis(300, 1_200));
    }
    let (leader, end) = (cluster.leader(), Instant::now() + OBSERVATION_PERIOD);
    while Instant::now() < end {
        clock::pass(dice.millis(10, 500)).await;
        let Some(process) = leader.and_then(|leader| cluster.process(leader)) else { return };
        if cluster.leader() != leader {
            let now = process.member.leadership();
            let world = &cluster.world;
            return world.report(format_args!("slow followers caused a leader change: {now:?}"));
        }
        let put = Request::Put(requests::put("slowly", "written", 0));
        // The write may time out; only the stability of the leader is checked here.
        drop(requests::send(&process, put).await);
    }
    followers.iter().for_each(|follower| cluster.recover_disk(*follower));
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    eventually(cluster, deadline, "members differ after slow syncs", || members_converged(cluster))
        .await;
}

/// Alters puts on their way to a follower, and returns whether it has applied one. The follower may
/// reject the altered message, or get a snapshot instead.
pub(crate) async fn corrupt_state(cluster: &SimCluster, follower: usize, leader: usize) -> bool {
    let Some(process) = cluster.process(follower) else { return false };
    process.observer.expect_corruption();
    let key = format!("settled{leader}");
    for _ in 0..3 {
        cluster.network.corrupt(follower);
        let deadline = Instant::now() + LIVENESS_TIMEOUT;
        write_through(cluster, leader, deadline).await;
        let newest = cluster.world.ledger.lock().newest();
        let has_applied = || process.reader().revision().0 >= newest || process.observer.is_dead();
        eventually(cluster, deadline, "the follower did not apply a put", has_applied).await;
        let value = process.reader().value_at(key.as_bytes(), Revision(0));
        if value.is_ok_and(|kv| kv.is_some_and(|kv| kv.ends_with(ALTERED))) {
            cluster.world.reach(RareState::StateCorrupted);
            return true;
        }
    }
    false
}

/// Corrupts the state of a follower and checks that the cluster detects the corruption. Must be the
/// last step of a run.
pub(crate) async fn check_corruption_is_detected(cluster: &SimCluster) {
    let followers = followers(cluster);
    let (Some(leader), [corrupt, others @ ..]) = (cluster.leader(), &followers[..]) else { return };
    if !corrupt_state(cluster, *corrupt, leader).await {
        return;
    }
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    // Compat: etcd reports member ID 0 when a cluster has only two members and they disagree.
    let member_id = if others.is_empty() { 0 } else { cluster.id(*corrupt).0 };
    let alarm = AlarmType::Corrupt.into();
    let is_named = |member: usize| {
        let process = cluster.process(member);
        process
            .is_some_and(|process| process.reader().alarms() == [AlarmMember { member_id, alarm }])
    };
    let everywhere = || cluster.running().into_iter().all(is_named);
    if !eventually(cluster, deadline, "no alarm names the corrupt member", everywhere).await {
        return;
    }
    let Some(process) = cluster.process(leader) else { return };
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    loop {
        let put = Request::Put(requests::put("corrupt", "written", 0));
        let rejection = requests::send(&process, put).await.err();
        let is =
            |error: EtcdError| rejection.as_ref().is_some_and(|it| it.message() == error.message());
        if is(EtcdError::Corrupt) {
            break;
        }
        // One of the leader's own commands fills the smallest queue.
        if !is(EtcdError::TooManyRequests) || Instant::now() > deadline {
            let world = &cluster.world;
            return world
                .report(format_args!("a write to a corrupt cluster returned {rejection:?}"));
        }
        clock::pass(Duration::from_millis(10)).await;
    }
    let disarm = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
    let disarmed = process.maintenance().alarm(disarm).await;
    cluster.world.note(format_args!("disarmed: {}", disarmed.is_ok()));
    let failure = "the CORRUPT alarm was not raised again";
    eventually(cluster, Instant::now() + LIVENESS_TIMEOUT, failure, || is_named(leader)).await;
}
