//! Measures the latency of small reads while other clients read 80 MB at a time.
//!
//! Must not know: how a server orders its responses.

use anyhow::Result;

use super::load::{BenchLoad, LoadClient};
use super::pair::{ClusterPair, PerServer};
use super::table::{BenchRow, Goal};
use super::{Bench, floor};
use crate::process::Member;

const GET: BenchRow = BenchRow::new("get p99 beside large answers", "ms", Goal::AtMost(0.2));

const LARGE: BenchLoad = BenchLoad {
    client: LoadClient::Engram,
    workload: "fill",
    clients: 4,
    connections: 4,
    seconds: 0.0,
    warms_up: true,
    keys: 80,
    extra_args: &["--prefix=/large/", "--value-bytes=1000000"],
};

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    if !bench.wants(&[&GET]) {
        return Ok(());
    }
    let programs = bench.programs;
    let folder = bench.folder.join("large-responses");
    let mut pair = ClusterPair::start(bench, &folder, 1).await?;
    pair.fill(bench.plan.few_keys()).await?;
    pair.load(1, LARGE).await?;
    let large = BenchLoad { workload: "list", seconds: 3600.0, ..LARGE };
    let small = BenchLoad {
        client: LoadClient::Engram,
        workload: "get",
        clients: 8,
        connections: 8,
        seconds: bench.plan.seconds,
        warms_up: true,
        keys: bench.plan.few_keys(),
        extra_args: &[],
    };
    // Measures the p99 latency of small reads from `targets` while `members` send large responses.
    let p99_ms = |members: &[Member], targets: &[Member]| {
        let _background = large.start(programs, members)?;
        anyhow::Ok(small.run(programs, targets)?.p99_us as f64 / 1e3)
    };
    let floor = [floor::start(&folder).await?];
    let (mut windows, mut floor_latencies) = (PerServer::default(), Vec::new());
    for _ in 0..bench.plan.rounds.max(1) {
        windows.extend(pair.alternate(1, async |members| p99_ms(members, members)).await?);
        // The large responses use most of the machine. The no-op server under the same load shows
        // the best latency that any server could reach.
        floor_latencies.push(p99_ms(pair.engram(), &floor)?);
    }
    bench.add_with_floor(&GET, windows, floor_latencies);
    Ok(())
}
