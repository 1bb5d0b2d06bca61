//! Draws the timeline of a check as one SVG element: faults, violations, leaders, responses, errors
//! and latency.
//!
//! Invariant: the size of the chart does not grow with the length of the run.
//!
//! Must not know: how a violation was found.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::html::clipped;
use super::report::{CheckReport, RoundReport, seconds};
use super::timeline::TimeSlice;

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 384.0;
/// The x coordinates at which the time axis begins and ends.
const LEFT: f64 = 120.0;
const RIGHT: f64 = 980.0;
/// The upper and lower edge of each row.
const FAULTS: (f64, f64) = (4.0, 24.0);
const VIOLATIONS: (f64, f64) = (30.0, 50.0);
const LEADERS: (f64, f64) = (56.0, 76.0);
const RESPONSES: (f64, f64) = (90.0, 160.0);
const ERRORS: (f64, f64) = (174.0, 224.0);
const LATENCY: (f64, f64) = (238.0, 358.0);
/// The number of columns into which the time axis is divided. A row draws at most one box that
/// starts in each column.
const COLUMNS: u64 = 300;
/// The width of a character in a box.
const CHARACTER_WIDTH: f64 = 6.5;
const TITLE_CHARS_MAX: usize = 100;
/// The latencies with a grid line, and the ends of the scale, in nanoseconds.
const LATENCY_LINES: [(f64, &str); 4] =
    [(1e6, "1 ms"), (1e7, "10 ms"), (1e8, "100 ms"), (1e9, "1 s")];
const LATENCY_ENDS: (f64, f64) = (2e5, 5e9);
const SECOND_NS: u64 = 1_000_000_000;

/// Returns the SVG chart, or an empty string if the check recorded no request.
pub(super) fn chart(report: &CheckReport) -> String {
    if report.timeline.slices.is_empty() {
        return String::new();
    }
    let ends = report.rounds.iter().map(|round| round.fault_ns.1);
    let chart = Chart { report, end_ns: ends.fold(report.timeline.end_ns(), u64::max) };
    let rows = [chart.axis(), chart.rounds(), chart.leaders(), chart.counts(), chart.latency()];
    format!(
        "<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"Faults, violations, \
         leaders, responses, errors and latency over time\">\n{}</svg>\n",
        rows.concat()
    )
}

struct Chart<'a> {
    report: &'a CheckReport,
    end_ns: u64,
}

/// A period of time in a row of the chart.
struct ChartPeriod {
    class: String,
    span_ns: (u64, u64),
    /// The tooltip.
    title: String,
    /// The candidate captions for the box. The first caption that fits is shown.
    captions: Vec<String>,
}

impl Chart<'_> {
    fn x(&self, at_ns: u64) -> f64 {
        LEFT + (RIGHT - LEFT) * at_ns.min(self.end_ns) as f64 / self.end_ns as f64
    }

    fn rectangle(&self, class: &str, (from, to): (u64, u64), row: (f64, f64), tip: &str) -> String {
        let (x, width) = (self.x(from), (self.x(to) - self.x(from)).max(2.0));
        let (y, height) = (row.0, row.1 - row.0);
        format!(
            "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" \
             height=\"{height:.1}\"><title>{}</title></rect>\n",
            clipped(tip, TITLE_CHARS_MAX)
        )
    }

    /// Draws periods that are sorted by time. Of the periods that begin in the same column, only
    /// the last is drawn, because only it can extend far beyond that column.
    fn periods(&self, name: &str, row: (f64, f64), periods: &[ChartPeriod]) -> String {
        let mut part = label(name, row);
        let column = |period: &ChartPeriod| period.span_ns.0 / self.end_ns.div_ceil(COLUMNS);
        for group in periods.chunk_by(|one, next| column(one) == column(next)) {
            let ChartPeriod { class, span_ns: (from, to), title, captions } =
                &group[group.len() - 1];
            let title = format!("{} to {}: {title}", seconds(*from), seconds(*to));
            part += &self.rectangle(class, (*from, *to), row, &title);
            let space = self.x(*to) - self.x(*from) - 6.0;
            let fits = |text: &&String| text.chars().count() as f64 * CHARACTER_WIDTH < space;
            if let Some(caption) = captions.iter().find(fits) {
                let (x, y) = (self.x(*from) + 4.0, row.1 - 6.0);
                let caption = clipped(caption, TITLE_CHARS_MAX);
                let _ = writeln!(part, "<text x=\"{x:.1}\" y=\"{y}\">{caption}</text>");
            }
        }
        part
    }

    fn rounds(&self) -> String {
        let rounds = || self.report.rounds.iter();
        let number = |round: &RoundReport| round.name.replace(|c: char| !c.is_ascii_digit(), "");
        let fault = |round: &RoundReport| ChartPeriod {
            class: "box fault".to_owned(),
            span_ns: round.fault_ns,
            title: format!("{}, {}", round.name, round.action),
            captions: vec![round.action.clone(), round.name.clone(), number(round)],
        };
        let violation = |round: &RoundReport| ChartPeriod {
            class: "violation".to_owned(),
            span_ns: round.span_ns,
            title: format!("{}, violations: {}", round.name, round.findings),
            captions: vec![format!("in {}", round.name)],
        };
        let faults: Vec<_> = rounds().filter(|it| it.fault_ns.1 > 0).map(fault).collect();
        let violations: Vec<_> = rounds().filter(|it| it.findings > 0).map(violation).collect();
        self.periods("faults", FAULTS, &faults)
            + &self.periods("violations", VIOLATIONS, &violations)
    }

    fn leaders(&self) -> String {
        let changes = &self.report.leaders;
        let names: BTreeSet<&String> = changes.iter().filter_map(|it| it.1.as_ref()).collect();
        let ends = changes.iter().skip(1).map(|(at_ns, _)| *at_ns).chain([self.end_ns]);
        let periods = changes.iter().zip(ends).filter_map(|((from, leader), to)| {
            let name = leader.as_ref()?;
            let color = names.iter().position(|known| *known == name)? % 5;
            let (class, captions) = (format!("box l{color}"), vec![name.clone()]);
            Some(ChartPeriod { class, span_ns: (*from, to), title: name.clone(), captions })
        });
        self.periods("leader", LEADERS, &Vec::from_iter(periods))
    }

    /// Returns each time slice with its start and end.
    fn slices(&self) -> impl Iterator<Item = ((u64, u64), &TimeSlice)> {
        let (slices, slice_ns) = (&self.report.timeline.slices, self.report.timeline.slice_ns);
        (0..).map(move |number| (number * slice_ns, (number + 1) * slice_ns)).zip(slices)
    }

    fn counts(&self) -> String {
        let errors = |slice: &TimeSlice| vec![("unknown", slice.unknown), ("failed", slice.failed)];
        self.bars("responses", RESPONSES, |slice| vec![("responses", slice.responses())])
            + &self.bars("errors", ERRORS, errors)
    }

    /// Draws a stack of bars for each slice; `stack` returns their classes and counts.
    fn bars(
        &self,
        name: &str,
        row: (f64, f64),
        stack: impl Fn(&TimeSlice) -> Vec<(&'static str, u64)>,
    ) -> String {
        let total = |(_, slice)| stack(slice).iter().map(|(_, count)| count).sum::<u64>();
        let most = self.slices().map(total).max().unwrap_or(0);
        let mut part = label(name, row) + &grid_line(row.1, "0");
        if most > 0 {
            let per_second = most as f64 * SECOND_NS as f64 / self.report.timeline.slice_ns as f64;
            let digits = if per_second < 10.0 { 2 } else { 0 };
            part += &grid_line(row.0, &format!("{per_second:.digits$}/s"));
        }
        for (span_ns, slice) in self.slices() {
            let mut bottom = row.1;
            for (class, count) in stack(slice).into_iter().filter(|(_, count)| *count > 0) {
                // Use a minimum height, so that a single error stays visible next to thousands.
                let top = bottom - ((row.1 - row.0) * count as f64 / most as f64).max(3.0);
                let title = format!("{}: {count} {class}", seconds(span_ns.0));
                part += &self.rectangle(class, span_ns, (top, bottom), &title);
                bottom = top;
            }
        }
        part
    }

    fn latency(&self) -> String {
        let mut part = label("latency", LATENCY);
        for (latency_ns, name) in LATENCY_LINES {
            part += &grid_line(latency_y(latency_ns), name);
        }
        for ((from, to), slice) in self.slices() {
            let Some((median, slowest)) = slice.latencies_ns() else { continue };
            for (class, latency_ns) in [("slowest", slowest), ("median", median)] {
                let (x, y) = (self.x(from.midpoint(to)), latency_y(latency_ns as f64));
                let _ = writeln!(
                    part,
                    "<circle class=\"{class}\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2\"/>"
                );
            }
        }
        part
    }

    fn axis(&self) -> String {
        let whole = self.end_ns / SECOND_NS;
        let mut steps = (0..12).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
        let step = steps.find(|step| whole / step <= 12).unwrap_or(u64::MAX);
        let mut part = String::new();
        for second in (0..=whole / step).map(|number| number * step) {
            let (x, bottom, y) = (self.x(second * SECOND_NS), LATENCY.1, HEIGHT - 8.0);
            let _ = writeln!(
                part,
                "<line class=\"grid\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"0\" y2=\"{bottom}\"/>\
                 <text class=\"tick\" x=\"{x:.1}\" y=\"{y}\">{second} s</text>"
            );
        }
        part
    }
}

fn label(text: &str, row: (f64, f64)) -> String {
    let y = row.0.midpoint(row.1) + 4.0;
    format!("<text class=\"label\" x=\"0\" y=\"{y}\">{text}</text>\n")
}

fn grid_line(y: f64, text: &str) -> String {
    format!(
        "<line class=\"grid\" x1=\"{LEFT}\" x2=\"{RIGHT}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\
         <text class=\"small\" x=\"{}\" y=\"{:.1}\">{text}</text>\n",
        LEFT - 4.0,
        y + 3.0
    )
}

/// Returns the y coordinate of a latency on the logarithmic scale.
fn latency_y(latency_ns: f64) -> f64 {
    let (low, high) = LATENCY_ENDS;
    let share = (latency_ns.clamp(low, high) / low).ln() / (high / low).ln();
    LATENCY.1 - (LATENCY.1 - LATENCY.0) * share
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rounds::load::RequestError;

    #[test]
    fn the_chart_shows_faults_violations_leaders_and_outcomes() {
        let round = RoundReport {
            name: "round 1".into(),
            action: "killed <m1>".into(),
            fault_ns: (SECOND_NS, 2 * SECOND_NS),
            span_ns: (0, 3 * SECOND_NS),
            findings: 2,
            ..RoundReport::default()
        };
        let mut report = CheckReport {
            rounds: vec![round],
            leaders: vec![(0, Some("m1".into())), (1_500_000_000, None)],
            ..CheckReport::default()
        };
        assert_eq!(chart(&report), "");
        report.timeline.add_response(0, 500_000_000);
        report.timeline.add_response(2 * SECOND_NS, 3 * SECOND_NS);
        for is_outcome_unknown in [true, false, false] {
            let error = RequestError { at_ns: SECOND_NS, is_outcome_unknown, message: "x".into() };
            report.timeline.add_error(&error);
        }
        let svg = chart(&report);
        for text in [
            "1.000 s to 2.000 s: round 1, killed &lt;m1&gt;",
            "0.000 s to 3.000 s: round 1, violations: 2",
            "0.000 s to 1.500 s: m1",
            "1.000 s: 1 unknown",
            "1.000 s: 2 failed",
            ">3 s</text>",
        ] {
            assert!(svg.contains(text), "{text} is not in {svg}");
        }
        assert_eq!(svg.matches("class=\"responses\"").count(), 2);
    }
}
