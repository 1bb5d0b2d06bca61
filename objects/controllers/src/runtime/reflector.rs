//! Follows one kind's changes: a streaming list, then the watch that follows it, in an endless
//! loop.
//!
//! Invariants: the first state is at least as new as the moment of asking (a consistent read, so a
//! controller that starts after another never acts on what was true before it); after a break the
//! watch goes on from the last revision seen; only when the server has forgotten that revision the
//! whole state is listed again. After a failure, before a new list, and after a watch that ended at
//! once there is a pause, longer each time, so that a server in trouble is not asked without end.
//!
//! Must not know: what is done with the objects.

use std::borrow::Cow;
use std::io;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{AsyncBufReadExt, StreamExt};
use kube::Resource;
use kube::api::{ListParams, ObjectMeta, WatchParams};
use kube::core::Request;
use kube::core::watch::Bookmark;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::runtime::api::{Api, ListPage, ResourceEndpoint, parse};
use crate::runtime::error::status_of;
use crate::runtime::pauses::{PAUSE_MAX, Pauses};

/// The longest pause while the server is not reached: a retry costs it nothing, and the caller
/// sees no changes until it is back.
const ABSENT_PAUSE_MAX: Duration = Duration::from_secs(2);
/// A watch that ends earlier did not work.
const WATCH_MIN: Duration = Duration::from_secs(1);

/// How long the server is asked to keep a watch open; the client gives up a little later.
const WATCH_SECONDS: u32 = 290;
const WATCH_IDLE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
/// The same from a server that sends bookmarks. *Source*: kube-apiserver 1.37 and ours send one
/// every minute, up to two seconds late.
const BOOKMARK_IDLE: Duration = Duration::from_secs(70);

/// An update for a follower.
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

/// Follows all objects that `api` selects and calls `tell` with each change in order, until
/// `shutdown`. `selector` narrows the request (fields and labels).
pub async fn follow<K>(
    api: Api<K>,
    selector: WatchParams,
    shutdown: CancellationToken,
    tell: impl FnMut(Update<K>) + Send + 'static,
) where
    K: Resource + DeserializeOwned + Send + 'static,
{
    let reader = ObjectReader { parse: parse::<K>, metadata: K::meta };
    follow_with(reader, api.endpoint, selector, shutdown, Box::new(tell)).await;
}

/// Turns JSON into what a follower keeps. All informers keep one type, and so share this code.
pub(crate) struct ObjectReader<K> {
    pub(crate) parse: fn(&str) -> kube::Result<K>,
    pub(crate) metadata: fn(&K) -> &ObjectMeta,
}

type UpdateHandler<K> = Box<dyn FnMut(Update<K>) + Send>;
type EventLines = BoxStream<'static, io::Result<String>>;

/// As [`follow`].
pub(crate) async fn follow_with<K>(
    reader: ObjectReader<K>,
    endpoint: ResourceEndpoint,
    selector: WatchParams,
    shutdown: CancellationToken,
    tell: UpdateHandler<K>,
) {
    let mut reflector = Reflector {
        reader,
        tell,
        endpoint,
        selector,
        revision: None,
        streaming: true,
        has_bookmarks: false,
    };
    let mut pauses = Pauses::default();
    loop {
        let had_state = reflector.revision.is_some();
        let began = Instant::now();
        let end = tokio::select! {
            () = shutdown.cancelled() => return,
            end = reflector.once() => end.unwrap_or_else(WatchEnd::Failed),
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
                let url = reflector.endpoint.requests.url_path.as_str();
                if matches!(error, kube::Error::SerdeError(_)) {
                    tracing::warn!(url, %error, "cannot read an object of a watch");
                } else {
                    tracing::debug!(url, %error, "watch broke off");
                }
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
    reader: ObjectReader<K>,
    tell: UpdateHandler<K>,
    endpoint: ResourceEndpoint,
    selector: WatchParams,
    /// The last revision seen; none before the first whole state.
    revision: Option<String>,
    streaming: bool,
    /// Whether the server sends bookmarks of its own accord, so that its silence says something.
    has_bookmarks: bool,
}

impl<K> Reflector<K> {
    async fn once(&mut self) -> Result<WatchEnd, kube::Error> {
        if self.revision.is_none() && !self.streaming {
            self.list().await?;
        }
        let mut params = self.selector.clone();
        params.timeout = Some(WATCH_SECONDS);
        params.bookmarks = true;
        params.send_initial_events = self.revision.is_none();
        // An empty revision beside sendInitialEvents asks for a consistent read.
        let from = self.revision.clone().unwrap_or_default();
        let end = match watch(&self.endpoint, &params, &from).await {
            Ok(lines) => self.drain(lines).await,
            Err(error) => Err(error),
        };
        match end {
            Err(error) if status_of(&error) == Some(410) => Ok(WatchEnd::Expired),
            other => other.map(|()| WatchEnd::Closed),
        }
    }

    async fn list(&mut self) -> Result<(), kube::Error> {
        let params = ListParams {
            label_selector: self.selector.label_selector.clone(),
            field_selector: self.selector.field_selector.clone(),
            ..ListParams::default()
        };
        let list: ListPage<Value> = self.endpoint.list(&params).returning().await?;
        let objects = list.items().iter().map(|object| (self.reader.parse)(&object.to_string()));
        let state = objects.collect::<Result<_, _>>()?;
        (self.tell)(Update::Restarted(state));
        self.revision = list.metadata.resource_version;
        Ok(())
    }

    /// Reads events until the watch is closed, cut off or silent.
    async fn drain(&mut self, mut lines: EventLines) -> kube::Result<()> {
        let mut initial: Option<Vec<K>> = self.revision.is_none().then(Vec::new);
        loop {
            let idle_max = if self.has_bookmarks { BOOKMARK_IDLE } else { WATCH_IDLE };
            let Ok(Some(Ok(line))) = tokio::time::timeout(idle_max, lines.next()).await else {
                return Ok(());
            };
            if !line.is_empty()
                && let Some(update) = self.read_event(&line, &mut initial)?
            {
                (self.tell)(update);
            }
        }
    }

    /// `initial` collects the first state until its bookmark.
    fn read_event(
        &mut self,
        line: &str,
        initial: &mut Option<Vec<K>>,
    ) -> kube::Result<Option<Update<K>>> {
        let (kind, object) = split_event(line)?;
        if kind == "BOOKMARK" {
            let bookmark = parse::<Bookmark>(&object)?.metadata;
            let ends = bookmark.annotations.contains_key(INITIAL_EVENTS_END);
            self.has_bookmarks |= !ends;
            let state = initial.take_if(|_| ends);
            if initial.is_none() {
                self.revision = Some(bookmark.resource_version);
            }
            return Ok(state.map(Update::Restarted));
        }
        let (object, metadata) = ((self.reader.parse)(&object)?, self.reader.metadata);
        let is_gone = kind == "DELETED";
        let Some(state) = initial else {
            self.revision = metadata(&object).resource_version.clone().or(self.revision.take());
            return Ok(Some(if is_gone {
                Update::Deleted(object)
            } else {
                Update::Applied(object)
            }));
        };
        if is_gone {
            state.retain(|other| metadata(other).uid != metadata(&object).uid);
        } else {
            state.push(object);
        }
        Ok(None)
    }
}

/// Opens one watch.
pub(crate) async fn watch(
    endpoint: &ResourceEndpoint,
    params: &WatchParams,
    from: &str,
) -> kube::Result<EventLines> {
    let request = if endpoint.metadata_only { Request::watch_metadata } else { Request::watch };
    let request = request(&endpoint.requests, params, from).map_err(kube::Error::BuildRequest)?;
    Ok(endpoint.client.request_stream(request).await?.lines().boxed())
}

/// The type of an event and the JSON of its object. An event of the type `ERROR` is an error.
pub(crate) fn split_event(line: &str) -> kube::Result<(Cow<'_, str>, Cow<'_, str>)> {
    // API servers write this layout, in which the object is found without parsing it twice.
    let inner = line.strip_prefix(r#"{"type":""#).and_then(|rest| rest.strip_suffix('}'));
    let usual = inner.and_then(|inner| inner.split_once('"'));
    let (kind, object): (Cow<'_, str>, Cow<'_, str>) =
        match usual.and_then(|(kind, rest)| Some((kind, rest.strip_prefix(r#","object":"#)?))) {
            Some((kind, object)) => (kind.into(), object.into()),
            None => {
                let event: Value = parse(line)?;
                let kind = event["type"].as_str().unwrap_or("ERROR").to_owned();
                (kind.into(), event.get("object").unwrap_or(&event).to_string().into())
            }
        };
    if kind == "ERROR" { Err(kube::Error::Api(parse(&object)?)) } else { Ok((kind, object)) }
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
            reader: ObjectReader { parse: parse::<ConfigMap>, metadata: ConfigMap::meta },
            tell: Box::new(drop),
            endpoint: Api::<ConfigMap>::all(client).endpoint,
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
            io::Result::Ok(event.to_string())
        });
        let (stream, began) = (iter(Vec::from_iter(events)).chain(pending()), Instant::now());
        let end = reflector.drain(Box::pin(stream)).await;
        assert!(end.is_ok());
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn silence_ends_a_watch_soon_only_where_the_server_sends_bookmarks() {
        assert_eq!(listens(&[INITIAL_EVENTS_END]).await, WATCH_IDLE);
        assert_eq!(listens(&[INITIAL_EVENTS_END, "other"]).await, BOOKMARK_IDLE);
    }
}
