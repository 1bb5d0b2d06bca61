//! Sends the clients' requests, and records each of them with its outcome.
//!
//! Invariants: a call is recorded before it is sent, so a cancelled call has an unknown outcome. A
//! request is repeated only after `Retry-After`, as in client-go.
//!
//! Must not know: why a request is sent.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;

use super::cluster::Cluster;
use super::collection::Collection;
use super::history::{ApiHistory, Call, Outcome, Reply, Request, Version, resource_version};
use super::round::{Round, SERVERS};
use super::store::elements;
use crate::client::{ApiHttpResponse, Client, SendError};
use crate::pause;

/// *Source*: client-go's default.
const RETRIES_MAX: usize = 10;
/// This timeout outlasts the API servers' request timeout of one minute.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(70);

/// A request with its target.
#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) collection: Collection,
    /// The name of the object, which is empty for a list or a creation.
    pub(super) name: String,
    pub(super) request: Request,
    pub(super) query: String,
    pub(super) body: Value,
}

impl Message {
    /// Describes a request without a query.
    pub(super) fn new(collection: Collection, name: &str, request: Request, body: Value) -> Self {
        Self { collection, name: name.to_owned(), request, query: String::new(), body }
    }
}

/// The connections and the history of all clients.
pub(super) struct Caller<'a> {
    round: &'a Round,
    cluster: &'a Cluster<'a>,
    pub(super) history: RefCell<ApiHistory>,
    idle: RefCell<[Vec<Client>; SERVERS]>,
    /// The highest revision in a response.
    acknowledged: Cell<u64>,
}

impl<'a> Caller<'a> {
    /// Starts an empty history.
    pub(super) fn new(round: &'a Round, cluster: &'a Cluster<'a>) -> Self {
        let acknowledged = Cell::new(0);
        Self { round, cluster, history: RefCell::default(), idle: RefCell::default(), acknowledged }
    }

    /// Sends a request, with retries until `timeout` has passed. Returns the body of a
    /// successful response.
    pub(super) async fn send(
        &self,
        server: usize,
        message: &Message,
        timeout: Duration,
    ) -> Option<Value> {
        let deadline = self.round.now() + timeout;
        for _ in 0..=RETRIES_MAX {
            let left = deadline.saturating_sub(self.round.now());
            let (response, body) = self.attempt(server, message, left).await?;
            if response.status.is_success() {
                return Some(body);
            }
            let wait = retry_after(&response).filter(|it| self.round.now() + *it < deadline)?;
            self.round.counts.add("retries after Retry-After", 1);
            pause::pause(wait).await;
        }
        None
    }

    /// Returns a call that begins now, and has no outcome yet.
    pub(super) fn begin(&self, server: usize, key: String, request: Request) -> Call {
        let floor = self.acknowledged.get().max(self.round.store.borrow().last_revision());
        let began = self.round.now();
        let outcome = Outcome::Unknown;
        Call { server, key, request, outcome, floor, ceiling: u64::MAX, began, ended: began }
    }

    /// Records the contents of an object in a response, and returns its key and revision.
    pub(super) fn add_object(
        &self,
        server: usize,
        collection: Collection,
        object: &Value,
        is_removal: bool,
    ) -> (String, u64) {
        let key = collection.key(object["metadata"]["name"].as_str().unwrap_or_default());
        let revision = resource_version(object);
        let version = Version { key: key.clone(), revision, is_removal };
        self.history.borrow_mut().add_contents(server, version, object);
        (key, revision)
    }

    async fn attempt(
        &self,
        server: usize,
        message: &Message,
        timeout: Duration,
    ) -> Option<(ApiHttpResponse, Value)> {
        let Message { collection, name, request, query, body } = message;
        let at = self.history.borrow().calls.len();
        let call = self.begin(server, collection.key(name), request.clone());
        self.history.borrow_mut().calls.push(call);
        let (method, media) = match request {
            Request::Create { .. } => ("POST", "application/json"),
            Request::Patch { .. } | Request::Release { .. } => {
                ("PATCH", "application/json-patch+json")
            }
            Request::Update { .. } => ("PUT", "application/json"),
            Request::Delete { .. } => ("DELETE", "application/json"),
            Request::Get(_) | Request::List { .. } => ("GET", "application/json"),
        };
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let target = format!("{}?{query}", collection.path(name));
        let client = self.idle.borrow_mut()[server].pop();
        let client = client.unwrap_or_else(|| self.round.client(server));
        let sent =
            client.send_once(method, &target, &[("Content-Type", media)], body, timeout).await;
        self.idle.borrow_mut()[server].push(client);
        let (outcome, result) = match sent {
            Err(SendError::NotSent(_)) => (Outcome::NotSent, None),
            Err(SendError::Broken(_) | SendError::TimedOut(_)) => (Outcome::Unknown, None),
            Ok(response) => {
                let is_starting = self.cluster.is_starting(server);
                self.round.counts.add("responses of starting servers", is_starting.into());
                let body = serde_json::from_slice(&response.body).unwrap_or_default();
                let outcome = match response.status.is_success() {
                    true => Outcome::Done(self.read_reply(server, message, &body)),
                    false => classify_failure(response.status.as_u16(), &body),
                };
                (outcome, Some((response, body)))
            }
        };
        let call = &mut self.history.borrow_mut().calls[at];
        call.outcome = outcome;
        call.ended = self.round.now();
        result
    }

    fn read_reply(&self, server: usize, message: &Message, body: &Value) -> Reply {
        let add = |object| self.add_object(server, message.collection, object, false);
        let mut reply = Reply { revision: resource_version(body), ..Reply::default() };
        self.acknowledged.update(|known| known.max(reply.revision));
        match message.request {
            // These responses may show a state that was never stored.
            Request::Delete { .. } | Request::Release { .. } => {}
            Request::List { .. } => {
                reply.items = elements(&body["items"]).iter().map(add).collect();
                reply.has_more =
                    body["metadata"]["continue"].as_str().is_some_and(|it| !it.is_empty());
            }
            _ => drop(add(body)),
        }
        reply
    }
}

/// Returns the wait after which client-go repeats the request, whatever its method is.
fn retry_after(response: &ApiHttpResponse) -> Option<Duration> {
    let seconds = response.headers.get("retry-after")?.to_str().ok()?.parse().ok()?;
    (response.status == 429 || response.status.is_server_error())
        .then(|| Duration::from_secs(seconds))
}

/// Decides whether an error leaves the outcome of a write open.
///
/// *Source*: docs/concepts/guarantees.md.
fn classify_failure(code: u16, status: &Value) -> Outcome {
    let message = status["message"].as_str().unwrap_or_default();
    match code == 504 || (code == 500 && rig::glob("*the outcome of the * is not known*", message))
    {
        true => Outcome::Unknown,
        false => Outcome::Rejected(code),
    }
}
