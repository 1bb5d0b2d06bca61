//! Rules that need only a file's text: length, line width, header and markers of unfinished work.

use super::{Findings, Rule};

/// The number of lines above which a source file gets a warning.
const FILE_LINES_WARNED: usize = 600;
/// The maximum number of lines in a source file.
const FILE_LINES_MAX: usize = 1000;
/// The maximum number of characters in a line.
pub(super) const LINE_CHARS_MAX: usize = 100;

/// The length from which a string literal, such as an etcd error message, exempts its line from the
/// width limit.
const WHOLE_TEXT_CHARS: usize = 50;

/// Markers of unfinished work. Each is split in two, so that this file does not match them.
const MARKERS: &[(&str, &str)] = &[
    ("todo", "!("),
    ("unimplemented", "!("),
    ("dbg", "!("),
    ("FIX", "ME"),
    ("XX", "X"),
    ("HA", "CK"),
    ("TO", "DO"),
    ("allow(dead", "_code"),
    ("allow(unu", "sed"),
];

/// Checks the text of a file.
pub(crate) fn check(path: &str, text: &str, findings: &mut Findings) {
    let code = path.ends_with(".rs") || path.ends_with(".go");
    if code {
        check_length(path, text, findings);
    }
    if path.ends_with(".rs") {
        check_header(path, text, findings);
        check_width(path, text, findings);
    }
    if code || path.ends_with(".sh") {
        check_markers(path, text, findings);
    }
}

fn check_length(path: &str, text: &str, findings: &mut Findings) {
    let lines = text.lines().count();
    if lines > FILE_LINES_MAX {
        let message =
            format!("{lines} lines; {FILE_LINES_MAX} is the limit: split the file by topic");
        findings.add(Rule::FileLength, path, 0, message);
    } else if lines > FILE_LINES_WARNED {
        findings.warnings.push(format!("{path}: {lines} lines ({FILE_LINES_MAX} is the limit)"));
    }
}

fn check_header(path: &str, text: &str, findings: &mut Findings) {
    let first = text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default();
    let has_header = first.strip_prefix("//!").is_some_and(|rest| !rest.trim().is_empty());
    if !has_header {
        let message = "begins without `//!`: what it is, its invariants, what it must not know";
        findings.add(Rule::Header, path, 1, message);
    }
}

fn check_width(path: &str, text: &str, findings: &mut Findings) {
    for (number, line) in text.lines().enumerate() {
        let chars = line.chars().count();
        if chars > LINE_CHARS_MAX && !has_whole_text(line) {
            let message = format!("{chars} columns, limit {LINE_CHARS_MAX}");
            findings.add(Rule::LineWidth, path, number + 1, message);
        }
    }
}

/// Returns whether a line has a URL or a long string literal, which must stay unbroken to be
/// searchable.
fn has_whole_text(line: &str) -> bool {
    let text_chars = line.split('"').skip(1).step_by(2).map(|text| text.chars().count()).max();
    line.contains("://") || text_chars.is_some_and(|chars| chars >= WHOLE_TEXT_CHARS)
}

fn check_markers(path: &str, text: &str, findings: &mut Findings) {
    for (number, line) in text.lines().enumerate() {
        for (head, tail) in MARKERS {
            if holds_word(line, &format!("{head}{tail}")) {
                let message = format!("`{head}{tail}` was left: finish it, or open an issue");
                findings.add(Rule::LeftOver, path, number + 1, message);
            }
        }
    }
}

/// Whether a line holds a marker that is not part of a longer word.
fn holds_word(line: &str, marker: &str) -> bool {
    line.match_indices(marker).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + marker.len()..].chars().next();
        let joined = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '_');
        let open = marker.ends_with('(') || marker.contains('(');
        !joined(before) && (open || !joined(after))
    })
}
