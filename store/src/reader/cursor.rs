//! Reads a range in pages at a fixed revision, for `RangeStream`.
//!
//! Invariant: the concatenated pages equal the response that a plain range would have returned when
//! the cursor was created. Nothing is pinned between pages, so a compaction past the revision ends
//! the stream with an error.

use bytes::{BufMut as _, Bytes, BytesMut};
use proto::etcdserverpb::RangeRequest;
use proto::spliced::{EncodedKeyValue, RangeResponse};

use super::Reader;
use crate::format::key_value;
use crate::range;
use crate::read_error::ReadError;

/// The position of a paginated range read. Created by [`Reader::range_cursor`].
#[derive(Clone, Debug)]
pub struct RangeCursor {
    /// The request for the remaining keys, at the cursor's fixed revision.
    rest: RangeRequest,
    /// The header and count to return with the last page.
    end: RangeResponse,
    /// The number of keys still to return, or `None` if there is no limit.
    remaining_keys: Option<i64>,
    done: bool,
}

impl RangeCursor {
    /// Returns whether the last page has been returned.
    pub fn is_done(&self) -> bool {
        self.done
    }
}

impl Reader {
    /// Starts a paginated range read at the requested revision, or at the current revision.
    ///
    /// *Errors*: the same as for [`Reader::range`]. Sort orders and revision filters are ignored,
    /// so the caller must reject them ([`range::can_be_paged`]).
    pub fn range_cursor(&self, request: &RangeRequest) -> Result<RangeCursor, ReadError> {
        self.read_consistently(|view| {
            let (revision, _) = view.resolve_revision(request.revision)?;
            let count = range::count(view, request)?;
            let header = Some(range::header(view.revision));
            let rest = RangeRequest {
                revision,
                sort_order: 0,
                sort_target: 0,
                min_mod_revision: 0,
                max_mod_revision: 0,
                min_create_revision: 0,
                max_create_revision: 0,
                ..request.clone()
            };
            Ok(RangeCursor {
                rest,
                end: RangeResponse { header, count, ..RangeResponse::default() },
                remaining_keys: (request.limit > 0).then_some(request.limit),
                done: false,
            })
        })
    }

    /// Returns the next page, with at most `keys_max` keys. A `keys_max` of 0 is treated as 1.
    ///
    /// *Shape*: only the last page has the header, `more` and `count`. Its header has the revision
    /// that was current when the cursor was created. Calls after the last page return an empty
    /// response. *Errors*: the same as [`Reader::range`].
    pub fn range_page(
        &self,
        cursor: &mut RangeCursor,
        keys_max: usize,
    ) -> Result<RangeResponse, ReadError> {
        if cursor.done {
            return Ok(RangeResponse::default());
        }
        if cursor.rest.count_only {
            cursor.done = true;
            return Ok(cursor.end.clone());
        }
        let keys_max = i64::try_from(keys_max.max(1)).unwrap_or(i64::MAX);
        cursor.rest.limit = cursor.remaining_keys.map_or(keys_max, |wanted| wanted.min(keys_max));
        let (kvs, more) = self.read_consistently(|view| range::read_page(view, &cursor.rest))?;
        let wanted = cursor.remaining_keys.map(|wanted| wanted - kvs.len() as i64);
        if !more || wanted == Some(0) {
            cursor.done = true;
            return Ok(RangeResponse { kvs, more, ..cursor.end.clone() });
        }
        cursor.remaining_keys = wanted;
        cursor.rest.key = key_after(&kvs)?;
        Ok(RangeResponse { kvs, ..RangeResponse::default() })
    }
}

/// Returns the smallest key greater than the last key of a page.
fn key_after(kvs: &[EncodedKeyValue]) -> Result<Bytes, ReadError> {
    let Some(last) = kvs.last() else { return Ok(Bytes::new()) };
    let key = key_value::read(&last.0)?.key;
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    Ok(next.freeze())
}
