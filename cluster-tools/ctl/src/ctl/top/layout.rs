//! Fits the output of `top` into a terminal's width and height.
//!
//! Invariants: alarms come first. A number is never truncated: its column is either shown in full
//! or listed as hidden. Other text that is truncated ends with `…`.
//!
//! Must not know: how lines are drawn.

use super::super::show::Table;
use super::super::show::text::printable;
use super::statistics::{HEADERS, MemberRow, TopStats};

/// The columns that are hidden when the table is too wide, in that order.
const HIDEABLE_COLUMNS: [&str; 11] = [
    "ID", "TERM", "INDEX", "TXN/S", "DB SIZE", "LATENCY", "READ/S", "SYNC P99", "PUT/S", "QUOTA",
    "LAG",
];
/// The width to which member names are shortened before any column is hidden. *Units*: characters.
const NAME_WIDTH: usize = 16;

/// The kind of a line of output, which determines its color.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LineStyle {
    Plain,
    Heading,
    Leader,
    Fault,
    Hint,
}

/// Lays out the output of `top` in at most `height` lines of at most `width` characters.
pub(super) fn lines(stats: &TopStats, width: usize, height: usize) -> Vec<(String, LineStyle)> {
    let paragraph = |text: &str, style| {
        wrap(&printable(text.as_bytes()), width).into_iter().map(move |line| (line, style))
    };
    let mut lines = Vec::new();
    lines.extend(stats.warnings.iter().flat_map(|text| paragraph(text, LineStyle::Fault)));
    let [cluster, mut quorum] = stats.summary();
    if stats.warnings.is_empty() {
        quorum.push_str("  no alarms");
    }
    lines.extend([quorum, cluster].iter().flat_map(|text| paragraph(text, LineStyle::Heading)));
    lines.push((String::new(), LineStyle::Plain));
    let (table, hidden) = fit_table(&stats.rows, width);
    let styles = std::iter::once(LineStyle::Heading).chain(stats.rows.iter().map(style));
    lines.extend(table.lines().map(|line| shorten(line, width)).zip(styles));
    lines.extend(stats.reasons().iter().flat_map(|text| paragraph(text, LineStyle::Fault)));
    if !hidden.is_empty() {
        lines.extend(paragraph(
            &format!("… hidden columns: {}", hidden.join(", ")),
            LineStyle::Hint,
        ));
    }
    if lines.len() > height && height > 1 {
        let more = format!("… {} more lines", lines.len() + 1 - height);
        lines[height - 1] = (shorten(&more, width), LineStyle::Hint);
    }
    lines.truncate(height);
    lines
}

fn style(row: &MemberRow) -> LineStyle {
    match (&row.error, row.role) {
        (Some(_), _) | (_, "no leader") => LineStyle::Fault,
        (_, "leader") => LineStyle::Leader,
        _ => LineStyle::Plain,
    }
}

/// Returns the table, and the columns that had to be hidden.
fn fit_table(rows: &[MemberRow], width: usize) -> (String, &'static [&'static str]) {
    let fits = |text: &str| text.lines().all(|line| line.chars().count() <= width);
    let whole = table(rows, &[], usize::MAX);
    if fits(&whole) {
        return (whole, &[]);
    }
    let tables = (0..HIDEABLE_COLUMNS.len()).map(|count| &HIDEABLE_COLUMNS[..count]);
    let mut tables = tables.map(|hidden| (table(rows, hidden, NAME_WIDTH), hidden));
    let narrowest = || (table(rows, &HIDEABLE_COLUMNS, NAME_WIDTH), &HIDEABLE_COLUMNS[..]);
    tables.find(|(text, _)| fits(text)).unwrap_or_else(narrowest)
}

fn table(rows: &[MemberRow], hidden: &[&str], name_width: usize) -> String {
    let visible: Vec<_> = HEADERS.into_iter().filter(|header| !hidden.contains(header)).collect();
    let mut table = Table::new(&visible);
    for row in rows {
        let mut cells = row.cells();
        cells[0] = shorten_name(&printable(row.name.as_bytes()), name_width);
        let cells = cells.into_iter().zip(HEADERS).filter(|(_, header)| visible.contains(header));
        table.row(cells.map(|(cell, _)| cell).collect());
    }
    table.text("no members")
}

/// Shortens a name by removing its middle, because member names differ at the start or at the end.
fn shorten_name(name: &str, width: usize) -> String {
    let length = name.chars().count();
    if length <= width {
        return name.to_owned();
    }
    let end: String = name.chars().skip(length - width / 2).collect();
    shorten(name, width - width / 2) + &end
}

fn shorten(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars().take(width.saturating_sub(1)).chain(['…']).collect()
}

/// Wraps text at spaces into lines of at most `width` characters.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(shorten(word, width)),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use proto::etcdserverpb::{Member, StatusResponse};

    use super::super::super::observe::{ObservedTarget, Sample};
    use super::{TopStats, lines};

    fn screen(width: usize, height: usize) -> Vec<String> {
        let sample = |id: u64| Sample {
            target: ObservedTarget {
                member: Some(Member {
                    id,
                    name: format!("control-plane-of-production-{id}"),
                    ..Member::default()
                }),
                endpoint: None,
            },
            at: Instant::now(),
            took: Duration::from_millis(12),
            status: Ok(StatusResponse {
                leader: 1,
                raft_index: 1_234_567_890,
                db_size: 1 << 30,
                db_size_quota: 2 << 30,
                errors: vec!["memberID:2 alarm:NOSPACE ".into()],
                ..StatusResponse::default()
            }),
            metrics: None,
            clock_ahead_s: None,
        };
        let stats = TopStats::from_samples(None, &[1, 2, 3].map(sample), Vec::new());
        lines(&stats, width, height).into_iter().map(|(text, _)| text).collect()
    }

    #[test]
    fn narrow_terminal_shows_complete_numbers_and_lists_hidden_columns() {
        let text = screen(80, 24).join("\n");
        assert!(text.starts_with("ALARM NOSPACE of control-plane-of-production-2\n"), "{text}");
        for part in ["control…uction-3  follower", " 1234567890 ", "50 % of 2.1 GB", "columns: ID"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!screen(200, 24).join("\n").contains('…'));
    }

    #[test]
    fn output_fits_every_terminal_size_and_shows_the_alarm_first() {
        for (width, height) in (14..200).flat_map(|width| [1, 2, 5, 24].map(|rows| (width, rows))) {
            let lines = screen(width, height);
            assert!(lines[0].starts_with("ALARM NOSPACE"), "{lines:?}");
            assert!(lines.len() <= height, "{lines:?}");
            assert!(lines.iter().all(|line| line.chars().count() <= width), "{lines:?}");
        }
        assert!(screen(80, 5)[4].ends_with("more lines"));
        assert!(screen(0, 0).is_empty());
    }
}
