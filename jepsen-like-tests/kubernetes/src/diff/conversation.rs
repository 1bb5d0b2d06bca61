//! Runs a conversation: sends the same request to both sides at the same time and compares the
//! responses.
//!
//! Invariant: once the sides have diverged on an object (one accepted a write that the other
//! rejected), later differences in that object are counted separately, because they show nothing
//! new.
//!
//! Must not know: which requests are worth sending.

use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use super::compare::{ValueDifference, compare};
use super::mask::{mask, mask_index, mask_text};
use super::memory::{Memory, object_path};
use super::protobuf;
use super::report::{DiffReport, Difference};
use super::steps::{Act, Request, Scenario};
use super::watch_cache;
use crate::client::{ApiHttpResponse, Client, WatchStream};
use crate::pause;
use crate::webhook_server::{WebhookIdentity, WebhookServer};

/// The length of the interval at the end of each second during which no write is sent.
const SECOND_MARGIN_MILLIS: u32 = 100;

/// The response headers whose values are compared, because clients act on them.
pub(crate) const HEADERS: &[&str] = &[
    "content-type",
    "warning",
    "cache-control",
    "retry-after",
    "location",
    "vary",
    "allow",
    "x-content-type-options",
    "content-encoding",
];
/// The headers whose values are specific to each server. Only their presence is compared.
pub(crate) const PRESENCE_ONLY_HEADERS: &[&str] =
    &["etag", "audit-id", "x-kubernetes-pf-flowschema-uid"];
/// The object that kube-apiserver creates last, some time after it is ready.
const LAST_BOOTSTRAP_OBJECT: &str = "/api/v1/namespaces/kube-system/configmaps/\
    kube-apiserver-legacy-service-account-token-tracking";
/// The collections that contain objects which the servers create themselves.
const BOOTSTRAP_COLLECTIONS: &[&str] = &[
    "/api/v1/namespaces",
    "/api/v1/services",
    "/api/v1/endpoints",
    "/api/v1/configmaps",
    "/apis/discovery.k8s.io/v1/endpointslices",
    "/apis/apiregistration.k8s.io/v1/apiservices",
    "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas",
    "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations",
    "/apis/coordination.k8s.io/v1/leases",
    "/apis/scheduling.k8s.io/v1/priorityclasses",
    "/apis/rbac.authorization.k8s.io/v1/clusterroles",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
];
/// The annotation of the bookmark that ends the initial events. Other bookmarks may have other
/// annotations.
const ENDS_INITIAL_EVENTS: &str = "/object/metadata/annotations/k8s.io~1initial-events-end";
/// A watch counts as finished when it has delivered nothing for this long.
const QUIET: Duration = Duration::from_millis(250);
/// The timeout for both sides to deliver the same watch events.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for background work of the servers.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A session that sends the same requests to kube-apiserver and Engram and compares their
/// responses.
#[derive(Debug)]
pub struct Conversation<'a> {
    pub(super) sides: [ConversationSide<'a>; 2],
    /// The differences found so far.
    pub report: DiffReport,
    /// The number of requests and other steps that were run.
    pub requests: u64,
    /// The number of watch events that were compared.
    pub events: u64,
    diverged: HashSet<String>,
}

#[derive(Debug)]
pub(super) struct ConversationSide<'a> {
    pub(super) client: &'a Client,
    pub(super) memory: Memory,
    /// Sends the requests while a scenario acts as another user.
    pub(super) other_user: Option<Client>,
    webhooks: Option<WebhookServer>,
    streams: Vec<(String, String, WatchStream)>,
}

impl<'a> Conversation<'a> {
    /// Creates a conversation from the clients of kube-apiserver and Engram, in that order.
    #[must_use]
    pub fn new(upstream: &'a Client, engram: &'a Client) -> Self {
        let speaker = |client: &'a Client| ConversationSide {
            client,
            memory: Memory::new(client.port()),
            other_user: None,
            webhooks: None,
            streams: Vec::new(),
        };
        Self {
            sides: [speaker(upstream), speaker(engram)],
            report: DiffReport::default(),
            requests: 0,
            events: 0,
            diverged: HashSet::new(),
        }
    }

    /// Creates a conversation with a webhook server for each side.
    ///
    /// *Errors*: no port is available for the webhook servers.
    pub async fn with_webhooks(upstream: &'a Client, engram: &'a Client) -> Result<Self> {
        let mut conversation = Self::new(upstream, engram);
        let identity = WebhookIdentity::generate();
        for side in &mut conversation.sides {
            let webhooks = WebhookServer::start(&identity).await?;
            side.memory.set_placeholder("webhooks", webhooks.url());
            side.memory.set_placeholder("ca", identity.ca_bundle.clone());
            side.webhooks = Some(webhooks);
        }
        Ok(conversation)
    }

    /// Defines a placeholder with the same text on both sides.
    pub fn set_placeholder(&mut self, name: &'static str, text: &str) {
        self.sides.iter_mut().for_each(|side| side.memory.set_placeholder(name, text.to_owned()));
    }

    /// Records the objects that the servers created themselves, because each server creates them in
    /// its own order.
    pub async fn begin(&mut self) -> Result<()> {
        self.wait(200, "", LAST_BOOTSTRAP_OBJECT).await?;
        for side in &mut self.sides {
            for path in BOOTSTRAP_COLLECTIONS {
                let response = side.client.send("GET", path, &[], Bytes::new()).await?;
                let body = serde_json::from_slice(&response.body).unwrap_or_default();
                side.memory.learn_bootstrap_objects(&body);
            }
        }
        Ok(())
    }

    /// Runs a scenario.
    ///
    /// *Errors*: a server did not respond at all.
    pub async fn run(&mut self, scenario: &Scenario) -> Result<()> {
        // A scenario that failed may have left watches open.
        self.sides.iter_mut().for_each(|side| side.streams.clear());
        let has_webhooks = scenario.acts.iter().any(|act| matches!(act, Act::Webhook(_)));
        for act in &scenario.acts {
            self.requests += 1;
            match act {
                Act::SendRequest(request) => {
                    if has_webhooks && request.method != "GET" {
                        self.await_caches(&request.target).await?;
                    }
                    self.send_and_compare(&scenario.name, request).await?;
                }
                Act::Open { name, target, accept } => {
                    self.open(&scenario.name, name, target, accept).await?;
                }
                Act::Wait { status, text, target } => self.wait(*status, text, target).await?,
                Act::Settle { condition, target } => self.settle(condition, target).await?,
                Act::Close => self.close(&scenario.name).await?,
                Act::Webhook(act) => self.webhooks(&scenario.name, act).await?,
            }
        }
        let has_open_watches = !self.sides[0].streams.is_empty();
        ensure!(!has_open_watches, "a watch was opened and never compared: `close` is missing");
        Ok(())
    }

    async fn await_caches(&self, target: &str) -> Result<()> {
        for side in &self.sides {
            watch_cache::await_object(side.client, &side.memory.fill(target)).await?;
        }
        Ok(())
    }

    pub(super) async fn send_and_compare(
        &mut self,
        scenario: &str,
        request: &Request,
    ) -> Result<()> {
        let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        self.sides.iter_mut().for_each(|side| side.memory.learn_request(&body));
        let writes = request.method != "GET";
        if writes {
            await_shared_second().await?;
        }
        let [upstream, engram] = &self.sides;
        let (a, b) = tokio::join!(upstream.send(request), engram.send(request));
        let described = describe(request);
        let (a, b) = (
            a.with_context(|| format!("kube-apiserver, request {described}"))?,
            b.with_context(|| format!("Engram, request {described}"))?,
        );
        let step = usize::try_from(self.requests)?;
        let path = request.target.split('?').next().unwrap_or_default();
        let (status_a, status_b) = (a.status, b.status);
        let object = target_object(request, path);
        let known = self.diverged.iter().any(|diverged| object.starts_with(diverged.as_str()));
        let views = [a, b]
            .into_iter()
            .zip(&mut self.sides)
            .map(|(response, side)| side.view(request.method, path, &response, step));
        let views: Vec<Value> = views.collect();
        let found = compare(&views[0], &views[1]);
        if known {
            self.report.follow_ups += found.len() as u64;
            return Ok(());
        }
        let is_dry_run = request.target.contains("dryRun=All") || body["dryRun"].is_array();
        if status_a.is_success() != status_b.is_success() && writes && !is_dry_run {
            self.diverged.insert(object);
        }
        // If only one side rejected the request, report that as a single difference, because the
        // rest cannot be compared.
        let has_diverged = status_a.is_success() != status_b.is_success();
        let found = if has_diverged { vec![status_difference(&views)] } else { found };
        for place in found {
            let operation = operation_name(request.method, path);
            self.report.add(Difference::new(scenario, operation, described.clone(), place));
        }
        Ok(())
    }

    async fn open(
        &mut self,
        scenario: &str,
        name: &str,
        target: &str,
        accept: &'static str,
    ) -> Result<()> {
        for side in &mut self.sides {
            let filled = side.memory.fill(target);
            let stream = side.client.watch(&filled, &[("Accept", accept)]).await;
            let stream = stream.with_context(|| format!("{scenario}: opening {name}"))?;
            side.streams.push((name.to_owned(), target.to_owned(), stream));
        }
        Ok(())
    }

    /// Polls until both sides respond with the given status and text.
    ///
    /// *Errors*: a side does not do so in time.
    async fn wait(&self, status: u16, text: &str, target: &str) -> Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        for side in &self.sides {
            loop {
                let response = side.client.send("GET", target, &[], Bytes::new()).await?;
                let body = String::from_utf8_lossy(&response.body);
                if response.status.as_u16() == status && body.contains(text) {
                    break;
                }
                if Instant::now() > deadline {
                    bail!(
                        "{target} returns {}, not {status} with {text:?}: {body}",
                        response.status
                    );
                }
                pause::pause(pause::POLL).await;
            }
        }
        Ok(())
    }

    /// Waits until an object has a condition, unless a side rejected its creation.
    async fn settle(&self, condition: &str, target: &str) -> Result<()> {
        for side in &self.sides {
            if side.client.send("GET", target, &[], Bytes::new()).await?.status != 200 {
                return Ok(());
            }
        }
        self.wait(200, &format!("\"type\":\"{condition}\""), target).await
    }

    /// Waits until the watches of both sides have the same number of events and are idle, then
    /// compares them.
    async fn close(&mut self, scenario: &str) -> Result<()> {
        self.wait_until_watches_idle().await;
        let [upstream, engram] = &mut self.sides;
        let pairs: Vec<_> = upstream.streams.drain(..).zip(engram.streams.drain(..)).collect();
        for ((name, target, a), (_, _, b)) in pairs {
            let path = target.split('?').next().unwrap_or_default().to_owned();
            let step = usize::try_from(self.requests)?;
            let views = [(a, 0), (b, 1)]
                .map(|(stream, number)| self.sides[number].view_stream(&path, &stream, step));
            self.events += views[0]["events"].as_array().map_or(0, Vec::len) as u64;
            for place in compare(&views[0], &views[1]) {
                let request = format!("{name}: WATCH {target}");
                self.report.add(Difference::new(
                    scenario,
                    operation_name("WATCH", &path),
                    request,
                    place,
                ));
            }
        }
        Ok(())
    }

    async fn wait_until_watches_idle(&self) {
        let deadline = Instant::now() + WATCH_TIMEOUT;
        let counts = || -> [Vec<(usize, bool)>; 2] {
            [0, 1].map(|side: usize| {
                self.sides[side].streams.iter().map(|(_, _, stream)| stream.count()).collect()
            })
        };
        let mut last = counts();
        let mut since = Instant::now();
        loop {
            let ended = last.iter().flatten().all(|(_, ended)| *ended);
            let mut streams = self.sides[0].streams.iter().zip(&last[0]);
            let times_out = streams
                .any(|((_, target, _), (_, ended))| !ended && target.contains("timeoutSeconds="));
            let settled = last[0] == last[1] && since.elapsed() > QUIET && !times_out;
            if ended || settled || Instant::now() > deadline {
                return;
            }
            pause::pause(pause::POLL).await;
            let now = counts();
            if now != last {
                (last, since) = (now, Instant::now());
            }
        }
    }
}

/// Waits until both servers will read the same second from the clock. They sort `managedFields` by
/// the second of each write, and a new order gets a new resourceVersion.
async fn await_shared_second() -> Result<()> {
    pause::until("the next second", Duration::from_secs(5), async || {
        let now = SystemTime::UNIX_EPOCH.elapsed().map_err(|error| error.to_string())?;
        let has_time = now.subsec_millis() < 1000 - SECOND_MARGIN_MILLIS;
        has_time.then_some(()).ok_or_else(|| format!("{now:?}"))
    })
    .await
}

impl ConversationSide<'_> {
    /// Returns the side's webhook server.
    pub(super) fn webhooks(&self) -> Result<&WebhookServer> {
        self.webhooks.as_ref().context("no webhooks take part in this conversation")
    }

    async fn send(&self, request: &Request) -> Result<ApiHttpResponse> {
        let target = self.memory.fill(&request.target);
        let body = match std::str::from_utf8(&request.body) {
            Ok(text) if text.contains("{{") => Bytes::from(self.memory.fill(text)),
            _ => request.body.clone(),
        };
        let mut headers = vec![("Accept", request.accept)];
        if !request.content_type.is_empty() {
            headers.push(("Content-Type", request.content_type));
        }
        self.other_user
            .as_ref()
            .unwrap_or(self.client)
            .send(request.method, &target, &headers, body)
            .await
    }

    /// Returns the compared parts of a response as one JSON value.
    fn view(&mut self, method: &str, path: &str, response: &ApiHttpResponse, step: usize) -> Value {
        let mut headers = json!({});
        for name in HEADERS {
            let values = response.headers.get_all(*name).iter();
            let values: Vec<_> =
                values.map(|value| mask_text(&String::from_utf8_lossy(value.as_bytes()))).collect();
            if !values.is_empty() {
                headers[*name] = values.join(" & ").into();
            }
        }
        for name in
            PRESENCE_ONLY_HEADERS.iter().filter(|name| response.headers.contains_key(**name))
        {
            headers[*name] = "is there".into();
        }
        let body = self.body(method, path, response, step);
        json!({"status": response.status.as_u16(), "header": headers, "body": body})
    }

    fn body(&mut self, method: &str, path: &str, response: &ApiHttpResponse, step: usize) -> Value {
        let text = String::from_utf8_lossy(&response.body);
        let content_type = response.headers.get("content-type").and_then(|it| it.to_str().ok());
        let content_type = content_type.unwrap_or_default();
        let parsed = if content_type.contains("yaml") {
            serde_saphyr::from_str(&text).ok()
        } else if content_type.contains("json") || path == "/openapi/v3" {
            serde_json::from_str(&text).ok()
        } else {
            protobuf::object(&response.body)
        };
        let Some(mut body) = parsed else {
            let text = std::str::from_utf8(&response.body);
            return text.map_or_else(|_| "<bytes>".to_owned(), mask_text).into();
        };
        mask_index(path, &mut body);
        self.memory.learn(method, path, &body, step);
        mask(&mut body, &self.memory);
        body
    }

    /// Returns the compared parts of a watch stream as one JSON value.
    fn view_stream(&mut self, path: &str, stream: &WatchStream, step: usize) -> Value {
        let (lines, ended) = stream.seen();
        let mut events = Vec::new();
        for line in lines {
            let Some(mut event) = protobuf::line(&line) else {
                events.push(Value::String(line));
                continue;
            };
            if event["type"] == "BOOKMARK" {
                if event.pointer(ENDS_INITIAL_EVENTS).is_some() {
                    event["object"]["metadata"]["resourceVersion"] = "<bookmark>".into();
                } else {
                    continue;
                }
            } else {
                self.memory.learn("WATCH", path, &event["object"], step);
            }
            mask(&mut event, &self.memory);
            events.push(event);
        }
        let header = stream.headers.get("content-type").and_then(|value| value.to_str().ok());
        json!({
            "status": stream.status.as_u16(),
            "content-type": header,
            "events": events,
            "ended": ended,
        })
    }
}

/// Returns the single difference between a successful response and a rejection.
fn status_difference(views: &[Value]) -> ValueDifference {
    let [upstream, engram] = [0, 1].map(|side| {
        let message = views[side]["body"]["message"].as_str().unwrap_or_default();
        Some(format!("{} {message}", views[side]["status"]).trim_end().into())
    });
    ValueDifference { path: "$.status".to_owned(), upstream, engram }
}

fn describe(request: &Request) -> String {
    let Request { method, target, content_type, body, accept } = request;
    let mut text = format!("{method} {target}");
    if *accept != super::steps::JSON {
        text += &format!(" as {accept}");
    }
    if !body.is_empty() {
        text += &format!(" with {content_type}: {}", String::from_utf8_lossy(body));
    }
    text
}

/// Returns the path of the object that a request targets. For a POST, the name comes from the body.
fn target_object(request: &Request, path: &str) -> String {
    if request.method != "POST" {
        return path.to_owned();
    }
    let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
    let name = body.pointer("/metadata/name").and_then(Value::as_str);
    name.map_or_else(|| format!("{path}/?"), |name| object_path("POST", path, name))
}

/// Returns the method and resource of a request without object names, such as `PUT
/// deployments/status`.
fn operation_name(method: &str, path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let rest = match parts.first() {
        Some(&"api") => parts.get(2..),
        Some(&"apis") => parts.get(3..),
        _ => None,
    };
    let rest = match rest {
        Some(["namespaces", _, rest @ ..])
            if !rest.is_empty() && rest[0] != "status" && rest[0] != "finalize" =>
        {
            rest
        }
        Some(rest) if !rest.is_empty() => rest,
        _ => return format!("{method} {}", parts.join("/")),
    };
    let resource = rest[0];
    match rest.get(2..) {
        Some(sub) if !sub.is_empty() => format!("{method} {resource}/{}", sub.join("/")),
        _ => format!("{method} {resource}"),
    }
}

#[cfg(test)]
mod tests {
    use super::operation_name;

    #[test]
    fn a_request_is_named_by_its_resource() {
        assert_eq!(operation_name("GET", "/api/v1/namespaces/a/pods/b/status"), "GET pods/status");
        assert_eq!(
            operation_name("PUT", "/apis/apps/v1/namespaces/a/deployments/b"),
            "PUT deployments"
        );
        assert_eq!(operation_name("GET", "/api/v1/namespaces/a"), "GET namespaces");
        assert_eq!(
            operation_name("PUT", "/api/v1/namespaces/a/finalize"),
            "PUT namespaces/finalize"
        );
        assert_eq!(operation_name("GET", "/version"), "GET version");
    }
}
