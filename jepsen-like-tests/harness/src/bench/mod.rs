//! The benchmark beside the real etcd: windows of both servers take turns in one run.
//!
//! The same client program loads both, as a process of its own. Both sync each commit; etcd runs
//! with its default flags, except for the quota.
//!
//! Invariants: both servers run while either is loaded, so that both pay for the other's rest;
//! a row that is not wanted costs no time.
//!
//! Must not know: how either server works.

mod calls;
pub mod floor;
mod large_answers;
mod load;
mod many_keys;
mod pair;
mod table;
mod watchers;
mod written;

use std::path::Path;

use anyhow::{Result, ensure};

pub use table::{BenchRow, Goal, MeasuredRow};

use crate::process::Programs;
use pair::PerServer;

/// How long, how much and what.
#[derive(Debug, Clone)]
pub struct BenchPlan {
    /// Length of each window in seconds.
    pub seconds: f64,
    /// Windows of each server.
    pub rounds: usize,
    /// Keys of a large store; the others have a tenth.
    pub keys: u64,
    /// How long a server must have written nothing to count as at rest, in seconds.
    pub rest_seconds: f64,
    /// Only rows whose names have these words.
    pub rows: Option<String>,
}

impl BenchPlan {
    fn wants(&self, row: &BenchRow) -> bool {
        let name = row.name.to_lowercase();
        let words = self.rows.as_deref().unwrap_or_default().to_lowercase();
        words.split_whitespace().all(|word| name.contains(word.trim_matches(',')))
    }

    /// Keys of a store that is not large.
    fn few_keys(&self) -> u64 {
        (self.keys / 10).max(1)
    }
}

/// What a section measures with, and the rows measured so far.
struct Bench<'a> {
    programs: &'a Programs,
    folder: &'a Path,
    plan: &'a BenchPlan,
    table: Vec<MeasuredRow>,
}

impl Bench<'_> {
    fn wants(&self, rows: &[&BenchRow]) -> bool {
        rows.iter().any(|row| self.plan.wants(row))
    }

    /// Prints the row, if it is wanted.
    fn add(&mut self, row: &'static BenchRow, figures: PerServer<Vec<f64>>) {
        self.add_beside(row, figures, Vec::new());
    }

    /// As [`Bench::add`], beside what the cheapest server does.
    fn add_beside(
        &mut self,
        row: &'static BenchRow,
        figures: PerServer<Vec<f64>>,
        floor: Vec<f64>,
    ) {
        if self.plan.wants(row) {
            let measured = MeasuredRow::new(row, figures, floor);
            println!("{}", measured.line());
            self.table.push(measured);
        }
    }
}

/// Runs all wanted rows in `folder` and prints the table as it grows.
///
/// *Errors*: a server does not start, a request fails, or no row has the wanted name.
pub async fn run(programs: &Programs, folder: &Path, plan: &BenchPlan) -> Result<Vec<MeasuredRow>> {
    let cores = std::thread::available_parallelism()?;
    println!(
        "etcd and engram on {cores} cores with their clients; 48-byte keys, 256-byte values, \
         {} windows of {} s each, {} keys in a large store",
        plan.rounds, plan.seconds, plan.keys
    );
    println!("{}", table::head());
    let mut bench = Bench { programs, folder, plan, table: Vec::new() };
    calls::alone(&mut bench).await?;
    calls::three_members(&mut bench).await?;
    written::measure(&mut bench).await?;
    many_keys::overwritten(&mut bench).await?;
    many_keys::large(&mut bench).await?;
    watchers::measure(&mut bench).await?;
    large_answers::measure(&mut bench).await?;
    ensure!(!bench.table.is_empty(), "no row has {:?} in its name", plan.rows.as_deref());
    Ok(bench.table)
}
