//! Tests which outages of its peers a member logs.

use std::time::Duration;

use crate::cluster::{TestCluster, sleep_virtual};
use crate::warnings::{collect_warnings, warnings_with};

const A_WHILE: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn new_leader_does_not_continue_an_outage_from_its_earlier_term() {
    let cluster = TestCluster::settled(3).await;
    let (first, second) = (cluster.leader().await, cluster.follower().await);
    let ids = [first, second, 3 - first - second].map(|number| cluster.nodes[number].id);
    let hand_over_during_a_short_cut = async |from: usize, to| {
        cluster.network.block_calls(ids[0], ids[2]);
        sleep_virtual(Duration::from_millis(300)).await;
        cluster.consensus(from).transfer_leader(Some(to)).await.expect("handed over");
        sleep_virtual(Duration::from_millis(300)).await;
        cluster.network.restore_all_links();
        sleep_virtual(A_WHILE).await;
    };
    collect_warnings();
    hand_over_during_a_short_cut(first, ids[1]).await;
    hand_over_during_a_short_cut(second, ids[0]).await;
    assert_eq!(warnings_with("peer does not"), Vec::<String>::new());

    cluster.network.block_calls(ids[0], ids[2]);
    sleep_virtual(A_WHILE).await;
    assert_eq!(warnings_with("peer does not respond").len(), 1, "a real outage is logged");
}
