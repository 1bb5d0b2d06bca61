//! Benchmarks Engram alone on a store that is larger than etcd supports: by default, 20 GB of
//! values of 8 kB, half of them history. A new member joins a store of a quarter of that size.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::disk_writes::wait_until_idle;
use super::leader::status;
use super::load::BenchLoad;
use super::many_keys::{mebibytes, peak_memory, restart};
use super::security::etcdctl;
use super::table::{BenchRow, Goal};
use super::{Bench, pair};
use crate::pause;
use crate::process::{Member, ServerKind, serves_reads};

const RESTART: BenchRow = BenchRow::new("huge store: restart", "s", Goal::Below(10.0));
const LOSS: BenchRow =
    BenchRow::new("huge store: updates lost to compaction", "%", Goal::Below(10.0));
const COMPACTION: BenchRow = BenchRow::new("huge store: compaction", "s", Goal::Below(300.0));
const MEMORY: BenchRow = BenchRow::new("huge store: peak memory", "MiB", Goal::Below(1024.0));
const AT_REST: BenchRow = BenchRow::new("huge store: memory at rest", "MiB", Goal::Below(1024.0));
const JOIN: BenchRow = BenchRow::new("new member joins under load", "s", Goal::Below(120.0));
const FAILED: BenchRow = BenchRow::new("new member: failed calls", "", Goal::Below(0.0));

/// The disk space that the benchmark needs for each key: two compressed values, and the updates.
const DISK_BYTES_PER_KEY: u64 = 16_000;
const TIMEOUT: Duration = Duration::from_secs(600);

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    let keys = bench.plan.keys * 5 / 4;
    if bench.wants(&[&RESTART, &LOSS, &COMPACTION, &MEMORY, &AT_REST]) {
        measure_compaction(bench, keys.max(1)).await?;
    }
    if bench.wants(&[&JOIN, &FAILED]) {
        measure_join(bench, (keys / 4).max(1)).await?;
    }
    Ok(())
}

/// Describes two members, starts the first as a cluster of its own, and writes each key twice.
async fn start_filled(bench: &Bench<'_>, folder: &Path, keys: u64) -> Result<Vec<Member>> {
    let volume = rustix::fs::statvfs(folder)?;
    let (free, needed) = (volume.f_bavail * volume.f_frsize, keys * DISK_BYTES_PER_KEY);
    ensure!(
        free >= needed,
        "{} has {} MB free, and the huge store needs {} MB: set TMPDIR, or lower --keys",
        folder.display(),
        free / 1_000_000,
        needed / 1_000_000
    );
    let mut members = pair::describe(bench.programs, ServerKind::Engram, folder, 2)?;
    let first = &mut members[0];
    first.add_argument(format!("--initial-cluster=m0={}", first.flag("--listen-peer-urls")?));
    first.start()?;
    first.ready().await?;
    for _ in 0..2 {
        BenchLoad::fill(keys).of_objects().run(bench.programs, &members[..1])?;
    }
    wait_until_idle(&members[0], Duration::from_secs(1)).await?;
    Ok(members)
}

async fn measure_compaction(bench: &mut Bench<'_>, keys: u64) -> Result<()> {
    let (plan, programs, folder) =
        (bench.plan, bench.programs, tempfile::tempdir_in(bench.folder)?);
    let member = &mut start_filled(bench, folder.path(), keys).await?.swap_remove(0);
    let peak_of_fill = peak_memory(member)?;
    let mut restarts = Vec::new();
    for _ in 0..plan.rounds.max(1) {
        restarts.push(restart(member).await?);
    }
    bench.add_alone(&RESTART, restarts);

    let revision = status(member).await?.header.unwrap_or_default().revision;
    let rate = |windows: f64| {
        let load = BenchLoad::clientv3("replace", 32, windows * plan.seconds, keys).of_objects();
        anyhow::Ok(load.run(programs, std::slice::from_ref(member))?.operations_per_second)
    };
    // The first window warms up the caches and the log.
    let (_, before) = (rate(1.0)?, rate(3.0)?);
    etcdctl(programs, member, &format!("compact {revision}"))?;
    let (began, mut during) = (Instant::now(), vec![rate(1.0)?]);
    while !std::fs::read_to_string(member.log())?.contains("finished scheduled compaction") {
        ensure!(began.elapsed() < TIMEOUT, "the compaction did not finish");
        during.push(rate(1.0)?);
    }
    bench.add_alone(&COMPACTION, vec![began.elapsed().as_secs_f64()]);
    wait_until_idle(member, Duration::from_secs(1)).await?;
    let usual = f64::midpoint(before, rate(3.0)?);
    let during = during.iter().sum::<f64>() / during.len() as f64;
    bench.add_alone(&LOSS, vec![100.0 * (1.0 - during / usual)]);
    bench.add_alone(&MEMORY, vec![peak_memory(member)?.max(peak_of_fill)]);
    pause::pause(Duration::from_secs_f64(plan.rest_seconds)).await;
    bench.add_alone(&AT_REST, vec![mebibytes(member.resident_bytes())]);
    Ok(())
}

async fn measure_join(bench: &mut Bench<'_>, keys: u64) -> Result<()> {
    let (programs, folder) = (bench.programs, tempfile::tempdir_in(bench.folder)?);
    let mut members = start_filled(bench, folder.path(), keys).await?;
    let load = BenchLoad::clientv3("replace", 8, bench.plan.seconds, keys);
    // Without a timeout, a stalled call would not fail.
    let load = BenchLoad { extra_args: &["--value-bytes=8000", "--timeout=1s"], ..load };
    let (began, running) = (Instant::now(), load.start(programs, &members[..1])?);
    let add = format!("member add m1 --peer-urls={}", members[1].flag("--listen-peer-urls")?);
    etcdctl(programs, &members[0], &add)?;
    members[1].add_argument("--initial-cluster-state=existing".to_owned());
    members[1].start()?;
    let (mut failed, mut joined) = (running.finish()?.errors, None);
    while joined.is_none() {
        ensure!(began.elapsed() < TIMEOUT, "the member did not join: {}", members[1].tail());
        let running = load.start(programs, &members[..1])?;
        joined = serves_reads(members[1].client_url()).await.then(|| began.elapsed().as_secs_f64());
        failed += running.finish()?.errors;
    }
    bench.add_alone(&JOIN, Vec::from_iter(joined));
    bench.add_alone(&FAILED, vec![failed as f64]);
    Ok(())
}
