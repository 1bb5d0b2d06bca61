//! Generates the bad-input documentation page, and tests that every check named in the table
//! exists.
//!
//! Must not know: how a check works.

use super::rows;

const HEAD: &str = "# Bad input

How Engram responds to invalid requests, settings and files. `engram-harness bad-input` compares
most cases with etcd; [deliberate differences](differences.md) are listed separately. This page is
generated from `jepsen-like-tests/store/harness/src/bad_input/rows.rs`, which names each row's tests.
";

/// The first row of each section, and its heading.
const SECTIONS: [(u8, &str); 8] = [
    (1, "Keys, leases and watches"),
    (22, "HTTP/2 and gRPC"),
    (26, "Users and administration"),
    (35, "HTTP and JSON"),
    (39, "The Kubernetes API"),
    (46, "Settings and startup"),
    (51, "Damaged files"),
    (57, "Peers and the machine"),
];

/// Returns the text of `docs/compatibility/bad-input.md`.
#[must_use]
pub fn page() -> String {
    let mut page = String::from(HEAD);
    for row in rows::all() {
        if let Some((_, heading)) = SECTIONS.iter().find(|(first, _)| *first == row.number) {
            page.push_str(&format!("\n## {heading}\n\n"));
            page.push_str("| input | response | unchanged or bounded |\n|---|---|---|\n");
        }
        let cells = [row.input, row.response, row.unchanged].map(|cell| cell.replace('|', "\\|"));
        page.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    page
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::page;
    use crate::bad_input::rows::{self, BadInputCheck};
    use crate::bad_input::services;

    fn root() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
    }

    fn text(path: &str) -> String {
        std::fs::read_to_string(root().join(path)).unwrap_or_default()
    }

    /// Returns the source code of this suite, except the table itself.
    fn own_sources() -> String {
        let folder = root().join("jepsen-like-tests/store/harness/src/bad_input");
        let files = std::fs::read_dir(folder).expect("the folder of this file");
        let files = files.map(|file| file.expect("an entry").path());
        let files = files.filter(|file| !file.to_string_lossy().contains("rows"));
        files.map(|file| std::fs::read_to_string(file).expect("text")).collect()
    }

    #[test]
    fn table_has_rows_1_to_60_and_all_their_checks_exist() {
        let numbers: Vec<u8> = rows::all().map(|row| row.number).collect();
        assert_eq!(numbers, (1..=60).collect::<Vec<u8>>());
        let (sources, names) = (own_sources(), services::names());
        for row in rows::all() {
            assert!(!row.checks.is_empty(), "row {} has no check", row.number);
            for check in row.checks {
                let exists = match check {
                    BadInputCheck::Services => {
                        names.iter().any(|(number, _)| *number == row.number)
                    }
                    BadInputCheck::Suite(name) => sources.contains(&format!("\"{name}\"")),
                    BadInputCheck::Test(file, name) => text(file).contains(&format!("fn {name}(")),
                    BadInputCheck::Case(suite, file, needle) => {
                        text("build/xtask/src/stages/suites.rs").contains(suite)
                            && text(file).contains(needle)
                    }
                };
                assert!(exists, "row {}: {check:?} does not exist", row.number);
            }
        }
    }

    #[test]
    fn the_page_of_bad_input_is_generated_from_the_table() {
        let path = "docs/compatibility/bad-input.md";
        assert!(text(path) == page(), "write this into {path}:\n{}", page());
    }
}
