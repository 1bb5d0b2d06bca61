//! What the clients of a round sent to the API servers, and what they got back.
//!
//! Invariant: revisions order the calls, and times only help a reader of the history.
//!
//! Must not know: HTTP, or the rules.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde_json::Value;

/// The annotation that holds the tag of the last creation or patch.
pub(super) const WRITTEN_BY: &str = "written-by";
/// The annotation into which a patch copies the `resourceVersion`, so that it is not idempotent.
pub(super) const PATCHED_FROM: &str = "patched-from";
/// The annotation that updates increment. Competing updates therefore have equal contents.
pub(super) const COUNT: &str = "count";
/// The label that selectors test.
pub(super) const SIDE: &str = "side";
/// The finalizer that only the clients remove.
pub(super) const FINALIZER: &str = "histories.test/hold";

/// The history of a round at the Kubernetes API.
#[derive(Debug, Default)]
pub(super) struct ApiHistory {
    pub(super) calls: Vec<Call>,
    pub(super) watches: Vec<Watch>,
    /// The different contents that were served for each version, each with its first server.
    pub(super) contents: BTreeMap<Version, Vec<(usize, Value)>>,
}

impl ApiHistory {
    /// Records the contents of an object that a server has sent.
    pub(super) fn add_contents(&mut self, server: usize, version: Version, object: &Value) {
        let object = strip_envelope(object);
        let known = self.contents.entry(version).or_default();
        if known.iter().all(|(_, other)| *other != object) {
            known.push((server, object));
        }
    }
}

/// One version of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) key: String,
    pub(super) revision: u64,
    /// Whether a DELETED event carried the version. It then has the contents of its predecessor.
    pub(super) is_removal: bool,
}

/// One HTTP request. A retry is another call with the same tag.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) server: usize,
    /// The key of the object, or the prefix of the collection for a list or a creation.
    pub(super) key: String,
    pub(super) request: Request,
    pub(super) outcome: Outcome,
    /// A revision that the store had reached before the call began.
    pub(super) floor: u64,
    /// A revision that the store had not passed when the call ended.
    pub(super) ceiling: u64,
    pub(super) began: Duration,
    pub(super) ended: Duration,
}

impl Call {
    /// Returns whether the call can have caused the change at a revision.
    pub(super) fn may_have_caused(&self, revision: u64) -> bool {
        match self.outcome {
            Outcome::Done(_) => self.floor < revision && revision <= self.ceiling,
            Outcome::Unknown => self.floor < revision,
            Outcome::Rejected(_) | Outcome::NotSent => false,
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, key, request, outcome, floor, ceiling, began, ended } = self;
        write!(
            formatter,
            "{request:?} of {key} on server {server} ({began:.2?} to {ended:.2?}, revisions \
             {floor} to {ceiling}) ended as {outcome:?}"
        )
    }
}

/// The meaning of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    /// Creates an object with a unique tag.
    Create { tag: String },
    /// Patches an object with a unique tag, and without a precondition.
    Patch { tag: String },
    /// Increments the count of the object in the version `from`.
    Update { from: u64 },
    /// Deletes an object, with or without a precondition.
    Delete { uid: Option<String> },
    /// Removes [`FINALIZER`].
    Release { uid: String },
    /// Reads an object.
    Get(Freshness),
    /// Reads the objects whose keys follow `after`, and which have this [`SIDE`].
    List { freshness: Freshness, side: Option<&'static str>, after: String },
}

/// The state that a read must return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Freshness {
    /// The state must include every write that was complete before the read began.
    Latest,
    /// The state may be stale.
    Any,
    /// The state must be the state at this revision.
    Exact(u64),
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Done(Reply),
    /// The server responded with this status code, and so promised that nothing was written.
    Rejected(u16),
    /// A write may take effect at any later time, or never.
    Unknown,
    NotSent,
}

/// A successful response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Reply {
    /// The `resourceVersion` of the object or the list.
    pub(super) revision: u64,
    /// The keys and revisions of a list's objects.
    pub(super) items: Vec<(String, u64)>,
    /// Whether a list has a continue token.
    pub(super) has_more: bool,
}

/// One connection of a watch.
#[derive(Debug, Clone)]
pub(super) struct Watch {
    pub(super) server: usize,
    pub(super) prefix: String,
    pub(super) side: Option<&'static str>,
    /// The revision after which the watch starts.
    pub(super) from: u64,
    pub(super) events: Vec<WatchEvent>,
}

/// One event of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WatchEvent {
    /// The type, such as `ADDED` or `BOOKMARK`.
    pub(super) kind: String,
    pub(super) key: String,
    pub(super) revision: u64,
}

/// Returns the `resourceVersion` of an object or a list, or 0.
pub(super) fn resource_version(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|it| it.parse().ok()).unwrap_or(0)
}

/// Returns an annotation of an object, or an empty text.
pub(super) fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    object["metadata"]["annotations"][name].as_str().unwrap_or_default()
}

/// Returns whether an object has a finalizer.
pub(super) fn has_finalizer(object: &Value, name: &str) -> bool {
    object["metadata"]["finalizers"].as_array().is_some_and(|all| all.iter().any(|it| it == name))
}

/// Returns whether a selector of [`SIDE`] matches an object.
pub(super) fn is_selected(object: &Value, side: Option<&str>) -> bool {
    side.is_none_or(|side| object["metadata"]["labels"][SIDE] == side)
}

/// Removes the fields that a stored object or an item of a list may lack.
pub(super) fn strip_envelope(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| name != "apiVersion" && name != "kind");
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("resourceVersion");
    }
    object
}
