//! The watchers of one client stream, and the items waiting to be sent on it.
//!
//! Invariants:
//! - A watcher that is not live has nothing queued: falling behind removes all events from the
//!   queue.
//! - A queued progress notification is preceded by all the events that it covers, so removing
//!   events from the queue also removes progress notifications. It covers a canceled watcher until
//!   the response to the cancellation has been sent.
//! - `subscriptions` lists the live watchers. `behind` lists every announced watcher that is
//!   behind, plus stale entries that are skipped. `not_live` counts the watchers that are not live.
//!
//! This module must not know the hub: a caller that changes subscriptions holds the hub's lock and
//! updates the groups.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use proto::spliced::WatchResponse;
use store::Revision;
use tokio::sync::{Notify, Semaphore};

use crate::batch::EventBatch;
use crate::counters;
use crate::limits::Limits;
use crate::queue::{Item, Queue};
use crate::response;
use crate::watcher::{GroupId, Mode, Recipient, Serial, Watcher};

/// A stream's id, never reused.
pub(crate) type StreamId = u64;

/// One client stream, shared by the hub, its control and its output.
pub(crate) struct Stream {
    pub(crate) id: StreamId,
    pub(crate) state: Mutex<StreamState>,
    /// Wakes the output when there is something to send.
    pub(crate) wake: Notify,
    /// Permits that limit the number of unread responses to requests.
    pub(crate) requests: Arc<Semaphore>,
}

/// The state protected by a stream's lock.
pub(crate) struct StreamState {
    pub(crate) queue: Queue,
    pub(crate) watchers: BTreeMap<i64, Watcher>,
    pub(crate) subscriptions: BTreeMap<GroupId, BTreeSet<i64>>,
    pub(crate) behind: VecDeque<(i64, Serial)>,
    pub(crate) closed: bool,
    not_live: usize,
    /// An upper bound on the watchers' requested start revisions. It is recomputed when it would
    /// block a progress notification.
    start_max: Revision,
    next_id: i64,
    counters: Arc<counters::Live>,
}

/// The next action of a stream's output.
pub(crate) enum OutputStep {
    /// Send this response.
    Respond(WatchResponse),
    /// Send the batches together to each of these watchers.
    Deliver(Vec<Recipient>, Vec<Arc<EventBatch>>),
    /// Read history for the watchers that are behind.
    CatchUp,
    /// Wait, because there is nothing to send.
    Nothing,
}

/// Which source of events the output prefers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    HistoryFirst,
    QueueFirst,
    /// Use only the queue, because a catch-up round is already open.
    QueueOnly,
}

/// The result of pushing a batch.
pub(crate) enum Push {
    /// The batch was queued first in line, so the output must be woken.
    Wake,
    /// No wake-up is needed: the batch was queued behind other items, or no watcher wants it.
    Quiet,
    /// The batch does not fit, so the stream must fall behind.
    Full,
}

impl Stream {
    /// Creates a stream without watchers.
    pub(crate) fn new(id: StreamId, limits: &Limits, counters: &Arc<counters::Live>) -> Self {
        let requests = Arc::new(Semaphore::new(limits.control_responses_max));
        let state = StreamState {
            queue: Queue::new(Arc::clone(&requests), Arc::clone(counters)),
            watchers: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            behind: VecDeque::new(),
            closed: false,
            not_live: 0,
            start_max: Revision(0),
            next_id: 0,
            counters: Arc::clone(counters),
        };
        Self { id, state: Mutex::new(state), wake: Notify::new(), requests }
    }
}

impl StreamState {
    /// Returns the ID for a new watcher: the requested ID, or the next free ID if 0 was requested.
    /// Returns `None` if the requested ID is in use.
    pub(crate) fn free_id(&mut self, requested: i64) -> Option<i64> {
        if requested != 0 {
            return (!self.watchers.contains_key(&requested)).then_some(requested);
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Some(self.next_id - 1)
    }

    /// Returns whether a watcher still exists. After a cancel, its ID may belong to another.
    pub(crate) fn has_watcher(&self, id: i64, serial: Serial) -> bool {
        self.watchers.get(&id).is_some_and(|watcher| watcher.serial == serial)
    }

    /// Adds a watcher, which is not live yet.
    pub(crate) fn add(&mut self, id: i64, watcher: Watcher) {
        self.start_max = self.start_max.max(watcher.start);
        self.not_live += 1;
        self.counters.watchers.add(1);
        if watcher.mode == Mode::Behind {
            self.counters.slow_watchers.add(1);
        }
        let replaced = self.watchers.insert(id, watcher);
        assert!(replaced.is_none(), "watch id {id} is already in use on this stream");
    }

    /// Makes a watcher live in `group`, from `next` on.
    pub(crate) fn go_live(&mut self, id: i64, group: GroupId, next: Revision) {
        let Some(watcher) = self.watchers.get_mut(&id) else { return };
        if watcher.mode == Mode::Behind {
            self.counters.slow_watchers.sub(1);
        }
        assert!(!matches!(watcher.mode, Mode::Live(_)), "watcher {id} is already live at {next}");
        watcher.mode = Mode::Live(group);
        watcher.next = next;
        self.not_live -= 1;
        self.subscriptions.entry(group).or_default().insert(id);
    }

    /// Moves a watcher whose start revision was skipped from the future mode to the behind mode.
    /// Returns whether it did so.
    pub(crate) fn activate_future_watcher(&mut self, id: i64, serial: Serial) -> bool {
        let Some(watcher) = self.watchers.get_mut(&id) else { return false };
        if watcher.serial != serial || watcher.mode != Mode::Future {
            return false;
        }
        watcher.mode = Mode::Behind;
        self.counters.slow_watchers.add(1);
        if watcher.announced {
            self.behind.push_back((id, serial));
        }
        true
    }

    /// Removes a live watcher from its subscription. Returns the group if this was the stream's
    /// last watcher in it.
    pub(crate) fn unsubscribe(&mut self, id: i64, group: GroupId) -> Option<GroupId> {
        let ids = self.subscriptions.get_mut(&group)?;
        ids.remove(&id);
        if !ids.is_empty() {
            return None;
        }
        self.subscriptions.remove(&group);
        Some(group)
    }

    /// Marks a live watcher as behind, starting at `next`. Returns the group as
    /// [`StreamState::unsubscribe`] does.
    pub(crate) fn demote(&mut self, id: i64, next: Revision) -> Option<GroupId> {
        let watcher = self.watchers.get_mut(&id)?;
        let Mode::Live(group) = watcher.mode else { return None };
        watcher.mode = Mode::Behind;
        watcher.next = next;
        self.not_live += 1;
        self.counters.slow_watchers.add(1);
        self.unsubscribe(id, group)
    }

    /// Removes a watcher. Returns the watcher, and the group as [`StreamState::unsubscribe`] does.
    pub(crate) fn remove(&mut self, id: i64) -> Option<(Watcher, Option<GroupId>)> {
        let watcher = self.watchers.remove(&id)?;
        self.counters.watchers.sub(1);
        let left = match watcher.mode {
            Mode::Live(group) => self.unsubscribe(id, group),
            Mode::Behind | Mode::Future => {
                self.not_live -= 1;
                None
            }
        };
        if watcher.mode == Mode::Behind {
            self.counters.slow_watchers.sub(1);
        }
        let (not_live, all) = (self.not_live, self.watchers.len());
        assert!(not_live <= all, "{not_live} of {all} watchers are counted as not live");
        Some((watcher, left))
    }

    /// Queues a batch for a group's live watchers.
    pub(crate) fn push_batch(
        &mut self,
        group: GroupId,
        batch: &Arc<EventBatch>,
        limits: &Limits,
    ) -> Push {
        if self.closed || !self.subscriptions.contains_key(&group) {
            return Push::Quiet;
        }
        if self.queue.is_full_for(batch.weight_bytes, limits) {
            return Push::Full;
        }
        match self.queue.push(Item::Events(group, Arc::clone(batch))) {
            true => Push::Wake,
            false => Push::Quiet,
        }
    }

    /// Drops all queued events and progress notifications. Each watcher that loses events falls
    /// behind at its first lost event. `pushing` identifies the batch that did not fit. Returns the
    /// groups that have no live watcher left on this stream.
    pub(crate) fn overflow(&mut self, pushing: (GroupId, Revision)) -> Vec<GroupId> {
        let mut left = self.drop_events();
        left.extend(self.fall_behind(pushing.0, pushing.1));
        left
    }

    /// Like [`StreamState::overflow`], but makes all live watchers fall behind. Watchers that lose
    /// no events resume at `next`.
    pub(crate) fn fall_behind_all(&mut self, next: Revision) -> Vec<GroupId> {
        let mut left = self.drop_events();
        let rest: Vec<GroupId> = self.subscriptions.keys().copied().collect();
        left.extend(rest.into_iter().filter_map(|group| self.fall_behind(group, next)));
        left
    }

    /// Drops all queued events and progress notifications, as [`StreamState::overflow`] does.
    pub(crate) fn drop_events(&mut self) -> Vec<GroupId> {
        let mut left = Vec::new();
        for item in self.queue.drain() {
            match &item {
                // Order: oldest first, so that a group resumes at its first lost batch.
                Item::Events(group, batch) => left.extend(self.fall_behind(*group, batch.first)),
                Item::WatcherProgress(id, serial, _) => self.clear_progress_queued(*id, *serial),
                Item::StreamProgress(_) => {}
                Item::Response(_) | Item::Created(..) => {
                    self.queue.restore(item);
                    continue;
                }
            }
            self.queue.forget(&item);
        }
        left
    }

    fn fall_behind(&mut self, group: GroupId, first_lost: Revision) -> Option<GroupId> {
        for id in self.subscriptions.remove(&group)? {
            let watcher = self.watchers.get_mut(&id).expect("a subscription lists watchers");
            watcher.mode = Mode::Behind;
            watcher.next = watcher.next.max(first_lost);
            self.not_live += 1;
            self.counters.slow_watchers.add(1);
            if watcher.announced {
                self.behind.push_back((id, watcher.serial));
            }
        }
        Some(group)
    }

    /// Drops queued progress notifications. Called when a watcher that they cover stops being live.
    pub(crate) fn drop_progress(&mut self) {
        for item in self.queue.drain() {
            match &item {
                Item::StreamProgress(_) => self.queue.forget(&item),
                Item::WatcherProgress(id, serial, _) => {
                    self.clear_progress_queued(*id, *serial);
                    self.queue.forget(&item);
                }
                _ => self.queue.restore(item),
            }
        }
    }

    fn clear_progress_queued(&mut self, id: i64, serial: Serial) {
        if let Some(watcher) = self.watchers.get_mut(&id).filter(|own| own.serial == serial) {
            watcher.progress_queued = false;
        }
    }

    /// Queues the response to a progress request, if every watcher is live and has reached its
    /// start revision.
    pub(crate) fn push_stream_progress(&mut self, published: Revision) -> bool {
        let due = !self.watchers.is_empty() && self.not_live == 0 && self.all_started(published);
        if due {
            self.queue.push(Item::StreamProgress(published));
        }
        due
    }

    fn all_started(&mut self, published: Revision) -> bool {
        if self.start_max > published {
            let starts = self.watchers.values().map(|watcher| watcher.start);
            self.start_max = starts.max().unwrap_or_default();
        }
        self.start_max <= published
    }

    /// Queues periodic progress for watchers that requested it and were idle since the last tick.
    pub(crate) fn tick_progress(&mut self, published: Revision, limits: &Limits) {
        for (id, watcher) in &mut self.watchers {
            if !watcher.progress_notify {
                continue;
            }
            let live = matches!(watcher.mode, Mode::Live(_));
            let due = watcher.idle && live && watcher.start <= published;
            watcher.idle = true;
            if due && !watcher.progress_queued && !self.queue.is_full_for(0, limits) {
                watcher.progress_queued = true;
                self.queue.push(Item::WatcherProgress(*id, watcher.serial, published));
            }
        }
    }

    /// Returns the output's next action. Batches are added to a response only up to
    /// `response_bytes_max`.
    pub(crate) fn step(&mut self, turn: Turn, response_bytes_max: usize) -> OutputStep {
        let behind = turn != Turn::QueueOnly && !self.behind.is_empty();
        if behind && (turn == Turn::HistoryFirst || self.queue.is_empty()) {
            return OutputStep::CatchUp;
        }
        while let Some(item) = self.queue.pop() {
            match item {
                Item::Response(reply) => return OutputStep::Respond(reply),
                Item::Created(reply, serial) => {
                    self.announce(reply.watch_id, serial);
                    return OutputStep::Respond(reply);
                }
                Item::Events(group, batch) => {
                    let targets = self.targets(group, batch.first);
                    if !targets.is_empty() {
                        let batches =
                            self.coalesce_batches(group, batch, &targets, response_bytes_max);
                        return OutputStep::Deliver(targets, batches);
                    }
                }
                Item::StreamProgress(revision) => {
                    return OutputStep::Respond(response::progress(response::NO_WATCHER, revision));
                }
                Item::WatcherProgress(id, serial, revision) => {
                    if self.has_watcher(id, serial) {
                        self.clear_progress_queued(id, serial);
                        return OutputStep::Respond(response::progress(id, revision));
                    }
                }
            }
        }
        if behind { OutputStep::CatchUp } else { OutputStep::Nothing }
    }

    /// Returns the batch together with the batches queued directly after it for the same watchers.
    /// A client that is slightly late then gets them in one response, at about the cost of a single
    /// event.
    fn coalesce_batches(
        &mut self,
        group: GroupId,
        batch: Arc<EventBatch>,
        targets: &[Recipient],
        bytes_max: usize,
    ) -> Vec<Arc<EventBatch>> {
        let mut bytes = batch.weight_bytes;
        let mut batches = vec![batch];
        // Do not merge if the group has a newer watcher, which needs only some of the batches.
        let all = self.subscriptions.get(&group).map_or(0, BTreeSet::len);
        if all != targets.len() {
            return batches;
        }
        while let Some(next) = self.queue.pop_events(group, bytes_max.saturating_sub(bytes)) {
            bytes += next.weight_bytes;
            batches.push(next);
        }
        batches
    }

    fn announce(&mut self, id: i64, serial: Serial) {
        let Some(watcher) = self.watchers.get_mut(&id).filter(|own| own.serial == serial) else {
            return;
        };
        watcher.announced = true;
        if watcher.mode == Mode::Behind {
            self.behind.push_back((id, serial));
        }
    }

    /// Returns the watchers of a group that were already live when the batch was published.
    fn targets(&mut self, group: GroupId, first: Revision) -> Vec<Recipient> {
        let Self { subscriptions, watchers, .. } = self;
        let Some(ids) = subscriptions.get(&group) else { return Vec::new() };
        let mut targets = Vec::with_capacity(ids.len());
        for id in ids {
            let watcher = watchers.get_mut(id).expect("a subscription lists watchers");
            if watcher.next <= first {
                watcher.idle = false;
                let (serial, fragment) = (watcher.serial, watcher.fragment);
                targets.push(Recipient { id: *id, serial, fragment });
            }
        }
        targets
    }
}
