//! Compares the in-memory store with a simple model under random entries, reads, compaction steps,
//! restarts and crashes.

use std::sync::Arc;

use proptest::prelude::*;
use store::engine::Memory;

use crate::support::{check, requests};

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 400,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn store_matches_the_reference_model(
        actions in prop::collection::vec(requests::action(), 1..60),
    ) {
        let memory = Memory::new();
        let mut crash = || {
            memory.crash();
            true
        };
        check::run(Arc::new(memory.clone()), &mut crash, &actions);
    }
}
