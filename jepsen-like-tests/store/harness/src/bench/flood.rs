//! Measures how much a flooding user slows down another user, with and without a rate limit.
//!
//! The other user writes under a short lease, so the benchmark fails if that lease is lost.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::load::BenchLoad;
use super::table::{BenchRow, Goal};
use super::{Bench, pair, security};
use crate::process::ServerKind;

/// With values of 8 kB, a list has 8 MB, and a page has 4 MB.
const KEYS: u64 = 1000;
const LIMIT: &str = "limit set user bench --calls=200 --bytes=10MB";

/// Each workload with its rows without and with the limit.
static FLOODS: [(&str, [BenchRow; 2]); 4] = [
    ("page", [row("flood of pages: others' p99"), row("limited flood of pages: others' p99")]),
    ("list", [row("flood of lists: others' p99"), row("limited flood of lists: others' p99")]),
    ("put", [row("flood of writes: others' p99"), row("limited flood of writes: others' p99")]),
    ("watch", [row("flood of watches: others' p99"), row("limited flood of watches: others' p99")]),
];

const fn row(name: &'static str) -> BenchRow {
    BenchRow::new(name, "×", Goal::Below(3.0))
}

pub(super) async fn measure(bench: &mut Bench<'_>) -> Result<()> {
    for (workload, rows) in &FLOODS {
        for (row, is_limited) in rows.iter().zip([false, true]) {
            if bench.wants(&[row]) {
                let slowdowns = slowdowns(bench, workload, is_limited).await?;
                bench.add_alone(row, slowdowns);
            }
        }
    }
    Ok(())
}

/// Returns the other user's p99 during each window of the flood, divided by its quiet p99.
async fn slowdowns(
    bench: &Bench<'_>,
    workload: &'static str,
    is_limited: bool,
) -> Result<Vec<f64>> {
    let (programs, folder) = (bench.programs, tempfile::tempdir_in(bench.folder)?);
    let mut members = pair::describe(programs, ServerKind::Engram, folder.path(), 1)?;
    // The flooding client gets a core of its own, because no server can win back a client's CPU.
    let cores = allowed_cores()?;
    let (flood_core, other_cores) = cores.split_at(1);
    use_cores(other_cores)?;
    members[0].start()?;
    members[0].ready().await?;
    BenchLoad::fill(KEYS).of_objects().run(programs, &members)?;
    if is_limited {
        let mut ctl = Command::new(&programs.engram);
        ctl.args(["ctl", "--endpoints", members[0].client_url()]).args(LIMIT.split(' '));
        ensure!(ctl.output()?.status.success(), "`{LIMIT}` failed");
    }
    security::enable_authentication(programs, &members[0])?;
    let other = BenchLoad::clientv3("lease", 1, bench.plan.seconds, KEYS);
    let other = BenchLoad { warms_up: true, extra_args: security::AS_OTHER_USER, ..other };
    let flood = BenchLoad::clientv3(workload, 64, 3600.0, KEYS);
    let flood = BenchLoad { extra_args: &["--user=bench:secret", "--value-bytes=8000"], ..flood };
    let p99 = || anyhow::Ok(other.run(programs, &members)?.p99_us as f64);
    let quiet = p99()?;
    use_cores(flood_core)?;
    let _flooding = flood.start(programs, &members)?;
    use_cores(other_cores)?;
    let slowdowns = (0..bench.plan.rounds.max(1)).map(|_| Ok(p99()? / quiet)).collect();
    use_cores(&cores)?;
    slowdowns
}

fn allowed_cores() -> Result<Vec<String>> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let mut cores = Vec::new();
    for range in list.context("no Cpus_allowed_list")?.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        cores.extend((first.parse::<u32>()?..=last.parse()?).map(|core| core.to_string()));
    }
    Ok(cores)
}

/// Confines the main thread, and the processes that it starts from now on, to these cores, if any.
fn use_cores(cores: &[String]) -> Result<()> {
    let mut taskset = Command::new("taskset");
    taskset.args(["-pc", &cores.join(","), &std::process::id().to_string()]);
    ensure!(cores.is_empty() || taskset.output()?.status.success(), "{taskset:?} failed");
    Ok(())
}
