//! Adds `Warning` headers, which kubectl shows to its user.
//!
//! Compat: each text is sent once. If all texts together exceed [`TOTAL_CHARS_MAX`], each is
//! truncated to [`CUT_CHARS`], and no more are added once the total is reached.

use std::collections::HashSet;

use http::header::WARNING;

use super::response::{self, HttpResponse};

const TOTAL_CHARS_MAX: usize = 4096;
const CUT_CHARS: usize = 256;

/// The full texts of a response's warnings, kept because a later warning can cause all of them to
/// be truncated.
#[derive(Clone, Default)]
struct SentWarnings(Vec<String>);

/// Adds warnings to a response.
pub(crate) fn warn(response: &mut HttpResponse, warnings: &[String]) {
    if !warnings.is_empty() {
        let SentWarnings(earlier) = response.extensions_mut().remove().unwrap_or_default();
        set_warnings(response, earlier.iter().chain(warnings));
    }
}

/// Adds the deprecation warning of a resource's API version. Compat: it comes before all other
/// warnings.
pub(crate) fn warn_of_version(response: &mut HttpResponse, warning: String) {
    let SentWarnings(others) = response.extensions_mut().remove().unwrap_or_default();
    set_warnings(response, std::iter::once(&warning).chain(&others));
}

fn set_warnings<'a>(response: &mut HttpResponse, warnings: impl Iterator<Item = &'a String>) {
    let (mut seen, mut sent) = (HashSet::new(), Vec::new());
    let (mut whole_chars, mut cut_chars) = (0, 0);
    for warning in warnings.filter(|warning| !warning.is_empty() && seen.insert(*warning)) {
        let chars = warning.chars().count();
        whole_chars += chars;
        cut_chars += chars.min(CUT_CHARS);
        sent.push(warning.clone());
        if whole_chars > TOTAL_CHARS_MAX && cut_chars >= TOTAL_CHARS_MAX {
            break;
        }
    }
    let chars_max = if whole_chars > TOTAL_CHARS_MAX { CUT_CHARS } else { usize::MAX };
    response.headers_mut().remove(WARNING);
    for warning in &sent {
        // Compat: characters not allowed in a quoted string are left out.
        let text: String = warning.chars().take(chars_max).filter(|c| !c.is_control()).collect();
        let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
        response::header(response, WARNING, &format!("299 - \"{quoted}\""));
    }
    response.extensions_mut().insert(SentWarnings(sent));
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    /// Returns the length of each warning's text after the batches were added.
    fn lengths(batches: &[&[String]]) -> Vec<usize> {
        let mut response = response::bare(StatusCode::OK);
        batches.iter().for_each(|batch| warn(&mut response, batch));
        response
            .headers()
            .get_all(WARNING)
            .iter()
            .map(|line| line.len() - "299 - \"\"".len())
            .collect()
    }

    #[test]
    fn warnings_are_cut_only_when_together_they_exceed_4096_characters() {
        let (long, short) = (["a".repeat(4000)], ["b".repeat(96)]);
        assert_eq!(lengths(&[&long, &short, &long]), [4000, 96]);
        assert_eq!(lengths(&[&long, &short, &["c".to_owned()]]), [256, 96, 1]);
        let many: Vec<String> = (0..1000).map(|number| format!("{number:0100}")).collect();
        assert_eq!(lengths(&[&many, &short]), [100; 41]);
    }
}
