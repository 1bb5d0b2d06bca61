//! The HTTPS proxy between one process and its API server.
//!
//! Invariants: a write that the proxy has accepted reaches the server even if its process dies
//! meanwhile. After a crash point, no further request does. Responses are JSON, so that the proxy
//! can read revisions and the boundaries of events.
//!
//! Must not know: how processes are started and killed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, RETRY_AFTER, TRANSFER_ENCODING};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rig::x509::Pair;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use super::log::{Outcome, Role, Write, Writer};
use super::plan::WriteFault;
use super::target::{self, Target, Verb};
use super::watch::{self, ProxyBody};
use super::{Perturber, lock};
use crate::client::Client;
use crate::pause::pause;

/// The delay of a standby's reads of the Lease. With a short retry period, the standbys would
/// otherwise use up the processors.
const STANDBY_DELAY: Duration = Duration::from_millis(400);

/// A running proxy, which stops accepting requests when it is dropped.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) port: u16,
    relay: Arc<Relay>,
    serving: JoinHandle<()>,
}

/// The proxy's knowledge of its process.
#[derive(Debug, Clone)]
pub(crate) struct ProcessView {
    /// The time of the last request of the leader election, or of the proxy's start.
    pub(crate) last_campaign: Instant,
    /// The identity in the Lease, once the process has acquired it.
    pub(crate) holder: Option<String>,
    /// The number of successful writes, apart from those of the election.
    pub(crate) writes: u32,
    /// A kind of write, and the number of its successes that remain until the crash.
    pub(crate) crash_point: Option<(String, u32)>,
}

impl ProcessView {
    /// Returns whether the process has reached its crash point, and must be killed.
    pub(crate) fn has_crashed(&self) -> bool {
        matches!(self.crash_point, Some((_, 0)))
    }
}

impl Proxy {
    /// Starts a proxy that connects to the first of `servers` that accepts a connection.
    pub(in crate::histories) async fn start(
        perturber: Arc<Perturber>,
        writer: Writer,
        servers: Vec<Client>,
    ) -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", crate::process::free_ports(1)?[0])).await?;
        let port = listener.local_addr()?.port();
        let view = ProcessView {
            last_campaign: Instant::now(),
            holder: None,
            writes: 0,
            crash_point: None,
        };
        let idle = Mutex::default();
        let relay = Arc::new(Relay { perturber, writer, servers, idle, view: view.into() });
        Ok(Self { port, serving: tokio::spawn(serve(listener, Arc::clone(&relay))), relay })
    }

    /// Returns the current knowledge of the process.
    pub(crate) fn view(&self) -> ProcessView {
        lock(&self.relay.view).clone()
    }

    /// Sets or clears the crash point, unless the process has reached it.
    pub(crate) fn set_crash_point(&self, point: Option<(String, u32)>) {
        let mut view = lock(&self.relay.view);
        if !view.has_crashed() {
            view.crash_point = point;
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn serve(listener: TcpListener, relay: Arc<Relay>) {
    let acceptor = rig::sockets::tls_acceptor(&Pair::self_signed("proxy"));
    let mut connections = JoinSet::new();
    while let Ok((socket, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let (acceptor, relay) = (acceptor.clone(), Arc::clone(&relay));
        connections.spawn(async move {
            socket.set_nodelay(true)?;
            let stream = TokioIo::new(acceptor.accept(socket).await?);
            let service = service_fn(move |request| Arc::clone(&relay).handle(request));
            hyper::server::conn::http1::Builder::new().serve_connection(stream, service).await?;
            anyhow::Ok(())
        });
    }
}

#[derive(Debug)]
struct Relay {
    perturber: Arc<Perturber>,
    writer: Writer,
    servers: Vec<Client>,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
    view: Mutex<ProcessView>,
}

impl Relay {
    /// Handles one request. An error breaks the client's connection.
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<ProxyBody>> {
        let (mut head, body) = request.into_parts();
        accept_only_json(&mut head.headers)?;
        let target = Target::parse(&head.method, &head.uri);
        let request = Request::from_parts(head, Full::new(body.collect().await?.to_bytes()));
        ensure!(!lock(&self.view).has_crashed(), "the process has crashed");
        if target.as_ref().is_some_and(Target::is_election) {
            lock(&self.view).last_campaign = Instant::now();
        }
        let response = match target {
            None => self.exchange(request).await?,
            Some(target) => match target.verb {
                Verb::Watch => return self.watch(target, request).await,
                Verb::Get | Verb::List => self.read(&target, request).await?,
                // No rule reads events, and they would be half of all writes.
                Verb::Create | Verb::Update if target.resource == "events" => {
                    build_failure(403, "Forbidden")?
                }
                Verb::Create | Verb::Update | Verb::Delete => {
                    let kind = (target.kind(), target.namespace.clone());
                    let response = Arc::clone(&self).write(target, request).await;
                    if response.as_ref().is_ok_and(|it| it.status().is_success()) {
                        self.perturber.log().last_failures.remove(&kind);
                    } else {
                        self.perturber.log().last_failures.insert(kind);
                    }
                    response?
                }
            },
        };
        Ok(response.map(|body| Full::new(body).map_err(anyhow::Error::from).boxed_unsync()))
    }

    async fn watch(
        &self,
        target: Target,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<ProxyBody>> {
        let response = self.connect().await?.send_request(request).await?;
        if !response.status().is_success() {
            return Ok(response.map(|body| body.map_err(anyhow::Error::from).boxed_unsync()));
        }
        let perturber = Arc::clone(&self.perturber);
        Ok(response.map(|body| watch::relay(perturber, self.writer.role, target.resource, body)))
    }

    async fn read(
        &self,
        target: &Target,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>> {
        if target.is_election() && lock(&self.view).holder.is_none() {
            pause(STANDBY_DELAY).await;
        }
        if target.verb == Verb::List
            && let Some(revision) = self.perturber.draw_older_revision(self.writer.role)
            && let Some(uri) = target::list_at(request.uri(), revision)
        {
            *request.uri_mut() = uri;
            self.perturber.count("lists of an older state");
            self.perturber.log().older_views.insert(self.writer);
        }
        self.exchange(request).await
    }

    async fn write(
        self: Arc<Self>,
        target: Target,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>> {
        let fault = self.perturber.draw_write_fault(self.writer.role, &target);
        if let Some(fault) = fault {
            self.perturber.count(fault.name());
        }
        let delay = match fault {
            Some(WriteFault::Reject(code, reason)) => return build_failure(code, reason),
            Some(WriteFault::DelayRequest(delay) | WriteFault::ApplyLate(delay)) => Some(delay),
            _ => None,
        };
        let is_election = target.is_election();
        // The task outlives the client's connection, as a request inside a server does.
        let applying = tokio::spawn(Arc::clone(&self).apply(target, request, delay));
        if let Some(WriteFault::ApplyLate(_)) = fault {
            return build_failure(504, "Timeout");
        }
        let (entry, response) = applying.await??;
        match fault {
            Some(WriteFault::TimeOut) => return build_failure(504, "Timeout"),
            Some(WriteFault::Disconnect) => bail!("the plan loses the response"),
            Some(WriteFault::DelayResponse(delay)) => pause(delay).await,
            _ => {}
        }
        if let Some(entry) = entry {
            self.perturber.log().writes[entry].is_response_lost = false;
        }
        ensure!(!lock(&self.view).has_crashed(), "the process has crashed");
        if is_election && response.status().is_success() {
            self.begin_term(response.body())?;
        }
        Ok(response)
    }

    /// Sends a write to the server. Returns its position in the log, and the response.
    async fn apply(
        self: Arc<Self>,
        target: Target,
        request: Request<Full<Bytes>>,
        delay: Option<Duration>,
    ) -> Result<(Option<usize>, Response<Bytes>)> {
        if let Some(delay) = delay {
            pause(delay).await;
        }
        let writer = self.writer;
        if target.is_election() || writer.role == Role::Nodes {
            return Ok((None, self.exchange(request).await?));
        }
        let kind = target.kind();
        let connection = self.connect().await?;
        let entry = {
            let mut log = self.perturber.log();
            log.writes.push(Write {
                writer,
                target,
                outcome: Outcome::Unknown,
                is_response_lost: true,
            });
            log.writes.len() - 1
        };
        let response = self.exchange_on(connection, request).await?;
        let outcome = read_outcome(&response);
        self.perturber.log().writes[entry].outcome = outcome;
        if let Outcome::Applied(revision) = outcome {
            self.note_success(kind, revision.unwrap_or_default());
        }
        Ok((Some(entry), response))
    }

    fn note_success(&self, kind: String, revision: u64) {
        let mut view = lock(&self.view);
        view.writes += 1;
        if let Some((_, remaining)) = view.crash_point.as_mut().filter(|(it, _)| *it == kind) {
            *remaining = remaining.saturating_sub(1);
        }
        drop(view);
        let mut state = lock(&self.perturber.state);
        state.revision = state.revision.max(revision);
        state.kinds.insert((self.writer.role, kind));
    }

    fn begin_term(&self, lease: &[u8]) -> Result<()> {
        let mut view = lock(&self.view);
        if view.holder.is_none() {
            let lease: Value = serde_json::from_slice(lease)?;
            let revision = read_revision(&lease).context("a Lease has a version")?;
            view.holder = lease["spec"]["holderIdentity"].as_str().map(str::to_owned);
            self.perturber.log().terms.push((self.writer, revision));
            self.perturber.count("terms of leaders");
        }
        Ok(())
    }

    async fn exchange(&self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>> {
        self.exchange_on(self.connect().await?, request).await
    }

    async fn exchange_on(
        &self,
        mut connection: SendRequest<Full<Bytes>>,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>> {
        let (mut head, body) = connection.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        head.headers.remove(TRANSFER_ENCODING);
        lock(&self.idle).push(connection);
        Ok(Response::from_parts(head, body))
    }

    /// Returns an idle connection to a server, or else a new one.
    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>> {
        loop {
            let Some(mut connection) = lock(&self.idle).pop() else { break };
            if connection.ready().await.is_ok() {
                return Ok(connection);
            }
        }
        for server in &self.servers {
            if let Ok(connection) = server.connect().await {
                return Ok(connection);
            }
        }
        bail!("no API server accepts a connection")
    }
}

/// Makes a request accept only uncompressed JSON.
pub(crate) fn accept_only_json(headers: &mut HeaderMap) -> Result<()> {
    headers.remove(ACCEPT_ENCODING);
    let accepted = headers.get(ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let json = Vec::from_iter(accepted.split(',').filter(|it| it.contains("json"))).join(",");
    headers.insert(ACCEPT, if json.is_empty() { "application/json" } else { &json }.parse()?);
    Ok(())
}

/// Returns a response with the Status object of a failure.
pub(crate) fn build_failure(code: u16, reason: &str) -> Result<Response<Bytes>> {
    let mut response = Response::builder().status(code).header(CONTENT_TYPE, "application/json");
    if code == 429 {
        response = response.header(RETRY_AFTER, "1");
    }
    Ok(response.body(watch::build_status(code, reason).to_string().into())?)
}

fn read_outcome(response: &Response<Bytes>) -> Outcome {
    if response.status().is_success() {
        let object = serde_json::from_slice(response.body()).unwrap_or_default();
        Outcome::Applied(read_revision(&object))
    } else if response.status().is_client_error() {
        Outcome::Rejected
    } else {
        Outcome::Unknown
    }
}

fn read_revision(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}
