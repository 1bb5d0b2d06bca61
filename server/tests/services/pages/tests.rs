//! Tests that the etcd compatibility page is complete and up to date.

use std::collections::BTreeSet;

use super::etcd_page;
use super::fields::ROWS;
use super::messages::{entries, pool};

#[test]
fn generated_page_of_etcds_api() {
    rig::generated::check_page("docs/compatibility/etcd.md", &etcd_page());
}

/// Returns every pair of message name and field name listed on the page.
fn on_the_page() -> BTreeSet<(String, String)> {
    let mut message = String::new();
    let mut found = BTreeSet::new();
    for line in etcd_page().lines() {
        let cells: Vec<&str> = line.split(" | ").collect();
        let [name, fields, ..] = cells[..] else { continue };
        let name = name.trim_start_matches('|').trim();
        if !name.is_empty() {
            message = name.to_owned();
        }
        for field in fields.split(", ") {
            let field = field.trim_matches('`').to_owned();
            found.insert((message.clone(), field));
        }
    }
    found
}

#[test]
fn every_field_of_every_message_has_a_row() {
    let found = on_the_page();
    let mut fields = 0;
    for entry in entries(&pool()) {
        for field in entry.message.fields() {
            let pair = (entry.message.name().to_owned(), field.name().to_owned());
            assert!(found.contains(&pair), "no row for {pair:?}");
            fields += 1;
        }
    }
    assert!(fields > 230, "{fields}");
}

#[test]
fn field_notes_refer_to_existing_fields_and_have_no_duplicates() {
    let all: BTreeSet<_> = entries(&pool())
        .iter()
        .flat_map(|entry| {
            let message = entry.message.name().to_owned();
            let fields: Vec<_> = entry.message.fields().collect();
            fields.into_iter().map(move |field| (message.clone(), field.name().to_owned()))
        })
        .collect();
    let mut seen = BTreeSet::new();
    for row in ROWS {
        for field in row.fields {
            let pair = (row.message.to_owned(), (*field).to_owned());
            assert!(all.contains(&pair), "{pair:?} is no field of a served message");
            assert!(seen.insert(pair), "{field} of {} twice", row.message);
        }
    }
}
