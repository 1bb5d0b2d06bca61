//! Benchmarks a store as Kubernetes uses it: clients read and replace objects of 8 kB, while one
//! watch gets the previous values and the history is compacted.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::Bench;
use super::disk_writes::{wait_until_idle, written_bytes};
use super::load::BenchLoad;
use super::many_keys::{mebibytes, peak_memory, restart, save_snapshot};
use super::pair::ClusterPair;
use super::table::{BenchRow, Goal};

const UPDATES: BenchRow =
    BenchRow::new("objects: read and replace", "1/s", Goal::AtLeast(4.0)).slow(Goal::AtLeast(1.0));
const LATENCY: BenchRow =
    BenchRow::new("objects: p99", "ms", Goal::AtMost(0.5)).slow(Goal::AtMost(1.0));
const WRITTEN: BenchRow = BenchRow::new("objects: written per update", "kB", Goal::AtMost(0.5));
const SIZE: BenchRow = BenchRow::new("objects: size on disk", "MiB", Goal::AtMost(0.6));
const MEMORY: BenchRow = BenchRow::new("objects: peak memory", "MiB", Goal::AtMost(0.6));
const SNAPSHOT: BenchRow = BenchRow::new("objects: snapshot", "s", Goal::AtMost(0.67));
const RESTART: BenchRow = BenchRow::new("objects: restart", "s", Goal::AtMost(0.3));

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    let under_load = [&UPDATES, &LATENCY, &WRITTEN, &SIZE, &MEMORY];
    if !bench.wants(&under_load) && !bench.wants(&[&SNAPSHOT, &RESTART]) {
        return Ok(());
    }
    let (plan, programs, folder) = (bench.plan, bench.programs, bench.folder.join("objects"));
    let keys = (plan.keys * 3 / 20).max(1);
    let mut pair = ClusterPair::start(bench, &folder, 1).await?;
    pair.load(1, BenchLoad::fill(keys).of_objects()).await?;
    // Order: the stores hold the same data only before the load, in which the faster one gains more
    // history.
    if bench.wants(&[&SNAPSHOT]) {
        let file = folder.join("snapshot");
        let seconds =
            pair.alternate(plan.rounds, async |it| save_snapshot(programs, &it[0], &file));
        bench.add(&SNAPSHOT, seconds.await?);
    }
    if bench.wants(&under_load) {
        // A window has two compactions.
        let load = BenchLoad::clientv3("churn", 32, 6.0 * plan.seconds, keys).of_objects();
        let windows = pair.alternate(plan.rounds, async |members| {
            let before = written_bytes(&members[0])?;
            let report = load.run(programs, members)?;
            let watched = report.events_per_second / report.operations_per_second;
            ensure!(watched > 0.8, "the watch has received only {watched:.2} of the updates");
            wait_until_idle(&members[0], Duration::from_secs(1)).await?;
            let written = (written_bytes(&members[0])? - before) as f64 / report.operations as f64;
            let data = Path::new(members[0].flag("--data-dir")?);
            // The reserve for a full disk holds no data.
            let size = allocated_bytes(data) - allocated_bytes(&data.join("member/reserve"));
            Ok([
                report.operations_per_second,
                report.p99_us as f64 / 1e3,
                written / 1e3,
                mebibytes(size),
                peak_memory(&members[0])?,
            ])
        });
        let windows = windows.await?;
        for (position, row) in under_load.into_iter().enumerate() {
            bench.add(row, windows.map(|figures| figures[position]));
        }
    }
    if bench.wants(&[&RESTART]) {
        let seconds = pair.alternate(plan.rounds, async |members| restart(&mut members[0]).await);
        bench.add(&RESTART, seconds.await?);
    }
    Ok(())
}

/// Returns the disk space of a file or a folder. Files that disappear meanwhile count as empty.
fn allocated_bytes(path: &Path) -> u64 {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let inside: u64 = entries.map(|entry| allocated_bytes(&entry.path())).sum();
    inside + path.metadata().map_or(0, |metadata| metadata.blocks() * 512)
}
