//! A scenario with a watch on a member that lags so far behind that it receives a snapshot.

use anyhow::{Result, ensure};
use checkers::watch_record::WatchRecord;

use super::bench::{ScenarioBench, read_to};
use crate::check::faults::send_snapshot;

/// The number of revisions after the latest revision at which the watch starts.
const AHEAD: i64 = 20;
/// The number of writes after the snapshot. It must exceed `AHEAD`.
const WRITES_AFTER: i64 = 40;

/// Opens a watch at a future revision on a partitioned member. After the member installs a
/// snapshot, the watch must not receive events before its start revision.
pub(super) async fn watch_over_snapshot(bench: &mut ScenarioBench) -> Result<Vec<WatchRecord>> {
    let leader = bench.cluster.leader().await?;
    let follower = (leader + 1) % bench.cluster.size();
    bench.target = leader;
    let opened = async || {
        let newest = bench.newest_revision(leader).await?;
        Ok((newest, bench.watch(follower, newest + AHEAD, false).await?))
    };
    let ((newest, stream), is_sent) = send_snapshot(&bench.cluster, follower, opened).await?;
    ensure!(is_sent, "no snapshot was sent to a member that is far behind");
    let mut last = 0;
    for number in 0..WRITES_AFTER {
        last = bench.put("after", &format!("v{number}")).await?;
    }
    let truth = read_to(bench.watch(leader, newest + 1, false).await?, last).await;
    bench.use_watch_history(&truth[0]);
    Ok(read_to(stream, last).await)
}
