//! Exhaustive checks of the product's decisions, with stateright (docs/testing/models.md).

mod identity;
mod leases;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker as _, HasDiscoveries, Model};

/// Returns the small bounds, followed by the large bounds if `ENGRAM_MODEL_BOUNDS` selects them.
fn select_bounds<B: Copy>(small: &[B], large: &[B]) -> Vec<B> {
    match std::env::var_os("ENGRAM_MODEL_BOUNDS") {
        None => small.to_vec(),
        Some(name) if name == "large" => [small, large].concat(),
        Some(name) => panic!("ENGRAM_MODEL_BOUNDS must be \"large\" or unset, but is {name:?}"),
    }
}

/// Uses up one of the remaining events of a kind. Returns `None` if none remains.
fn spend(remaining: &mut u8) -> Option<()> {
    *remaining = remaining.checked_sub(1)?;
    Some(())
}

/// Visits every state. Panics if an invariant is violated, or an expected state is never reached.
fn check<M>(model: M)
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq,
{
    let properties = model.properties();
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{} states, up to {} steps", checker.unique_state_count(), checker.max_depth());
    let mut discoveries = checker.discoveries();
    let mut unreached = Vec::new();
    for property in properties {
        match (property.expectation.discovery_is_failure(), discoveries.remove(property.name)) {
            (true, Some(path)) => {
                panic!("violated: {}\n{path}last state: {:?}", property.name, path.last_state())
            }
            (false, None) => unreached.push(property.name),
            _ => {}
        }
    }
    assert!(unreached.is_empty(), "never reached: {unreached:?}");
}
