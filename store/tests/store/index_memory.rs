//! Checks the memory budget of the index with a million keys.
//!
//! The test runs in its own process, so that the resident memory can be compared with the index's
//! own accounting.

use store::RowRevision;
use store::index::{At, KeyIndex};

use crate::support::process::run_in_own_process;

const KEYS: u64 = 1_000_000;
const KEY_BYTES: u64 = 48;
/// The memory budget per key, including the key's own bytes. The measured cost is about 62 bytes,
/// because leaves share prefixes. The design allows up to 110 bytes in addition to the key.
const BYTES_PER_KEY_MAX: u64 = 80;

/// Returns a 48-byte key. Consecutive numbers give keys in pseudo-random order.
fn key(number: u64) -> String {
    let scattered = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let namespace = scattered >> 57;
    format!("/registry/pods/namespace-{namespace:03}/p{:018}", scattered % 10_u64.pow(18))
}

fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").expect("Linux reports memory");
    let pages: u64 = statm.split(' ').nth(1).and_then(|it| it.parse().ok()).expect("a number");
    pages * 4096
}

#[test]
fn index_of_a_million_keys_stays_within_the_memory_budget() {
    run_in_own_process(fill_and_measure_index);
}

fn fill_and_measure_index() {
    assert_eq!(key(1).len() as u64, KEY_BYTES);
    let before = resident_bytes();
    let mut index = KeyIndex::new();
    let mut published = index.clone();
    for number in 0..KEYS {
        let main = i64::try_from(number).expect("small") + 2;
        index.put(key(number).as_bytes(), RowRevision::new(main, 0));
        if number % 64 == 0 {
            published = index.clone();
        }
    }
    drop(published);
    assert_eq!(index.count(&[], None, At::Latest), KEYS);
    let counted = index.heap_bytes() as u64 / KEYS;
    let resident = (resident_bytes() - before) / KEYS;
    let summary = format!("bytes per key: {counted} counted, {resident} resident");
    assert!(counted <= BYTES_PER_KEY_MAX, "{summary}");
    // Allow an extra 25% for allocator fragmentation.
    assert!(resident <= BYTES_PER_KEY_MAX * 5 / 4, "{summary}");
}
