//! Checks that the suites and tests that the compatibility pages cite as evidence exist.
//!
//! A citation is in backticks: either `suite NAME`, which `stages/suites.rs` must run, or
//! `folder/file::test`, a function in a file whose path ends with `folder/file`. Must not know: the
//! claims that the pages make.

use crate::tidy::{Findings, Rule};

const PAGES: &str = "docs/compatibility/";
const STAGES: &str = "build/xtask/src/stages/suites.rs";

/// Reports every suite or test that a compatibility page cites but that does not exist. `sources`
/// holds the path and text of every file in the repository.
pub(crate) fn check(sources: &[(String, String)], findings: &mut Findings) {
    for (path, text) in sources.iter().filter(|(path, _)| path.starts_with(PAGES)) {
        for (number, line) in text.lines().enumerate() {
            // Take the text inside each pair of backticks.
            for word in line.split('`').skip(1).step_by(2) {
                if let Some(wrong) = check_citation(word, sources) {
                    findings.add(Rule::Proof, path, number + 1, wrong);
                }
            }
        }
    }
}

fn check_citation(word: &str, sources: &[(String, String)]) -> Option<String> {
    if let Some(suite) = word.strip_prefix("suite ").filter(|suite| *suite != "NAME") {
        let runs =
            |text: &str| ['"', ' '].iter().any(|it| text.contains(&format!(", \"{suite}{it}")));
        let is_run = sources.iter().any(|(path, text)| path == STAGES && runs(text));
        return (!is_run).then(|| format!("`{word}` is not a suite that {STAGES} runs"));
    }
    let (file, test) = word.split_once("::")?;
    let is_name = |text: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-/".contains(c))
    };
    if !is_name(file) || !is_name(test) || (file, test) == ("folder/file", "test") {
        return None;
    }
    let (ends, function) = (format!("/{file}.rs"), format!("fn {test}("));
    let is_there =
        sources.iter().any(|(path, text)| path.ends_with(&ends) && text.contains(&function));
    (!is_there).then(|| format!("`{word}` is not an existing test"))
}
