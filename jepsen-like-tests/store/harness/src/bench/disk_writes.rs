//! Measures the bytes written to disk per put, counted until the server is idle again.
//!
//! Must not know: what a server writes, and when.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use super::Bench;
use super::load::{BenchLoad, LoadClient};
use super::pair::ClusterPair;
use super::table::{BenchRow, Goal};
use crate::pause;
use crate::process::Member;

const WRITTEN: BenchRow = BenchRow::new("written per put, 64 clients", "B", Goal::AtMost(1.0));

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    if !bench.wants(&[&WRITTEN]) {
        return Ok(());
    }
    let mut pair = ClusterPair::start(bench, &bench.folder.join("written"), 1).await?;
    let (programs, rest) = (bench.programs, Duration::from_secs_f64(bench.plan.rest_seconds));
    let load = BenchLoad {
        client: LoadClient::Engram,
        workload: "put",
        clients: 64,
        connections: 8,
        seconds: bench.plan.seconds,
        warms_up: false,
        keys: bench.plan.few_keys(),
        extra_args: &[],
    };
    let figures = pair.alternate(1, async |members| {
        let before = written_bytes(&members[0])?;
        let report = load.run(programs, members)?;
        wait_until_idle(&members[0], rest).await?;
        Ok((written_bytes(&members[0])? - before) as f64 / report.operations as f64)
    });
    let figures = figures.await?;
    bench.add(&WRITTEN, figures);
    Ok(())
}

/// Returns the bytes that were written to the block device of a member's data.
///
/// Without a block device, it returns `write_bytes` of proc(5). That counts whole folios of the
/// page cache, and can overstate the small writes of etcd several times.
pub(super) fn written_bytes(member: &Member) -> Result<u64> {
    let device = rustix::fs::stat(member.flag("--data-dir")?)?.st_dev;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    if let Ok(stat) = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")) {
        let sectors = stat.split_whitespace().nth(6).context("no written sectors")?;
        return Ok(sectors.parse::<u64>()? * 512);
    }
    dirtied_bytes(member)
}

fn dirtied_bytes(member: &Member) -> Result<u64> {
    let pid = member.pid().context("the member is not running")?;
    let text = std::fs::read_to_string(format!("/proc/{pid}/io")).context("its /proc/PID/io")?;
    let line = text.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.context("no write_bytes there")?.parse().context("write_bytes")
}

/// Waits until the member has written almost nothing for the duration `rest`.
pub(super) async fn wait_until_idle(member: &Member, rest: Duration) -> Result<()> {
    /// The number of written bytes that still counts as idle rather than as deferred work.
    const IDLE_BYTES_MAX: u64 = 64 << 10;
    let (mut before, mut since) = (dirtied_bytes(member)?, Instant::now());
    while since.elapsed() < rest {
        pause::pause(Duration::from_millis(200)).await;
        let written = dirtied_bytes(member)?;
        if written > before + IDLE_BYTES_MAX {
            (before, since) = (written, Instant::now());
        }
    }
    Ok(())
}
