//! Benchmarks a thousand watchers of all keys while clients write.
//!
//! Must not know: how events reach a watcher.

use anyhow::Result;

use super::Bench;
use super::load::{BenchLoad, LoadClient};
use super::pair::ClusterPair;
use super::table::{BenchRow, Goal};

const EVENTS: BenchRow =
    BenchRow::new("events, 1,000 watchers", "1/s", Goal::AtLeast(2.0)).slow(Goal::AtLeast(1.0));
const PUT: BenchRow =
    BenchRow::new("put p99 beside 1,000 watchers", "ms", Goal::AtMost(0.2)).slow(Goal::AtMost(1.0));

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    if !bench.wants(&[&EVENTS, &PUT]) {
        return Ok(());
    }
    let mut pair = ClusterPair::start(bench, &bench.folder.join("watchers"), 1).await?;
    let load = BenchLoad {
        client: LoadClient::Engram,
        workload: "put",
        clients: 8,
        connections: 4,
        seconds: bench.plan.seconds,
        warms_up: true,
        keys: bench.plan.few_keys(),
        extra_args: &["--watchers=1000"],
    };
    let windows = pair.load(bench.plan.rounds, load).await?;
    bench.add(&EVENTS, windows.map(|window| window.events_per_second));
    bench.add(&PUT, windows.map(|window| window.p99_us as f64 / 1e3));
    Ok(())
}
