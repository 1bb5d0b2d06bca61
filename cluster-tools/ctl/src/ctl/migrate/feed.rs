//! The source's changes, in the order in which its watch delivers them.
//!
//! Invariant: each event is returned once; after a lost connection the watch resumes after the last
//! complete revision. If the source has compacted the next revision, the feed reports the gap once
//! and restarts with future events.

use std::time::Duration;

use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::mvccpb::Event;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::side::{MigrationSide, Prefix};
use crate::ToolError;
use crate::catalogue::Id;
use crate::ctl::watch_stream::advance_watch;

/// The maximum number of attempts to reconnect, and the delay between attempts.
const ATTEMPTS_MAX: u32 = 30;
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// The capacity of the queue of watch requests. Further requests would have to wait for the server
/// anyway.
const REQUESTS_QUEUED_MAX: usize = 16;
const GATHERED_EVENTS_MAX: usize = 1000;

/// A watch on the source cluster that delivers each change once and reconnects when needed.
pub(super) struct Feed {
    from: MigrationSide,
    range: Prefix,
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    /// The first revision that has not been delivered yet.
    next: i64,
    /// A gap that follows the update that was returned last.
    gap: Option<HistoryGap>,
}

/// The content of one watch response.
#[derive(Debug, Default)]
pub(super) struct FeedUpdate {
    /// The events of complete revisions, in ascending order.
    pub(super) events: Vec<Event>,
    /// The revision up to which all events have been delivered.
    pub(super) up_to: i64,
}

/// The source has compacted changes before they were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the source compacted its history up to revision {compacted} before revision {next} was copied"
)]
pub(super) struct HistoryGap {
    /// The first revision that was not read.
    next: i64,
    /// The revision at which the source was compacted.
    compacted: i64,
}

impl From<HistoryGap> for ToolError {
    fn from(gap: HistoryGap) -> Self {
        ToolError::new(Id::CopyDiffers, gap.to_string())
    }
}

/// The result of waiting for the next watch response.
#[derive(Debug)]
pub(super) enum FeedReading {
    /// New events, or a progress notification.
    Update(FeedUpdate),
    /// No response arrived before the timeout.
    TimedOut,
    /// The source compacted unread revisions, which ends this feed.
    Compacted(HistoryGap),
}

impl Feed {
    /// Starts a watch at the source's current revision. The watch reads no history, so a compaction
    /// cannot invalidate its start.
    ///
    /// *Errors*: the source cannot be reached.
    pub(super) async fn open_at_current_revision(
        from: &MigrationSide,
        range: &Prefix,
    ) -> Result<Self, ToolError> {
        let mut feed = Self::open(from, range, 0).await?;
        match feed.responses.message().await? {
            Some(response) if response.created => advance_watch(&mut feed.next, &response),
            Some(response) => return Err(watch_canceled_error(&response)),
            None => return Err(Status::unavailable("the watch ended").into()),
        };
        Ok(feed)
    }

    /// Returns the revision up to which all events were delivered or precede the watch.
    pub(super) fn delivered_revision(&self) -> i64 {
        self.next - 1
    }

    /// Starts a watch at `revision`. *Errors*: the source cannot be reached.
    pub(super) async fn open(
        from: &MigrationSide,
        range: &Prefix,
        revision: i64,
    ) -> Result<Self, ToolError> {
        let (requests, responses) = start_watch(from, range, revision).await?;
        Ok(Self {
            from: from.clone(),
            range: range.clone(),
            requests,
            responses,
            next: revision,
            gap: None,
        })
    }

    /// Requests a progress notification, so that the source reports its revision even if nothing
    /// changes.
    pub(super) async fn request_progress(&mut self) -> Result<(), ToolError> {
        let request = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        // A send error is ignored, because the next read detects the lost connection.
        let _ = self.requests.send(pb::WatchRequest { request_union: Some(request) }).await;
        Ok(())
    }

    /// Waits up to `wait` for a watch response, and returns it with those that directly follow it.
    pub(super) async fn next(&mut self, wait: Duration) -> Result<FeedReading, ToolError> {
        if let Some(gap) = self.gap.take() {
            return Ok(FeedReading::Compacted(gap));
        }
        let mut reading = self.next_response(wait).await?;
        while let FeedReading::Update(update) = &mut reading
            && update.events.len() < GATHERED_EVENTS_MAX
            && self.gap.is_none()
        {
            match self.next_response(Duration::ZERO).await? {
                FeedReading::Update(more) => {
                    update.events.extend(more.events);
                    update.up_to = update.up_to.max(more.up_to);
                }
                FeedReading::Compacted(gap) => self.gap = Some(gap),
                FeedReading::TimedOut => break,
            }
        }
        Ok(reading)
    }

    /// Reconnects if the connection is lost.
    async fn next_response(&mut self, wait: Duration) -> Result<FeedReading, ToolError> {
        loop {
            let Ok(response) = tokio::time::timeout(wait, self.responses.message()).await else {
                return Ok(FeedReading::TimedOut);
            };
            match response {
                Ok(Some(response)) if response.canceled && response.compact_revision > 0 => {
                    let compacted = response.compact_revision;
                    return Ok(FeedReading::Compacted(HistoryGap { next: self.next, compacted }));
                }
                Ok(Some(response)) if response.canceled => {
                    return Err(watch_canceled_error(&response));
                }
                Ok(Some(response)) if response.created => {}
                Ok(Some(response)) => {
                    let up_to = advance_watch(&mut self.next, &response);
                    return Ok(FeedReading::Update(FeedUpdate { events: response.events, up_to }));
                }
                Ok(None) => self.reconnect(Status::unavailable("the watch ended")).await?,
                Err(status) => self.reconnect(status).await?,
            }
        }
    }

    async fn reconnect(&mut self, mut last_error: Status) -> Result<(), ToolError> {
        for _ in 0..ATTEMPTS_MAX {
            tokio::time::sleep(RECONNECT_DELAY).await;
            // The token may have expired while the watch was open. If logging in again fails, the
            // error surfaces when the watch is reopened.
            drop(self.from.channel().renew().await);
            match start_watch(&self.from, &self.range, self.next).await {
                Ok((requests, responses)) => {
                    (self.requests, self.responses) = (requests, responses);
                    return self.request_progress().await;
                }
                Err(status) => last_error = status,
            }
        }
        Err(last_error.into())
    }
}

async fn start_watch(
    from: &MigrationSide,
    range: &Prefix,
    revision: i64,
) -> Result<(mpsc::Sender<pb::WatchRequest>, Streaming<pb::WatchResponse>), Status> {
    let (requests, queue) = mpsc::channel(REQUESTS_QUEUED_MAX);
    let create = RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: range.first().into(),
        range_end: range.end().into(),
        start_revision: revision,
        progress_notify: true,
        ..Default::default()
    });
    let create = pb::WatchRequest { request_union: Some(create) };
    requests.send(create).await.map_err(|_| Status::internal("the watch's queue is closed"))?;
    let mut client = WatchClient::new(from.channel()).max_decoding_message_size(usize::MAX);
    let responses = client.watch(ReceiverStream::new(queue)).await?.into_inner();
    Ok((requests, responses))
}

fn watch_canceled_error(response: &pb::WatchResponse) -> ToolError {
    ToolError::Rpc(Status::new(Code::Aborted, response.cancel_reason.clone()))
}
