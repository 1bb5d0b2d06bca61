//! Checks transactions that only compare. Such a transaction is linearizable if its result is right
//! at the revision of its response, and no earlier response had a higher revision.
//!
//! Must not know: which member served a transaction.

use std::fmt;

use crate::finding::{Finding, Promise, Seconds};
use crate::history::Operation;
use crate::revision::{NewestResponses, Order};

/// A transaction without operations that compared the mod revision of a key, and its response.
#[derive(Debug, Clone)]
pub struct Comparison {
    /// The client that sent the transaction.
    pub client: usize,
    /// The key that was compared.
    pub key: String,
    /// The mod revision that the key was compared with. An absent key has the mod revision 0.
    pub mod_revision: i64,
    /// The time at which the transaction was sent.
    pub invoked_ns: u64,
    /// The revision in the response header.
    pub revision: i64,
    /// Whether the response reported that the mod revisions are equal.
    pub succeeded: bool,
}

impl fmt::Display for Comparison {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, key, mod_revision, invoked_ns, revision, succeeded } = self;
        write!(
            out,
            "{} client {client}: compare the mod revision of {key:?} with {mod_revision}; response \
             at revision {revision}: {}",
            Seconds(*invoked_ns),
            if *succeeded { "equal" } else { "different" }
        )
    }
}

/// Returns a finding for each comparison that is wrong or stale.
#[must_use]
pub fn findings(order: &Order, operations: &[Operation], all: &[Comparison]) -> Vec<Finding> {
    let newest = NewestResponses::new(operations);
    let check = |comparison: &Comparison| {
        let Comparison { key, mod_revision, revision, succeeded, .. } = comparison;
        let actual = order.at(key, *revision).map_or(0, |found| found.mod_revision);
        if (actual == *mod_revision) != *succeeded {
            return Some(Finding {
                promise: Promise::ResponsesMatchRevision,
                text: format!("At revision {revision} the key had the mod revision {actual}."),
                evidence: vec![comparison.to_string()],
            });
        }
        let known = newest.before(comparison.invoked_ns)?;
        (*revision < known.revision).then(|| Finding {
            promise: Promise::ComparisonIsCurrent,
            text: format!(
                "A transaction compared at revision {revision}, although the store had returned \
                 revision {} before it was sent.",
                known.revision
            ),
            evidence: vec![known.to_string(), comparison.to_string()],
        })
    };
    all.iter().filter_map(check).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{ClientAction, StoreChange};

    /// Checks a comparison with "absent". A put of the key was acknowledged at time 5, revision 2.
    fn violated(invoked_ns: u64, revision: i64, succeeded: bool) -> Option<Promise> {
        let change = StoreChange { revision: 2, key: "k".into(), value: Some("a".into()) };
        let put = Operation {
            client: 0,
            key: "k".into(),
            invoked_ns: 0,
            returned_ns: Some(5),
            revision: 2,
            action: ClientAction::Write { value: "a".into() },
        };
        let key = "k".into();
        let comparison =
            Comparison { client: 1, key, mod_revision: 0, invoked_ns, revision, succeeded };
        let found = findings(&Order::new(&[change]).unwrap(), &[put], &[comparison]);
        found.first().map(|finding| finding.promise)
    }

    #[test]
    fn comparison_may_miss_only_a_concurrent_write() {
        assert_eq!(violated(4, 1, true), None);
        assert_eq!(violated(6, 2, false), None);
        assert_eq!(violated(6, 1, true), Some(Promise::ComparisonIsCurrent));
    }

    #[test]
    fn result_that_contradicts_its_revision_is_a_violation() {
        assert_eq!(violated(6, 2, true), Some(Promise::ResponsesMatchRevision));
        assert_eq!(violated(4, 1, false), Some(Promise::ResponsesMatchRevision));
    }
}
