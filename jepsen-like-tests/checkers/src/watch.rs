//! Checks a watch against the store's order of changes: no event may be missing, duplicated or out
//! of order.
//!
//! Must not know: how many streams carried the watch. A resumed watch counts as one watch.

use super::history::StoreChange;

/// Checks a watch of all keys that started at `start_revision`, and describes the first violation,
/// if any.
///
/// `complete_to` is the revision up to which the watch must have received every change.
#[must_use]
pub fn check(
    order: &[StoreChange],
    seen: &[StoreChange],
    start_revision: i64,
    complete_to: i64,
) -> Option<String> {
    let expected: Vec<&StoreChange> =
        order.iter().filter(|change| change.revision >= start_revision).collect();
    for (number, change) in seen.iter().enumerate() {
        match expected.get(number) {
            Some(right) if *right == change => {}
            Some(right) => {
                return Some(format!(
                    "event {number} is {change:?}, but the store's order has {right:?}"
                ));
            }
            None => return Some(format!("event {number} is beyond the order's end: {change:?}")),
        }
    }
    let missing = expected.get(seen.len())?;
    (missing.revision <= complete_to).then(|| format!("{missing:?} was never delivered"))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::StoreChange;

    fn changes(revisions: &[i64]) -> Vec<StoreChange> {
        revisions
            .iter()
            .map(|&revision| StoreChange { revision, key: format!("k{revision}"), value: None })
            .collect()
    }

    #[test]
    fn correct_watch_is_accepted_from_any_start_revision() {
        let order = changes(&[2, 3, 4]);
        assert_eq!(check(&order, &order, 1, 4), None);
        assert_eq!(check(&order, &order[1..], 3, 4), None);
    }

    #[test]
    fn missing_duplicate_and_reordered_events_are_violations() {
        let order = changes(&[2, 3, 4]);
        for wrong in [changes(&[2, 4]), changes(&[2, 2, 3, 4]), changes(&[3, 2, 4])] {
            assert!(check(&order, &wrong, 1, 4).is_some());
        }
    }

    #[test]
    fn watch_that_ends_before_the_required_revision_is_a_violation() {
        let order = changes(&[2, 3, 4]);
        assert!(check(&order, &order[..2], 1, 4).is_some());
        assert_eq!(check(&order, &order[..2], 1, 3), None);
    }
}
