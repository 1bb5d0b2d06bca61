//! Long-lasting partial partitions in an otherwise healthy cluster. Each run tests one partition.
//!
//! Invariant checked: every member of the connected majority serves writes again. Must not know:
//! the earlier events of the run.

use std::time::Duration;

use raft_proto::log::command::Request;
use tokio::time::Instant;

use crate::clock;
use crate::cluster::SimCluster;
use crate::requests;
use crate::verdict::{LIVENESS_TIMEOUT, eventually, members_converged};

/// The time within which the majority must serve writes again: five election timeouts, plus a
/// margin for split votes among distant members.
const SERVES_WITHIN: Duration = Duration::from_secs(10);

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
        for other in cluster.running().into_iter().filter(|other| *other != member) {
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
    let deadline = Instant::now() + SERVES_WITHIN;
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

/// Writes through `member` until a write succeeds.
async fn write(cluster: &SimCluster, member: usize) {
    loop {
        let put = Request::Put(requests::put("partitioned", "written", 0));
        if let Some(process) = cluster.process(member)
            && requests::send(&process, put).await.is_ok()
        {
            return;
        }
        clock::pass(Duration::from_millis(100)).await;
    }
}
