//! Measures how much a flooding user slows down another user, with and without a rate limit.
//!
//! The other user writes under a short lease, so the benchmark fails if that lease is lost.

use std::process::Command;

use anyhow::{Result, ensure};

use super::load::BenchLoad;
use super::table::{BenchRow, Goal};
use super::{Bench, pair, security};
use crate::process::ServerKind;

/// With values of 8 kB, a list has 8 MB.
const KEYS: u64 = 1000;
const LIMIT: &str = "limit set user bench --calls=200 --bytes=10MB";

/// Each workload with its rows without and with the limit.
static FLOODS: [(&str, [BenchRow; 2]); 3] = [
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
    let _flooding = flood.start(programs, &members)?;
    (0..bench.plan.rounds.max(1)).map(|_| Ok(p99()? / quiet)).collect()
}
