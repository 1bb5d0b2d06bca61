//! Tests how long the election of a successor takes.

use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{TestCluster, sleep_virtual};

/// The shorter of two waits between one and two election timeouts is 4/3 of a timeout on average.
/// It must decide in every term, and even if the member with that wait lacks an entry.
#[tokio::test(start_paused = true)]
async fn failover_takes_the_shorter_of_the_followers_random_waits() {
    const ROUNDS: u32 = 100;
    const ELECTION: Duration = Duration::from_secs(1);
    for has_lagging_follower in [false, true] {
        let (mut cluster, mut total) = (TestCluster::started(3).await, Duration::ZERO);
        for _ in 0..ROUNDS {
            sleep_virtual(4 * ELECTION).await;
            let (leader, follower) = (cluster.leader().await, cluster.follower().await);
            if has_lagging_follower {
                cluster.isolate(follower);
            }
            cluster.put(leader, "key", "value").await.expect("written");
            cluster.kill(leader).await;
            cluster.network.restore_all_links();
            let began = Instant::now();
            cluster.leader().await;
            total += began.elapsed();
            cluster.start(leader).await.expect("started");
        }
        let mean = (total / ROUNDS).div_duration_f64(ELECTION);
        assert!((1.2..1.42).contains(&mean), "{mean}, lagging: {has_lagging_follower}");
    }
}
