//! The steps of a scenario: requests with placeholders, and opening and closing watches.
//!
//! Invariants: a scenario is generated before any request is sent, so that both sides get the same
//! requests; values that only the server knows (resourceVersions, UIDs, continue tokens) are
//! placeholders that each side fills from its own responses.
//!
//! Must not know: how the responses are compared.

use bytes::Bytes;
use serde_json::Value;

use super::webhooks::WebhookAct;

/// The JSON media type, which is the default for requests and responses.
pub const JSON: &str = "application/json";
/// The media type of a JSON merge patch.
pub const MERGE: &str = "application/merge-patch+json";
/// The media type of a server-side apply patch.
pub const APPLY: &str = "application/apply-patch+yaml";
/// The media type of a JSON patch.
pub const JSON_PATCH: &str = "application/json-patch+json";
/// The media type of a strategic merge patch.
pub const STRATEGIC: &str = "application/strategic-merge-patch+json";
/// The `Accept` header that kubectl sends when it prints a table.
pub const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
/// The `Accept` header that requests only an object's metadata.
pub const PARTIAL: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
/// The `Accept` header that requests only the metadata of a list's items.
pub const PARTIAL_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// A request that is sent to both sides.
#[derive(Debug, Clone)]
pub struct Request {
    /// The HTTP method.
    pub method: &'static str,
    /// The path and query, which may contain placeholders.
    pub target: String,
    /// The Accept header.
    pub accept: &'static str,
    /// The Content-Type header. It is empty for a request without a body.
    pub content_type: &'static str,
    /// The request body. A text body may contain placeholders.
    pub body: Bytes,
}

/// A step that is run on both sides.
#[derive(Debug, Clone)]
pub enum Act {
    /// Sends a request and compares the responses.
    SendRequest(Request),
    /// Opens a named watch.
    Open {
        /// The name of the watch in this scenario.
        name: String,
        /// The path and query of the watch.
        target: String,
        /// The Accept header.
        accept: &'static str,
    },
    /// Polls until both sides return the expected response, because the servers' background work
    /// takes time.
    Wait {
        /// The expected status code.
        status: u16,
        /// A text that the body must contain. If it is empty, any body matches.
        text: &'static str,
        /// The path and query to poll.
        target: &'static str,
    },
    /// Waits until the servers have added a condition to an object, if the object exists.
    Settle {
        /// The type of the condition.
        condition: &'static str,
        /// The path of the object.
        target: String,
    },
    /// Waits until the open watches have delivered the same events or are idle, and compares them.
    Close,
    /// A step that involves webhooks or admission policies.
    Webhook(WebhookAct),
}

/// A named sequence of steps that tests one topic.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The scenario's name, which `--only` matches.
    pub name: String,
    /// The steps, in order.
    pub acts: Vec<Act>,
}

impl Scenario {
    /// Creates an empty scenario.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), acts: Vec::new() }
    }

    /// Adds a request with any method and body.
    pub fn raw(
        &mut self,
        method: &'static str,
        target: impl Into<String>,
        accept: &'static str,
        content_type: &'static str,
        body: impl Into<Bytes>,
    ) {
        let (target, body) = (target.into(), body.into());
        self.acts.push(Act::SendRequest(Request { method, target, accept, content_type, body }));
    }

    /// Adds a GET that accepts JSON.
    pub fn get(&mut self, target: impl Into<String>) {
        self.get_as(target, JSON);
    }

    /// Adds a GET with the given `Accept` header.
    pub fn get_as(&mut self, target: impl Into<String>, accept: &'static str) {
        self.raw("GET", target, accept, "", Bytes::new());
    }

    /// Adds a POST with a JSON body.
    pub fn post(&mut self, target: impl Into<String>, body: &Value) {
        self.raw("POST", target, JSON, JSON, body.to_string());
    }

    /// Adds a PUT with a JSON body.
    pub fn put(&mut self, target: impl Into<String>, body: &Value) {
        self.raw("PUT", target, JSON, JSON, body.to_string());
    }

    /// Adds a PATCH with the given patch type.
    pub fn patch(&mut self, target: impl Into<String>, content_type: &'static str, body: &Value) {
        self.raw("PATCH", target, JSON, content_type, body.to_string());
    }

    /// Adds a DELETE without a body.
    pub fn delete(&mut self, target: impl Into<String>) {
        self.raw("DELETE", target, JSON, "", Bytes::new());
    }

    /// Adds a DELETE with DeleteOptions.
    pub fn delete_with(&mut self, target: impl Into<String>, options: &Value) {
        self.raw("DELETE", target, JSON, JSON, options.to_string());
    }

    /// Adds a step that opens a watch.
    pub fn open(&mut self, name: &str, target: impl Into<String>, accept: &'static str) {
        self.acts.push(Act::Open { name: name.to_owned(), target: target.into(), accept });
    }

    /// Adds a step that waits until both sides respond with this status and text.
    pub fn wait(&mut self, status: u16, text: &'static str, target: &'static str) {
        self.acts.push(Act::Wait { status, text, target });
    }

    /// Adds a step that compares and closes the open watches.
    pub fn close(&mut self) {
        self.acts.push(Act::Close);
    }
}

/// Returns the placeholder for an object's resourceVersion.
#[must_use]
pub fn version_of(object: &str) -> String {
    format!("{{{{rv:{object}}}}}")
}

/// Returns the placeholder for an object's UID.
#[must_use]
pub fn uid_of(object: &str) -> String {
    format!("{{{{uid:{object}}}}}")
}

/// The placeholder for the continue token of the last list.
pub const CONTINUE: &str = "{{continue}}";
/// The placeholder for the resourceVersion of the last list.
pub const LIST_VERSION: &str = "{{list}}";
