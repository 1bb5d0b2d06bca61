//! Lets followers fall behind the leader's log while they keep serving clients. After the other
//! faults, a member seldom has pending calls when it installs a snapshot.
//!
//! Must not know: what a member does with these calls.

use std::sync::Arc;
use std::time::Duration;

use raft::Lane;
use tokio::time::{Instant, timeout_at};

use crate::clients::SimLoad;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::stalls::pass_before;

/// Breaks the replication to one follower after the other, for `span`.
pub(crate) async fn starve_followers(cluster: &SimCluster, load: &Arc<SimLoad>, span: Duration) {
    let end = Instant::now() + span;
    let mut dice = cluster.world.dice("stragglers");
    while cluster.world.has(Feature::Stragglers) && pass_before(end, dice.millis(200, 3_000)).await
    {
        let member = dice.below(cluster.size());
        let follower = cluster.process(member).filter(|it| !it.member.leadership().is_leader);
        let Some(follower) = follower else { continue };
        let until = end.min(Instant::now() + dice.millis(500, 4_000));
        while Instant::now() < until {
            let hold = |from| cluster.network.hold(from, member, Lane::Log);
            let gates = Vec::from_iter((0..cluster.size()).map(hold));
            tokio::spawn(timeout_at(end, Arc::clone(load).write_once(Arc::clone(&follower))));
            pass_before(until, dice.millis(100, 500)).await;
            // A leader does not purge the entries that are on their way.
            cluster.network.reset_streams(member);
            gates.iter().for_each(|gate| gate.open());
        }
    }
}
