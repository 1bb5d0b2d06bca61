//! Keeps data that is derived from a cache's objects up to date.
//!
//! Invariant: a follower gets every object once, and then every change. After a gap, the follower
//! gets all objects again as a replacement for the earlier set.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};

use super::limits::FILL_THREADS;
use super::watcher::{self, Audience};
use super::{Cache, Object, WatchEvent, WatchQuery};

/// The delay before a follower reopens a watch that has ended.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The number of objects from which a follower may take long to read them all.
const MANY_OBJECTS: usize = 1000;

/// An update for code that follows a cache. An unreadable object arrives as a placeholder.
#[derive(Debug)]
pub enum FollowEvent {
    /// The complete set of objects, which replaces any earlier set.
    All(Vec<Arc<Object>>),
    /// An object was created or modified.
    Put(Arc<Object>),
    /// An object was deleted.
    Gone(Arc<Object>),
    /// The cache cannot be reloaded, so the objects are unknown until the next `All`. This is never
    /// the first event.
    Stale,
}

impl Cache {
    /// Returns whether a follower has got [`FollowEvent::Stale`], and still lacks the objects.
    pub fn has_stale_follower(&self) -> bool {
        Arc::strong_count(&self.stale_followers) > 1
    }

    /// Passes all existing objects to the callback, then every change. Never returns.
    pub async fn follow(&self, mut on_event: impl FnMut(FollowEvent)) {
        let query = WatchQuery {
            send_initial_events: Some(true),
            bookmarks: true,
            ..WatchQuery::default()
        };
        let (mut is_current, mut stale) = (false, None);
        loop {
            if let Ok(mut watcher) =
                watcher::open(&self.shared, query.clone(), Audience::Follower).await
            {
                let mut initial = Some(Vec::new());
                while let Some(event) = watcher.next().await {
                    match (event, &mut initial) {
                        (WatchEvent::Added(object), Some(initial)) => {
                            initial.push(Arc::clone(object.object()));
                        }
                        (WatchEvent::Bookmark { initial_events_end: true, .. }, initial) => {
                            pass_all(initial.take().unwrap_or_default(), &mut on_event);
                            is_current = true;
                            drop(stale.take());
                        }
                        (WatchEvent::Added(object) | WatchEvent::Modified(object), _) => {
                            on_event(FollowEvent::Put(Arc::clone(object.object())));
                        }
                        (WatchEvent::Deleted(object), _) => {
                            on_event(FollowEvent::Gone(Arc::clone(object.object())));
                        }
                        (WatchEvent::Bookmark { .. }, _) => {}
                        (WatchEvent::Error(_), _) => break,
                    }
                }
            }
            if !self.is_ready() && std::mem::take(&mut is_current) {
                stale = Some(Arc::clone(&self.stale_followers));
                on_event(FollowEvent::Stale);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Derives a value from each object of a [`FollowEvent::All`], on all cores if the objects are
/// many. *Shape*: the values have the order of the objects.
pub fn map_in_parallel<T: Sync, R: Send>(objects: &[T], derive: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let derive_all = |share: &[T]| -> Vec<R> { share.iter().map(&derive).collect() };
    let mut shares = objects.chunks(objects.len().div_ceil(*FILL_THREADS).max(MANY_OBJECTS));
    let own = shares.next().unwrap_or_default();
    thread::scope(|scope| {
        let start = |share| thread::Builder::new().spawn_scoped(scope, move || derive_all(share));
        let others: Vec<_> = shares.map(|share| (share, start(share))).collect();
        let mut values = derive_all(own);
        for (share, thread) in others {
            values.extend(match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                // The process has reached its limit on threads.
                Err(_) => derive_all(share),
            });
        }
        values
    })
}

/// Passes all objects to a follower. If they are many, other tasks continue on another thread.
fn pass_all(objects: Vec<Arc<Object>>, on_event: &mut impl FnMut(FollowEvent)) {
    let has_threads = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
    if objects.len() >= MANY_OBJECTS && has_threads {
        return tokio::task::block_in_place(|| on_event(FollowEvent::All(objects)));
    }
    on_event(FollowEvent::All(objects));
}
