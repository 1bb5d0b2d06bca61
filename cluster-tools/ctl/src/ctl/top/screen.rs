//! Draws the screen of `top` on a terminal.
//!
//! Must not know: where the statistics come from.

use ratatui::Frame;
use ratatui::style::{Color, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Wrap};

use super::layout::{self, LineStyle};
use super::statistics::TopStats;

const KEYS: &str = "q quits";

/// Draws the statistics, and below them a hint about the available keys.
pub(super) fn draw(frame: &mut Frame<'_>, stats: &TopStats) {
    let area = frame.area();
    let mut lines = layout::lines(stats, area.width.into(), area.height.into());
    lines.push((KEYS.to_owned(), LineStyle::Hint));
    let lines = lines.into_iter().map(|(text, kind)| Line::styled(text, style(kind)));
    frame.render_widget(Paragraph::new(lines.collect::<Vec<_>>()), area);
}

/// Draws as many lines of a table as fit.
pub(super) fn draw_table(frame: &mut Frame<'_>, text: &str) {
    let lines =
        text.lines().take(usize::from(frame.area().height).saturating_sub(1)).map(Line::raw);
    let lines = lines.chain([Line::styled(KEYS, style(LineStyle::Hint))]);
    frame.render_widget(Paragraph::new(lines.collect::<Vec<_>>()), frame.area());
}

/// Draws the error that is shown when no member responds.
pub(super) fn draw_error(frame: &mut Frame<'_>, error: &str) {
    let error = Line::styled(error.to_owned(), style(LineStyle::Fault));
    let lines = vec![error, Line::styled(KEYS, style(LineStyle::Hint))];
    frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: false }), frame.area());
}

fn style(kind: LineStyle) -> Style {
    match kind {
        LineStyle::Plain => Style::new(),
        LineStyle::Heading => Style::new().bold(),
        LineStyle::Leader => Style::new().fg(Color::Green),
        LineStyle::Fault => Style::new().fg(Color::Red),
        LineStyle::Hint => Style::new().dim(),
    }
}
