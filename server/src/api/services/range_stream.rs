//! RangeStream: a range response in chunks, all read at the revision of the first chunk.
//!
//! Invariants: the merged chunks equal the response of a Range; header, count and `more` are set
//! only on the last chunk. Compat: etcd 3.7; the first chunk has ten keys, and later chunks double
//! or halve to approach the maximum request size. A range with a sort target other than the key is
//! read and sorted as a whole; etcd sorts each chunk, and then skips or repeats keys.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures::Stream;
use futures::stream::BoxStream;
use prost::Message as _;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::spliced::{RangeResponse, RangeStreamResponse};
use store::Revision;
use tonic::Status;

use super::status::status;
use crate::limits::RANGE_STREAM_FIRST_CHUNK_KEYS;
use crate::member::Member;
use crate::member::auth::CallerIdentity;
use crate::member::error::ServeError;

/// Rejects a request with a sort order or revision filter that cannot be streamed. *Errors*:
/// UNIMPLEMENTED, on which clients fall back to Range.
pub(crate) fn check_streamable(request: &RangeRequest) -> Result<(), Status> {
    let default_order = match SortOrder::try_from(request.sort_order) {
        Ok(SortOrder::None) => true,
        Ok(SortOrder::Ascend) => request.sort_target == SortTarget::Key as i32,
        _ => false,
    };
    if !default_order {
        return Err(Status::unimplemented("RangeStream does not support custom sort orders"));
    }
    let filtered = request.min_mod_revision != 0
        || request.max_mod_revision != 0
        || request.min_create_revision != 0
        || request.max_create_revision != 0;
    if filtered {
        return Err(Status::unimplemented("RangeStream does not support revision filters"));
    }
    Ok(())
}

/// The stream of chunks of a range response.
pub(crate) type RangeStream = BoxStream<'static, Result<RangeStreamResponse, Status>>;

/// Returns whether the range must be read and sorted as a whole before its first chunk can be sent.
pub(crate) fn needs_sorting(request: &RangeRequest) -> bool {
    request.sort_target != SortTarget::Key as i32
}

/// Splits a complete response into chunks of about `piece_bytes`.
pub(crate) fn split(mut last: RangeResponse, piece_bytes: usize) -> RangeStream {
    let (mut pieces, mut bytes) = (Vec::new(), 0);
    for kv in std::mem::take(&mut last.kvs) {
        if bytes > 0 && bytes + kv.0.len() > piece_bytes {
            pieces.push(RangeResponse { kvs: std::mem::take(&mut last.kvs), ..Default::default() });
            bytes = 0;
        }
        bytes += kv.0.len();
        last.kvs.push(kv);
    }
    pieces.push(last);
    let wrap = |piece| Ok(RangeStreamResponse { range_response: Some(piece) });
    Box::pin(futures::stream::iter(pieces.into_iter().map(wrap)))
}

/// A stream of range chunks in key order. Each chunk is read only when the client can receive it,
/// so that memory stays bounded.
pub(crate) struct PagedRange {
    member: Arc<Member>,
    /// The request for the remaining keys. `None` after the last chunk.
    rest: Option<RangeRequest>,
    /// The maximum total number of keys to send. `None` if there is no limit.
    limit: Option<i64>,
    sent: i64,
    /// The store's revision when the stream began, or 0 before the first chunk.
    header_revision: i64,
    /// The authorized caller, whose permission is checked again after each chunk.
    identity: CallerIdentity,
}

impl PagedRange {
    /// Starts streaming a validated request. For a linearizable read, the caller must already have
    /// waited for the read index.
    pub(crate) fn open(
        member: Arc<Member>,
        identity: CallerIdentity,
        mut request: RangeRequest,
    ) -> Self {
        let limit = Some(request.limit).filter(|limit| *limit > 0);
        request.limit = limit.map_or(RANGE_STREAM_FIRST_CHUNK_KEYS, |limit| {
            limit.min(RANGE_STREAM_FIRST_CHUNK_KEYS)
        });
        let rest = Some(request);
        PagedRange { member, rest, limit, sent: 0, header_revision: 0, identity }
    }

    fn next_chunk(&mut self, request: RangeRequest) -> Result<RangeStreamResponse, Status> {
        let piece = match request.count_only {
            true => self.count(&request)?,
            false => self.page(request)?,
        };
        self.member.check_auth_revision(&self.identity).map_err(status)?;
        Ok(RangeStreamResponse { range_response: Some(piece) })
    }

    fn count(&self, request: &RangeRequest) -> Result<RangeResponse, ServeError> {
        let mut response = self.member.reader().range(request)?;
        self.member.fill_header(&mut response.header);
        Ok(response)
    }

    fn page(&mut self, mut request: RangeRequest) -> Result<RangeResponse, Status> {
        let response = self.member.reader().range(&request).map_err(ServeError::from)?;
        if self.header_revision == 0 {
            self.header_revision = response.header.as_ref().map_or(0, |header| header.revision);
            if request.revision <= 0 {
                request.revision = self.header_revision;
            }
        }
        let size = response.encoded_len();
        self.sent += response.kvs.len() as i64;
        let next_key = match response.more {
            true => Some(key_after_last(&response)?),
            false => None,
        };
        let piece = RangeResponse { kvs: response.kvs, ..Default::default() };
        let Some(key) = next_key else { return Ok(self.finish_last_chunk(piece, 0)) };
        request.key = key;
        if self.limit == Some(self.sent) {
            let rest = RangeRequest { count_only: true, limit: 0, ..request };
            let rest = self.member.reader().range(&rest).map_err(ServeError::from)?;
            return Ok(self.finish_last_chunk(piece, rest.count));
        }
        request.limit = next_limit(request.limit, size, self.member.config().max_request_bytes);
        if let Some(limit) = self.limit {
            request.limit = request.limit.min(limit - self.sent);
        }
        self.rest = Some(request);
        Ok(piece)
    }

    /// Completes the last chunk with header and count. `beyond` is the number of keys in the range
    /// that were not sent.
    fn finish_last_chunk(&self, piece: RangeResponse, beyond: i64) -> RangeResponse {
        RangeResponse {
            header: Some(self.member.header_at(Revision(self.header_revision))),
            more: beyond > 0,
            count: self.sent + beyond,
            ..piece
        }
    }
}

/// Returns the smallest key that sorts after the last key of a response.
fn key_after_last(response: &RangeResponse) -> Result<Bytes, Status> {
    let view = response.kvs.last().and_then(|kv| kv.view().ok());
    let view = view.ok_or_else(|| Status::internal("a non-final page has no last key"))?;
    let mut next = BytesMut::with_capacity(view.key.len() + 1);
    next.extend_from_slice(view.key);
    next.extend_from_slice(b"\0");
    Ok(next.freeze())
}

fn next_limit(last: i64, size_bytes: usize, target_bytes: usize) -> i64 {
    let next = if size_bytes < target_bytes / 2 {
        last.saturating_mul(2)
    } else if size_bytes > target_bytes.saturating_mul(2) {
        last / 2
    } else {
        last
    };
    next.max(1)
}

impl Stream for PagedRange {
    type Item = Result<RangeStreamResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(request) = self.rest.take() else { return Poll::Ready(None) };
        Poll::Ready(Some(self.next_chunk(request)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_stream_chunks_approach_the_target_size() {
        assert_eq!(next_limit(10, 100, 1000), 20);
        assert_eq!(next_limit(10, 500, 1000), 10);
        assert_eq!(next_limit(10, 2000, 1000), 10);
        assert_eq!(next_limit(10, 2001, 1000), 5);
        assert_eq!(next_limit(1, 5000, 1000), 1);
        assert_eq!(next_limit(i64::MAX, 0, 1000), i64::MAX);
    }

    #[test]
    fn range_stream_rejects_custom_sort_orders_and_revision_filters() {
        let by = |order: SortOrder, target: SortTarget| RangeRequest {
            sort_order: order as i32,
            sort_target: target as i32,
            ..Default::default()
        };
        assert!(check_streamable(&by(SortOrder::None, SortTarget::Key)).is_ok());
        assert!(check_streamable(&by(SortOrder::Ascend, SortTarget::Key)).is_ok());
        assert!(check_streamable(&by(SortOrder::Descend, SortTarget::Key)).is_err());
        assert!(check_streamable(&by(SortOrder::None, SortTarget::Mod)).is_ok());
        let filtered = RangeRequest { min_mod_revision: 1, ..Default::default() };
        assert!(check_streamable(&filtered).is_err());
    }
}
