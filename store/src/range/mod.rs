//! Evaluates a range request against a view, and builds the response from the encoded values.
//!
//! Invariants: `count` is the number of keys in the range at the revision, regardless of limit and
//! filters. `more` is set if the filtered result exceeds the limit. The header has the view's
//! revision, not the requested revision. A page costs O(log n + page size), plus, for a past
//! revision, the changes since then, because the index stores the count and the newest revision of
//! each subtree.

mod bounds;
mod order;
mod select;

use proto::etcdserverpb::{RangeRequest, ResponseHeader};
use proto::spliced;

pub(crate) use bounds::KeyRange;

use crate::index::At;
use crate::view::{View, ViewError};
use order::{Filter, Order};
use select::RangeQuery;

/// Evaluates a range request.
pub(crate) fn range(
    view: &View<'_>,
    request: &RangeRequest,
) -> Result<spliced::RangeResponse, ViewError> {
    let (_, at) = view.resolve_revision(request.revision)?;
    let keys = KeyRange::new(&request.key, &request.range_end);
    let header = Some(header(view.revision));
    if request.count_only {
        let count = count_keys(view, &keys, at);
        return Ok(spliced::RangeResponse { header, count, ..Default::default() });
    }
    let page = select::select(view, &build_query(request, keys, at))?;
    let count = page.total_count.unwrap_or_else(|| count_keys(view, &keys, at));
    Ok(spliced::RangeResponse { header, kvs: page.kvs, more: page.more, count })
}

fn build_query<'a>(request: &RangeRequest, keys: KeyRange<'a>, at: At) -> RangeQuery<'a> {
    RangeQuery {
        keys,
        at,
        order: Order::from_request(request),
        filter: Filter::from_request(request),
        keys_only: request.keys_only,
    }
}

fn count_keys(view: &View<'_>, keys: &KeyRange<'_>, at: At) -> i64 {
    let index = &view.root.index;
    match *keys {
        KeyRange::Point(key) => i64::from(index.get(key, at).is_some()),
        KeyRange::Span { from, to } => index.count(from, to, at) as i64,
    }
}

/// Returns a header with only the revision set. The gRPC service fills in the other fields.
pub(crate) fn header(revision: i64) -> ResponseHeader {
    ResponseHeader { revision, ..ResponseHeader::default() }
}
