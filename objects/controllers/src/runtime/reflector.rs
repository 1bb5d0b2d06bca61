//! One kind's changes, for ever: a streaming list, then the watch that follows it, again and again.
//!
//! Invariants: the first state is at least as new as the moment of asking (a consistent read, so a
//! controller that starts after another never acts on what was true before it); after a break the
//! watch goes on from the last revision seen; only when the server has forgotten that revision the
//! whole state is listed again. After a failure, before a new list, and after a watch that ended at
//! once there is a pause, longer each time, so that a server in trouble is not asked without end.
//!
//! Must not know: what is done with the objects.

use std::fmt::Debug;
use std::time::Duration;

use futures::{Stream, StreamExt};
use kube::api::{Api, ListParams, WatchEvent, WatchParams};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::runtime::error::status_of;
use crate::runtime::pauses::{PAUSE_MAX, Pauses};

/// The longest pause while the server is not reached: knocking costs it nothing, and whoever
/// follows it is blind until it is back.
const ABSENT_PAUSE_MAX: Duration = Duration::from_secs(2);
/// A watch that ends earlier did not work.
const WATCH_MIN: Duration = Duration::from_secs(1);

/// How long the server is asked to keep a watch open; the client gives up a little later.
const WATCH_SECONDS: u32 = 290;
const WATCH_IDLE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
/// The same from a server that sends bookmarks. *Source*: kube-apiserver 1.37 and ours send one
/// every minute, up to two seconds late.
const BOOKMARK_IDLE: Duration = Duration::from_secs(70);

/// What a follower is told.
#[derive(Debug)]
pub enum Update<K> {
    /// The whole state; what is not in it is gone.
    Restarted(Vec<K>),
    /// Created or changed.
    Applied(K),
    /// Deleted; the object as it was at the end.
    Deleted(K),
}

/// Why one watch ended.
enum WatchEnd {
    /// The server closed it, as it does after a while.
    Closed,
    /// The revision is too old: list again.
    Expired,
    /// Anything else: try again a little later.
    Failed(kube::Error),
}

/// Follows all objects that `api` selects and tells `tell` of each change in order, until
/// `shutdown`. `selector` narrows what is asked for (fields and labels).
pub async fn follow<K>(
    api: Api<K>,
    selector: WatchParams,
    shutdown: CancellationToken,
    mut tell: impl FnMut(Update<K>) + Send,
) where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let mut reflector =
        Reflector { api, selector, revision: None, streaming: true, has_bookmarks: false };
    let mut pauses = Pauses::default();
    loop {
        let had_state = reflector.revision.is_some();
        let began = Instant::now();
        let end = tokio::select! {
            () = shutdown.cancelled() => return,
            end = reflector.once(&mut tell) => end.unwrap_or_else(WatchEnd::Failed),
        };
        let pause_max = match end {
            WatchEnd::Closed if began.elapsed() >= WATCH_MIN && reflector.revision.is_some() => {
                continue;
            }
            WatchEnd::Closed => PAUSE_MAX,
            WatchEnd::Expired => {
                reflector.revision = None;
                PAUSE_MAX
            }
            WatchEnd::Failed(error) => {
                if !had_state && reflector.streaming && refuses_streaming(&error) {
                    reflector.streaming = false;
                    continue;
                }
                tracing::debug!(url = reflector.api.resource_url(), %error, "watch broke off");
                if status_of(&error).is_some() { PAUSE_MAX } else { ABSENT_PAUSE_MAX }
            }
        };
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(pauses.next(pause_max)) => {}
        }
    }
}

/// Whether the server does not know streaming lists (older, or switched off).
fn refuses_streaming(error: &kube::Error) -> bool {
    matches!(status_of(error), Some(400 | 422))
}

struct Reflector<K> {
    api: Api<K>,
    selector: WatchParams,
    /// The last revision seen; none before the first whole state.
    revision: Option<String>,
    streaming: bool,
    /// Whether the server sends bookmarks of its own accord, so that its silence says something.
    has_bookmarks: bool,
}

impl<K> Reflector<K>
where
    K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    async fn once(
        &mut self,
        tell: &mut (impl FnMut(Update<K>) + Send),
    ) -> Result<WatchEnd, kube::Error> {
        if self.revision.is_none() && !self.streaming {
            self.list(tell).await?;
        }
        let mut params = self.selector.clone();
        params.timeout = Some(WATCH_SECONDS);
        params.bookmarks = true;
        params.send_initial_events = self.revision.is_none();
        // An empty revision beside sendInitialEvents asks for a consistent read.
        let from = self.revision.clone().unwrap_or_default();
        match self.api.watch(&params, &from).await {
            Ok(stream) => Ok(self.drain(stream.boxed(), tell).await),
            Err(e) if status_of(&e) == Some(410) => Ok(WatchEnd::Expired),
            Err(e) => Err(e),
        }
    }

    async fn list(&mut self, tell: &mut (impl FnMut(Update<K>) + Send)) -> Result<(), kube::Error> {
        let params = ListParams {
            label_selector: self.selector.label_selector.clone(),
            field_selector: self.selector.field_selector.clone(),
            ..ListParams::default()
        };
        let list = self.api.list(&params).await?;
        self.revision = list.metadata.resource_version;
        tell(Update::Restarted(list.items));
        Ok(())
    }

    async fn drain(
        &mut self,
        mut stream: impl Stream<Item = Result<WatchEvent<K>, kube::Error>> + Unpin,
        tell: &mut (impl FnMut(Update<K>) + Send),
    ) -> WatchEnd {
        let mut initial: Option<Vec<K>> = self.revision.is_none().then(Vec::new);
        loop {
            let idle_max = if self.has_bookmarks { BOOKMARK_IDLE } else { WATCH_IDLE };
            let event = match tokio::time::timeout(idle_max, stream.next()).await {
                Ok(Some(Ok(event))) => event,
                Ok(Some(Err(error))) => return WatchEnd::Failed(error),
                Ok(None) | Err(_) => return WatchEnd::Closed,
            };
            match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => match &mut initial {
                    Some(state) => state.push(object),
                    None => {
                        self.revision = object.resource_version().or(self.revision.take());
                        tell(Update::Applied(object));
                    }
                },
                WatchEvent::Deleted(object) => match &mut initial {
                    Some(state) => state.retain(|o| o.uid() != object.uid()),
                    None => {
                        self.revision = object.resource_version().or(self.revision.take());
                        tell(Update::Deleted(object));
                    }
                },
                WatchEvent::Bookmark(bookmark) => {
                    let ends = bookmark.metadata.annotations.contains_key(INITIAL_EVENTS_END);
                    self.has_bookmarks |= !ends;
                    if ends && let Some(state) = initial.take() {
                        tell(Update::Restarted(state));
                    }
                    if initial.is_none() {
                        self.revision = Some(bookmark.metadata.resource_version);
                    }
                }
                WatchEvent::Error(status) if status.code == 410 => return WatchEnd::Expired,
                WatchEvent::Error(status) => return WatchEnd::Failed(kube::Error::Api(status)),
            }
        }
    }
}

/// The annotation on the bookmark after which a streaming list is whole.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

#[cfg(test)]
mod tests {
    use futures::stream::{iter, pending};
    use k8s_openapi::api::core::v1::ConfigMap;
    use serde_json::json;

    use super::*;

    /// How long a watch is listened to that says nothing after these bookmarks.
    async fn listens(bookmarks: &[&str]) -> Duration {
        let client = crate::connect::connect_plainly("http://127.0.0.1:1").expect("a client");
        let mut reflector = Reflector {
            api: Api::<ConfigMap>::all(client),
            selector: WatchParams::default(),
            revision: None,
            streaming: true,
            has_bookmarks: false,
        };
        let events = bookmarks.iter().map(|annotation| {
            let metadata =
                json!({ "resourceVersion": "7", "annotations": { *annotation: "true" } });
            let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata });
            let event = json!({ "type": "BOOKMARK", "object": object });
            Ok(serde_json::from_value::<WatchEvent<ConfigMap>>(event).expect("a bookmark"))
        });
        let (stream, began) = (iter(events).chain(pending()), Instant::now());
        let end = reflector.drain(Box::pin(stream), &mut |_| {}).await;
        assert!(matches!(end, WatchEnd::Closed));
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn silence_ends_a_watch_soon_only_where_the_server_sends_bookmarks() {
        assert_eq!(listens(&[INITIAL_EVENTS_END]).await, WATCH_IDLE);
        assert_eq!(listens(&[INITIAL_EVENTS_END, "other"]).await, BOOKMARK_IDLE);
    }
}
