//! Measures whether linearizable reads wait for the disks of three members that are busy writing.

use anyhow::Result;

use super::Bench;
use super::load::{BenchLoad, LoadClient};
use super::pair::ClusterPair;
use super::table::{BenchRow, Goal};

/// A read that waits for a running sync of 2 ms loses 1 ms on average.
const MEDIAN: BenchRow =
    BenchRow::new("reads beside writes: median", "ms", Goal::AtMost(1.0)).slow(Goal::Below(1.0));
const TAIL: BenchRow =
    BenchRow::new("reads beside writes: p99", "ms", Goal::AtMost(1.0)).slow(Goal::AtMost(1.0));
const KEYS: u64 = 1000;

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    if !bench.wants(&[&MEDIAN, &TAIL]) {
        return Ok(());
    }
    let mut pair = ClusterPair::start(bench, &bench.folder.join("reads"), 3).await?;
    pair.fill(KEYS).await?;
    // One reader and one writer for each member keep the disks busy, with little queueing for CPU.
    let reads = BenchLoad::clientv3("get", 3, bench.plan.seconds, KEYS);
    let reads = BenchLoad { client: LoadClient::Engram, warms_up: true, ..reads };
    let writes = BenchLoad { workload: "put", ..reads };
    let windows = pair.alternate(bench.plan.rounds, async |members| {
        let writing = writes.start(bench.programs, members)?;
        let report = reads.run(bench.programs, members)?;
        writes.check(writing.finish()?)?;
        Ok(report)
    });
    let windows = windows.await?;
    bench.add(&MEDIAN, windows.map(|window| window.p50_us as f64 / 1e3));
    bench.add(&TAIL, windows.map(|window| window.p99_us as f64 / 1e3));
    Ok(())
}
