//! Records the controllers' messages for users as core/v1 Events, which `kubectl describe` shows.
//!
//! Invariants: recording never blocks or fails a controller; events are dropped if there are too
//! many. A repeated event increments `count` instead of creating an object. Many similar events in
//! a short time are combined into one. The events of each object are rate limited after an initial
//! burst.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Client, Resource};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::Api;
use crate::clock::Clock;
use crate::error::is_not_found;
use crate::health::supervise;
use crate::message::truncate;

/// The maximum number of events waiting to be sent. Further events are dropped.
const WAITING_MAX: usize = 1000;
/// The maximum length of an event message. Messages can quote objects and errors of any size, and
/// are kept in memory.
const MESSAGE_BYTES_MAX: usize = 4096;
/// The maximum number of events remembered for deduplication. At the limit, all are forgotten and
/// their counts restart.
const REMEMBERED_MAX: usize = 4096;
/// The number of similar events within [`SIMILAR_EVENTS_WINDOW`] from which they are combined into
/// one. Compat: the same as in Kubernetes' event correlator.
const SIMILAR_EVENTS_MAX: usize = 10;
const SIMILAR_EVENTS_WINDOW: Duration = Duration::from_secs(600);
/// The number of events that a component may record for one object in a burst. After that it gets
/// one event per [`REFILL`].
const BURST: f64 = 25.0;
const REFILL: Duration = Duration::from_secs(300);

/// The type of an event: `Normal` or `Warning`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Severity {
    /// Routine operation.
    Normal,
    /// A user may need to act.
    Warning,
}

impl Severity {
    fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// Records events in the name of one component. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Recorder {
    component: &'static str,
    sink: EventSink,
}

impl Recorder {
    /// Creates a recorder for this component.
    pub fn new(component: &'static str, sink: EventSink) -> Self {
        Self { component, sink }
    }

    /// Records a `Normal` event for an object.
    pub fn normal<K>(&self, about: &K, reason: &str, message: impl Into<String>)
    where
        K: Resource<DynamicType = ()>,
    {
        self.record(reference_to(about), Severity::Normal, reason, message.into());
    }

    /// Records a `Warning` event for an object.
    pub fn warning<K>(&self, about: &K, reason: &str, message: impl Into<String>)
    where
        K: Resource<DynamicType = ()>,
    {
        self.record(reference_to(about), Severity::Warning, reason, message.into());
    }

    /// Records an event for the object that a reference identifies.
    pub fn record(
        &self,
        about: ObjectReference,
        severity: Severity,
        reason: &str,
        message: String,
    ) {
        let report = EventReport {
            component: self.component,
            about,
            severity,
            reason: reason.into(),
            message: truncate(message, MESSAGE_BYTES_MAX),
        };
        // Drop the event if the channel is full, because recording events must not slow down the
        // controller.
        let _ = self.sink.to.try_send(report);
    }
}

/// Builds the reference to an object that its events use.
pub fn reference_to<K: Resource<DynamicType = ()>>(object: &K) -> ObjectReference {
    let meta = object.meta();
    ObjectReference {
        api_version: Some(K::api_version(&()).into_owned()),
        kind: Some(K::kind(&()).into_owned()),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
        field_path: None,
    }
}

/// The channel through which one controller's recorders send events to the task that writes them.
#[derive(Debug, Clone)]
pub struct EventSink {
    to: mpsc::Sender<EventReport>,
}

impl EventSink {
    /// Starts the task that writes events. Events that are still queued at shutdown are dropped.
    pub fn start(client: Client, shutdown: CancellationToken, tasks: &TaskTracker) -> Self {
        let (to, mut from) = mpsc::channel(WAITING_MAX);
        let mut correlator = Correlator::default();
        tasks.spawn(supervise::current().supervise(async move {
            loop {
                let report = tokio::select! {
                    () = shutdown.cancelled() => return,
                    report = from.recv() => report,
                };
                let Some(report) = report else { return };
                if let Some(write) = correlator.correlate(report, Instant::now())
                    && let Some(name) = send(&client, &write).await
                {
                    correlator.sent(write.key, name, write.count, write.first);
                }
            }
        }));
        Self { to }
    }
}

/// An event that a recorder has received and that is waiting to be written.
#[derive(Debug)]
struct EventReport {
    component: &'static str,
    about: ObjectReference,
    severity: Severity,
    reason: String,
    message: String,
}

/// The identity of an event. Two events with the same key count as repetitions of one event.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct EventKey {
    component: &'static str,
    object: [String; 4],
    /// The field path of the involved object, which names the container in a kubelet's events.
    field_path: Option<String>,
    severity: Severity,
    reason: String,
    /// The event's message, or an empty string for an event that combines many similar ones.
    message: String,
}

#[derive(Debug)]
struct Write {
    key: EventKey,
    report: EventReport,
    count: i32,
    first: Timestamp,
    /// The name of the existing event whose count to increment, or `None` to create a new event.
    existing: Option<String>,
}

#[derive(Debug, Default)]
struct Correlator {
    sent: HashMap<EventKey, (String, i32, Timestamp)>,
    similar: HashMap<EventKey, (Instant, Vec<String>)>,
    budgets: HashMap<BudgetKey, (Instant, f64)>,
}

/// The key of a rate limit: component, object and severity. Severity is included so that repeated
/// warnings do not crowd out an object's other events.
type BudgetKey = (&'static str, [String; 4], Severity);

impl Correlator {
    /// Deduplicates, combines and rate limits an event. Returns the write to perform, or `None` to
    /// drop the event.
    fn correlate(&mut self, mut report: EventReport, now: Instant) -> Option<Write> {
        self.limit_memory();
        let object =
            [&report.about.kind, &report.about.namespace, &report.about.name, &report.about.uid]
                .map(|part| part.clone().unwrap_or_default());
        let mut key = EventKey {
            component: report.component,
            object: object.clone(),
            field_path: report.about.field_path.clone(),
            severity: report.severity,
            reason: report.reason.clone(),
            message: String::new(),
        };
        if self.should_combine(&key, &report.message, now) {
            report.message = format!("(combined from similar events): {}", report.message);
        } else {
            key.message.clone_from(&report.message);
        }
        if !self.within_budget((report.component, object, report.severity), now) {
            return None;
        }
        let known = self.sent.get(&key);
        Some(Write {
            count: known.map_or(1, |(_, count, _)| count.saturating_add(1)),
            first: known.map_or_else(|| Clock::SYSTEM.now(), |(_, _, first)| *first),
            existing: known.map(|(name, ..)| name.clone()),
            key,
            report,
        })
    }

    fn sent(&mut self, key: EventKey, name: String, count: i32, first: Timestamp) {
        self.sent.insert(key, (name, count, first));
    }

    fn should_combine(&mut self, key: &EventKey, message: &str, now: Instant) -> bool {
        let (last, messages) = self.similar.entry(key.clone()).or_insert_with(|| (now, Vec::new()));
        if now.duration_since(*last) > SIMILAR_EVENTS_WINDOW {
            messages.clear();
        }
        *last = now;
        if messages.iter().any(|m| m == message) {
            return messages.len() >= SIMILAR_EVENTS_MAX;
        }
        if messages.len() < SIMILAR_EVENTS_MAX {
            messages.push(message.to_owned());
        }
        messages.len() >= SIMILAR_EVENTS_MAX
    }

    fn within_budget(&mut self, key: BudgetKey, now: Instant) -> bool {
        let (at, budget) = self.budgets.entry(key).or_insert((now, BURST));
        let earned = now.duration_since(*at).as_secs_f64() / REFILL.as_secs_f64();
        *budget = (*budget + earned).min(BURST);
        *at = now;
        if *budget < 1.0 {
            return false;
        }
        *budget -= 1.0;
        true
    }

    fn limit_memory(&mut self) {
        if self.sent.len() > REMEMBERED_MAX {
            self.sent.clear();
        }
        if self.similar.len() > REMEMBERED_MAX {
            self.similar.clear();
        }
        if self.budgets.len() > REMEMBERED_MAX {
            self.budgets.clear();
        }
    }
}

/// Writes the event and returns its name on success. A failure is logged and not retried.
async fn send(client: &Client, write: &Write) -> Option<String> {
    let namespace = write.report.about.namespace.clone().unwrap_or_else(|| "default".to_owned());
    let api = Api::<Event>::namespaced(client.clone(), &namespace);
    if let Some(name) = &write.existing {
        let patch = json!({
            "count": write.count,
            "lastTimestamp": Time(Clock::SYSTEM.now()),
            "message": write.report.message,
        });
        match api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => return Some(name.clone()),
            // Events expire after an hour, so create the event again if it is gone.
            Err(error) if is_not_found(&error) => {}
            Err(error) => {
                tracing::debug!(%error, "an event was not written");
                return None;
            }
        }
    }
    let event = event_of(write, namespace);
    match api.create(&PostParams::default(), &event).await {
        Ok(created) => created.metadata.name,
        Err(error) => {
            tracing::debug!(%error, "an event was not written");
            None
        }
    }
}

fn event_of(write: &Write, namespace: String) -> Event {
    let now = Clock::SYSTEM.now();
    let about = write.report.about.name.as_deref().unwrap_or("unknown");
    Event {
        metadata: ObjectMeta {
            // Compat: an event's name is the object's name plus the time in nanoseconds, in
            // hexadecimal.
            name: Some(format!("{about}.{:x}", now.as_nanosecond())),
            namespace: Some(namespace),
            ..ObjectMeta::default()
        },
        involved_object: write.report.about.clone(),
        type_: Some(write.report.severity.as_str().to_owned()),
        reason: Some(write.report.reason.clone()),
        message: Some(write.report.message.clone()),
        count: Some(write.count),
        first_timestamp: Some(Time(write.first)),
        last_timestamp: Some(Time(now)),
        source: Some(EventSource {
            component: Some(write.report.component.to_owned()),
            host: None,
        }),
        reporting_component: Some(write.report.component.to_owned()),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event_report(message: &str) -> EventReport {
        EventReport {
            component: "test",
            about: ObjectReference { name: Some("a".into()), ..ObjectReference::default() },
            severity: Severity::Normal,
            reason: "Because".into(),
            message: message.into(),
        }
    }

    fn write(correlator: &mut Correlator, message: &str, at: Instant) -> Option<(i32, String)> {
        let write = correlator.correlate(event_report(message), at)?;
        let name = write.existing.clone().unwrap_or_else(|| message.to_owned());
        correlator.sent(write.key, name, write.count, write.first);
        Some((write.count, write.report.message))
    }

    #[test]
    fn the_same_event_again_raises_its_count() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        assert_eq!(write(&mut correlator, "m", now), Some((1, "m".into())));
        assert_eq!(write(&mut correlator, "m", now), Some((2, "m".into())));
        assert_eq!(write(&mut correlator, "other", now), Some((1, "other".into())));
    }

    #[test]
    fn repeated_warnings_do_not_use_up_the_budget_of_normal_events() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        let warning = || EventReport { severity: Severity::Warning, ..event_report("rejected") };
        assert_eq!((0..40).filter_map(|_| correlator.correlate(warning(), now)).count(), 25);
        assert!(write(&mut correlator, "created", now).is_some());
    }

    #[test]
    fn similar_events_are_combined_and_then_rate_limited() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        for i in 0..9 {
            assert_eq!(write(&mut correlator, &format!("m{i}"), now).expect("sent").0, 1);
        }
        let tenth = write(&mut correlator, "m9", now).expect("sent");
        assert_eq!(tenth, (1, "(combined from similar events): m9".into()));
        assert_eq!(write(&mut correlator, "m10", now).expect("sent").0, 2);
        let more = (11..40).filter(|i| write(&mut correlator, &format!("m{i}"), now).is_some());
        assert_eq!(more.count(), 14, "25 in a burst");
        assert!(write(&mut correlator, "later", now + REFILL).is_some());
    }
}
