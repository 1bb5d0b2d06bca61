//! Streams watch events, as one JSON event per line or one protobuf event per frame, while the
//! client reads.
//!
//! Invariants: events that are ready are sent together. An event's line is encoded once for all
//! watchers. A watch ends at its timeout or when the server stops, and never delays writers.

use std::sync::Arc;

use api_base::status::{Reason, Status};
use api_base::tables::Headers;
use api_storage::cache::{WatchEvent, WatchedObject, Watcher};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, StreamExt as _, stream};
use http::StatusCode;
use registry::{self, ListOptions, ServedResource};
use schema::Value;
use schema::typed::normalize;
use serde_json::json;

use super::draining::WatchExit;
use super::load::RequestLoad;
use super::metrics::GaugeGuard;
use super::negotiate::{Encoding, ResponseForm, ResponseShape};
use super::protobuf::{self, CachedEncoder};
use super::request_info::RequestInfo;
use super::resource_request::ResourceRequest;
use super::response::{self, Body, HttpResponse};
use super::shapes::Shaper;
use super::state::ApiState;
use super::websocket;

/// The size in bytes at which a batch of events is sent.
const BATCH_BYTES: usize = 64 * 1024;
/// The number of full batches that a watch may send in one turn. Hundreds of writers can run
/// between two turns, so a watch with one batch per turn would fall behind until it is closed.
const FULL_BATCHES_PER_TURN: usize = 64;
const DEADLINE: &str = "context deadline exceeded";

/// Handles a watch request and returns the streaming response.
pub(crate) async fn handle(
    state: &Arc<ApiState>,
    info: &RequestInfo,
    request: &ResourceRequest<'_>,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    // Compat: on the legacy `/watch/` path without the `watch` parameter, the options have the
    // defaults and the rules of a list.
    let options = ListOptions { watch: true, ..ListOptions::from_query(info.query.pairs())? };
    let media = match form.encoding {
        Encoding::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        _ => "application/json",
    };
    if options.timeout_seconds.is_some_and(|seconds| seconds < 0) {
        // Compat: with a negative timeout the watch opens and times out immediately.
        let line = error_line(form, &Status::plain(500, Reason::InternalError, DEADLINE));
        return Ok(response::typed(StatusCode::OK, media, line));
    }
    let watcher = request.state.registry.watch(&request.context, &request.target, &options).await?;
    let lines = WatchLines {
        state: Arc::clone(state),
        watcher,
        writer: EventWriter::new(request, form)?,
        is_done: false,
        full_batches: 0,
        exit: state.draining.register_watch(),
        _counted: state.metrics.track_watch(),
    };
    if let Some(upgrade) = websocket::upgrade_of(info) {
        let events =
            stream::unfold(lines, |mut lines| async { Some((lines.next_line().await?, lines)) });
        let events = RequestLoad::of(info).meter_watch(&state.usage, events);
        return Ok(websocket::serve_watch(info, upgrade, form.encoding, events.boxed()));
    }
    let events = RequestLoad::of(info).meter_watch(&state.usage, lines.stream());
    Ok(response::typed(StatusCode::OK, media, Body::stream(events)))
}

struct WatchLines {
    state: Arc<ApiState>,
    watcher: Watcher,
    writer: EventWriter,
    is_done: bool,
    /// The number of batches in a row that were full.
    full_batches: usize,
    exit: WatchExit,
    _counted: GaugeGuard,
}

impl WatchLines {
    fn stream(self) -> impl futures::Stream<Item = Bytes> + Send {
        stream::unfold(self, |mut lines| async move {
            let batch = lines.batch().await?;
            lines.full_batches = if batch.len() < BATCH_BYTES { 0 } else { lines.full_batches + 1 };
            Some((batch, lines))
        })
    }

    /// Waits for the next event and returns it encoded.
    async fn next_line(&mut self) -> Option<Bytes> {
        if self.is_done {
            return None;
        }
        let first = tokio::select! {
            () = self.exit.wait(&self.state.shutdown) => return None,
            event = self.watcher.next() => event?,
        };
        Some(self.line(first))
    }

    /// Waits for the next event, and batches it with the further events that are ready.
    async fn batch(&mut self) -> Option<Bytes> {
        let first = self.next_line().await?;
        if self.full_batches.is_multiple_of(FULL_BATCHES_PER_TURN) {
            self.state.watch_turns.wait().await;
        }
        let mut second = match self.watcher.next().now_or_never() {
            Some(Some(event)) if !self.is_done => Some(event),
            Some(None) => {
                self.is_done = true;
                None
            }
            _ => None,
        };
        // Usually there is only one event, so its shared line is sent without copying.
        let Some(event) = second.take() else { return Some(first) };
        let mut batch = BytesMut::with_capacity(first.len() * 4);
        batch.extend_from_slice(&first);
        let line = self.line(event);
        batch.extend_from_slice(&line);
        while batch.len() < BATCH_BYTES && !self.is_done {
            match self.watcher.next().now_or_never() {
                Some(Some(event)) => {
                    let line = self.line(event);
                    batch.extend_from_slice(&line);
                }
                Some(None) => self.is_done = true,
                None => break,
            }
        }
        Some(batch.freeze())
    }

    fn line(&mut self, event: WatchEvent) -> Bytes {
        match self.writer.line(event) {
            Ok(line) => line,
            Err(status) => {
                self.is_done = true;
                error_line(self.writer.form, &status)
            }
        }
    }
}

/// Encodes watch events in the requested format.
struct EventWriter {
    shaper: Shaper,
    /// The encoder for sending cached objects as protobuf, if that format was requested.
    encoder: Option<CachedEncoder>,
    resource: Arc<ServedResource>,
    form: ResponseForm,
    /// Whether the table's column definitions have been sent.
    sent_columns: bool,
}

impl EventWriter {
    fn new(request: &ResourceRequest<'_>, form: ResponseForm) -> Result<Self, Status> {
        let resource = Arc::clone(&request.target.resource);
        let encoder = CachedEncoder::new(request, form, false);
        Ok(EventWriter {
            shaper: Shaper::new(request)?,
            encoder,
            resource,
            form,
            sent_columns: false,
        })
    }

    fn line(&mut self, event: WatchEvent) -> Result<Bytes, Status> {
        let (event_type, watched) = match event {
            WatchEvent::Added(object) => ("ADDED", object),
            WatchEvent::Modified(object) => ("MODIFIED", object),
            WatchEvent::Deleted(object) => ("DELETED", object),
            WatchEvent::Bookmark { revision, initial_events_end } => {
                return self.bookmark(&revision.to_string(), initial_events_end);
            }
            WatchEvent::Error(error) => {
                return Err(registry::from_watch_error(&self.resource, error));
            }
        };
        self.changed(event_type, &watched)
    }

    fn changed(&mut self, event_type: &str, watched: &WatchedObject) -> Result<Bytes, Status> {
        if let Some(encoder) = &self.encoder {
            return Ok(protobuf::event(event_type, &encoder.object(watched.object())?));
        }
        if self.form.shape == ResponseShape::Object {
            if self.resource.is_stored_version() {
                return Ok(watched.line());
            }
            let object = self.resource.to_served_json(watched.object());
            return event_of(self.form, event_type, &object);
        }
        let object = self.resource.to_served_json(watched.object());
        let object: Value = serde_json::from_slice(&object).map_err(Status::internal)?;
        self.shape_event(event_type, &object)
    }

    fn shape_event(&mut self, event_type: &str, object: &Value) -> Result<Bytes, Status> {
        let headers = self.take_headers();
        let shaped = self.shaper.single(object, self.form, headers)?;
        event_of(self.form, event_type, shaped.to_string().as_bytes())
    }

    /// Returns whether the next event lists a table's columns, which only the first event does.
    fn take_headers(&mut self) -> Headers {
        if std::mem::replace(&mut self.sent_columns, true) {
            Headers::Hidden
        } else {
            Headers::Shown
        }
    }

    fn bookmark(&mut self, revision: &str, end: bool) -> Result<Bytes, Status> {
        let facts = &self.resource.facts;
        let mut metadata = json!({"resourceVersion": revision});
        if end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let mut object = json!({
            "kind": facts.kind,
            "apiVersion": facts.api_version(),
            "metadata": metadata,
        });
        if matches!(self.form.shape, ResponseShape::Object | ResponseShape::Table(_)) {
            // Compat: a bookmark is an empty object of its kind, including the fields that Go
            // serializes even when empty.
            let typed = normalize(&self.resource.schema, self.resource.type_id, object);
            object = typed.map_err(|error| Status::internal(error.message))?;
            // Compat: kube-apiserver builds a bookmark from its internal type, so annotations that
            // are fields of that type are included, and the replica count is always set.
            if let Some((name, zero)) = self.resource.rule.internal_annotation {
                object["metadata"]["annotations"][name] = zero.into();
            }
            if facts.group == "apps" && facts.subresource("scale").is_some() {
                object["spec"]["replicas"] = 0.into();
            }
        }
        // A client needs the annotation, even if it has requested rows without objects.
        let shaper = if end { self.shaper.with_metadata() } else { self.shaper.clone() };
        let object = shaper.single(&object, self.form, self.take_headers())?;
        event_of(self.form, "BOOKMARK", object.to_string().as_bytes())
    }
}

/// Encodes a watch event in the requested encoding, from an object in JSON.
fn event_of(form: ResponseForm, event_type: &str, object: &[u8]) -> Result<Bytes, Status> {
    if form.encoding != Encoding::Protobuf {
        return Ok(line_of(event_type, object));
    }
    let object = serde_json::from_slice(object).map_err(Status::internal)?;
    Ok(protobuf::event(event_type, &protobuf::document(&object)?))
}

fn line_of(event_type: &str, object: &[u8]) -> Bytes {
    let mut line = BytesMut::with_capacity(object.len() + event_type.len() + 24);
    line.extend_from_slice(b"{\"type\":\"");
    line.extend_from_slice(event_type.as_bytes());
    line.extend_from_slice(b"\",\"object\":");
    line.extend_from_slice(object);
    line.extend_from_slice(b"}\n");
    line.freeze()
}

fn error_line(form: ResponseForm, status: &Status) -> Bytes {
    event_of(form, "ERROR", &status.to_json()).expect("a Status has every encoding")
}
