//! Handles the requests of one client stream.
//!
//! Invariant: each request holds a permit until its response has been sent. A client that sends
//! requests without reading responses is blocked here, before its request takes effect, and uses no
//! further resources.
//!
//! This module must not know gRPC: the server unwraps and authorizes the requests.

use std::sync::Arc;

use proto::etcdserverpb::WatchCreateRequest;
use proto::status::{self, EtcdError};
use store::Revision;
use tokio::sync::SemaphorePermit;

use crate::interest::Interest;
use crate::queue::Item;
use crate::registry::SharedHub;
use crate::response;
use crate::stream::Stream;
use crate::watcher::{Mode, Watcher};

/// The request side of a watch stream. Clones refer to the same stream.
///
/// *Cancellation*: a request whose future is dropped before it completes has no effect. Requests on
/// a closed stream (one whose output was dropped) do nothing.
#[derive(Clone)]
pub struct WatchControl {
    shared: Arc<SharedHub>,
    stream: Arc<Stream>,
}

impl WatchControl {
    pub(crate) fn new(shared: Arc<SharedHub>, stream: Arc<Stream>) -> Self {
        Self { shared, stream }
    }

    /// Creates a watcher. The response is `created`, followed by events, or on failure `created`
    /// and `canceled` with ID -1 and a reason. Waits while the client has too many unread
    /// responses.
    ///
    /// Source: as in etcd, ID 0 requests the next free ID, counting from 0. Start revision 0 means
    /// "from now", a future start revision is waited for, and a compacted start revision is
    /// canceled after `created`.
    pub async fn create(&self, request: WatchCreateRequest) {
        let Some(permit) = self.permit().await else { return };
        match Interest::from_request(&request) {
            Ok(interest) => self.add(permit, &request, interest),
            Err(reason) => self.push_rejection(permit, reason.to_owned()),
        }
    }

    /// Responds to a create request that the caller has rejected. `reason` should use etcd's
    /// wording.
    pub async fn reject(&self, reason: impl Into<String>) {
        let Some(permit) = self.permit().await else { return };
        self.push_rejection(permit, reason.into());
    }

    /// Cancels a watcher, and drops its unsent events. An unknown ID gets no response, as in etcd.
    ///
    /// A queued progress notification would cover the dropped events, so it is withdrawn, and
    /// requested again after the response.
    ///
    /// *Cancellation*: that second request may be lost.
    pub async fn cancel(&self, watch_id: i64) {
        let Some(permit) = self.permit().await else { return };
        let has_withdrawn_progress = self.remove(permit, watch_id);
        if has_withdrawn_progress {
            self.progress().await;
        }
    }

    /// Requests a progress notification for the whole stream. It is sent with ID -1 after all
    /// queued events, and only if every watcher is up to date and has reached its start revision.
    pub async fn progress(&self) {
        let Some(permit) = self.permit().await else { return };
        let registry = self.shared.registry.lock();
        if self.stream.state.lock().push_stream_progress(registry.published) {
            permit.forget();
        }
        drop(registry);
        self.stream.wake.notify_one();
    }

    /// Sends the periodic progress notification to watchers that requested it and had no events
    /// since the last tick. The caller runs the timer.
    ///
    /// Source: etcd ticks every ten minutes, plus up to 10% jitter so that streams do not tick
    /// together.
    pub fn tick_progress(&self) {
        self.shared.tick_progress(&self.stream);
    }

    fn add(&self, permit: SemaphorePermit<'_>, request: &WatchCreateRequest, interest: Interest) {
        let mut registry = self.shared.registry.lock();
        let mut state = self.stream.state.lock();
        let has_capacity = state.watchers.len() < self.shared.limits.watchers_per_stream_max;
        let id = if has_capacity { state.free_id(request.watch_id) } else { None };
        let published = registry.published;
        let reply = match id {
            _ if state.closed => return,
            Some(id) => {
                let serial = registry.next_serial();
                let next = match request.start_revision {
                    0 => Revision(published.0 + 1),
                    start => Revision(start),
                };
                let watcher = Watcher {
                    serial,
                    interest: Arc::new(interest),
                    mode: Mode::Behind,
                    next,
                    start: Revision(request.start_revision),
                    fragment: request.fragment,
                    progress_notify: request.progress_notify,
                    announced: false,
                    idle: true,
                    progress_queued: false,
                };
                registry.add(&self.stream, &mut state, id, watcher);
                Item::Created(response::created(id, published), serial)
            }
            None if has_capacity => rejection(status::WATCH_ID_DUPLICATE, published),
            None => rejection(EtcdError::TooManyRequests.message(), published),
        };
        state.queue.push(reply);
        permit.forget();
        drop(state);
        drop(registry);
        self.stream.wake.notify_one();
    }

    /// Removes a watcher, and returns whether that has withdrawn a progress notification.
    fn remove(&self, permit: SemaphorePermit<'_>, watch_id: i64) -> bool {
        let mut registry = self.shared.registry.lock();
        let mut state = self.stream.state.lock();
        if !registry.remove(&self.stream, &mut state, watch_id) {
            return false;
        }
        let has_withdrawn_progress = state.queue.withdraw_progress();
        state.queue.push(Item::Response(response::canceled(watch_id, registry.published)));
        permit.forget();
        drop(state);
        drop(registry);
        self.stream.wake.notify_one();
        has_withdrawn_progress
    }

    fn push_rejection(&self, permit: SemaphorePermit<'_>, reason: String) {
        let registry = self.shared.registry.lock();
        let mut state = self.stream.state.lock();
        state.queue.push(Item::Response(response::rejected(reason, registry.published)));
        permit.forget();
        drop(state);
        drop(registry);
        self.stream.wake.notify_one();
    }

    /// Acquires a permit for one response. Returns `None` if the stream is closed.
    async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        self.stream.requests.acquire().await.ok()
    }
}

fn rejection(reason: &str, published: Revision) -> Item {
    Item::Response(response::rejected(reason.to_owned(), published))
}
