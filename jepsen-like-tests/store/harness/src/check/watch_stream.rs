//! A watch stream with one or more watches, each of which keeps a record for the checker.
//!
//! Invariants: only [`WatchStream::next`] reads from the stream; each record holds all responses
//! for its watch, in order.
//!
//! Must not know: which results are correct.

use std::time::Instant;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use checkers::history::StoreChange;
use checkers::watch_record::{KeyRange, ResponseKind, ResponseRecord, WatchRecord};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::access::ClientChannel;
use crate::rounds::requests::recorded_value;

/// The maximum number of requests waiting to be sent on the stream.
const REQUESTS_MAX: usize = 64;

/// An open watch stream that records its responses.
pub(crate) struct WatchStream {
    member: String,
    clock: Instant,
    requests: mpsc::Sender<WatchRequest>,
    responses: tonic::Streaming<WatchResponse>,
    /// The record of each watch. The watch with ID `n` is at index `n - 1`.
    records: Vec<WatchRecord>,
}

impl WatchStream {
    /// Opens a stream with one watch on it.
    ///
    /// A `start_revision` of 0 watches from the current revision. Recorded times are measured from
    /// `clock`.
    pub(crate) async fn open(
        line: ClientChannel,
        member: &str,
        clock: Instant,
        (keys, start_revision): (KeyRange, i64),
        requests_progress: bool,
    ) -> Result<Self> {
        let mut requested_after = None;
        if start_revision == 0 {
            let key = range_bytes(&keys).0;
            let read =
                RangeRequest { key, serializable: true, count_only: true, ..Default::default() };
            let response = KvClient::new(line.clone()).range(read).await?.into_inner();
            requested_after = response.header.map(|header| header.revision);
        }
        let (requests, outgoing) = mpsc::channel(REQUESTS_MAX);
        // Queue the request first: a server need not respond before it has received a request.
        requests.send(create_request(&keys, start_revision, 1)).await?;
        if requests_progress {
            requests.send(progress()).await?;
        }
        let mut client = WatchClient::new(line).max_decoding_message_size(usize::MAX);
        let responses = client.watch(ReceiverStream::new(outgoing)).await?.into_inner();
        let member = member.to_owned();
        let mut stream = Self { member, clock, requests, responses, records: Vec::new() };
        stream.add(keys, start_revision);
        stream.records[0].requested_after = requested_after;
        Ok(stream)
    }

    /// Requests another watch on the same stream.
    pub(crate) async fn watch(&mut self, keys: KeyRange, start_revision: i64) -> Result<()> {
        let id = i64::try_from(self.records.len() + 1)?;
        self.requests.send(create_request(&keys, start_revision, id)).await?;
        self.add(keys, start_revision);
        Ok(())
    }

    /// Sends a progress request for the stream's watches.
    pub(crate) async fn request_progress(&self) -> Result<()> {
        Ok(self.requests.send(progress()).await?)
    }

    /// Reads the next response, adds it to the records and returns it.
    ///
    /// *Errors*: the stream has ended.
    ///
    /// *Cancellation*: no response is lost.
    pub(crate) async fn next(&mut self) -> Result<ResponseRecord> {
        let response = self.responses.message().await?.context("the server ended the stream")?;
        let at_ns = u64::try_from(self.clock.elapsed().as_nanos())?;
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let record = ResponseRecord { at_ns, revision, kind: kind(&response)? };
        note(&mut self.records, response.watch_id, &record);
        Ok(record)
    }

    /// Returns the responses that each watch has received so far.
    pub(crate) fn records(&self) -> &[WatchRecord] {
        &self.records
    }

    /// Closes the stream and returns its records. Each watch must have received every event up to
    /// `complete_to`.
    pub(crate) fn end(self, complete_to: i64) -> Vec<WatchRecord> {
        self.records.into_iter().map(|record| WatchRecord { complete_to, ..record }).collect()
    }

    fn add(&mut self, keys: KeyRange, start_revision: i64) {
        self.records.push(WatchRecord {
            member: self.member.clone(),
            keys,
            start_revision,
            requested_after: None,
            responses: Vec::new(),
            complete_to: 0,
        });
    }
}

/// Returns the range of all keys with a prefix.
pub(crate) fn prefix_range(prefix: &str) -> KeyRange {
    // The harness's keys are ASCII, so the next character is one byte higher.
    let to = prefix.char_indices().next_back().map(|(at, last)| {
        let next = char::from_u32(u32::from(last) + 1).unwrap_or(char::MAX);
        format!("{}{next}", &prefix[..at])
    });
    KeyRange { from: prefix.to_owned(), to }
}

/// Returns the `key` and `range_end` of a range, as encoded in etcd's requests.
pub(crate) fn range_bytes(keys: &KeyRange) -> (Bytes, Bytes) {
    let from = if keys.from.is_empty() { "\0" } else { &keys.from };
    let to = keys.to.as_deref().unwrap_or("\0");
    (from.to_owned().into(), to.to_owned().into())
}

/// Adds a response to the record of its watch.
fn note(records: &mut [WatchRecord], watch_id: i64, response: &ResponseRecord) {
    let of_one = usize::try_from(watch_id - 1).ok();
    match of_one.and_then(|at| records.get_mut(at)) {
        Some(watch) => {
            if response.kind == ResponseKind::Created && watch.start_revision == 0 {
                watch.start_revision = response.revision + 1;
            }
            watch.responses.push(response.clone());
        }
        // A response without a watch ID applies to all watches created on the stream so far.
        None => {
            let created = records.iter_mut().filter(|watch| !watch.responses.is_empty());
            created.for_each(|watch| watch.responses.push(response.clone()));
        }
    }
}

fn create_request(keys: &KeyRange, start_revision: i64, watch_id: i64) -> WatchRequest {
    let (key, range_end) = range_bytes(keys);
    let create =
        WatchCreateRequest { key, range_end, start_revision, watch_id, ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn progress() -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) }
}

/// Classifies a watch response. *Errors*: the watch was canceled for a reason other than
/// compaction.
fn kind(response: &WatchResponse) -> Result<ResponseKind> {
    if response.compact_revision > 0 {
        return Ok(ResponseKind::Compacted(response.compact_revision));
    }
    anyhow::ensure!(!response.canceled, "cancelled: {}", response.cancel_reason);
    if response.created {
        return Ok(ResponseKind::Created);
    }
    if response.events.is_empty() {
        return Ok(ResponseKind::Progress);
    }
    Ok(ResponseKind::Changes(response.events.iter().filter_map(change).collect()))
}

fn change(event: &Event) -> Option<StoreChange> {
    let kv = event.kv.as_ref()?;
    let deleted = event.r#type == EventType::Delete as i32;
    Some(StoreChange {
        revision: kv.mod_revision,
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        value: (!deleted).then(|| recorded_value(&kv.value)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_ends_at_the_next_prefix() {
        let keys = prefix_range("a/b/");
        assert_eq!(keys.to.as_deref(), Some("a/b0"));
        assert!(keys.contains("a/b/x") && !keys.contains("a/b") && !keys.contains("a/c"));
        assert_eq!(range_bytes(&prefix_range("")), ("\0".into(), "\0".into()));
    }

    #[test]
    fn stream_progress_is_recorded_only_for_already_created_watches() {
        let watch = WatchRecord {
            member: "m1".into(),
            keys: prefix_range(""),
            start_revision: 0,
            requested_after: None,
            responses: Vec::new(),
            complete_to: 0,
        };
        let mut records = [watch.clone(), watch];
        let response = |kind| ResponseRecord { at_ns: 0, revision: 7, kind };
        note(&mut records, 2, &response(ResponseKind::Created));
        note(&mut records, -1, &response(ResponseKind::Progress));
        assert_eq!(records.each_ref().map(|record| record.responses.len()), [0, 2]);
        assert_eq!(records.each_ref().map(|record| record.start_revision), [0, 8]);
    }

    #[test]
    fn watch_responses_are_classified_by_their_flags() {
        let of = |response: WatchResponse| kind(&response).ok();
        let plain = WatchResponse::default;
        assert_eq!(of(WatchResponse { created: true, ..plain() }), Some(ResponseKind::Created));
        let compacted = WatchResponse { canceled: true, compact_revision: 7, ..plain() };
        assert_eq!(of(compacted), Some(ResponseKind::Compacted(7)));
        assert_eq!(of(WatchResponse { canceled: true, ..plain() }), None);
        assert_eq!(of(plain()), Some(ResponseKind::Progress));
    }
}
