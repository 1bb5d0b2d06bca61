//! The cache's background task, which lists all objects once and then follows the store's watch.
//!
//! For each batch from the watch, the task decodes the values, applies them to a copy of the
//! snapshot, and publishes that copy together with the events for watchers. A broken watch is
//! reopened at the revision after the last one seen, so no change is missed. If that revision was
//! compacted or the store was restored, the task lists all objects again and existing watchers are
//! closed. The cache serves no reads until that list succeeds.
//!
//! Must not know: readers and watchers.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api_base::metrics::count_busy_time;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;

use super::limits::{
    DECRYPT_RETRY_INTERVAL, FILL_PAGE, FILL_THREADS, FRESH_TIMEOUT, IDLE_PROGRESS,
    PROGRESS_RETRY_INTERVAL, RETRY_PAUSE, RETRY_PAUSE_MAX,
};
use super::recent::{Event, EventKind};
use super::snapshot::CacheSnapshot;
use super::state::{CacheUpdate, SharedCache};
use super::{Object, ObjectError};
use crate::storage::{
    ChangeBatch, ChangeKind, KeyChange, PageRequest, Revision, StorageError, StorageWatch,
    StoredValue, WatchFrom,
};

/// The reason why the task stopped following a watch.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(transparent)]
    Store(#[from] StorageError),
    #[error("the store was restored to an earlier state")]
    Restored,
    #[error("an unreadable object can be decrypted now")]
    Decryptable,
}

/// Keeps the cache up to date until the task is aborted.
pub(super) async fn run(shared: Arc<SharedCache>) {
    let mut restores = shared.restores.subscribe();
    loop {
        let restores_seen = *restores.borrow_and_update();
        tokio::select! {
            () = fill_and_follow(&shared, restores_seen) => {}
            // The sender lives as long as `shared`.
            _ = restores.changed() => {}
        }
        shared.begin_reload();
    }
}

/// Fills the cache and follows the watch. Returns when the cache must be reloaded.
async fn fill_and_follow(shared: &Arc<SharedCache>, restores_seen: u64) {
    let prefix = &shared.shape.prefix;
    let mut read = pin!(async {
        let mut delay = RETRY_PAUSE;
        loop {
            match read_all(shared).await {
                Ok(all) => return all,
                Err(error) => tracing::warn!(%error, prefix, "failed to fill the cache"),
            }
            back_off(&mut delay).await;
        }
    });
    // Watchers wait for a quick reload, so that their next list finds the cache filled.
    let (snapshot, revision) = match tokio::time::timeout(FRESH_TIMEOUT, &mut read).await {
        Ok(all) => all,
        Err(_) => {
            shared.expire_watchers();
            read.await
        }
    };
    shared.fill(snapshot, revision, restores_seen);
    match count_busy_time("cache", prefix.trim_matches('/'), follow(shared)).await {
        FollowError::Restored => shared.announce_restore(restores_seen),
        error => tracing::warn!(%error, prefix, "reloading the cache from the store"),
    }
}

/// Sleeps before a retry, and doubles the delay for the next retry.
async fn back_off(delay: &mut Duration) {
    tokio::time::sleep(*delay).await;
    *delay = (*delay * 2).min(RETRY_PAUSE_MAX);
}

/// Reads all objects under the prefix at a single revision.
async fn read_all(shared: &Arc<SharedCache>) -> Result<(CacheSnapshot, Revision), StorageError> {
    let prefix = &shared.shape.prefix;
    let (mut objects, mut revision, mut start) = (Vec::new(), Revision::NONE, None::<String>);
    let mut decoding = VecDeque::new();
    loop {
        let page = PageRequest { prefix, start: start.as_deref(), limit: FILL_PAGE, revision };
        let response = shared.storage.page(page).await?;
        revision = response.revision;
        start = response.items.last().map(|last| format!("{}\0", last.key));
        while decoding.len() > if response.more { *FILL_THREADS - 1 } else { 0 } {
            let page: JoinHandle<Vec<_>> = decoding.pop_front().expect("it is not empty");
            objects.extend(page.await.map_err(|_| StorageError::unavailable("decoding failed"))?);
        }
        if response.more {
            let shared = Arc::clone(shared);
            decoding.push_back(spawn_blocking(move || decode(&shared, &response.items)));
        } else {
            objects.extend(decode(shared, &response.items));
            let errors = objects.iter().filter_map(|object| object.read_error());
            errors.take(StorageError::UNREADABLE_MAX).for_each(log_unreadable);
            return Ok((CacheSnapshot::from_sorted(objects), revision));
        }
    }
}

fn decode(shared: &SharedCache, page: &[StoredValue]) -> Vec<Arc<Object>> {
    let read = |stored| shared.read_or_placeholder(stored);
    page.iter().filter_map(|it| read(it).inspect_err(log_unreadable).ok()).collect()
}

/// Logs an unreadable value, which an operator must repair or delete.
fn log_unreadable(error: &ObjectError) {
    tracing::error!(%error, "skipping a stored object that cannot be read");
}

/// Follows the store's watch across reconnects. Returns when the cache must be reloaded.
async fn follow(shared: &SharedCache) -> FollowError {
    let (mut delay, mut is_reconnect) = (RETRY_PAUSE, false);
    loop {
        let error = match open(shared, is_reconnect).await {
            Ok(watching) => {
                shared.supports_progress.store(watching.reports_progress(), Ordering::Relaxed);
                let mut follower = Follower::new(shared, watching);
                let error = follower.run().await;
                if follower.has_response {
                    delay = RETRY_PAUSE;
                }
                error
            }
            Err(error) => error,
        };
        let FollowError::Store(cause) = &error else { return error };
        if matches!(
            cause,
            StorageError::Compacted { .. }
                | StorageError::Unreadable(_)
                | StorageError::Conversion(_)
        ) {
            return error;
        }
        tracing::debug!(%error, prefix = shared.shape.prefix, "reopening the watch");
        is_reconnect = true;
        back_off(&mut delay).await;
    }
}

async fn open(shared: &SharedCache, is_reconnect: bool) -> Result<StorageWatch, FollowError> {
    let from =
        WatchFrom { prefix: &shared.shape.prefix, revision: shared.synced_revision().next() };
    let watching = shared.storage.watch(from).await?;
    // Order: a restore after this check breaks the watch, which leads to another check.
    if is_reconnect && !shared.matches_store().await? {
        return Err(FollowError::Restored);
    }
    Ok(watching)
}

/// The state of one open watch on the store.
struct Follower<'a> {
    shared: &'a SharedCache,
    watching: StorageWatch,
    /// The time at which the pending progress request was sent.
    progress_requested_at: Option<Instant>,
    /// Whether a reader needed progress after the pending request was sent. The pending response
    /// may be too old for that reader.
    needs_newer_progress: bool,
    /// Whether any response has arrived, which shows that the store is reachable.
    has_response: bool,
}

impl<'a> Follower<'a> {
    fn new(shared: &'a SharedCache, watching: StorageWatch) -> Self {
        Follower {
            shared,
            watching,
            progress_requested_at: None,
            needs_newer_progress: false,
            has_response: false,
        }
    }

    async fn run(&mut self) -> FollowError {
        let mut decrypt_at = Instant::now() + DECRYPT_RETRY_INTERVAL;
        loop {
            let has_undecryptable =
                self.shared.with_state(|it| it.undecryptable().next().is_some());
            tokio::select! {
                batch = self.watching.next() => match batch {
                    Some(Ok(batch)) => self.apply(&batch),
                    Some(Err(error)) => return error.into(),
                    None => return StorageError::unavailable("the watch ended").into(),
                },
                () = tokio::time::sleep_until(decrypt_at), if has_undecryptable => {
                    if self.shared.can_decrypt_again().await {
                        return FollowError::Decryptable;
                    }
                    decrypt_at = Instant::now() + DECRYPT_RETRY_INTERVAL;
                    self.request_progress();
                }
                () = self.shared.progress_needed.notified() => self.request_progress(),
                () = tokio::time::sleep(IDLE_PROGRESS) => self.request_progress(),
            }
        }
    }

    fn request_progress(&mut self) {
        match self.progress_requested_at {
            Some(since) if since.elapsed() < PROGRESS_RETRY_INTERVAL => {
                self.needs_newer_progress = true
            }
            _ => {
                self.progress_requested_at = Some(Instant::now());
                self.needs_newer_progress = false;
                self.watching.request_progress();
            }
        }
    }

    fn apply(&mut self, batch: &ChangeBatch) {
        self.has_response = true;
        if batch.progress.is_some() {
            self.progress_requested_at = None;
            if self.needs_newer_progress {
                self.request_progress();
            }
        }
        let mut snapshot = self.shared.with_state(|state| state.snapshot.clone());
        let mut events = Vec::with_capacity(batch.changes.len());
        for change in &batch.changes {
            events.extend(apply(self.shared, &mut snapshot, change));
        }
        let revisions = batch.changes.iter().map(|change| change.revision);
        let synced = revisions.chain(batch.progress).max().unwrap_or(Revision::NONE);
        self.shared.advance(CacheUpdate { snapshot, events, synced });
    }
}

/// Applies one change to the snapshot. Returns `None` if the change produces no event.
fn apply(
    shared: &SharedCache,
    snapshot: &mut CacheSnapshot,
    change: &KeyChange,
) -> Option<Arc<Event>> {
    if change.kind == ChangeKind::Deleted {
        return delete(shared, snapshot, change);
    }
    let stored = StoredValue {
        key: change.key.clone(),
        value: change.value.clone(),
        revision: change.revision,
        create_revision: change.revision,
    };
    let object = shared.read_or_placeholder(&stored);
    let object = object.inspect_err(log_unreadable).ok()?;
    object.read_error().into_iter().for_each(log_unreadable);
    let previous = snapshot.insert(Arc::clone(&object));
    let kind = if previous.is_some() { EventKind::Modified } else { EventKind::Added };
    Some(Event::new(kind, object, previous))
}

fn delete(
    shared: &SharedCache,
    snapshot: &mut CacheSnapshot,
    change: &KeyChange,
) -> Option<Arc<Event>> {
    let relative_key = change.key.strip_prefix(&shared.shape.prefix)?;
    let previous = snapshot.remove(relative_key)?;
    let last = Arc::new(previous.at_revision(change.revision));
    Some(Event::new(EventKind::Deleted, last, Some(previous)))
}
