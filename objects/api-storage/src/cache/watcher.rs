//! One watch on the objects of a cache.
//!
//! A watcher has a position in the ring of recent changes and reads at its own pace, so unread
//! events cost no extra memory. A watcher is closed if it is so slow that the ring has evicted its
//! position.
//!
//! Invariants: a watcher gets every matching change after its start revision, exactly once and in
//! order. A bookmark carries a revision up to which the watcher has received all events.
//!
//! Must not know: how events are sent.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::limits::{BOOKMARK_BEFORE_END, BOOKMARK_INTERVAL, TAKE_MAX};
use super::query::{FieldValue, parse_resource_version};
use super::recent::{Event, EventKind};
use super::sleepers::Sleeper;
use super::snapshot::{CacheSnapshot, SnapshotPosition};
use super::state::{CacheState, SharedCache};
use super::{CacheError, Object, Selection, WatchQuery};
use crate::storage::Revision;

/// An event for a watcher.
#[derive(Debug, Clone)]
pub enum WatchEvent {
    /// An object was created, or now matches the selector.
    Added(WatchedObject),
    /// A selected object was changed.
    Modified(WatchedObject),
    /// An object was deleted or no longer matches the selector. The event has the object's last
    /// matching state, with the revision of this change.
    Deleted(WatchedObject),
    /// All events up to this revision have been sent. The flag corresponds to the annotation
    /// `k8s.io/initial-events-end: "true"`.
    Bookmark {
        /// The revision that the watch has reached.
        revision: Revision,
        /// Whether this bookmark marks the end of the initial events.
        initial_events_end: bool,
    },
    /// The watch has failed. No further events follow.
    Error(CacheError),
}

/// The object of a watch event, with access to the serialized event that all watchers share.
#[derive(Debug, Clone)]
pub struct WatchedObject {
    kind: EventKind,
    object: Arc<Object>,
    event: Option<Arc<Event>>,
}

impl WatchedObject {
    /// Returns the object of the event.
    #[must_use]
    pub fn object(&self) -> &Arc<Object> {
        &self.object
    }

    /// Returns the event as a line of the JSON watch stream: `{"type":"ADDED","object":{…}}` and a
    /// line feed. The object is in the stored version, and the line is built once for all watchers.
    #[must_use]
    pub fn line(&self) -> Bytes {
        match &self.event {
            Some(event) => event.line(self.kind),
            None => self
                .kind
                .line(|out| self.object.put_stored_json(out), self.object.body().len() + 64),
        }
    }
}

/// The receiver of a watch's events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// A client of the API, whose watch fails at an object that it cannot be sent.
    Client,
    /// A part of this server, which handles placeholders itself.
    Follower,
}

/// An open watch on a cache.
pub struct Watcher {
    shared: Arc<SharedCache>,
    changes: watch::Receiver<u64>,
    generation: u64,
    namespace: Option<String>,
    name: Option<String>,
    selection: Selection,
    /// A field value that all selected objects have, if there is one.
    term: Option<FieldValue>,
    /// Set while the watcher skips the changes that lack `term`.
    sleeper: Option<Sleeper>,
    audience: Audience,
    /// The queued events, which are sent before any other events.
    ready: VecDeque<WatchEvent>,
    initial: Option<Initial>,
    /// The sequence number of the next change to read from the ring.
    next: u64,
    /// The revision that the watch has reached. Changes up to and including this revision are not
    /// sent.
    after: Revision,
    bookmarks: Option<Pin<Box<Sleep>>>,
    end: Option<Pin<Box<Sleep>>>,
    is_finished: bool,
}

/// The existing objects that are sent as initial events.
struct Initial {
    snapshot: CacheSnapshot,
    at: SnapshotPosition,
    to: SnapshotPosition,
    /// The revision of the bookmark that follows the initial events, if the client requested one.
    bookmark: Option<Revision>,
}

/// The starting point of a watch.
enum WatchOrigin {
    /// The watch starts by sending all existing objects.
    State(CacheSnapshot, Revision),
    /// The watch starts with the first change after the requested revision.
    AfterRevision,
}

impl std::fmt::Debug for Watcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watcher").field("next", &self.next).finish_non_exhaustive()
    }
}

/// Opens a watch.
///
/// *Errors*: the revision is invalid, the cache is not filled in time, or an object is unreadable.
/// Other errors are sent as events, as kube-apiserver does once it has accepted a watch.
pub(super) async fn open(
    shared: &Arc<SharedCache>,
    query: WatchQuery,
    audience: Audience,
) -> Result<Watcher, CacheError> {
    parse_resource_version(query.resource_version.as_deref())?;
    shared.wait_ready().await?;
    let requested = start_revision_with_timeout(shared, &query).await;
    let mut watcher = Watcher::new(shared, &query, audience);
    let initial = query.send_initial_events;
    let begin = |requested| shared.with_state(|state| watcher.begin(state, requested, initial));
    match requested.and_then(begin) {
        Ok(WatchOrigin::State(mut snapshot, revision)) => {
            let bookmark = (query.bookmarks && initial == Some(true)).then_some(revision);
            let scope = watcher.namespace.as_ref().map(|namespace| format!("{namespace}/"));
            let (mut at, mut to) = snapshot.range(scope.as_deref().unwrap_or_default());
            if let Some(term) = query.selection.term(query.name.as_deref()) {
                let candidates = snapshot.between_with(at, to, &term).cloned().collect();
                snapshot = CacheSnapshot::from_sorted(candidates);
                (at, to) = snapshot.range("");
            }
            watcher.initial = Some(Initial { snapshot, at, to, bookmark });
        }
        Ok(WatchOrigin::AfterRevision) => {}
        Err(error @ (CacheError::NotReady | CacheError::Incomplete)) => return Err(error),
        Err(error) => watcher.fail(error),
    }
    Ok(watcher)
}

/// Resolves the start revision of a watch within the watch's timeout.
///
/// Compat: a watch that times out before it can start ends with an error rather than silently.
async fn start_revision_with_timeout(
    shared: &SharedCache,
    query: &WatchQuery,
) -> Result<Revision, CacheError> {
    match query.timeout {
        Some(timeout) if !timeout.is_zero() => {
            let requested = tokio::time::timeout(timeout, start_revision(shared, query)).await;
            requested.unwrap_or(Err(CacheError::Deadline))
        }
        Some(_) if reads_store(query) => Err(CacheError::Deadline),
        _ => start_revision(shared, query).await,
    }
}

/// Returns whether the watch must start at the store's current revision.
fn reads_store(query: &WatchQuery) -> bool {
    let unset = matches!(query.resource_version.as_deref(), None | Some(""));
    unset && query.send_initial_events.is_some()
}

async fn start_revision(shared: &SharedCache, query: &WatchQuery) -> Result<Revision, CacheError> {
    let requested = match reads_store(query) {
        true => shared.storage.current_revision().await?,
        false => parse_resource_version(query.resource_version.as_deref())?,
    };
    // A client with a revision from before a restore would wait for that revision and miss all
    // changes up to it.
    let (synced, lost_until) = shared.with_state(|state| (state.synced, state.lost_until));
    if synced < requested
        && requested <= lost_until
        && shared.storage.current_revision().await? < requested
    {
        return Err(CacheError::watch_expired(requested, synced));
    }
    if query.send_initial_events == Some(true) {
        shared.wait_for_revision(requested).await?;
    }
    Ok(requested)
}

impl Watcher {
    fn new(shared: &Arc<SharedCache>, query: &WatchQuery, audience: Audience) -> Self {
        let namespace = query.namespace.clone().filter(|_| shared.shape.namespaced);
        let in_namespace = || Some(FieldValue::new("metadata.namespace", namespace.as_deref()?));
        let term = query.selection.term(query.name.as_deref()).or_else(in_namespace);
        let end = query.timeout.map(|timeout| Instant::now() + timeout);
        let mut watcher = Watcher {
            shared: Arc::clone(shared),
            changes: shared.subscribe(),
            generation: 0,
            namespace,
            term,
            sleeper: None,
            name: query.name.clone(),
            selection: query.selection.clone(),
            audience,
            ready: VecDeque::new(),
            initial: None,
            next: 0,
            after: Revision::NONE,
            bookmarks: None,
            end: end.map(|end| Box::pin(tokio::time::sleep_until(end))),
            is_finished: false,
        };
        if query.bookmarks {
            let first = watcher.next_bookmark();
            watcher.bookmarks = Some(Box::pin(tokio::time::sleep_until(first)));
        }
        watcher
    }

    /// Positions the watcher in the ring, and returns how the watch starts.
    fn begin(
        &mut self,
        state: &CacheState,
        requested: Revision,
        initial: Option<bool>,
    ) -> Result<WatchOrigin, CacheError> {
        if !state.ready {
            return Err(CacheError::NotReady);
        }
        if self.audience == Audience::Client && state.unreadable.values().any(|it| self.covers(it))
        {
            return Err(CacheError::Incomplete);
        }
        self.generation = state.generation;
        self.next = state.recent.end();
        match initial {
            Some(true) => {}
            None if requested == Revision::NONE => {}
            _ => {
                let start_after =
                    if requested == Revision::NONE { state.synced } else { requested };
                let floor = state.recent.floor();
                let next = state.recent.after(start_after);
                self.next = next.ok_or_else(|| CacheError::watch_expired(start_after, floor))?;
                self.after = start_after;
                return Ok(WatchOrigin::AfterRevision);
            }
        }
        self.after = state.synced;
        Ok(WatchOrigin::State(state.snapshot.clone(), state.synced))
    }

    fn fail(&mut self, error: CacheError) {
        self.ready.push_back(WatchEvent::Error(error));
        self.initial = None;
        self.is_finished = true;
    }

    /// Returns the next event, or `None` once the watch has ended because it timed out or the
    /// watcher was too slow.
    ///
    /// *Cancellation*: safe; no event is lost.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        loop {
            if let Some(event) = self.next_pending() {
                return Some(event);
            }
            if self.is_finished {
                return None;
            }
            self.changes.borrow_and_update();
            if self.sleeper.is_none() && self.read() {
                continue;
            }
            self.wait().await;
        }
    }

    /// Converts the watcher into a stream of its remaining events.
    pub fn into_stream(self) -> impl futures::Stream<Item = WatchEvent> + Send + 'static {
        futures::stream::unfold(self, |mut watcher| async move {
            let event = watcher.next().await?;
            Some((event, watcher))
        })
    }

    fn next_pending(&mut self) -> Option<WatchEvent> {
        if let Some(event) = self.ready.pop_front() {
            return Some(event);
        }
        let mut initial = self.initial.take()?;
        while initial.at < initial.to {
            let Some((object, next)) = initial.snapshot.at(initial.at) else { break };
            initial.at = next;
            if self.selects(object) {
                let object = Arc::clone(object);
                self.initial = Some(initial);
                return Some(WatchEvent::Added(WatchedObject {
                    kind: EventKind::Added,
                    object,
                    event: None,
                }));
            }
        }
        let revision = initial.bookmark?;
        Some(WatchEvent::Bookmark { revision, initial_events_end: true })
    }

    /// Reads the next changes from the ring. Returns false if there are no new changes.
    fn read(&mut self) -> bool {
        enum RecentLookup {
            Closed,
            Expired(Revision),
            Events(Option<Vec<Arc<Event>>>),
        }
        let found = self.shared.with_state(|state| {
            if state.closed {
                RecentLookup::Closed
            } else if state.generation != self.generation {
                RecentLookup::Expired(state.recent.floor())
            } else {
                if let Some(term) = self.term.as_ref().filter(|_| self.next == state.recent.end()) {
                    self.sleeper = Some(self.shared.sleepers.lock().add(term));
                }
                RecentLookup::Events(state.recent.take(self.next, TAKE_MAX))
            }
        });
        match found {
            RecentLookup::Closed | RecentLookup::Events(None) => self.is_finished = true,
            RecentLookup::Expired(floor) => self.fail(CacheError::watch_expired(self.after, floor)),
            RecentLookup::Events(Some(events)) if events.is_empty() => return false,
            RecentLookup::Events(Some(events)) => self.enqueue(&events),
        }
        true
    }

    /// Queues the events for these changes. A change that cannot be sent ends the watch with 410,
    /// because the client must not resume past it.
    fn enqueue(&mut self, events: &[Arc<Event>]) {
        self.next += events.len() as u64;
        let after = self.after;
        for event in events.iter().filter(|it| it.object.revision() > after) {
            let revision = event.object.revision();
            if event.blocks_reads()
                && self.audience == Audience::Client
                && self.covers(&event.object)
            {
                return self.fail(CacheError::watch_expired(self.after, revision));
            }
            self.ready.extend(self.event_for(event));
            self.after = revision;
        }
    }

    /// Returns the event that this watcher gets for a change, if any.
    fn event_for(&self, event: &Arc<Event>) -> Option<WatchEvent> {
        let matches_now = event.kind != EventKind::Deleted && self.selects(&event.object);
        let matched_before = event.previous.as_ref().is_some_and(|previous| self.selects(previous));
        let kind = match (matched_before, matches_now) {
            (false, false) => return None,
            (false, true) => EventKind::Added,
            (true, true) => EventKind::Modified,
            (true, false) => EventKind::Deleted,
        };
        let object = event.object_for(kind);
        let watched = WatchedObject { kind, object, event: Some(Arc::clone(event)) };
        Some(match kind {
            EventKind::Added => WatchEvent::Added(watched),
            EventKind::Modified => WatchEvent::Modified(watched),
            EventKind::Deleted => WatchEvent::Deleted(watched),
        })
    }

    /// Returns whether the watch can include an object, whatever its contents are.
    fn covers(&self, object: &Object) -> bool {
        self.namespace.as_deref().is_none_or(|namespace| object.namespace() == Some(namespace))
            && self.name.as_deref().is_none_or(|name| object.name() == name)
    }

    fn selects(&self, object: &Object) -> bool {
        self.covers(object) && self.selection.matches(object)
    }

    async fn wait(&mut self) {
        let first_change = async {
            match &mut self.sleeper {
                Some(sleeper) => (&mut sleeper.first_change).await.ok(),
                None => self.changes.changed().await.ok().and(None),
            }
        };
        tokio::select! {
            // Order: check the timers first, because a constant stream of changes would otherwise
            // starve them.
            biased;
            () = wait_for_timer(self.end.as_mut()) => self.is_finished = true,
            () = wait_for_timer(self.bookmarks.as_mut()) => self.bookmark(),
            first = first_change => (self.sleeper, self.next) = (None, first.unwrap_or(self.next)),
        }
    }

    /// Sends a bookmark, unless events are pending.
    fn bookmark(&mut self) {
        let (generation, next) = (self.generation, self.next);
        let synced = self.shared.with_state(|state| {
            let is_asleep = self.sleeper.as_ref().is_some_and(|it| it.first_change.is_empty());
            let caught_up = is_asleep || state.recent.end() == next;
            (caught_up && !state.closed && state.generation == generation).then_some(state.synced)
        });
        if let Some(revision) = synced.filter(|synced| *synced >= self.after) {
            self.after = revision;
            self.ready.push_back(WatchEvent::Bookmark { revision, initial_events_end: false });
        }
        let next = self.next_bookmark();
        if let Some(bookmarks) = &mut self.bookmarks {
            bookmarks.as_mut().reset(next);
        }
    }

    /// Returns the time of the next bookmark: in one minute, or shortly before the watch times out.
    fn next_bookmark(&self) -> Instant {
        let now = Instant::now();
        let usual = now + BOOKMARK_INTERVAL;
        let last = self.end.as_ref().map(|end| end.deadline() - BOOKMARK_BEFORE_END);
        match last {
            Some(last) if now < last && last < usual => last,
            _ => usual,
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        if let (Some(term), Some(sleeper)) = (&self.term, &self.sleeper) {
            self.shared.sleepers.lock().remove(term, sleeper);
        }
    }
}

/// Waits for the timer, or forever if there is no timer.
async fn wait_for_timer(sleep: Option<&mut Pin<Box<Sleep>>>) {
    match sleep {
        Some(sleep) => sleep.as_mut().await,
        None => std::future::pending().await,
    }
}
