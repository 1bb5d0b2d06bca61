//! RangeStream: a range response in chunks, all read at the revision of the first chunk.
//!
//! Invariants: the merged chunks equal the response of a Range; header, count and `more` are set
//! only on the last chunk. Compat: etcd 3.7; the first chunk has ten keys, and later chunks double
//! or halve to approach the maximum request size. A range with a sort target other than the key is
//! read and sorted as a whole; etcd sorts each chunk, and then skips or repeats keys. A stream
//! pins the state that it reads, so that a compaction does not fail it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use prost::Message as _;
use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::spliced::{RangeResponse, RangeStreamResponse};
use store::{ReadError, Revision};
use tokio::sync::mpsc;
use tonic::Status;

use super::status::status;
use crate::limits::{RANGE_STREAM_FIRST_CHUNK_KEYS, RANGE_STREAM_PINNED_MAX};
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

type ChunkSender = mpsc::Sender<Result<RangeStreamResponse, Status>>;

/// Evaluates a range request, on a pinned state or on the current one.
type ReadRange<'a> = dyn Fn(&RangeRequest) -> Result<RangeResponse, ReadError> + Sync + 'a;

/// The source of range chunks in key order. Only one chunk is read ahead of the connection, so that
/// memory stays bounded.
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
    ) -> impl Stream<Item = Result<RangeStreamResponse, Status>> + Send {
        let limit = Some(request.limit).filter(|limit| *limit > 0);
        request.limit = limit.map_or(RANGE_STREAM_FIRST_CHUNK_KEYS, |limit| {
            limit.min(RANGE_STREAM_FIRST_CHUNK_KEYS)
        });
        let rest = Some(request);
        let range = PagedRange { member, rest, limit, sent: 0, header_revision: 0, identity };
        // A stream that its client does not read is not polled, so only a task can release the pin
        // in time. The task ends when the stream is dropped.
        let (sender, mut chunks) = mpsc::channel(1);
        let task = raft::tasks::spawn(range.run(sender));
        let failure = futures::stream::once(task).filter_map(|ended| {
            let error = ended.err().map(|_| Status::internal("a read did not complete"));
            std::future::ready(error.map(Err))
        });
        futures::stream::poll_fn(move |context| chunks.poll_recv(context)).chain(failure)
    }

    /// Sends all chunks. After the pin has expired, a compaction can fail the rest of the stream.
    async fn run(mut self, chunks: ChunkSender) {
        let reader = self.member.reader().clone();
        let mut source = reader.pin_source();
        if let Ok(pinned) = source.pin() {
            let read = |request: &RangeRequest| pinned.range(request);
            let sending = self.send_chunks(&chunks, &read);
            let _expired = tokio::time::timeout(RANGE_STREAM_PINNED_MAX, sending).await;
        }
        drop(source);
        self.send_chunks(&chunks, &|request: &RangeRequest| reader.range(request)).await;
    }

    /// Sends the remaining chunks, while the client is there. *Cancellation*: loses no chunk.
    async fn send_chunks(&mut self, chunks: &ChunkSender, read: &ReadRange<'_>) {
        while self.rest.is_some()
            && let Ok(slot) = chunks.reserve().await
            && let Some(request) = self.rest.take()
        {
            slot.send(self.next_chunk(request, read));
        }
    }

    fn next_chunk(
        &mut self,
        request: RangeRequest,
        read: &ReadRange<'_>,
    ) -> Result<RangeStreamResponse, Status> {
        let piece = match request.count_only {
            true => self.count(&request, read)?,
            false => self.page(request, read)?,
        };
        if let Err(error) = self.member.check_auth_revision(&self.identity) {
            self.rest = None;
            return Err(status(error));
        }
        Ok(RangeStreamResponse { range_response: Some(piece) })
    }

    fn count(
        &self,
        request: &RangeRequest,
        read: &ReadRange<'_>,
    ) -> Result<RangeResponse, ServeError> {
        let mut response = read(request)?;
        self.member.fill_header(&mut response.header);
        Ok(response)
    }

    fn page(
        &mut self,
        mut request: RangeRequest,
        read: &ReadRange<'_>,
    ) -> Result<RangeResponse, Status> {
        let response = read(&request).map_err(ServeError::from)?;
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
            let rest = read(&rest).map_err(ServeError::from)?;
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
