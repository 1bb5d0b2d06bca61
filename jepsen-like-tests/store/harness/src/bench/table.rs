//! The benchmark result table: one row for each measurement, which compares Engram with etcd.
//!
//! Invariants: a ratio compares the medians of the same run. Each median is shown with its spread,
//! so that a noisy machine is noticed. Only the goal decides whether a row is reached.
//!
//! Must not know: how a value is measured.

use super::conditions::Conditions;
use super::pair::PerServer;

/// The target for Engram's result in a benchmark.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Goal {
    /// At least this multiple of etcd's result.
    AtLeast(f64),
    /// At most this fraction of etcd's result.
    AtMost(f64),
    /// At most this absolute value, regardless of etcd's result.
    Below(f64),
}

/// The definition of a benchmark result row.
#[derive(Debug, Clone, Copy)]
pub struct BenchRow {
    /// The row's name. `--row` selects rows by a part of their name.
    pub name: &'static str,
    /// The unit of the measurement.
    pub unit: &'static str,
    /// The target that Engram has to reach.
    pub goal: Goal,
    /// The target with slow syncs, if the row is also measured with them.
    slow_goal: Option<Goal>,
}

impl BenchRow {
    pub(super) const fn new(name: &'static str, unit: &'static str, goal: Goal) -> Self {
        Self { name, unit, goal, slow_goal: None }
    }

    /// Makes the row run with slow syncs too, with this goal.
    pub(super) const fn slow(self, goal: Goal) -> Self {
        Self { slow_goal: Some(goal), ..self }
    }

    /// Returns the row with its goal under these conditions, if it is measured under them.
    pub(super) fn under(self, conditions: Conditions) -> Option<Self> {
        let goal = if conditions == Conditions::Native { self.goal } else { self.slow_goal? };
        Some(Self { goal, ..self })
    }
}

/// A result row with its measurements.
#[derive(Debug)]
pub struct MeasuredRow {
    name: String,
    row: BenchRow,
    etcd: Vec<f64>,
    engram: Vec<f64>,
    /// The results of the no-op baseline server under the same load. Empty if it does not support
    /// the workload.
    floor: Vec<f64>,
}

impl MeasuredRow {
    /// Creates a row from both servers' results, one for each measurement window.
    pub(super) fn new(
        row: BenchRow,
        conditions: Conditions,
        figures: PerServer<Vec<f64>>,
        floor: Vec<f64>,
    ) -> Self {
        let name = conditions.label(row.name);
        Self { name, row, etcd: figures.etcd, engram: figures.engram, floor }
    }

    /// Returns Engram's performance as a fraction of the no-op baseline server's. 1 means equally
    /// good.
    fn fraction_of_floor(&self) -> Option<f64> {
        if self.floor.is_empty() {
            return None;
        }
        let times = median(&self.engram) / median(&self.floor);
        Some(if matches!(self.row.goal, Goal::AtLeast(_)) { times } else { 1.0 / times })
    }

    /// Returns the row's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns Engram's median divided by etcd's median.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        median(&self.engram) / median(&self.etcd)
    }

    /// Returns how many times better Engram is than etcd, regardless of whether higher or lower
    /// values are better.
    #[must_use]
    pub fn times_better(&self) -> f64 {
        match self.row.goal {
            Goal::AtLeast(_) => self.ratio(),
            Goal::AtMost(_) | Goal::Below(_) => 1.0 / self.ratio(),
        }
    }

    /// Returns whether Engram is worse than etcd by more than the spread of both.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.times_better() < 1.0 - spread(&self.etcd) - spread(&self.engram)
    }

    /// Returns whether Engram reaches the row's goal.
    #[must_use]
    pub fn reached(&self) -> bool {
        match self.row.goal {
            Goal::AtLeast(least) => self.ratio() >= least,
            Goal::AtMost(most) => self.ratio() <= most,
            Goal::Below(most) => median(&self.engram) <= most,
        }
    }

    /// Formats the row as a line of the table.
    pub(super) fn line(&self) -> String {
        let goal = match self.row.goal {
            Goal::AtLeast(least) => format!("≥ {least} ×"),
            Goal::AtMost(most) => format!("≤ {most} ×"),
            Goal::Below(most) => format!("≤ {most} {}", self.row.unit),
        };
        let verdict = if self.reached() { "reached" } else { "missed" };
        let floor = self.fraction_of_floor().map(|part| format!("{:.0} %", part * 100.0));
        let ratio = (!self.etcd.is_empty()).then(|| format!("{:.2}", self.ratio()));
        format_cells([
            &self.name,
            self.row.unit,
            &format_figures(&self.etcd),
            &format_figures(&self.engram),
            &ratio.unwrap_or_default(),
            &goal,
            if self.is_behind() { "BEHIND" } else { verdict },
            &floor.unwrap_or_default(),
        ])
    }
}

const WIDTHS: [usize; 8] = [48, 4, 14, 14, 5, 10, 7, 15];

/// Returns the header of the table, in which Engram is compared with `baseline`.
pub(super) fn head(baseline: &str) -> String {
    let names = format_cells(["", "", baseline, "engram", "ratio", "goal", "", "of empty server"]);
    format!("{names}\n|{}|", WIDTHS.map(|width| "-".repeat(width + 2)).join("|"))
}

fn format_cells(cells: [&str; WIDTHS.len()]) -> String {
    let cells = cells.iter().zip(WIDTHS).map(|(cell, width)| format!("{cell:<width$}"));
    format!("| {} |", Vec::from_iter(cells).join(" | "))
}

/// Formats the median, and the spread if there are several figures.
fn format_figures(figures: &[f64]) -> String {
    match figures {
        [] => String::new(),
        [only] => format_value(*only),
        _ => format!("{} ± {:.0} %", format_value(median(figures)), spread(figures) * 100.0),
    }
}

fn median(figures: &[f64]) -> f64 {
    let mut sorted = figures.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        count => f64::midpoint(sorted[(count - 1) / 2], sorted[count / 2]),
    }
}

/// Returns half the distance between the extremes, as a fraction of the median.
fn spread(figures: &[f64]) -> f64 {
    let largest = figures.iter().copied().fold(f64::MIN, f64::max);
    let smallest = figures.iter().copied().fold(f64::MAX, f64::min);
    (largest - smallest) / 2.0 / median(figures)
}

/// Formats a value with at least three digits, and with no more decimals than that requires.
fn format_value(value: f64) -> String {
    match value {
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: BenchRow = BenchRow::new("put", "1/s", Goal::AtLeast(2.0));
    const MEMORY: BenchRow = BenchRow::new("memory", "MiB", Goal::AtMost(0.6));

    fn measured(row: &'static BenchRow, etcd: &[f64], engram: &[f64]) -> MeasuredRow {
        MeasuredRow::new(
            *row,
            Conditions::Native,
            PerServer { etcd: etcd.to_vec(), engram: engram.to_vec() },
            Vec::new(),
        )
    }

    #[test]
    fn goal_is_checked_against_the_medians() {
        let fast = measured(&RATE, &[10.0, 12.0], &[20.0, 25.0]);
        assert!(fast.reached() && (fast.ratio() - 22.5 / 11.0).abs() < 1e-9);
        assert!(!measured(&RATE, &[10.0, 12.0], &[20.0, 21.0]).reached());
        assert!(measured(&MEMORY, &[100.0], &[60.0]).reached());
        assert!(!measured(&MEMORY, &[100.0], &[61.0]).reached());
    }

    #[test]
    fn result_near_the_empty_server_does_not_count_as_reaching_the_goal() {
        let figures = PerServer { etcd: vec![30.0], engram: vec![40.0] };
        let line = MeasuredRow::new(RATE, Conditions::Native, figures, vec![40.0]).line();
        assert!(line.contains("missed") && line.contains("100 %"), "{line}");
    }

    #[test]
    fn row_is_behind_only_if_the_difference_exceeds_the_spread() {
        assert!(!measured(&RATE, &[90.0, 110.0], &[91.0]).is_behind());
        assert!(measured(&RATE, &[90.0, 110.0], &[89.0]).is_behind());
        assert!(measured(&MEMORY, &[100.0], &[101.0]).is_behind());
        assert!(!measured(&MEMORY, &[], &[101.0]).is_behind());
    }

    #[test]
    fn table_row_is_as_wide_as_the_header() {
        let line = measured(&RATE, &[12_700.0], &[25_500.0]).line();
        let head = head("etcd");
        let width = |text: &str| text.chars().count();
        assert_eq!(width(&line), width(head.lines().next().expect("a line")), "{line}\n{head}");
        assert!(line.contains("12700") && line.contains("reached"), "{line}");
    }
}
