//! Counts the load by user, resource and namespace, and serves it at `/debug/load`.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use api_base::access::action::ActionObject;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use http::header::CONTENT_LENGTH;
use http_body::Body as _;
use serde_json::{Value, json};
use usage::{Usage, UsageTracker, WatchMeter};

use super::request_info::RequestInfo;
use super::response::HttpResponse;

/// The number of characters of a user or a path that a slow request keeps.
const TEXT_MAX: usize = 200;

/// Creates the load tables of an API server.
pub(crate) fn new_tracker() -> Arc<UsageTracker> {
    Arc::new(UsageTracker::new(&["kubernetes-user", "resource", "namespace"]))
}

/// The facts about a request that its load is counted under.
pub(super) struct RequestLoad {
    names: [String; 3],
    method: http::Method,
    uri: http::Uri,
    received_bytes: u64,
}

impl RequestLoad {
    pub(super) fn of(info: &RequestInfo) -> Self {
        let (resource, namespace) = match info.attributes.action().object {
            ActionObject::Resource(it) if it.group.is_empty() => {
                (it.resource.to_owned(), it.namespace)
            }
            ActionObject::Resource(it) => (format!("{}.{}", it.resource, it.group), it.namespace),
            _ => ("(none)".to_owned(), ""),
        };
        let namespace = if namespace.is_empty() { "(none)" } else { namespace };
        Self {
            names: [info.attributes.user.name.clone(), resource, namespace.to_owned()],
            method: info.method.clone(),
            uri: info.uri.clone(),
            received_bytes: info.header(CONTENT_LENGTH).parse::<u32>().unwrap_or(0).into(),
        }
    }

    pub(super) fn record(self, tracker: &UsageTracker, response: &HttpResponse, took: Duration) {
        let Self { names, method, uri, received_bytes } = self;
        let (sent_bytes, time_us) = (response.body().size_hint().lower(), took.as_micros() as u64);
        let usage = Usage { calls: 1, received_bytes, sent_bytes, time_us, ..Usage::default() };
        // The query is left out, because it can hold a command with a secret.
        let describe = || {
            (
                format!("{:.TEXT_MAX$}", names[0]),
                format!("{:.TEXT_MAX$}", format!("{method} {}", uri.path())),
            )
        };
        tracker.record_call(&names, usage, describe);
    }

    /// Counts the bytes and the lag of a watch.
    pub(super) fn meter_watch<S: Stream<Item = Bytes> + Send>(
        self,
        tracker: &Arc<UsageTracker>,
        events: S,
    ) -> impl Stream<Item = Bytes> + Send + use<S> {
        let (meter, mut events) = (WatchMeter::new(tracker, &self.names), Box::pin(events));
        stream::poll_fn(move |context| {
            let next = events.poll_next_unpin(context);
            match &next {
                Poll::Ready(Some(bytes)) => meter.record_sent(bytes.len() as u64),
                _ => meter.record_caught_up(),
            }
            next
        })
    }
}

pub(super) fn document(tracker: &UsageTracker) -> Value {
    let report = tracker.report();
    let tables = report.tables.iter().map(|table| {
        let rows = table.rows.iter().map(|row| {
            json!({
                "name": String::from_utf8_lossy(&row.name),
                "calls_per_minute": row.calls_per_minute,
                "received_bytes_per_minute": row.received_bytes_per_minute,
                "sent_bytes_per_minute": row.sent_bytes_per_minute,
                "time_us_per_minute": row.time_us_per_minute,
                "watch_streams": row.watch_streams,
                "watch_lag_ms": row.watch_lag_ms,
            })
        });
        json!({"by": table.by, "rows": Vec::from_iter(rows)})
    });
    let slowest = report.slowest.iter().map(|it| {
        json!({
            "duration_us": it.duration_us, "age_ms": it.age_ms, "client": it.client,
            "request": it.request,
        })
    });
    json!({"tables": Vec::from_iter(tables), "slowest": Vec::from_iter(slowest)})
}
