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
    pub(super) all: Option<i64>,
}

/// A key that passed the filter. `key` is empty unless the response is built from the index alone.
struct MatchingKey {
    key: Vec<u8>,
    state: KeyState,
}

/// Runs the query. The count is incomplete if the walk stopped early.
pub(super) fn select(view: &View<'_>, wanted: &RangeQuery<'_>) -> Result<RangePage, ViewError> {
    if wanted.order.sort.is_none() && !wanted.keys_only {
        return in_key_order(view, wanted);
    }
    let by_value = wanted.order.sort.is_some_and(|sort| sort.target == SortTarget::Value);
    let from_index = wanted.keys_only && !by_value;
    let (mut found, all) = walk(view, wanted, |key, state| {
        let key = if from_index { key.to_vec() } else { Vec::new() };
        MatchingKey { key, state }
    });
    let more = found.len() > wanted.order.limit;
    match wanted.order.sort {
        Some(sort) if by_value => {
            let kvs = sorted_by_value(view, &found, sort, wanted)?;
            return Ok(RangePage { kvs, more, all });
        }
        Some(sort) => found.sort_by(|left, right| sort.compare(&left.state, &right.state)),
        None => {}
    }
    found.truncate(wanted.order.limit);
    let kvs = if from_index {
        found.iter().map(|found| key_and_numbers(found).encode()).collect()
    } else {
        let rows: Vec<RowRevision> = found.iter().map(|found| found.state.modified).collect();
        view.rows(&rows)?.into_iter().map(EncodedKeyValue).collect()
    };
    Ok(RangePage { kvs, more, all })
}

/// Handles the common case of a range in key order. It may match a million keys, so only the row
/// revision of each key is collected.
fn in_key_order(view: &View<'_>, wanted: &RangeQuery<'_>) -> Result<RangePage, ViewError> {
    let (mut rows, all) = walk(view, wanted, |_, state| state.modified);
    let more = rows.len() > wanted.order.limit;
    rows.truncate(wanted.order.limit);
    let kvs = view.rows(&rows)?.into_iter().map(EncodedKeyValue).collect();
    Ok(RangePage { kvs, more, all })
}

/// Returns `keep` applied to each key that passes the filter, and the unfiltered key count if the
/// scan did not stop early.
fn walk<T>(
    view: &View<'_>,
    wanted: &RangeQuery<'_>,
    keep: impl Fn(&[u8], KeyState) -> T,
) -> (Vec<T>, Option<i64>) {
    let mut found = Vec::new();
    let mut seen = 0;
    let stop_above = if wanted.order.stops_early { wanted.order.limit } else { usize::MAX };
    let stopped = each(view, wanted, &mut |key, state| {
        seen += 1;
        if wanted.filter.admits(&state) {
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
fn each(
    view: &View<'_>,
    wanted: &RangeQuery<'_>,
    visit: &mut dyn FnMut(&[u8], KeyState) -> ControlFlow<()>,
) -> ControlFlow<()> {
    match wanted.keys {
        KeyRange::Point(key) => match view.root.index.get(key, wanted.at) {
            Some(state) => visit(key, state),
            None => ControlFlow::Continue(()),
        },
        KeyRange::Span { from, to } => {
            let mut flow = ControlFlow::Continue(());
            let direction: Direction = wanted.order.direction;
            view.root.index.scan(from, to, wanted.at, direction, &mut |key, state| {
                flow = visit(key, state);
                flow
            });
            flow
        }
    }
}

/// Returns a key with its revisions and version. Compat: etcd 3.7 serves keys-only ranges from its
/// index, which has no lease IDs.
fn key_and_numbers(found: &MatchingKey) -> KeyValueView<'_> {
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
    wanted: &RangeQuery<'_>,
) -> Result<Vec<EncodedKeyValue>, ViewError> {
    let names: Vec<RowRevision> = found.iter().map(|found| found.state.modified).collect();
    let rows = view.rows(&names)?;
    let mut read = Vec::with_capacity(rows.len());
    for row in &rows {
        read.push((key_value::read(row)?, row));
    }
    read.sort_by(|(left, _), (right, _)| sort.directed(left.value.cmp(right.value)));
    read.truncate(wanted.order.limit);
    Ok(read
        .into_iter()
        .map(|(kv, row)| match wanted.keys_only {
            true => KeyValueView { value: b"", ..kv }.encode(),
            false => EncodedKeyValue(row.clone()),
        })
        .collect())
}
