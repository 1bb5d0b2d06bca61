//! Lasting faults of a minority: first while the other members recover from their faults, and
//! later in an otherwise healthy cluster.
//!
//! Invariant checked: every member of the connected majority serves writes again. Must not know:
//! the earlier events of the run.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::clock;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::rare::RareState;
use crate::requests;
use crate::verdict::{LIVENESS_TIMEOUT, eventually, members_converged, timeout_after_load};

/// The number of election timeouts within which the majority must serve writes again: five, plus a
/// margin for split votes among distant members.
const SERVES_WITHIN_ELECTIONS: u32 = 10;

/// A kind of network failure between one member and the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partition {
    /// The followers cannot connect to the leader.
    LeaderPortClosed,
    /// The leader cannot connect to the followers.
    LeaderCannotConnect,
    /// No packet reaches the leader.
    LeaderReceivesNothing,
    /// No packet leaves the leader.
    LeaderSendsNothing,
    /// The other members cannot connect to one follower.
    FollowerPortClosed,
    /// One follower cannot connect to the other members.
    FollowerCannotConnect,
    /// All packets between the leader and one follower are dropped. Both can still reach the other
    /// members.
    LeaderAndFollowerApart,
}

impl Partition {
    /// All partitions. The first four are the ways in which a single member can be cut off.
    pub(crate) const ALL: [Self; 7] = [
        Self::LeaderPortClosed,
        Self::LeaderCannotConnect,
        Self::LeaderReceivesNothing,
        Self::LeaderSendsNothing,
        Self::FollowerPortClosed,
        Self::FollowerCannotConnect,
        Self::LeaderAndFollowerApart,
    ];

    /// Installs the partition and returns the isolated member, which is not required to serve
    /// writes.
    fn install(self, cluster: &SimCluster, leader: usize, follower: usize) -> usize {
        let network = &cluster.network;
        let is_about_follower = matches!(
            self,
            Self::FollowerPortClosed | Self::FollowerCannotConnect | Self::LeaderAndFollowerApart
        );
        let member = if is_about_follower { follower } else { leader };
        for other in (0..cluster.size()).filter(|other| *other != member) {
            match self {
                Self::LeaderPortClosed | Self::FollowerPortClosed => {
                    network.set_blocked(other, member, true);
                }
                Self::LeaderCannotConnect | Self::FollowerCannotConnect => {
                    network.set_blocked(member, other, true);
                }
                Self::LeaderReceivesNothing => network.set_cut(other, member, true),
                Self::LeaderSendsNothing => network.set_cut(member, other, true),
                Self::LeaderAndFollowerApart if other == leader => {
                    network.set_cut(member, other, true);
                    network.set_cut(other, member, true);
                }
                Self::LeaderAndFollowerApart => {}
            }
        }
        member
    }
}

/// Installs `partition` in a cluster of at least three voters, checks that the majority serves, and
/// ends the partition.
pub(crate) async fn check_majority_serves(cluster: &SimCluster, partition: Partition) {
    let Some(leader) = cluster.leader() else { return };
    let Some(process) = cluster.process(leader) else { return };
    let members = process.consensus().members();
    let voters = members.iter().filter(|member| !member.is_learner && !member.is_pending);
    let voters: Vec<usize> = voters.filter_map(|member| cluster.with_id(member.id)).collect();
    let follower = voters.iter().find(|member| **member != leader);
    let Some(follower) = follower.filter(|_| voters.len() >= 3) else { return };
    let excluded = partition.install(cluster, leader, *follower);
    if partition == Partition::LeaderCannotConnect {
        // With a stream from before its firewall, the leader could keep a majority of its own.
        cluster.network.reset_streams(leader);
    }
    let deadline = Instant::now() + cluster.election_timeout_max() * SERVES_WITHIN_ELECTIONS;
    for member in voters.iter().filter(|member| **member != excluded) {
        if tokio::time::timeout_at(deadline, write(cluster, *member)).await.is_err() {
            return cluster.world.report(format_args!("m{member} does not serve: {partition:?}"));
        }
    }
    cluster.network.restore_all_links();
    let deadline = Instant::now() + LIVENESS_TIMEOUT;
    let is_settled = || members_converged(cluster) && cluster.leader().is_some();
    eventually(cluster, deadline, "members did not converge after a partition", is_settled).await;
}

/// Breaks as many voters as the cluster tolerates beside its damaged and wiped members, and runs
/// `heal_others`. Checks that the majority then serves, before it restores the minority.
pub(crate) async fn check_majority_recovers(
    cluster: &Arc<SimCluster>,
    heal_others: impl Future<Output = ()>,
) {
    // Order: the last fault begins first, because a paused process could not stop for it.
    clock::pass(Duration::from_millis(1)).await;
    let mut dice = cluster.world.dice("minority");
    // A cluster that follows another cannot serve by itself.
    let mut majority = if cluster.source.is_some() { Vec::new() } else { cluster.sound_voters() };
    let victims = cluster.roster.lock().victims.len();
    let mut minority = Vec::new();
    while majority.len() > victims + minority.len() + 2 {
        let member = majority.swap_remove(dice.below(majority.len()));
        cluster.world.note(format_args!("m{member} stays broken"));
        minority.push(member);
        let may_pause = cluster.world.has(Feature::Pauses) && dice.chance(300);
        if let Some(process) = cluster.process(member).filter(|it| may_pause && !it.is_claimed()) {
            process.observer.schedule.pause(Duration::from_secs(3600));
        } else if dice.chance(250) {
            cluster.switch_off(member, &mut dice).await;
        } else {
            dice.pick(&Partition::ALL[..4]).install(cluster, member, member);
            // With a stream from before its firewall, a leader could keep a majority of its own.
            cluster.network.reset_streams(member);
        }
    }
    heal_others.await;
    let deadline = Instant::now() + timeout_after_load(cluster);
    for &member in &majority {
        if tokio::time::timeout_at(deadline, write(cluster, member)).await.is_err() {
            let world = &cluster.world;
            return world.report(format_args!("m{member} does not serve without {minority:?}"));
        }
    }
    cluster.network.restore_all_links();
    for member in minority {
        cluster.world.reach(RareState::MinorityStayedBroken);
        cluster.process(member).iter().for_each(|it| it.observer.schedule.resume());
        cluster.switch_on(member).await;
    }
}

/// Writes through `member` until a write succeeds, or the spare has replaced the member.
async fn write(cluster: &SimCluster, member: usize) {
    while cluster.members().contains(&member) {
        if let Some(process) = cluster.process(member) {
            // Rate limits do not apply to root.
            let mut client = process.kv_of_root();
            let put = client.put(requests::put("partitioned", "written", 0));
            match process.await_response(LIVENESS_TIMEOUT, put).await {
                Some(Ok(_)) => return,
                Some(Err(status)) => {
                    cluster.world.note(format_args!("m{member} fails: {}", status.message()));
                    process.observer.check_error(&status);
                }
                None => {}
            }
        }
        clock::pass(Duration::from_millis(100)).await;
    }
}
