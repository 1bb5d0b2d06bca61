//! The audit record of one request, which writes an event for each stage that the policy does not
//! omit.
//!
//! Invariants: every record has a final event, even if its request is cancelled. Each event is one
//! line. Bodies are shared with the request and are not copied until a line is written. Compat: the
//! fields of an `audit.k8s.io/v1` Event, in kube-apiserver's order.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use api_base::access::user::User;
use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_TYPE, USER_AGENT};
use http_body::{Frame, SizeHint};
use jiff::Timestamp;
use parking_lot::Mutex;
use schema::decode::{self, Limits};
use schema::types::Schema;
use schema::{Value, protobuf};
use serde_json::{Map, json};

use super::policy::{AuditLevel, Scope, Stage};
use super::{Annotations, AuditLog, AuditSubject};

/// The maximum recorded length of the headers `User-Agent` and `Audit-ID`, in bytes.
const HEADER_BYTES_MAX: usize = 1024;
/// The number of addresses that are read from the end of a proxy's header.
const PROXY_ADDRESSES_MAX: usize = 64;
/// The size above which an event omits the body of a response.
const RESPONSE_BYTES_MAX: usize = 8 << 20;
/// Compat: kube-apiserver marks an event whose bodies it has omitted with this annotation.
const TRUNCATED: &str = "audit.k8s.io/truncated";

/// The status code for a cancelled request. Compat: kube-apiserver records a request whose client
/// has disconnected as timed out.
const CANCELLED: u16 = 504;

/// The parts of a request that are known before its body is read.
#[derive(Debug)]
pub(crate) struct RequestHead<'a> {
    pub(crate) id: &'a str,
    pub(crate) uri: &'a str,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) peer: Option<IpAddr>,
}

type Frames = Arc<Mutex<Vec<Bytes>>>;

/// The audit record of one request.
#[derive(Debug)]
pub(crate) struct Record {
    log: Arc<AuditLog>,
    scope: Scope,
    /// The request's fields that are repeated in every event.
    request: Map<String, Value>,
    /// The fields about an impersonation, which the first event lacks.
    impersonation: Value,
    object: Value,
    annotations: Annotations,
    received: Timestamp,
    content_type: String,
    body: Frames,
    is_unauthenticated: bool,
    /// The status code for the event that is written when the record is dropped. `None` once the
    /// final event has been written.
    unfinished_code: Option<u16>,
}

/// The JSON prefix of every event.
const BEGIN: &[u8] = br#"{"kind":"Event","apiVersion":"audit.k8s.io/v1""#;
const STATUS_BEGIN: &[u8] = br#"{"kind":"Status""#;

/// The request fields of an event, in output order.
const REQUEST_FIELDS: [&str; 7] = [
    "requestURI",
    "verb",
    "user",
    "impersonatedUser",
    "authenticationMetadata",
    "sourceIPs",
    "userAgent",
];

impl AuditLog {
    /// Starts the audit record of a request. Returns `None` if the policy does not record the
    /// request.
    pub(crate) fn begin(
        self: &Arc<Self>,
        head: &RequestHead<'_>,
        subject: &AuditSubject<'_>,
    ) -> Option<Record> {
        let scope = self.policy.scope(subject)?.clone();
        let header = |name| head.headers.get(name).map(|it| String::from_utf8_lossy(it.as_bytes()));
        let mut request = Map::new();
        let mut set = |name: &str, value: Value| request.insert(name.to_owned(), value);
        set("auditID", truncate_header(head.id).into());
        set("requestURI", head.uri.into());
        set("verb", subject.verb.into());
        set("user", subject.user.map_or_else(|| json!({}), User::to_json));
        let addresses = source_ips(head);
        if !addresses.is_empty() {
            set("sourceIPs", addresses.into());
        }
        if let Some(agent) = header(USER_AGENT) {
            set("userAgent", truncate_header(&agent).into());
        }
        let mut object = Map::new();
        for (name, text) in subject.object.iter().flat_map(|object| {
            [
                ("resource", object.resource),
                ("namespace", object.namespace),
                ("name", object.name),
                ("apiGroup", object.group),
                ("apiVersion", object.version),
                ("subresource", object.subresource),
            ]
        }) {
            if !text.is_empty() {
                object.insert(name.to_owned(), text.into());
            }
        }
        let object = if object.is_empty() { Value::Null } else { Value::Object(object) };
        let annotations = Annotations::new(scope.level >= AuditLevel::Request);
        Some(Record {
            log: Arc::clone(self),
            scope,
            request,
            impersonation: Value::Null,
            object,
            annotations,
            received: Timestamp::now(),
            content_type: header(CONTENT_TYPE).unwrap_or_default().into_owned(),
            body: Frames::default(),
            is_unauthenticated: false,
            unfinished_code: Some(CANCELLED),
        })
    }
}

/// Returns the source IPs of a request. Compat: addresses from proxy headers come first, although
/// any client can set those headers.
fn source_ips(head: &RequestHead<'_>) -> Vec<String> {
    let header_ips = |name: &str| {
        let texts = head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let texts = texts.as_deref().unwrap_or_default().rsplit(',').take(PROXY_ADDRESSES_MAX);
        let mut ips = Vec::from_iter(texts.filter_map(|text| text.trim().parse::<IpAddr>().ok()));
        ips.reverse();
        ips
    };
    let mut all = header_ips("x-forwarded-for");
    let real_ips =
        header_ips("x-real-ip").into_iter().filter(|ip| !all.contains(ip)).collect::<Vec<_>>();
    all.extend(real_ips);
    all.extend(head.peer.filter(|peer| all.last() != Some(peer)));
    all.iter().map(IpAddr::to_string).collect()
}

pub(super) fn truncate_header(text: &str) -> String {
    match text.get(..text.floor_char_boundary(HEADER_BYTES_MAX)) {
        Some(begin) if text.len() > HEADER_BYTES_MAX => format!("{begin}...TRUNCATED"),
        _ => text.to_owned(),
    }
}

/// The parts of a response that are recorded.
#[derive(Debug, Default)]
pub(crate) struct AuditedResponse {
    pub(crate) code: u16,
    /// The response body, if it is a single JSON document.
    pub(crate) json: Vec<Bytes>,
}

impl Record {
    /// Records the impersonated user, and the verb that allowed a constrained impersonation.
    pub(crate) fn set_impersonated_user(&mut self, user: &User, constraint: Option<&str>) {
        self.impersonation["impersonatedUser"] = user.to_json();
        if let Some(constraint) = constraint {
            self.impersonation["authenticationMetadata"] =
                json!({"impersonationConstraint": constraint});
        }
    }

    /// Records the authorizer's decision and reason.
    pub(crate) fn set_decision(&mut self, is_allowed: bool, reason: &str) {
        let decision = if is_allowed { "allow" } else { "forbid" };
        for (name, text) in [("decision", decision), ("reason", reason)] {
            self.annotations.add(format!("authorization.k8s.io/{name}"), text.to_owned());
        }
    }

    /// Returns a handle through which later stages add annotations to the events.
    pub(crate) fn annotations(&self) -> Annotations {
        self.annotations.clone()
    }

    /// Returns the buffer in which the request body is captured as it is read.
    pub(crate) fn body_buffer(&self) -> Frames {
        Arc::clone(&self.body)
    }

    /// Records the name of the object and the body of an action that no client has sent.
    pub(crate) fn set_request(&mut self, name: &str, body: Option<&Value>) {
        self.object["name"] = name.into();
        if let Some(body) = body.filter(|_| self.scope.level >= AuditLevel::Request) {
            self.content_type.clear();
            self.body.lock().push(body.to_string().into());
        }
    }

    /// Keeps the body of the response out of the events.
    pub(crate) fn omit_response(&mut self) {
        self.scope.level = self.scope.level.min(AuditLevel::Request);
    }

    /// Marks the request as having failed authentication. Compat: such a request has only one
    /// event.
    pub(crate) fn mark_unauthenticated(mut self) -> Self {
        self.is_unauthenticated = true;
        self
    }

    /// Writes the `RequestReceived` event and returns whether the request may proceed. Returns
    /// false only in `blocking-strict` mode, if the event could not be written.
    pub(crate) async fn log_received(&self) -> bool {
        let Some(line) = self.serialize_event(Stage::RequestReceived, None) else { return true };
        self.log.put(line).await
    }

    /// Writes the final event for a completed response.
    pub(crate) async fn log_completed(mut self, response: &AuditedResponse) {
        self.unfinished_code = None;
        let stage =
            if self.is_unauthenticated { Stage::ResponseStarted } else { Stage::ResponseComplete };
        self.put(stage, response).await;
    }

    /// Records the start of a streamed response. The end of the response is recorded when the
    /// record is dropped.
    pub(crate) async fn log_started(&mut self, response: &AuditedResponse) {
        self.unfinished_code = Some(response.code);
        self.put(Stage::ResponseStarted, response).await;
    }

    /// Writes the `Panic` event for a request whose handler panicked.
    pub(crate) async fn log_panic(mut self, response: &AuditedResponse) {
        self.unfinished_code = None;
        self.put(Stage::Panic, response).await;
    }

    async fn put(&self, stage: Stage, response: &AuditedResponse) {
        if let Some(line) = self.serialize_event(stage, Some(response)) {
            self.log.put(line).await;
        }
    }

    /// Serializes the event for a stage. Returns `None` if the policy omits that stage.
    fn serialize_event(&self, stage: Stage, response: Option<&AuditedResponse>) -> Option<Vec<u8>> {
        if self.scope.omit_stages.contains(&stage) {
            return None;
        }
        let level = self.scope.level;
        let mut line = Members(BEGIN.to_vec());
        line.add("level", &level.name().into());
        line.add("auditID", &self.request["auditID"]);
        line.add("stage", &stage.name().into());
        for name in REQUEST_FIELDS {
            match self.request.get(name) {
                Some(value) => line.add(name, value),
                None if response.is_some() => line.add(name, &self.impersonation[name]),
                None => {}
            }
        }
        let mut now = self.received;
        match response {
            None => line.add("objectRef", &self.object),
            Some(response) => {
                now = Timestamp::now();
                self.add_bodies(&mut line, response);
            }
        }
        line.add("requestReceivedTimestamp", &time(self.received));
        line.add("stageTimestamp", &time(now));
        if response.is_some() {
            line.add("annotations", &self.annotations.to_json());
        }
        Some(line.end())
    }

    fn add_bodies(&self, line: &mut Members, response: &AuditedResponse) {
        let mut object = self.object.clone();
        let is_unnamed = object.is_object() && object.get("name").is_none();
        let wants_body = self.scope.level >= AuditLevel::Request && object.is_object();
        let body = (wants_body || is_unnamed).then(|| self.request_object()).flatten();
        if let (Some(body), Some(object)) = (&body, object.as_object_mut()) {
            for name in ["name", "namespace", "uid", "resourceVersion"] {
                let value = &body["metadata"][name];
                if !object.contains_key(name) && value.as_str().is_some_and(|it| !it.is_empty()) {
                    object.insert(name.to_owned(), value.clone());
                }
            }
        }
        line.add("objectRef", &object);
        let response_body = self.read_response(response);
        line.add("responseStatus", &status(response.code, &response_body));
        if let Some(body) = body.filter(|_| wants_body) {
            line.add("requestObject", &body);
        }
        if self.scope.level >= AuditLevel::RequestResponse
            && object.is_object()
            && !response_body.is_empty()
        {
            let omits = self.scope.omit_managed_fields;
            match omits.then(|| serde_json::from_slice::<Value>(&response_body)) {
                Some(Ok(mut response_body)) => {
                    drop_managed_fields(&mut response_body);
                    line.add("responseObject", &response_body);
                }
                _ => line.add_json("responseObject", &response_body),
            }
        }
    }

    /// Returns the body of a response, if the event needs it and it is not too large.
    fn read_response(&self, AuditedResponse { code, json }: &AuditedResponse) -> Vec<u8> {
        let is_status = *code >= 400 || json.first().is_some_and(|it| it.starts_with(STATUS_BEGIN));
        if !is_status && (self.scope.level < AuditLevel::RequestResponse || self.object.is_null()) {
            return Vec::new();
        }
        if json.iter().map(Bytes::len).sum::<usize>() > RESPONSE_BYTES_MAX {
            self.annotations.add(TRUNCATED.to_owned(), "true".to_owned());
            return Vec::new();
        }
        json.concat()
    }

    /// Decodes the captured request body. Returns `None` if the body is empty or cannot be decoded.
    fn request_object(&self) -> Option<Value> {
        let bytes = self.body.lock().concat();
        let media = self.content_type.split(';').next().unwrap_or_default().trim();
        let mut object = decode_body(media, &bytes)?;
        if self.scope.omit_managed_fields {
            drop_managed_fields(&mut object);
        }
        Some(object)
    }
}

/// Decodes a body within the limits of a request, because the audit also sees rejected ones.
fn decode_body(media: &str, bytes: &[u8]) -> Option<Value> {
    match media {
        _ if bytes.is_empty() => None,
        "application/vnd.kubernetes.protobuf" => {
            let schema = Schema::builtin();
            protobuf::decode_request(schema, protobuf::type_of(schema, bytes).ok()?, bytes).ok()
        }
        media if media.ends_with("yaml") => {
            decode::yaml(bytes, Limits::default()).ok().map(|decoded| decoded.value)
        }
        _ => {
            let limits = Limits { merge_duplicates: false, ..Limits::default() };
            decode::json(bytes, limits).ok().map(|decoded| decoded.value)
        }
    }
}

/// Removes `managedFields` from an object, or from all items of a list.
fn drop_managed_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    let items = object.get_mut("items").and_then(Value::as_array_mut);
    items.into_iter().flatten().for_each(drop_managed_fields);
}

/// Builds the `responseStatus` of an event: the details of a `Status` response, or only the code
/// for any other response.
fn status(code: u16, response_body: &[u8]) -> Value {
    let mut status = json!({"metadata": {}, "code": code});
    if code < 400 && !response_body.starts_with(STATUS_BEGIN) {
        return status;
    }
    let Ok(parsed) = serde_json::from_slice::<Value>(response_body) else { return status };
    for name in ["status", "message", "reason", "details"] {
        if let Some(value) = parsed.get(name).filter(|_| parsed["kind"] == "Status") {
            status[name] = value.clone();
        }
    }
    status
}

fn time(time: Timestamp) -> Value {
    time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string().into()
}

/// A writer for the fields of a JSON object, which keeps them in order.
struct Members(Vec<u8>);

impl Members {
    /// Appends a field, unless its value is null.
    fn add(&mut self, name: &str, value: &Value) {
        if !value.is_null() {
            self.add_json(name, value.to_string().as_bytes());
        }
    }

    /// Appends a field whose value is already serialized as JSON.
    fn add_json(&mut self, name: &str, json: &[u8]) {
        self.0.extend_from_slice(format!(",\"{name}\":").as_bytes());
        if json.contains(&b'\n') {
            // The JSON is pretty-printed. Compact it, because an event must be one line.
            let value = serde_json::from_slice::<Value>(json).unwrap_or_default();
            self.0.extend_from_slice(value.to_string().as_bytes());
        } else {
            self.0.extend_from_slice(json);
        }
    }

    fn end(mut self) -> Vec<u8> {
        self.0.extend_from_slice(b"}\n");
        self.0
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let Some(code) = self.unfinished_code else { return };
        let response = AuditedResponse { code, json: Vec::new() };
        if let Some(line) = self.serialize_event(Stage::ResponseComplete, Some(&response)) {
            self.log.try_put(line);
        }
    }
}

/// A request body that captures the bytes read from it for the audit record.
pub(crate) struct AuditedBody<B> {
    pub(crate) body: B,
    /// The buffer for the captured bytes. `None` if the request is not audited.
    pub(crate) frames: Option<Frames>,
}

impl<B: http_body::Body<Data = Bytes> + Unpin> http_body::Body for AuditedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let (Some(frames), Poll::Ready(Some(Ok(frame)))) = (&self.frames, &polled)
            && let Some(bytes) = frame.data_ref()
        {
            frames.lock().push(bytes.clone());
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protobuf_body_is_decoded_only_within_the_limits_of_a_request() {
        let schema = Schema::builtin();
        let id = schema.kind("apps", "v1", "ControllerRevision").expect("a kind");
        let is_decoded = |count| {
            let revision = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision",
                "data": vec![json!({}); count]});
            let body = protobuf::encode(schema, id, &revision).expect("encoded");
            decode_body("application/vnd.kubernetes.protobuf", &body).is_some()
        };
        assert!(is_decoded(Limits::default().objects_max));
        assert!(!is_decoded(Limits::default().objects_max + 1));
    }

    #[test]
    fn managed_fields_are_removed_from_objects_and_list_items() {
        let owned = json!({"metadata": {"name": "a", "managedFields": [{}]}, "data": {}});
        let bare = json!({"metadata": {"name": "a"}, "data": {}});
        let mut list = json!({"metadata": {"resourceVersion": "1"}, "items": [owned, owned]});
        drop_managed_fields(&mut list);
        assert_eq!(list["items"], json!([bare, bare]));
        let mut one = owned;
        drop_managed_fields(&mut one);
        assert_eq!(one, bare);
    }
}
