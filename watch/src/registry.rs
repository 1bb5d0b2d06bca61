//! The state that the hub shares with its streams: all groups, streams and future watchers.
//!
//! Invariant: the registry is locked before a stream, never after it.

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use store::{Revision, RevisionEvents};

use crate::batch::Encoder;
use crate::counters;
use crate::groups::{Group, Groups};
use crate::history::History;
use crate::limits::{CLOSE_SLICE, Limits};
use crate::previous::PreviousValues;
use crate::scan::Scanner;
use crate::stream::{Push, Stream, StreamId, StreamState};
use crate::watcher::{GroupId, Mode, Serial, Watcher};

/// The state shared by the hub and by the controls and outputs of its streams.
pub(crate) struct SharedHub {
    pub(crate) history: Arc<dyn History>,
    pub(crate) limits: Limits,
    pub(crate) counters: Arc<counters::Live>,
    pub(crate) registry: Mutex<Registry>,
    pub(crate) scanner: Scanner,
    pub(crate) previous_values: PreviousValues,
}

/// The state protected by the hub's lock.
pub(crate) struct Registry {
    pub(crate) published: Revision,
    groups: Groups,
    pub(crate) streams: BTreeMap<StreamId, Arc<Stream>>,
    /// The watchers with a future start revision, ordered by that revision.
    future: BTreeMap<(Revision, Serial), (Arc<Stream>, i64)>,
    serials: u64,
}

impl SharedHub {
    pub(crate) fn tick_progress(&self, stream: &Stream) {
        let registry = self.registry.lock();
        stream.state.lock().tick_progress(registry.published, &self.limits);
        drop(registry);
        stream.wake.notify_one();
    }

    /// Removes a stream with its watchers and queue. It works in chunks, so that it does not block
    /// publishing for long.
    pub(crate) fn close(&self, stream: &Arc<Stream>) {
        stream.state.lock().closed = true;
        stream.requests.close();
        loop {
            let mut registry = self.registry.lock();
            let mut state = stream.state.lock();
            let ids: Vec<i64> = state.watchers.keys().copied().take(CLOSE_SLICE).collect();
            if ids.is_empty() {
                // Order: the stream stays listed while its queue counts towards the hub's limit.
                while state.queue.pop().is_some() {}
                registry.streams.remove(&stream.id);
                break;
            }
            ids.into_iter().for_each(|id| {
                registry.remove(stream, &mut state, id);
            });
            drop(state);
            // After a plain unlock, this thread would lock again before a waiting one wakes.
            MutexGuard::unlock_fair(registry);
        }
        self.counters.streams.sub(1);
    }
}

impl Registry {
    /// Creates a registry without streams, whose next revision is the one after `published`.
    pub(crate) fn new(published: Revision) -> Self {
        Registry {
            published,
            groups: Groups::default(),
            streams: BTreeMap::new(),
            future: BTreeMap::new(),
            serials: 0,
        }
    }

    /// Returns a new unique serial number.
    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serials += 1;
        self.serials
    }

    /// Adds a watcher as behind, live or future, depending on its `next` revision.
    pub(crate) fn add(
        &mut self,
        stream: &Arc<Stream>,
        state: &mut StreamState,
        id: i64,
        watcher: Watcher,
    ) {
        let (next, serial) = (watcher.next, watcher.serial);
        let mode = match next.0 - self.published.0 {
            ..=0 => Mode::Behind,
            1 => {
                state.add(id, Watcher { mode: Mode::Future, ..watcher });
                return self.go_live(stream, state, id, next);
            }
            2.. => {
                self.future.insert((next, serial), (Arc::clone(stream), id));
                Mode::Future
            }
        };
        state.add(id, Watcher { mode, ..watcher });
    }

    /// Makes a watcher live from `next` on, which is the next revision to be published.
    pub(crate) fn go_live(
        &mut self,
        stream: &Arc<Stream>,
        state: &mut StreamState,
        id: i64,
        next: Revision,
    ) {
        assert_eq!(next.0, self.published.0 + 1, "watcher {id} goes live at the wrong revision");
        let Some(watcher) = state.watchers.get(&id) else { return };
        let group = self.groups.join(&watcher.interest, stream);
        state.go_live(id, group, next);
    }

    /// Marks a live watcher as behind, starting at revision `next`.
    pub(crate) fn demote(
        &mut self,
        stream: &Stream,
        state: &mut StreamState,
        id: i64,
        next: Revision,
    ) {
        if let Some(group) = state.demote(id, next) {
            self.groups.leave(group, stream.id);
        }
    }

    /// Removes a watcher, whatever its mode.
    pub(crate) fn remove(&mut self, stream: &Stream, state: &mut StreamState, id: i64) -> bool {
        let Some((watcher, left)) = state.remove(id) else { return false };
        if let Some(group) = left {
            self.groups.leave(group, stream.id);
        }
        if watcher.mode == Mode::Future {
            self.future.remove(&(watcher.next, watcher.serial));
        }
        true
    }

    /// Queues the events of the next revisions, which must be consecutive, and advances
    /// `published`.
    pub(crate) fn publish(&mut self, mut fresh: &[RevisionEvents], shared: &SharedHub) {
        let before = self.published;
        // The previous publish may have spared a queue that its client has not read since.
        self.empty_largest_queues(before, shared);
        while let Some(newest) = fresh.last() {
            // A future watcher becomes live just before its start, so no batch may span that start.
            let start = self.future.first_key_value().map(|((start, _), _)| start.0);
            let last = start.map_or(newest.revision, |it| newest.revision.min(Revision(it - 1)));
            let (now, later) = fresh.split_at(fresh.partition_point(|it| it.revision <= last));
            self.fan_out(now, shared);
            self.published = last;
            self.release_future();
            fresh = later;
        }
        self.empty_largest_queues(before, shared);
    }

    /// Makes the streams with the largest queues fall behind, until all queues together fit into
    /// the hub's limit. Stops at a queue whose events are all newer than `before`, because its
    /// client has had no chance to read them.
    fn empty_largest_queues(&mut self, before: Revision, shared: &SharedHub) {
        let bytes_max = shared.limits.hub_queue_bytes_max as u64;
        let is_full = || shared.counters.pending_bytes.get() > bytes_max;
        if !is_full() {
            return;
        }
        let sizes = self.streams.values().map(|it| (it.state.lock().queue.bytes(), it.id));
        let mut sizes: BinaryHeap<_> = sizes.filter(|(bytes, _)| *bytes > 0).collect();
        while is_full()
            && let Some((_, id)) = sizes.pop()
        {
            let stream = &self.streams[&id];
            let mut state = stream.state.lock();
            match state.queue.oldest_revision() {
                Some(oldest) if oldest > before => return,
                Some(_) => shared.counters.overflows_total.add(1),
                None => continue,
            }
            for group in state.drop_events() {
                self.groups.leave(group, id);
            }
            drop(state);
            stream.wake.notify_one();
        }
    }

    fn fan_out(&mut self, fresh: &[RevisionEvents], shared: &SharedHub) {
        let mut encoder = Encoder::new(fresh, shared.limits.response_bytes_max);
        let mut left: Vec<(GroupId, StreamId)> = Vec::new();
        self.groups.for_each_matching(fresh, |group, picks| {
            let batches = encoder.batches(picks, group.interest.prev_kv);
            for stream in group.streams.values() {
                let push = |batch| push(stream, group, batch, shared, &mut left);
                batches.iter().for_each(push);
            }
        });
        for (group, stream) in left {
            self.groups.leave(group, stream);
        }
    }

    /// Skips to `revision`; watchers read the skipped events from history.
    pub(crate) fn jump(&mut self, revision: Revision, shared: &SharedHub) {
        assert!(revision > self.published, "jump from {} back to {revision}", self.published);
        shared.counters.jumps_total.add(1);
        let next = Revision(self.published.0 + 1);
        for stream in self.streams.values() {
            let left = stream.state.lock().fall_behind_all(next);
            for group in left {
                self.groups.leave(group, stream.id);
            }
            stream.wake.notify_one();
        }
        self.published = revision;
        self.release_future();
    }

    /// Makes the watchers live whose start revision is next. Those whose start revision was skipped
    /// read history.
    fn release_future(&mut self) {
        while let Some(entry) = self.future.first_entry() {
            let (start, serial) = *entry.key();
            if start.0 > self.published.0 + 1 {
                return;
            }
            let (stream, id) = entry.remove();
            let mut state = stream.state.lock();
            if start > self.published {
                self.go_live(&stream, &mut state, id, start);
            } else if state.activate_future_watcher(id, serial) {
                stream.wake.notify_one();
            }
        }
    }
}

fn push(
    stream: &Arc<Stream>,
    group: &Group,
    batch: &Arc<crate::batch::EventBatch>,
    shared: &SharedHub,
    left: &mut Vec<(GroupId, StreamId)>,
) {
    let mut state = stream.state.lock();
    match state.push_batch(group.id, batch, &shared.limits) {
        Push::Quiet => {}
        Push::Wake => {
            drop(state);
            stream.wake.notify_one();
        }
        Push::Full => {
            shared.counters.overflows_total.add(1);
            let groups = state.overflow((group.id, batch.first));
            left.extend(groups.into_iter().map(|group| (group, stream.id)));
            drop(state);
            stream.wake.notify_one();
        }
    }
}
