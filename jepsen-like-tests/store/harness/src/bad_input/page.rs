//! Generates the bad-input documentation page.
//!
//! Must not know: how a check works.

use super::rows;

const HEAD: &str = "# Bad input

How Engram responds to invalid requests, settings and files. The
[deliberate differences](differences.md) from etcd are listed separately. `make fix` generates this
page from `jepsen-like-tests/store/harness/src/bad_input/rows.rs`.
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
    use crate::bad_input::rows;

    #[test]
    fn table_has_rows_1_to_60_and_this_suite_has_checks_for_its_own() {
        assert!(rows::all().map(|row| row.number).eq(1..=60));
        let checks = rows::suite_checks();
        // The suites for the gateway, silent connections and Kubernetes send the other inputs.
        for number in (1..=60).filter(|number| !matches!(number, 35..=37 | 39..=45)) {
            assert!(checks.iter().any(|(row, _)| *row == number), "row {number} has no check");
        }
    }

    #[test]
    fn generated_page_of_bad_input() {
        rig::generated::check_page("docs/compatibility/bad-input.md", &super::page());
    }
}
