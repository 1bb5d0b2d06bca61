//! Finds the lines that a planted bug replaces, also after they were formatted or commented anew.

use std::ops::Range;

/// Returns the byte ranges of the runs of whole lines in `text` that have the code of `lines`.
///
/// Identical lines take precedence. Without any, white space, commas and lines of comments are
/// ignored, because rustfmt and editors change them freely.
pub(super) fn find(text: &str, lines: &str) -> Vec<Range<usize>> {
    let identical = find_by(text, lines, str::to_owned);
    if identical.is_empty() { find_by(text, lines, strip_layout) } else { identical }
}

fn strip_layout(line: &str) -> String {
    if line.trim_start().starts_with("//") {
        return String::new();
    }
    line.chars().filter(|it| !it.is_whitespace() && *it != ',').collect()
}

fn find_by(text: &str, lines: &str, normalize: fn(&str) -> String) -> Vec<Range<usize>> {
    let wanted: String = lines.split_inclusive('\n').map(normalize).collect();
    let mut code = Vec::new();
    let mut end = 0;
    for line in text.split_inclusive('\n') {
        end += line.len();
        code.push((end - line.len()..end, normalize(line)));
    }
    code.retain(|(_, line)| !line.is_empty());
    let match_from = |first: usize| {
        let mut rest = wanted.as_str();
        for (bytes, line) in &code[first..] {
            rest = rest.strip_prefix(line.as_str())?;
            if rest.is_empty() {
                return Some(code[first].0.start..bytes.end);
            }
        }
        None
    };
    (0..code.len()).filter_map(match_from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = "    count(1, 2);\n";

    fn find_texts(text: &str) -> Vec<&str> {
        find(text, LINES).into_iter().map(|bytes| &text[bytes]).collect()
    }

    #[test]
    fn lines_are_found_after_a_change_of_layout_or_comments() {
        let call = "  count(\n    1,\n    // The second.\n    2,\n  );\n";
        assert_eq!(find_texts(&format!("{{\n  // Counts.\n{call}}}\n")), [call]);
    }

    #[test]
    fn identical_lines_take_precedence() {
        assert_eq!(find_texts("  count(1, 2);\n    count(1, 2);\n"), [LINES]);
        assert_eq!(find_texts("  count(1, 2);\ncount(1, 2);\n").len(), 2);
    }

    #[test]
    fn other_code_and_parts_of_lines_do_not_match() {
        for text in ["    count(1, 3);\n", "    recount(1, 2);\n", "    count(1, 2); stop();\n"] {
            assert_eq!(find_texts(text), [""; 0]);
        }
    }
}
