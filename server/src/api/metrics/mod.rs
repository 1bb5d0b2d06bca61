//! Renders `/metrics`: etcd's names where the meaning is the same, and `engram_*` elsewhere.
//!
//! Invariant: the numbers of other crates are read at each scrape, not copied along the hot path.

mod call_series;
mod control_series;
mod page;
mod peer_series;
mod process;
mod series;

use std::sync::atomic::Ordering;

use crate::member::Member;
use page::MetricsPage;
pub(crate) use process::command_line;
pub use process::{DROPPED_LOG_LINES, ProcessStats};

/// Renders the body of `/metrics`.
pub(crate) fn render(member: &Member) -> String {
    let metrics = member.metrics();
    metrics.scrapes_in_flight.fetch_add(1, Ordering::Relaxed);
    let mut page = MetricsPage::new();
    series::write(member, &mut page);
    peer_series::write(member, &mut page);
    control_series::write(member, &mut page);
    call_series::write(member.calls(), &mut page);
    metrics.scrapes_in_flight.fetch_sub(1, Ordering::Relaxed);
    metrics.scrapes.fetch_add(1, Ordering::Relaxed);
    page.into_text()
}

/// Renders the metrics that describe the member itself.
pub(crate) fn render_without_calls(member: &Member) -> String {
    let mut page = MetricsPage::new();
    series::write(member, &mut page);
    page.into_text()
}
