//! The scenario in which a member crashes during a compaction.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use checkers::finding::Finding;

use super::bench::ScenarioBench;
use crate::check::own_cluster::ClusterPlan;
use crate::check::traffic::compact;
use crate::pause;

/// The number of revisions that etcd compacts in one batch by default.
const COMPACTED_AT_ONCE: usize = 1_000;
/// The number of keys per transaction. etcd accepts up to 128.
const KEYS_AT_ONCE: usize = 111;
/// The delays between the compaction's response and the kill, in milliseconds. Each is tried on a
/// fresh member.
const KILLS_AFTER_MS: [u64; 10] = [15, 25, 40, 10, 60, 20, 5, 30, 50, 0];

/// Compacts a full batch whose last revision is a delete and is also the store's newest revision. A
/// member that is killed after the batch is removed, but before the compaction is recorded as
/// finished, must still know its revision.
pub(super) async fn crash_in_compaction(
    plan: &ClusterPlan,
    folder: &Path,
) -> Result<(String, Vec<Finding>)> {
    let mut version = String::new();
    for (number, after_ms) in KILLS_AFTER_MS.into_iter().enumerate() {
        let mut bench = ScenarioBench::start(plan, &folder.join(number.to_string())).await?;
        version = bench.version();
        for first in (0..COMPACTED_AT_ONCE - 1).step_by(KEYS_AT_ONCE) {
            bench.put_many(first..first + KEYS_AT_ONCE).await?;
        }
        let deleted = bench.delete("k0").await?;
        compact(&bench.cluster.sites()[0], deleted, false).await?;
        pause::pause(Duration::from_millis(after_ms)).await;
        bench.cluster.kill(0)?;
        bench.cluster.start_member(0)?;
        bench.cluster.all_ready().await?;
        bench.read("k1").await?;
        let findings = bench.findings(&[]);
        if !findings.is_empty() {
            return Ok((version, findings));
        }
    }
    Ok((version, Vec::new()))
}
