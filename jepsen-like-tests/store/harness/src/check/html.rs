//! The report as one HTML page, which has no script and loads nothing.
//!
//! Invariants: every text of a user, a client or a server is escaped; the size of the page has a
//! limit, however long the run was.
//!
//! Must not know: how a violation was found.

use std::fmt::Write as _;

use checkers::finding::Promise;

use super::chart::chart;
use super::report::{CheckCounts, CheckReport, RoundReport, seconds};

/// How many violations of one guarantee are shown.
const FINDINGS_MAX: usize = 5;
/// How many lines of a counterexample are shown.
const LINES_MAX: usize = 20;
/// How many rounds with violations are listed, and how many without.
const ROUNDS_MAX: usize = 40;
/// The lengths at which lines and paragraphs are truncated.
const LINE_CHARS_MAX: usize = 400;
const PARAGRAPH_CHARS_MAX: usize = 2_000;

const STYLE: &str = include_str!("page.css");
const LEGEND: &str = "<p class=\"legend\">\
    <span><i class=\"failed\"></i>failed, without effect</span> \
    <span><i class=\"unknown\"></i>write with unknown outcome</span> \
    <span><i class=\"median\"></i>median latency</span> \
    <span><i class=\"slowest\"></i>highest latency</span></p>\n\
    <p>A request counts when it ends. A fault's box lasts until all members serve again. Point at \
    a box to see its details.</p>\n";

/// Returns the whole page.
pub(super) fn page(report: &CheckReport) -> String {
    let subject = line(&report.subject);
    let head = format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" \
         content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>Check of {subject}</title>\n\
         <style>{STYLE}</style>\n</head>\n<body>\n<h1>Check of {subject}</h1>\n"
    );
    let again = clipped(&report.repeat_command, PARAGRAPH_CHARS_MAX);
    let tail = format!("<h2>Repeat this run</h2>\n<pre>{again}</pre>\n</body>\n</html>\n");
    let parts = [summary, verdicts, timeline, counterexamples, rounds, errors];
    head + &parts.map(|part| part(report)).concat() + &tail
}

fn summary(report: &CheckReport) -> String {
    let mut part = String::new();
    let mut add = |class: &str, text: &str| {
        let _ = writeln!(part, "<p class=\"{class}\"><strong>{text}</strong></p>");
    };
    match report.by_promise().len() {
        0 if report.error.is_some() => {}
        0 => add("right", "Nothing is wrong."),
        1 => add("broken", "One guarantee was violated."),
        count => add("broken", &format!("{count} guarantees were violated.")),
    }
    if let Some(error) = &report.error {
        add("broken", &format!("The check did not finish: {}", line(error)));
    }
    if report.counts != CheckCounts::default() {
        let (keys, transactions) =
            (report.counts.describe(), report.counts.describe_transactions());
        let _ = writeln!(part, "<p>Checked: {keys}.<br>Transactions: {transactions}.</p>");
        let _ = writeln!(part, "<p>Reached: {}.</p>", report.counts.rare);
    }
    part
}

fn verdicts(report: &CheckReport) -> String {
    let mut part = "<table>\n<tr><th>Guarantee</th><th>Verdict</th></tr>\n".to_owned();
    let violated = report.by_promise();
    for promise in Promise::ALL {
        let (class, verdict) = match violated.get(&promise).map(Vec::len) {
            Some(count) => ("broken", format!("<a href=\"#{promise:?}\">violated ({count})</a>")),
            None if report.known.contains_key(&promise) => {
                ("unchecked", format!("known fault of etcd ({})", report.known[&promise]))
            }
            None if report.checked.contains(&promise) => ("right", "passed".to_owned()),
            None => ("unchecked", "not checked".to_owned()),
        };
        let name = line(promise.description());
        let _ = writeln!(part, "<tr><td>{name}</td><td class=\"{class}\">{verdict}</td></tr>");
    }
    part + "</table>\n"
}

fn timeline(report: &CheckReport) -> String {
    let chart = chart(report);
    if chart.is_empty() { chart } else { format!("<h2>Timeline</h2>\n{chart}{LEGEND}") }
}

fn counterexamples(report: &CheckReport) -> String {
    let mut part = String::new();
    for (promise, findings) in report.by_promise() {
        let name = line(promise.description());
        let _ = writeln!(part, "<h2 class=\"broken\" id=\"{promise:?}\">Violated: {name}</h2>");
        for (number, (round, finding)) in findings.iter().take(FINDINGS_MAX).enumerate() {
            if number == 1 {
                let more = findings.len().min(FINDINGS_MAX) - 1;
                let total = findings.len() - 1;
                let _ = writeln!(part, "<details><summary>{more} of {total} more</summary>");
            }
            let text = clipped(&finding.text, PARAGRAPH_CHARS_MAX);
            let _ = writeln!(part, "<p>{text} <em>({})</em></p>", line(round));
            let lines = finding.evidence.iter().take(LINES_MAX);
            let mut lines: Vec<String> = lines.map(|text| line(text)).collect();
            if finding.evidence.len() > LINES_MAX {
                lines.push(format!("… and {} more lines", finding.evidence.len() - LINES_MAX));
            }
            if !lines.is_empty() {
                let _ = writeln!(part, "<pre>{}</pre>", lines.join("\n"));
            }
        }
        if findings.len() > 1 {
            part += "</details>\n";
        }
    }
    part
}

fn rounds(report: &CheckReport) -> String {
    let mut part = "<h2>Rounds</h2>\n<table class=\"rounds\">\n<tr><th></th><th>Start</th>\
                    <th>Action</th><th>Longest time without a write</th><th>Violations</th></tr>\n"
        .to_owned();
    let (mut passed, mut failed, mut omitted) = (0, 0, 0);
    for RoundReport { name, action: what, span_ns, gap_ns, findings, .. } in &report.rounds {
        let (class, listed) =
            if *findings == 0 { ("right", &mut passed) } else { ("broken", &mut failed) };
        if *listed == ROUNDS_MAX {
            omitted += 1;
            continue;
        }
        *listed += 1;
        let (name, what) = (line(name), line(what));
        // A scenario records no times, so its cells stay empty.
        let start = if span_ns.1 > 0 { seconds(span_ns.0) } else { String::new() };
        let gap = if *gap_ns > 0 { format!("{} ms", gap_ns / 1_000_000) } else { String::new() };
        let _ = writeln!(
            part,
            "<tr><td>{name}</td><td>{start}</td><td>{what}</td><td>{gap}</td>\
             <td class=\"{class}\">{findings}</td></tr>"
        );
    }
    part += "</table>\n";
    if omitted > 0 {
        let _ = writeln!(part, "<p>{omitted} more rounds are not listed.</p>");
    }
    part
}

fn errors(report: &CheckReport) -> String {
    let mut messages = Vec::from_iter(&report.timeline.messages);
    if messages.is_empty() {
        return String::new();
    }
    messages.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let mut part = "<h2>Errors</h2>\n<p>An error during a fault is not a violation.</p>\n<table>\n\
                    <tr><th>Requests</th><th>Message</th></tr>\n"
        .to_owned();
    for (message, count) in messages {
        let _ = writeln!(part, "<tr><td>{count}</td><td>{}</td></tr>", line(message));
    }
    part + "</table>\n"
}

fn line(text: &str) -> String {
    clipped(text, LINE_CHARS_MAX)
}

/// Cuts a text to `chars_max` characters, and escapes it for HTML.
pub(super) fn clipped(text: &str, chars_max: usize) -> String {
    let mut escaped = String::new();
    let mut characters = text.chars();
    for character in characters.by_ref().take(chars_max) {
        match character {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            '\'' => escaped += "&#39;",
            other => escaped.push(other),
        }
    }
    escaped.extend(characters.next().map(|_| '…'));
    escaped
}

#[cfg(test)]
mod tests {
    use checkers::finding::Finding;

    use super::*;
    use crate::rounds::load::RequestError;

    /// Returns a report of rounds with violations, which has `text` in every field.
    fn report_of(text: &str, rounds: u64) -> CheckReport {
        const ROUND_NS: u64 = 5_000_000_000;
        let (subject, again, error) = (text.into(), text.into(), Some(text.into()));
        let mut report =
            CheckReport { subject, repeat_command: again, error, ..CheckReport::default() };
        for (number, promise) in (0..rounds).zip(Promise::ALL.into_iter().cycle()) {
            let (at_ns, is_odd) = (number * ROUND_NS, number % 2 == 1);
            let span_ns = (at_ns, at_ns + ROUND_NS);
            let (name, what, findings) = (text.into(), text.into(), usize::from(!is_odd));
            let fault_ns = span_ns;
            report.rounds.push(RoundReport {
                name,
                action: what,
                fault_ns,
                span_ns,
                gap_ns: 1,
                findings,
            });
            report.leaders.push((at_ns, Some(text.into())));
            report.timeline.add_response(at_ns, at_ns + number);
            let message = format!("{text} {number}");
            report.timeline.add_error(&RequestError { at_ns, is_outcome_unknown: is_odd, message });
            let finding = Finding { promise, text: text.into(), evidence: vec![text.into(); 2] };
            report.findings.push((text.into(), finding));
        }
        report
    }

    #[test]
    fn markup_in_report_fields_is_escaped() {
        let markup = "</title><b x='&lt;'>\"";
        let escaped = "&lt;/title&gt;&lt;b x=&#39;&amp;lt;&#39;&gt;&quot;";
        // A harmless text of the same length gives the same layout.
        let plain = "@".repeat(markup.len());
        let page_of = |text| page(&report_of(text, 2));
        assert!(page_of(&plain).matches(&plain).count() > 20);
        assert_eq!(page_of(markup), page_of(&plain).replace(&plain, escaped));
    }

    #[test]
    fn the_page_of_a_long_run_stays_small() {
        let page = page(&report_of(&"x".repeat(80), 20_000));
        assert!(page.len() < 400_000, "{} bytes", page.len());
        assert!(page.contains("19920 more rounds are not listed."));
        assert_eq!(clipped("äöü", 2), "äö…");
    }

    #[test]
    fn each_guarantee_has_a_verdict() {
        let mut report = CheckReport { error: None, ..report_of("x", 1) };
        report.checked.extend([Promise::OneOrder, Promise::Serves]);
        let page = page(&report);
        let count = |verdict| page.matches(verdict).count();
        assert_eq!((count(">violated (1)<"), count(">passed<")), (1, 1));
        assert_eq!(count(">not checked<"), Promise::ALL.len() - 2);
        assert!(page.contains("One guarantee was violated."));
    }

    #[test]
    fn an_unfinished_check_is_not_shown_as_passed() {
        assert!(page(&CheckReport::default()).contains("Nothing is wrong."));
        let page = page(&CheckReport { error: Some("stopped".into()), ..CheckReport::default() });
        assert!(page.contains("did not finish: stopped") && !page.contains("Nothing is wrong."));
    }

    #[test]
    fn html_report_references_no_external_resources() {
        let page = page(&report_of("x", 2));
        for reference in ["//", "src=", "url(", "<script", "<link", "@import"] {
            assert!(!page.contains(reference), "{reference} is in {page}");
        }
    }
}
