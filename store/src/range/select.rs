//! Selects the keys of a range response. Keys are read from the index, filtered, sorted and
//! truncated before their values are fetched.
//!
//! Invariant: only the rows of the returned page are read, unless the result is sorted by value.

use std::ops::ControlFlow;

use proto::etcdserverpb::range_request::SortTarget;
use proto::spliced::EncodedKeyValue;

use super::bounds::KeyRange;
use super::order::{Filter, Order, Sort};
use crate::engine::Direction;
use crate::format::key_value::{self, KeyValueView};
use crate::index::{At, KeyState};
use crate::types::RowRevision;
use crate::view::{View, ViewError};

/// The parameters of a range read.
pub(super) struct RangeQuery<'a> {
    pub(super) keys: KeyRange<'a>,
    pub(super) at: At,
    pub(super) order: Order,
    pub(super) filter: Filter,
    pub(super) keys_only: bool,
}

/// The result of a range read.
pub(super) struct RangePage {
    pub(super) kvs: Vec<EncodedKeyValue>,
    pub(super) more: bool,
    /// The number of keys in the range, if the scan visited all of them.
    pub(super) total_count: Option<i64>,
}

/// A key that passed the filter. `key` is empty unless the response is built from the index alone.
struct MatchingKey {
    key: Vec<u8>,
    state: KeyState,
}

/// Runs the query. The count is incomplete if the walk stopped early.
pub(super) fn select(view: &View<'_>, query: &RangeQuery<'_>) -> Result<RangePage, ViewError> {
    if query.order.sort.is_none() && !query.keys_only {
        return select_in_key_order(view, query);
    }
    let by_value = query.order.sort.is_some_and(|sort| sort.target == SortTarget::Value);
    let from_index = query.keys_only && !by_value;
    let (mut found, total_count) = walk(view, query, |key, state| {
        let key = if from_index { key.to_vec() } else { Vec::new() };
        MatchingKey { key, state }
    });
    let more = found.len() > query.order.limit;
    match query.order.sort {
        Some(sort) if by_value => {
            let kvs = sorted_by_value(view, &found, sort, query)?;
            return Ok(RangePage { kvs, more, total_count });
        }
        Some(sort) => found.sort_by(|left, right| sort.compare(&left.state, &right.state)),
        None => {}
    }
    found.truncate(query.order.limit);
    let kvs = if from_index {
        found.iter().map(|found| key_without_value(found).encode()).collect()
    } else {
        let rows: Vec<RowRevision> = found.iter().map(|found| found.state.modified).collect();
        view.rows(&rows)?.into_iter().map(EncodedKeyValue).collect()
    };
    Ok(RangePage { kvs, more, total_count })
}

/// Handles the common case of a range in key order. It may match a million keys, so only the row
/// revision of each key is collected.
fn select_in_key_order(view: &View<'_>, query: &RangeQuery<'_>) -> Result<RangePage, ViewError> {
    let (mut rows, total_count) = walk(view, query, |_, state| state.modified);
    let more = rows.len() > query.order.limit;
    rows.truncate(query.order.limit);
    let kvs = view.rows(&rows)?.into_iter().map(EncodedKeyValue).collect();
    Ok(RangePage { kvs, more, total_count })
}

/// Returns `keep` applied to each key that passes the filter, and the unfiltered key count if the
/// scan did not stop early.
fn walk<T>(
    view: &View<'_>,
    query: &RangeQuery<'_>,
    keep: impl Fn(&[u8], KeyState) -> T,
) -> (Vec<T>, Option<i64>) {
    let mut found = Vec::new();
    let mut seen = 0;
    let stop_above = if query.order.stops_early { query.order.limit } else { usize::MAX };
    let stopped = for_each_key(view, query, &mut |key, state| {
        seen += 1;
        if query.filter.admits(&state) {
            found.push(keep(key, state));
            if found.len() > stop_above {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    });
    (found, stopped.is_continue().then_some(seen))
}

/// Visits the keys of the range that exist at the query's revision.
fn for_each_key(
    view: &View<'_>,
    query: &RangeQuery<'_>,
    visit: &mut dyn FnMut(&[u8], KeyState) -> ControlFlow<()>,
) -> ControlFlow<()> {
    match query.keys {
        KeyRange::Point(key) => match view.root.index.get(key, query.at) {
            Some(state) => visit(key, state),
            None => ControlFlow::Continue(()),
        },
        KeyRange::Span { from, to } => {
            let mut flow = ControlFlow::Continue(());
            let direction: Direction = query.order.direction;
            view.root.index.scan(from, to, query.at, direction, &mut |key, state| {
                flow = visit(key, state);
                flow
            });
            flow
        }
    }
}

/// Returns a key with its revisions and version. Compat: etcd 3.7 serves keys-only ranges from its
/// index, which has no lease IDs.
fn key_without_value(found: &MatchingKey) -> KeyValueView<'_> {
    KeyValueView {
        key: &found.key,
        create_revision: found.state.created.0,
        mod_revision: found.state.modified.main.0,
        version: found.state.version,
        ..KeyValueView::default()
    }
}

/// Returns a page sorted by value, which requires fetching the values of all matching keys.
fn sorted_by_value(
    view: &View<'_>,
    found: &[MatchingKey],
    sort: Sort,
    query: &RangeQuery<'_>,
) -> Result<Vec<EncodedKeyValue>, ViewError> {
    let names: Vec<RowRevision> = found.iter().map(|found| found.state.modified).collect();
    let rows = view.rows(&names)?;
    let mut read = Vec::with_capacity(rows.len());
    for row in &rows {
        read.push((key_value::read(row)?, row));
    }
    read.sort_by(|(left, _), (right, _)| sort.apply_direction(left.value.cmp(right.value)));
    read.truncate(query.order.limit);
    Ok(read
        .into_iter()
        .map(|(kv, row)| match query.keys_only {
            true => KeyValueView { value: b"", ..kv }.encode(),
            false => EncodedKeyValue(row.clone()),
        })
        .collect())
}
