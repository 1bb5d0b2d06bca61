//! Reads the source's revisions from a watch, and commits them in batches.
//!
//! Invariant: the watch is read while a batch is being committed, because etcd serves a watch that
//! has fallen behind much more slowly.

use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::mvccpb::Event;
use proto::status::EtcdError;
use raft_proto::log::MirroredEvents;
use raft_proto::log::mirror::Part;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tonic::{Status, Streaming};

use crate::error::{FollowError, Result, reject, tolerate};
use crate::follower::{Follower, is_same_period};
use crate::link::{StoreLink, event_revision};
use crate::seed::BATCH_BYTES;

/// The memory for events that have been received but not committed.
const BUFFER_BYTES: usize = 128 << 20;
/// The memory that a response needs beside its encoded length.
const RESPONSE_OVERHEAD_BYTES: usize = 512;
/// The time after which a watch that sends nothing, although the source has changed, is replaced.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

type Received = Result<(Vec<Event>, OwnedSemaphorePermit)>;

impl Follower {
    /// Copies revisions until that fails. Starts from a snapshot if the source no longer has the
    /// next revision.
    pub(crate) async fn copy_revisions(&self, period: &FollowState) -> Result {
        let state = self.state();
        if state.has_staged_rows {
            self.advance(&state, |_| ()).await?;
        }
        let own = self.revision();
        let (link, newest) = self.current_link().await?;
        let needs_seed = self.phase() == Phase::Seeding
            || tolerate(EtcdError::Compacted, self.compare_revision(&link, own).await)?.is_none();
        // Compat: old releases omit the deletions of the compacted revision (etcd#18089), so the
        // watch starts at a revision that is not needed.
        let responses = open_watch(&link, if needs_seed { newest } else { own }).await?;
        let ((sender, mut received), mut task) = (mpsc::unbounded_channel(), JoinSet::new());
        task.spawn(receive(link.with_timeout(Duration::MAX), responses, sender));
        if needs_seed {
            self.seed(&link, period).await?;
        }
        let mut current_at = Instant::now();
        loop {
            match timeout(self.settings.election_timeout / 4, received.recv()).await {
                Ok(Some(first)) => {
                    let (mut events, mut memory) = first?;
                    while memory.num_permits() < 4 * BATCH_BYTES
                        && let Ok(next) = received.try_recv()
                    {
                        let (more, permit) = next?;
                        events.extend(more);
                        memory.merge(permit);
                    }
                    self.commit_events(period, events).await?;
                }
                Err(_) if !link.is_broken() && self.lag().revisions == 0 => {}
                Err(_) if !link.is_broken() && current_at.elapsed() < STALL_TIMEOUT => continue,
                _ => return Err(Status::unavailable("the watch does not respond").into()),
            }
            current_at = Instant::now();
            self.problems.lock().remove("copy");
        }
    }

    /// Commits whole revisions, except for those that the store already has.
    async fn commit_events(&self, period: &FollowState, events: Vec<Event>) -> Result {
        loop {
            let (own, state) = (self.revision(), self.state());
            let rest = &events[events.partition_point(|event| event_revision(event) <= own)..];
            let Some(first) = rest.first().map(event_revision) else { return Ok(()) };
            if state.has_staged_rows || !is_same_period(period, &state) {
                return Err(EtcdError::FollowStateChanged.into());
            }
            let (mut batch, mut bytes) = (Vec::new(), 0);
            for (revision, next) in
                rest.chunk_by(|a, b| event_revision(a) == event_revision(b)).zip(own + 1..)
            {
                if bytes >= BATCH_BYTES || event_revision(&revision[0]) != next {
                    break;
                }
                bytes += revision.iter().map(Event::encoded_len).sum::<usize>();
                batch.extend_from_slice(revision);
            }
            if batch.is_empty() {
                return reject(format!(
                    "the source has sent revision {first} after revision {own}"
                ));
            }
            match self.mirror(&state, Part::Events(MirroredEvents { events: batch })).await {
                Err(error) if error.is(EtcdError::HistoryDiffers) && self.revision() == own => {
                    return Err(FollowError::Diverged(format!(
                        "the source's changes after revision {own} do not fit the copy"
                    )));
                }
                result => tolerate(EtcdError::FollowStateChanged, result)?,
            };
        }
    }
}

async fn open_watch(link: &StoreLink, start_revision: i64) -> Result<Streaming<pb::WatchResponse>> {
    let (key, range_end) = (vec![0].into(), vec![0].into());
    // Compat: without fragments, etcd sends up to 1,000 old revisions in one message, which a slow
    // link does not deliver before the watch counts as stalled.
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        fragment: true,
        ..Default::default()
    };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The watch continues after the end of the requests, and ends when the responses are dropped.
    link.open("Watch/Watch", futures::stream::iter([request])).await
}

async fn receive(
    link: StoreLink,
    mut responses: Streaming<pb::WatchResponse>,
    sender: mpsc::UnboundedSender<Received>,
) {
    let memory = Arc::new(Semaphore::new(BUFFER_BYTES));
    // The events of a revision that may continue in the next fragment.
    let mut unfinished = Vec::new();
    let failure = loop {
        let response = match link.next(&mut responses).await {
            Ok(it) if it.compact_revision > 0 => {
                break FollowError::Rejected(format!(
                    "the source has compacted revision {} before it was copied",
                    it.compact_revision
                ));
            }
            Ok(it) if it.canceled => break Status::unavailable(it.cancel_reason).into(),
            Ok(it) if it.events.is_empty() && unfinished.is_empty() => continue,
            Ok(response) => response,
            Err(error) => break error,
        };
        let bytes = (response.encoded_len() + RESPONSE_OVERHEAD_BYTES).min(BUFFER_BYTES);
        let permit = Arc::clone(&memory).acquire_many_owned(bytes as u32).await;
        let mut events = std::mem::take(&mut unfinished);
        events.extend(response.events);
        if let Some(last) = events.last().filter(|_| response.fragment).map(event_revision) {
            unfinished = events.split_off(events.partition_point(|it| event_revision(it) < last));
        }
        drop(sender.send(Ok((events, permit.expect("the semaphore is never closed")))));
    };
    drop(sender.send(Err(failure)));
}
