//! The lines of kubectl's output that may differ. The other lines of the same command and its exit
//! code are still compared.
//!
//! Invariant: `docs/testing/kubernetes.md` shows this table.

use std::sync::{Mutex, PoisonError};

use rig::glob;

/// A command line, lines of its output, and why they differ. `*` matches any text.
pub const ACCEPTED: [(&str, &[&str], &str); 5] = [
    ("version -o *", BUILD, "they describe how each program was built"),
    ("get --raw /version", BUILD, "they describe how each program was built"),
    ("get --raw /version", &["*engramVersion*"], "Engram adds its own version"),
    ("api-versions", &["batch/v1beta1"], "Engram also serves `batch/v1beta1`"),
    (
        "patch pod one *restartPolicy*",
        &["@@ *", " *", "- *", "+ *"],
        "kube-apiserver appends a diff of its internal Go types to the message",
    ),
];

const BUILD: &[&str] = &["*compiler*", "*goVersion*", "*gitCommit*"];

/// The lines that each row of [`ACCEPTED`] has removed from the output of each side.
#[derive(Debug, Default)]
pub struct RemovedLines(Mutex<[[Vec<String>; 2]; ACCEPTED.len()]>);

impl RemovedLines {
    /// Returns the output of a command on side 0 or 1 without the lines that may differ.
    pub(super) fn remove(&self, side: usize, command: &str, output: &str) -> String {
        let mut removed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut kept = String::new();
        for line in output.lines() {
            let row = ACCEPTED.iter().position(|(commands, lines, _)| {
                glob(commands, command) && lines.iter().any(|pattern| glob(pattern, line))
            });
            match row {
                Some(row) => removed[row][side].push(line.to_owned()),
                None => kept.extend([line, "\n"]),
            }
        }
        kept
    }

    /// Returns the rows that have not hidden a difference.
    #[must_use]
    pub fn unused(&self) -> Vec<String> {
        let removed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let rows = ACCEPTED
            .iter()
            .zip(removed.iter())
            .filter(|(_, [upstream, engram])| upstream == engram);
        rows.map(|((command, lines, _), _)| format!("{command}: {lines:?}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_removes_only_its_lines_and_is_used_only_if_they_differ() {
        let removed = RemovedLines::default();
        assert_eq!(removed.remove(1, "api-versions", "batch/v1\nbatch/v1beta1\n"), "batch/v1\n");
        assert_eq!(removed.unused().len(), ACCEPTED.len() - 1);
        removed.remove(0, "api-versions", "batch/v1beta1\n");
        assert_eq!(removed.unused().len(), ACCEPTED.len());
    }
}
