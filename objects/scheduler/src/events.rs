//! The scheduler's events. Unlike the controllers, kube-scheduler writes `events.k8s.io/v1`, with
//! an action and the name of the profile.
//!
//! Invariant: recording never waits. When too many events are unsent, new ones are dropped.

use std::fmt::Display;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::paths::ResourcePath;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::error::is_already_exists;
use controller_runtime::message::truncate;
use controller_runtime::recorder::reference_to;
use futures::{FutureExt as _, StreamExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::snapshot::PodInfo;

const UNSENT_MAX: usize = 20_000;
/// The maximum number of concurrent event writes. It is small, so that under load the server spends
/// its time on bindings.
const CALLS_MAX: usize = 4;
/// The API's size limits for an event's note and name. The name limit leaves space for the hash
/// suffix.
const NOTE_BYTES_MAX: usize = 1024;
const NAME_BYTES_MAX: usize = 253 - 17;
/// How often the count of a repeated failure is written.
const SERIES_PERIOD: Duration = Duration::from_secs(240);

pub(super) struct PodEvents(mpsc::Sender<PodEvent>);

pub(super) struct PodEvent {
    regarding: ObjectReference,
    related: Option<Box<ObjectReference>>,
    profile: String,
    reason: &'static str,
    action: &'static str,
    note: String,
    time: Timestamp,
    count: u32,
}

/// Counts how often in a row a pod failed with the same message.
#[derive(Debug, Default)]
pub(super) struct FailureSeries {
    message: String,
    count: u32,
    last_write: Option<Instant>,
}

impl FailureSeries {
    /// Counts a failure, and returns the count if the event is due to be written.
    pub(super) fn count(&mut self, message: &str) -> Option<u32> {
        if self.message != message {
            *self = Self { message: message.to_owned(), ..Self::default() };
        }
        self.count = self.count.saturating_add(1);
        if self.last_write.is_some_and(|last| last.elapsed() < SERIES_PERIOD) {
            return None;
        }
        self.last_write = Some(Instant::now());
        Some(self.count)
    }
}

impl PodEvents {
    pub(super) fn start(context: &Context) -> Self {
        let (sender, mut receiver) = mpsc::channel::<PodEvent>(UNSENT_MAX);
        let shared = Arc::new(context.clone());
        let events = futures::stream::poll_fn(move |waker| receiver.poll_recv(waker));
        let work = events.for_each_concurrent(CALLS_MAX, move |event| {
            let context = shared.clone();
            async move {
                if let Err(error) = event.write(&context).await {
                    tracing::debug!(%error, reason = event.reason, "cannot write an event");
                }
            }
        });
        context.spawn(context.shutdown.clone().run_until_cancelled_owned(work).map(drop));
        Self(sender)
    }

    pub(super) fn record(&self, event: PodEvent) {
        let _ = self.0.try_send(event);
    }
}

impl PodEvent {
    pub(super) fn new(
        pod: &PodInfo,
        reason: &'static str,
        action: &'static str,
        note: impl Display,
    ) -> Self {
        let (regarding, profile) = (reference_to(&*pod.object), pod.scheduler_name().to_owned());
        Self {
            regarding,
            related: None,
            profile,
            reason,
            action,
            note: truncate(note, NOTE_BYTES_MAX),
            time: Clock::SYSTEM.now(),
            count: 1,
        }
    }

    pub(super) fn caused_by(self, pod: &PodInfo) -> Self {
        let related = Some(Box::new(reference_to(&*pod.object)));
        Self { related, profile: pod.scheduler_name().to_owned(), ..self }
    }

    pub(super) fn with_count(self, count: u32) -> Self {
        Self { count, ..self }
    }

    /// Writes the event. Identical events get the same name, so a repeat finds the existing event
    /// and turns it into a series.
    async fn write(&self, context: &Context) -> Result<(), tower::BoxError> {
        let pod = self.regarding.name.as_deref().unwrap_or_default();
        let stem = pod[..pod.floor_char_boundary(NAME_BYTES_MAX)].trim_end_matches(['-', '.']);
        let hash =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((&self.regarding.uid, &self.note));
        let name = format!("{stem}.{hash:016x}");
        let event = json!({
            "apiVersion": "events.k8s.io/v1",
            "kind": "Event",
            "metadata": { "name": name },
            "eventTime": MicroTime(self.time),
            "type": if self.reason == "FailedScheduling" { "Warning" } else { "Normal" },
            "reason": self.reason,
            "action": self.action,
            "note": self.note,
            "regarding": self.regarding,
            "related": self.related,
            "reportingController": self.profile,
            "reportingInstance": format!("{}-{}", self.profile, context.identity),
        });
        let namespace = self.regarding.namespace.as_deref().unwrap_or_default();
        let events = ResourcePath::new("events.k8s.io/v1", namespace, "events");
        let create = events.create(&PostParams::default(), serde_json::to_vec(&event)?)?;
        let mut outcome = context.client.request_text(create).await;
        if outcome.as_ref().is_err_and(is_already_exists) {
            let series =
                json!({ "count": self.count.max(2), "lastObservedTime": event["eventTime"] });
            let patch = Patch::Merge(json!({ "series": series }));
            let patch = events.patch(&name, &PatchParams::default(), &patch)?;
            outcome = context.client.request_text(patch).await;
        }
        Ok(outcome.map(drop)?)
    }
}
