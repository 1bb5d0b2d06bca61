//! The sort order, revision filters and limit of a range request.
//!
//! Compat: etcd applies the limit after filtering and sorting. Engram keeps etcd's one exception:
//! with no sort order and a sort target other than the key, the limit is applied in key order
//! first, and the resulting page is then sorted.

use std::cmp::Ordering;

use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};

use crate::engine::Direction;
use crate::index::KeyState;

/// The sort criterion for a result that is not in key order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sort {
    pub(crate) target: SortTarget,
    pub(crate) descending: bool,
}

/// The plan for iterating over the keys of a range, and for sorting and limiting the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    /// The direction in which the keys are iterated.
    pub(crate) direction: Direction,
    /// The maximum number of keys to return, or `usize::MAX` for no limit.
    pub(crate) limit: usize,
    /// Whether iteration may stop as soon as it finds more than `limit` keys.
    pub(crate) stops_early: bool,
    /// The sort to apply to the matching keys, if any.
    pub(crate) sort: Option<Sort>,
}

impl Order {
    /// Returns the order that a request specifies. Unknown enum values, which the gRPC service
    /// rejects, are treated as 0.
    pub(crate) fn from_request(request: &RangeRequest) -> Self {
        let order = SortOrder::try_from(request.sort_order).unwrap_or(SortOrder::None);
        let target = SortTarget::try_from(request.sort_target).unwrap_or(SortTarget::Key);
        let limit = match usize::try_from(request.limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        let descending = order == SortOrder::Descend;
        if target == SortTarget::Key {
            let direction = if descending { Direction::Descending } else { Direction::Ascending };
            return Self { direction, limit, stops_early: true, sort: None };
        }
        Self {
            direction: Direction::Ascending,
            limit,
            stops_early: order == SortOrder::None && !Filter::from_request(request).is_active(),
            sort: Some(Sort { target, descending }),
        }
    }
}

impl Sort {
    /// Compares two keys by version or revision. Returns `Equal` for the targets `Key` and `Value`,
    /// which `KeyState` does not contain.
    pub(crate) fn compare(&self, left: &KeyState, right: &KeyState) -> Ordering {
        let ordering = match self.target {
            SortTarget::Version => left.version.cmp(&right.version),
            SortTarget::Create => left.created.cmp(&right.created),
            SortTarget::Mod => left.modified.main.cmp(&right.modified.main),
            SortTarget::Key | SortTarget::Value => Ordering::Equal,
        };
        self.apply_direction(ordering)
    }

    /// Reverses an ascending ordering if the sort is descending.
    pub(crate) fn apply_direction(&self, ascending: Ordering) -> Ordering {
        if self.descending { ascending.reverse() } else { ascending }
    }
}

/// Bounds on the create and mod revisions of the keys to return. 0 means no bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Filter {
    min_mod: i64,
    max_mod: i64,
    min_create: i64,
    max_create: i64,
}

impl Filter {
    pub(crate) fn from_request(request: &RangeRequest) -> Self {
        Self {
            min_mod: request.min_mod_revision,
            max_mod: request.max_mod_revision,
            min_create: request.min_create_revision,
            max_create: request.max_create_revision,
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        [self.min_mod, self.max_mod, self.min_create, self.max_create] != [0; 4]
    }

    pub(crate) fn admits(&self, state: &KeyState) -> bool {
        let within = |number: i64, min: i64, max: i64| {
            (min == 0 || number >= min) && (max == 0 || number <= max)
        };
        within(state.modified.main.0, self.min_mod, self.max_mod)
            && within(state.created.0, self.min_create, self.max_create)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(order: SortOrder, target: SortTarget) -> RangeRequest {
        RangeRequest {
            limit: 3,
            sort_order: order.into(),
            sort_target: target.into(),
            ..RangeRequest::default()
        }
    }

    #[test]
    fn key_order_needs_no_sort_and_stops_at_the_limit() {
        for (order, direction) in [
            (SortOrder::None, Direction::Ascending),
            (SortOrder::Ascend, Direction::Ascending),
            (SortOrder::Descend, Direction::Descending),
        ] {
            let order = Order::from_request(&request(order, SortTarget::Key));
            assert_eq!(order, Order { direction, limit: 3, stops_early: true, sort: None });
        }
    }

    #[test]
    fn non_key_sort_scans_all_keys_unless_sort_order_is_none_and_unfiltered() {
        let explicit_order = Order::from_request(&request(SortOrder::Ascend, SortTarget::Mod));
        assert!(!explicit_order.stops_early && explicit_order.sort.is_some());
        let default_order = Order::from_request(&request(SortOrder::None, SortTarget::Mod));
        assert!(
            default_order.stops_early && default_order.sort.is_some_and(|sort| !sort.descending)
        );
        let filtered =
            RangeRequest { min_mod_revision: 1, ..request(SortOrder::None, SortTarget::Mod) };
        assert!(!Order::from_request(&filtered).stops_early);
    }

    #[test]
    fn zero_or_negative_limit_means_unlimited() {
        for limit in [0, -1, i64::MIN] {
            let order = Order::from_request(&RangeRequest { limit, ..RangeRequest::default() });
            assert_eq!(order.limit, usize::MAX);
        }
    }
}
