//! Follows the changes of one kind with a streaming list and a subsequent watch, in an endless
//! loop.
//!
//! Invariants: the initial state is at least as new as the request. This consistent read ensures
//! that a controller that starts after another never acts on older state. After an interruption,
//! the watch resumes from the last revision seen; everything is listed again only if the server has
//! compacted that revision. The reflector backs off exponentially after a failure, before a relist,
//! and after a watch that ended immediately, so that it does not overload a struggling server.
//!
//! An object that cannot be parsed is logged and only its metadata is passed on, so it neither
//! stops the watch nor appears deleted.
//!
//! Must not know: what is done with the objects.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{AsyncBufReadExt, StreamExt};
use kube::Resource;
use kube::api::{ListMeta, ListParams, ObjectMeta, WatchParams};
use kube::core::watch::Bookmark;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::api::json::{elements, member, parse, parse_identity};
use crate::api::{Api, ResourceEndpoint};
use crate::error::status_of;
use crate::health::{Health, TaskHealth, WATCH_FAILS_AFTER, WorkerPool, supervise};
use crate::informer::backoff::{DELAY_MAX, WatchBackoff};

/// The maximum backoff while the server is unreachable. It is short, because a retry costs the
/// server nothing and the caller sees no changes until the server is back.
const UNREACHABLE_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A watch that ends in less than this time counts as failed.
const WATCH_MIN: Duration = Duration::from_secs(1);

/// The watch timeout requested from the server. The client gives up slightly later.
const WATCH_SECONDS: u32 = 290;
const WATCH_IDLE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
/// The idle timeout of a watch on a server that sends bookmarks. *Source*: kube-apiserver 1.37 and
/// Engram send one every minute, up to two seconds late.
const BOOKMARK_IDLE: Duration = Duration::from_secs(70);

/// An update that the reflector passes to its handler.
#[derive(Debug)]
pub enum Update<K> {
    /// The complete state after a list. Objects that are not in it have been deleted.
    Restarted(Vec<K>),
    /// The object was created or changed.
    Applied(K),
    /// The object was deleted. The value is its final state.
    Deleted(K),
}

/// Shows whether a watch has broken off and not yet recovered. Clones share the state.
#[derive(Debug, Clone, Default)]
pub struct WatchStatus {
    is_failing: Arc<AtomicBool>,
    /// The record of a watch that runs in a controller's task, beside other watches.
    record: Option<Arc<TaskHealth>>,
}

impl WatchStatus {
    /// Creates a status whose lasting failure `health` reports until the last clone is dropped.
    pub fn register(health: &Health, resource: &str) -> Self {
        Self { record: Some(health.add_private_watch(resource)), ..Self::default() }
    }

    /// Returns whether the watch is failing, in which case its handler misses changes.
    pub fn is_failing(&self) -> bool {
        self.is_failing.load(SeqCst)
    }
}

/// The reason why a watch ended.
enum WatchEnd {
    /// The server closed the watch, as it does after a timeout.
    Closed,
    /// The revision is too old, so the objects must be listed again.
    Expired,
    /// The watch failed with any other error and is retried after a delay.
    Failed(kube::Error),
}

/// Follows all objects that `api` selects and calls `on_update` with each change in order, until
/// `shutdown`. `selector` narrows the request (fields and labels).
pub async fn follow<K>(
    api: Api<K>,
    selector: WatchParams,
    shutdown: CancellationToken,
    on_update: impl FnMut(Update<K>) + Send + 'static,
) where
    K: Resource + DeserializeOwned + Send + 'static,
{
    follow_with_status(api, selector, shutdown, WatchStatus::default(), on_update).await;
}

/// Like [`follow`], but also keeps `status` up to date.
pub async fn follow_with_status<K>(
    api: Api<K>,
    selector: WatchParams,
    shutdown: CancellationToken,
    status: WatchStatus,
    on_update: impl FnMut(Update<K>) + Send + 'static,
) where
    K: Resource + DeserializeOwned + Send + 'static,
{
    let reader = ObjectReader {
        parse: parse::<K>,
        stand_in: from_metadata,
        metadata: K::meta,
        share: Box::new(|it| it),
    };
    follow_with(reader, api.endpoint, selector, shutdown, status, Box::new(on_update)).await;
}

fn from_metadata<K: DeserializeOwned>(metadata: ObjectMeta) -> Option<K> {
    parse(&json!({"metadata": metadata}).to_string()).ok()
}

/// The functions that convert JSON into the type that a handler stores. All informers store the
/// same type and therefore share this code.
pub(crate) struct ObjectReader<K> {
    pub parse: fn(&str) -> kube::Result<K>,
    /// Builds the placeholder that is passed on for an object that cannot be parsed.
    pub stand_in: fn(ObjectMeta) -> Option<K>,
    pub(crate) metadata: fn(&K) -> &ObjectMeta,
    /// Replaces a listed object by an equal one that the handler already has, so that a relist
    /// does not hold every object twice.
    pub(crate) share: Box<dyn Fn(K) -> K + Send + Sync>,
}

type UpdateHandler<K> = Box<dyn FnMut(Update<K>) + Send>;
type EventLines = BoxStream<'static, io::Result<String>>;

/// Like [`follow`], but with an untyped endpoint and a custom object reader.
pub(crate) async fn follow_with<K>(
    reader: ObjectReader<K>,
    endpoint: ResourceEndpoint,
    selector: WatchParams,
    shutdown: CancellationToken,
    status: WatchStatus,
    on_update: UpdateHandler<K>,
) {
    let mut reflector =
        Reflector { status, ..Reflector::new(reader, endpoint, selector, on_update) };
    let health = supervise::current();
    let mut backoff = WatchBackoff::default();
    let mut unreported_since = Instant::now();
    loop {
        let had_state = reflector.revision.is_some();
        let began = Instant::now();
        let end = tokio::select! {
            () = shutdown.cancelled() => return,
            end = health.guard_async(&"the watch", reflector.watch_once()) => end,
        };
        // After a panic it is unknown which changes were passed on, so everything is listed again.
        let end = end.unwrap_or(Ok(WatchEnd::Expired)).unwrap_or_else(WatchEnd::Failed);
        match &end {
            WatchEnd::Closed if began.elapsed() >= WATCH_MIN && reflector.revision.is_some() => {}
            // The server does not serve this kind, and a restart would not change that.
            WatchEnd::Failed(error) if status_of(error) == Some(404) => {
                reflector.watch_record().watch_failing_since.lock().take();
            }
            _ => {
                reflector
                    .watch_record()
                    .watch_failing_since
                    .lock()
                    .get_or_insert_with(Instant::now);
            }
        }
        // Even a watch that has ended normally misses changes until it is open again.
        if !reflector.status.is_failing.swap(true, SeqCst) {
            unreported_since = Instant::now();
        }
        let delay_max = match end {
            WatchEnd::Closed if began.elapsed() >= WATCH_MIN && reflector.revision.is_some() => {
                continue;
            }
            WatchEnd::Closed => DELAY_MAX,
            WatchEnd::Expired => {
                reflector.revision = None;
                DELAY_MAX
            }
            WatchEnd::Failed(error) => {
                if !had_state && reflector.streaming && is_streaming_unsupported(&error) {
                    reflector.streaming = false;
                    continue;
                }
                let url = reflector.endpoint.path.as_str();
                log_failure(url, &error, had_state, &mut unreported_since);
                if status_of(&error).is_some() { DELAY_MAX } else { UNREACHABLE_BACKOFF_MAX }
            }
        };
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(backoff.next_delay(delay_max)) => {}
        }
    }
}

/// Logs the error of a watch. An error that usually passes is a warning only once it has lasted.
fn log_failure(url: &str, error: &kube::Error, had_state: bool, unreported_since: &mut Instant) {
    if matches!(error, kube::Error::SerdeError(_)) {
        tracing::warn!(url, %error, "cannot read an event of a watch");
    } else if !had_state && status_of(error) == Some(404) {
        tracing::warn!(url, "waiting for a resource that the API server does not serve");
    } else if unreported_since.elapsed() >= WATCH_FAILS_AFTER {
        *unreported_since = Instant::now();
        tracing::warn!(url, %error, "a watch keeps failing");
    } else {
        tracing::debug!(url, %error, "watch broke off");
    }
}

/// Returns whether the error means that the server does not support streaming lists, because it is
/// older or has them disabled.
fn is_streaming_unsupported(error: &kube::Error) -> bool {
    matches!(status_of(error), Some(400 | 422))
}

struct Reflector<K> {
    reader: ObjectReader<K>,
    on_update: UpdateHandler<K>,
    endpoint: ResourceEndpoint,
    selector: WatchParams,
    /// The last revision seen, or `None` before the initial state is complete.
    revision: Option<String>,
    streaming: bool,
    /// Whether the server sends periodic bookmarks, in which case a silent watch indicates a
    /// problem.
    has_bookmarks: bool,
    status: WatchStatus,
    health: Arc<TaskHealth>,
    /// Tracks the running handler, so that health checks can detect one that never returns.
    handling: Arc<WorkerPool>,
}

impl<K> Reflector<K> {
    fn new(
        reader: ObjectReader<K>,
        endpoint: ResourceEndpoint,
        selector: WatchParams,
        on_update: UpdateHandler<K>,
    ) -> Self {
        let health = supervise::current();
        Self {
            reader,
            on_update,
            endpoint,
            selector,
            revision: None,
            streaming: true,
            has_bookmarks: false,
            status: WatchStatus::default(),
            handling: health.add_pool(1),
            health,
        }
    }

    fn watch_record(&self) -> &TaskHealth {
        self.status.record.as_ref().unwrap_or(&self.health)
    }

    fn note_success(&self) {
        self.status.is_failing.store(false, SeqCst);
        self.watch_record().watch_failing_since.lock().take();
    }

    fn pass_on(&mut self, update: Update<K>) {
        let _busy = self.handling.mark_busy(0);
        (self.on_update)(update);
    }

    /// Parses an object, falling back to a placeholder with its metadata. *Errors*: the text is not
    /// an object, for example because the connection broke in the middle of it.
    fn read_object(&self, text: &str) -> kube::Result<K> {
        (self.reader.parse)(text).or_else(|error| {
            let is_whole = serde_json::from_str::<IgnoredAny>(text).is_ok();
            let identity = parse_identity(text).filter(|_| is_whole);
            let Some(stand_in) = identity.and_then(self.reader.stand_in) else {
                return Err(error);
            };
            self.health.unreadable_objects.fetch_add(1, Relaxed);
            tracing::warn!(url = self.endpoint.path.as_str(), %error, "cannot read an object");
            Ok(stand_in)
        })
    }

    async fn watch_once(&mut self) -> Result<WatchEnd, kube::Error> {
        if self.revision.is_none() && !self.streaming {
            self.list().await?;
        }
        let mut params = self.selector.clone();
        params.timeout = Some(WATCH_SECONDS);
        params.bookmarks = true;
        params.send_initial_events = self.revision.is_none();
        // An empty revision together with `sendInitialEvents` requests a consistent read.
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
        let list = self.endpoint.send(self.endpoint.path.list(&params)).returning_text().await?;
        let metadata: ListMeta = parse(member(&list, "metadata").unwrap_or_default())?;
        let items = member(&list, "items").ok_or_else(|| malformed("a list has no items"))?;
        let state = elements(items)
            .map(|item| self.read_object(item).map(&self.reader.share))
            .collect::<Result<_, _>>()?;
        self.pass_on(Update::Restarted(state));
        self.revision = metadata.resource_version;
        Ok(())
    }

    /// Reads events until the watch is closed, is interrupted or reaches its idle timeout.
    async fn drain(&mut self, lines: EventLines) -> kube::Result<()> {
        let mut initial: Option<Vec<K>> = self.revision.is_none().then(Vec::new);
        let mut lines = lines.peekable();
        // A resumed watch counts as healthy if it stays open, even if no event arrives.
        let first = Pin::new(&mut lines).peek();
        if initial.is_none() && tokio::time::timeout(WATCH_MIN, first).await.is_err() {
            self.note_success();
        }
        loop {
            let idle_max = if self.has_bookmarks { BOOKMARK_IDLE } else { WATCH_IDLE };
            let Ok(Some(Ok(line))) = tokio::time::timeout(idle_max, lines.next()).await else {
                return Ok(());
            };
            if !line.is_empty()
                && let Some(update) = self.read_event(&line, &mut initial)?
            {
                self.pass_on(update);
            }
            if initial.is_none() {
                self.note_success();
            }
        }
    }

    /// Parses one watch event. `initial` collects the objects of the initial state until the
    /// bookmark that ends it.
    fn read_event(
        &mut self,
        line: &str,
        initial: &mut Option<Vec<K>>,
    ) -> kube::Result<Option<Update<K>>> {
        let (kind, object) = split_event(line)?;
        if kind == "BOOKMARK" {
            let bookmark = parse::<Bookmark>(object)?.metadata;
            let ends = bookmark.annotations.contains_key(INITIAL_EVENTS_END);
            self.has_bookmarks |= !ends;
            let state = initial.take_if(|_| ends);
            if initial.is_none() {
                self.revision = Some(bookmark.resource_version);
            }
            return Ok(state.map(Update::Restarted));
        }
        let (object, metadata) = (self.read_object(object)?, self.reader.metadata);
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
            state.push((self.reader.share)(object));
        }
        Ok(None)
    }
}

/// Opens one watch.
pub async fn watch(
    endpoint: &ResourceEndpoint,
    params: &WatchParams,
    from: &str,
) -> kube::Result<EventLines> {
    let request = endpoint.path.watch(params, from).map_err(kube::Error::BuildRequest)?;
    let body = Box::pin(endpoint.client.request_stream(request).await?);
    let lines = futures::stream::try_unfold(body, |mut body| async {
        let mut line = Vec::new();
        let length = body.read_until(b'\n', &mut line).await?;
        line.truncate(line.trim_ascii_end().len());
        // Compat: kube-apiserver does not check that the raw JSON within objects is UTF-8.
        let text = String::from_utf8(line)
            .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned());
        Ok((length > 0).then_some((text, body)))
    });
    Ok(lines.boxed())
}

/// Splits a watch event into its type and the JSON of its object. An event of type `ERROR` is
/// returned as an error.
pub fn split_event(line: &str) -> kube::Result<(&str, &str)> {
    // Try the layout that API servers write first, because it locates the object without parsing it
    // twice.
    let inner = line.strip_prefix(r#"{"type":""#).and_then(|rest| rest.strip_suffix('}'));
    let usual = inner.and_then(|inner| inner.split_once(r#"","object":"#));
    let (kind, object) = usual.unwrap_or_else(|| {
        let kind = member(line, "type").map_or("ERROR", |kind| kind.trim_matches('"'));
        (kind, member(line, "object").unwrap_or(line))
    });
    if kind == "ERROR" { Err(kube::Error::Api(parse(object)?)) } else { Ok((kind, object)) }
}

fn malformed(message: &str) -> kube::Error {
    kube::Error::SerdeError(serde_json::Error::custom(message))
}

/// The annotation on the bookmark that ends the initial events of a streaming list.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

#[cfg(test)]
mod tests {
    use futures::stream::{iter, pending};
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::client::Body;

    use super::*;

    /// Returns how long the reflector waits on a watch that goes silent after these bookmarks.
    async fn idle_timeout_after(bookmarks: &[&str]) -> Duration {
        let client = crate::connect::connect_plainly("http://127.0.0.1:1").expect("a client");
        let reader = ObjectReader {
            parse: parse::<ConfigMap>,
            stand_in: from_metadata,
            metadata: ConfigMap::meta,
            share: Box::new(|it| it),
        };
        let endpoint = Api::<ConfigMap>::all(client).endpoint;
        let mut reflector =
            Reflector::new(reader, endpoint, WatchParams::default(), Box::new(drop));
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
    async fn watch_that_has_ended_normally_is_failing_until_it_is_open_again() {
        let metadata =
            json!({ "resourceVersion": "7", "annotations": { INITIAL_EVENTS_END: "true" } });
        let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata });
        let mut first = Some(json!({ "type": "BOOKMARK", "object": object }));
        let server = tower::service_fn(move |_: http::Request<Body>| {
            let event = first.take();
            async move {
                let Some(event) = event else { return std::future::pending().await };
                tokio::time::advance(WATCH_MIN).await;
                http::Response::builder().body(Body::from(event.to_string().into_bytes()))
            }
        });
        let api = Api::<ConfigMap>::all(kube::Client::new(server, "default"));
        let (status, stop) = (WatchStatus::default(), CancellationToken::new());
        let watch = follow_with_status(api, WatchParams::default(), stop, status.clone(), drop);
        tokio::time::timeout(WATCH_MIN * 10, watch).await.unwrap_err();
        assert!(status.is_failing());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_watch_times_out_sooner_if_the_server_sends_bookmarks() {
        assert_eq!(idle_timeout_after(&[INITIAL_EVENTS_END]).await, WATCH_IDLE);
        assert_eq!(idle_timeout_after(&[INITIAL_EVENTS_END, "other"]).await, BOOKMARK_IDLE);
    }
}
