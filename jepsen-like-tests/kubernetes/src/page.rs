//! Generates two pages: the differences from Kubernetes that users notice, and the differences that
//! the comparison suites accept.

use anyhow::Result;

use crate::control_plane::error_lines::CHANCE;
use crate::diff::accepted::{ACCEPTED, Occurrence};
use crate::diff::conversation::{HEADERS, PRESENCE_ONLY_HEADERS};
use crate::diff::mask::MASKS;
use crate::{controllers, kubectl, served};

const COMPARISON: &str = "\
# How Engram is compared with Kubernetes

This page lists the differences that the test suites accept or mask. In patterns, `*` matches any
text. The differences that users can notice are on [their own page](../compatibility/kubernetes.md).
`make fix` generates this page from `jepsen-like-tests/kubernetes/src/page.rs`.

## API requests

`engram-kubernetes diff`, `bad-input`, `webhooks` and `front-end` send the same requests to
kube-apiserver and Engram. Status codes, bodies, watch streams and these headers must be equal:
{equal}.
Only the presence of {present} is compared.

Each row names the suite that checks it. Without a filter, that suite fails if the row matches
nothing, unless the row is marked *race*: such a difference depends on timing.

| request | place | accepted difference | reason | required in |
|---|---|---|---|---|
";

const KUBECTL: &str = "
## kubectl

`engram-kubernetes kubectl` compares output and exit codes. Besides the values above, it masks
durations, column widths, temporary files, the prefixes of log lines, the progress lines of a
rollout, and the descriptions in `kubectl explain`. The following lines may differ, and an
unfiltered run fails if a row matches no difference.

| command | lines | reason |
|---|---|---|
";

const CONTROL_PLANE: &str = "
## Kubernetes on Engram's store

`engram-kubernetes control-plane` runs Kubernetes on etcd and on Engram, kills the leader, and
fails if Kubernetes logs an error only with Engram. The errors below depend on races with either
store, so they are not compared and need not occur.

| the error contains | race |
|---|---|
";

/// Returns the text of `docs/compatibility/kubernetes.md`.
#[must_use]
pub fn differences() -> String {
    format!("{}\n{}", include_str!("page.md.in"), served::section())
}

/// Returns the text of `docs/testing/kubernetes.md`.
///
/// *Errors*: a file of this crate does not parse.
pub fn comparisons() -> Result<String> {
    let mut page = COMPARISON
        .replace("{equal}", &quote(HEADERS))
        .replace("{present}", &quote(PRESENCE_ONLY_HEADERS));
    for row in ACCEPTED {
        let mut request = quote(&[if row.operation == "GET " { "GET /" } else { row.operation }]);
        if !row.request.is_empty() {
            request += &format!(" with `{}`", row.request);
        }
        let suite = match row.occurs {
            Occurrence::InDiff => "`diff`",
            Occurrence::InBadInput => "`bad-input`",
            Occurrence::Race => "*race*",
        };
        let (places, values) = (quote(row.places), row.values.describe());
        page += &format!("| {request} | {places} | {values} | {} | {suite} |\n", row.reason);
    }
    page += "\nThe following are masked, because chance, time or the setup decides them.\n\n";
    page += "| masked | reason |\n|---|---|\n";
    for (what, reason) in MASKS {
        page += &format!("| {what} | {reason} |\n");
    }
    page += KUBECTL;
    for (command, lines, reason) in kubectl::accepted::ACCEPTED {
        page += &format!("| `{command}` | {} | {reason} |\n", quote(lines));
    }
    page += &format!("\n{}{CONTROL_PLANE}", controllers::accepted::section()?);
    for (text, reason) in CHANCE {
        page += &format!("| `{text}` | {reason} |\n");
    }
    Ok(page + &served::coverage()?)
}

fn quote(words: &[&str]) -> String {
    format!("`{}`", words.join("`, `"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn generated_page_of_differences() {
        rig::generated::check_page("docs/compatibility/kubernetes.md", &super::differences());
    }

    #[test]
    fn generated_page_of_comparisons() {
        rig::generated::check_page("docs/testing/kubernetes.md", &super::comparisons().unwrap());
    }
}
