//! Benchmarks stores with many keys or a long history: memory, paginated and full lists, restarts
//! and snapshots.
//!
//! Must not know: how a server stores its keys.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::Bench;
use super::load::{BenchLoad, LoadClient};
use super::pair::ClusterPair;
use super::table::{BenchRow, Goal};
use crate::process::{Member, Programs};

const OVERWRITTEN: BenchRow = BenchRow::new("memory after overwriting", "MiB", Goal::AtMost(1.0));
const MEMORY: BenchRow = BenchRow::new("memory of a large store", "MiB", Goal::AtMost(0.6));
const PAGE: BenchRow = BenchRow::new("page of 500, large store", "ms", Goal::Below(1.0));
const LIST: BenchRow = BenchRow::new("list of a large store", "s", Goal::AtMost(0.33));
const LIST_MEMORY: BenchRow = BenchRow::new("memory while it is listed", "MiB", Goal::AtMost(0.6));
const SNAPSHOT: BenchRow = BenchRow::new("snapshot of a large store", "s", Goal::AtMost(0.33));
const RESTART: BenchRow = BenchRow::new("restart of a large store", "s", Goal::AtMost(0.33));

/// Measures memory after each key was overwritten one and a half times on average.
pub(super) async fn measure_overwrites(bench: &mut Bench<'_>) -> Result<()> {
    if !bench.wants(&[&OVERWRITTEN]) {
        return Ok(());
    }
    let keys = bench.plan.few_keys();
    let mut pair = ClusterPair::start(bench, &bench.folder.join("overwritten"), 1).await?;
    pair.fill(keys).await?;
    pair.fill(keys).await?;
    pair.fill(keys / 2).await?;
    let memory = pair.alternate(1, async |members| Ok(mebibytes(members[0].resident_bytes())));
    let memory = memory.await?;
    bench.add(&OVERWRITTEN, memory);
    Ok(())
}

/// Runs all benchmarks of a large store.
pub(super) async fn measure_large_store(bench: &mut Bench<'_>) -> Result<()> {
    let rows = [&MEMORY, &PAGE, &LIST, &LIST_MEMORY, &SNAPSHOT, &RESTART];
    if !bench.wants(&rows) {
        return Ok(());
    }
    let (plan, programs) = (bench.plan, bench.programs);
    let folder = bench.folder.join("large");
    let mut pair = ClusterPair::start(bench, &folder, 1).await?;
    pair.fill(plan.keys).await?;
    let memory = pair.alternate(1, async |members| Ok(mebibytes(members[0].resident_bytes())));
    bench.add(&MEMORY, memory.await?);
    if bench.wants(&[&PAGE]) {
        let load = one_client("page", plan.seconds, plan.keys);
        let windows = pair.load(plan.rounds, load).await?;
        bench.add(&PAGE, windows.map(|window| window.p50_us as f64 / 1e3));
    }
    if bench.wants(&[&LIST, &LIST_MEMORY]) {
        // The window must be long enough for the slower server to complete some lists.
        let load = one_client("list", plan.seconds + plan.keys as f64 / 50e3, plan.keys);
        let windows = pair.alternate(plan.rounds, async |members| {
            reset_peak_memory(&members[0])?;
            let report = load.run(programs, members)?;
            Ok((report.p50_us as f64 / 1e6, peak_memory(&members[0])?))
        });
        let windows = windows.await?;
        bench.add(&LIST, windows.map(|(seconds, _)| *seconds));
        bench.add(&LIST_MEMORY, windows.map(|(_, memory)| *memory));
    }
    if bench.wants(&[&SNAPSHOT]) {
        let file = folder.join("snapshot");
        let seconds = pair
            .alternate(plan.rounds, async |members| save_snapshot(programs, &members[0], &file));
        bench.add(&SNAPSHOT, seconds.await?);
    }
    if bench.wants(&[&RESTART]) {
        let seconds = pair.alternate(plan.rounds, async |members| restart(&mut members[0]).await);
        bench.add(&RESTART, seconds.await?);
    }
    Ok(())
}

fn one_client(workload: &'static str, seconds: f64, keys: u64) -> BenchLoad {
    BenchLoad { client: LoadClient::Engram, ..BenchLoad::clientv3(workload, 1, seconds, keys) }
}

pub(super) fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Resets the member's peak resident memory (proc(5), `clear_refs`).
fn reset_peak_memory(member: &Member) -> Result<()> {
    let pid = member.pid().context("the member is not running")?;
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").context("its /proc/PID/clear_refs")
}

/// Returns the member's peak resident memory in MiB.
pub(super) fn peak_memory(member: &Member) -> Result<f64> {
    let pid = member.pid().context("the member is not running")?;
    let text = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|line| line.split_whitespace().next()).context("no VmHWM")?;
    Ok(kilobytes.parse::<f64>()? / 1024.0)
}

pub(super) fn save_snapshot(programs: &Programs, member: &Member, file: &Path) -> Result<f64> {
    let started = Instant::now();
    let output = Command::new(programs.peer("etcdctl"))
        .args(["snapshot", "save"])
        .arg(file)
        .arg(format!("--endpoints={}", member.client_url()))
        .output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the snapshot failed: {text}");
    let seconds = started.elapsed().as_secs_f64();
    std::fs::remove_file(file)?;
    Ok(seconds)
}

/// Kills and restarts the member. Returns the seconds from the start to the first linearizable
/// response.
pub(super) async fn restart(member: &mut Member) -> Result<f64> {
    member.kill()?;
    let started = Instant::now();
    member.start()?;
    member.ready().await?;
    Ok(started.elapsed().as_secs_f64())
}
