//! Benchmarks Engram against etcd, alternating measurement windows between the two servers in one
//! run.
//!
//! The same client program, a separate process, generates the load for both. Both servers sync each
//! commit; etcd runs with its default flags, except for the quota.
//!
//! Invariants: both servers keep running while either is under load, so each bears the other's idle
//! cost. A benchmark that is not selected takes no time.
//!
//! Must not know: how either server works.

mod calls;
mod conditions;
mod disk_writes;
mod flood;
pub mod floor;
mod huge_store;
mod large_responses;
mod leader;
mod load;
mod many_keys;
mod objects;
mod pair;
mod reads;
mod security;
mod table;
mod watchers;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

pub use table::{BenchRow, Goal, MeasuredRow};

use crate::process::Programs;
use conditions::Conditions;
use pair::PerServer;

/// The duration, size and selection of a benchmark run.
#[derive(Debug, Clone)]
pub struct BenchPlan {
    /// Length of each window in seconds.
    pub seconds: f64,
    /// The number of measurement windows for each server.
    pub rounds: usize,
    /// The number of keys in a large store. The other benchmarks use a tenth of this number.
    pub keys: u64,
    /// How long a server must have written nothing to count as idle, in seconds.
    pub rest_seconds: f64,
    /// If set, only the result rows whose names contain these words are measured. A word that
    /// starts with `-` must not be in the name.
    pub rows: Option<String>,
    /// Another binary of Engram, which runs in place of etcd.
    pub baseline: Option<PathBuf>,
}

impl BenchPlan {
    fn wants(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let words = self.rows.as_deref().unwrap_or_default().to_lowercase();
        words.split([' ', ',']).all(|word| match word.strip_prefix('-') {
            Some(excluded) => !name.contains(excluded),
            None => name.contains(word),
        })
    }

    /// Returns the number of keys for the benchmarks that do not need a large store.
    fn few_keys(&self) -> u64 {
        (self.keys / 10).max(1)
    }
}

/// The settings of a benchmark run, and the result rows measured so far.
struct Bench<'a> {
    programs: &'a Programs,
    folder: &'a Path,
    plan: &'a BenchPlan,
    conditions: Conditions,
    table: Vec<MeasuredRow>,
}

impl Bench<'_> {
    fn wants(&self, rows: &[&BenchRow]) -> bool {
        rows.iter().any(|row| self.select(row).is_some())
    }

    /// Returns the row with its goal under the current conditions, if it is to be measured.
    fn select(&self, row: &BenchRow) -> Option<BenchRow> {
        row.under(self.conditions).filter(|row| self.plan.wants(&self.conditions.label(row.name)))
    }

    /// Records and prints a result row, if it is selected.
    fn add(&mut self, row: &BenchRow, figures: PerServer<Vec<f64>>) {
        self.add_with_floor(row, figures, Vec::new());
    }

    /// Records a result row that has no counterpart in etcd.
    fn add_alone(&mut self, row: &BenchRow, engram: Vec<f64>) {
        self.add(row, PerServer { etcd: Vec::new(), engram });
    }

    /// Records a result row like [`Bench::add`], together with the results of the no-op baseline
    /// server.
    fn add_with_floor(&mut self, row: &BenchRow, figures: PerServer<Vec<f64>>, floor: Vec<f64>) {
        if let Some(row) = self.select(row) {
            let measured = MeasuredRow::new(row, self.conditions, figures, floor);
            println!("{}", measured.line());
            self.table.push(measured);
        }
    }
}

/// Runs all selected benchmarks in `folder`, and prints each result row as it is measured.
///
/// *Errors*: a server does not start, a request fails, or no row matches the selection.
pub async fn run(programs: &Programs, folder: &Path, plan: &BenchPlan) -> Result<Vec<MeasuredRow>> {
    let cores = std::thread::available_parallelism()?;
    let baseline = if plan.baseline.is_some() { "baseline" } else { "etcd" };
    println!(
        "{baseline} and engram on {cores} cores with their clients; 48-byte keys, \
         half-random values, {} windows of {} s each, {} keys in a large store",
        plan.rounds, plan.seconds, plan.keys
    );
    println!("{}", table::head(baseline));
    let mut bench =
        Bench { programs, folder, plan, conditions: Conditions::Native, table: Vec::new() };
    for conditions in [Conditions::Native, Conditions::Slow] {
        bench.conditions = conditions;
        calls::measure_single_member(&mut bench).await?;
        calls::measure_three_members(&mut bench).await?;
        objects::measure(&mut bench).await?;
        watchers::measure(&mut bench).await?;
        reads::measure(&mut bench).await?;
    }
    bench.conditions = Conditions::Far;
    calls::measure_three_members(&mut bench).await?;
    bench.conditions = Conditions::Native;
    leader::measure(&mut bench).await?;
    disk_writes::measure(&mut bench).await?;
    many_keys::measure_overwrites(&mut bench).await?;
    many_keys::measure_large_store(&mut bench).await?;
    large_responses::measure(&mut bench).await?;
    flood::measure(&mut bench).await?;
    huge_store::measure(&mut bench).await?;
    ensure!(!bench.table.is_empty(), "no row has {:?} in its name", plan.rows.as_deref());
    Ok(bench.table)
}
