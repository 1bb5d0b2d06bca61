//! The entry point: every request passes the same filters, in the order that `run_filters` shows.
//!
//! Invariants: every request gets a response, even after a panic; a request is authorized before it
//! takes a seat; every request that is not long-running has a deadline.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api_base::access::authn::TokenAnnotation;
use api_base::access::client_certificate::ClientCertificates;
use api_base::access::impersonation;
use api_base::access::path::{self, Path};
use api_base::access::user::User;
use api_base::calls::CallBody;
use api_base::metrics::sli::{self, ExcludedWait};
use api_base::status::Status;
use api_storage::storage::WriteProgress;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::CatchUnwind;
use http::header::{ACCEPT_ENCODING, CACHE_CONTROL};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use http_body_util::BodyExt as _;

use super::body::RequestBody;
use super::completion::EarlyResponse;
use super::inflight::{self, InflightPermit};
use super::limits::{UNREAD_BYTES_MAX, UNREAD_TIMEOUT};
use super::load::RequestLoad;
use super::metrics::{AbandonGuard, AlreadyCounted, GaugeGuard, Labels};
use super::request_info::{self, RequestInfo};
use super::response::{self, HttpResponse};
use super::state::ApiState;
use super::{auditing, pages, past, proxy, streams, verbs, websocket};
use crate::aggregation::Extension;
use crate::audit::{AuditedBody, AuditedResponse, Record};
use crate::authorizers::confirm_verdict;
use crate::fairness::RequestClass;

const TOO_LATE: &str = "request did not complete within the allotted timeout";

impl ApiState {
    /// Handles one request.
    ///
    /// *Cancellation*: a write that has reached the store continues; see `completion`.
    pub(crate) async fn serve_request(
        self: Arc<Self>,
        request: Request<CallBody>,
        presented: Arc<ClientCertificates>,
    ) -> HttpResponse {
        if !request_info::is_write(request.method()) {
            return self.handle(request, presented, None).await;
        }
        self.writes.run(|early| Arc::clone(&self).handle(request, presented, Some(early))).await
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<CallBody>,
        presented: Arc<ClientCertificates>,
        early: Option<EarlyResponse>,
    ) -> HttpResponse {
        let (head, mut body) = request.into_parts();
        let response = sli::track(pin!(self.run_filters(head, &mut body, &presented, early))).await;
        // An HTTP/2 stream whose request is not fully read is reset, often before its response is
        // sent. Without draining, a client that is rejected early would not see the reason.
        drain(&mut body).await;
        response
    }

    /// Runs a request through all filters and its handler. The comments name the corresponding
    /// filters of kube-apiserver. *Source*: `DefaultBuildHandlerChain` in `k8s.io/apiserver`.
    async fn run_filters(
        self: &Arc<Self>,
        mut head: Parts,
        body: &mut CallBody,
        presented: &ClientCertificates,
        early: Option<EarlyResponse>,
    ) -> HttpResponse {
        let began = Instant::now();
        let accept_encoding = request_info::header(&head.headers, ACCEPT_ENCODING).to_owned();
        // WithAuditInit
        let mut notes = RequestNotes { id: audit_id(&head.headers), ..RequestNotes::default() };
        // WithPanicRecovery
        let outcome = catch_panic(async {
            // WithRetryAfter
            let running = self.draining.admit(&head)?;
            // WithAuthentication
            let user = self.authenticate(&mut head, presented, &mut notes).await?;
            // WithRequestInfo
            let mut info = self.read_request_info(head, user)?;
            // WithAudit
            self.begin_audit(&mut info, &mut notes).await?;
            // WithImpersonation
            self.impersonate(&mut info, &mut notes).await?;
            // WithAuthorization
            self.authorize(&info, &mut notes).await?;
            self.check_api_enabled(&info)?;
            // Logs, exec and proxies take no seat, have no timeout and do not delay a shutdown.
            if let Some(stream) = streams::route(self, &info, body) {
                drop(running);
                return Ok(stream.await);
            }
            // WithRequestDeadline
            let deadline = RequestDeadline::start(&info, self.request_timeout)?;
            info.deadline = Some(deadline.at);
            // WithPriorityAndFairness, or WithMaxInFlightLimit
            let seat = self.take_seat(&info, notes.class.as_deref(), deadline).await;
            let seat = seat.inspect_err(|_| notes.is_dropped = true)?;

            let extension = self.aggregator.route(&info.attributes.path);
            let is_long_running = info.is_watch() && extension.is_none();
            let body = AuditedBody { body, frames: notes.record.as_ref().map(Record::body_buffer) };
            let handler = pin!(self.route(&info, extension, body, seat, &notes.id));
            // WithTimeoutForNonLongRunningRequests
            Ok::<_, Rejection>(match is_long_running {
                true => handler.await,
                false => self.enforce_timeout(handler, &info, deadline, &notes.id, early).await,
            })
        })
        .await;

        let mut response = match outcome {
            Ok(Ok(response)) => auditing::end(notes.record, response).await,
            Ok(Err(rejection)) => auditing::end(notes.record, *rejection).await,
            Err(_) => report_panic(notes.record).await,
        };
        response::start_upgraded(&mut response);
        // WithCacheControl
        add_standard_headers(&mut response, &notes.id);
        if let Some(class) = notes.class {
            inflight::add_class_headers(&class, response.headers_mut());
        }
        if response.extensions().get::<AlreadyCounted>().is_none() {
            let took = (!notes.is_dropped).then(|| began.elapsed());
            self.metrics.record_request(&notes.labels, response.status(), took);
        }
        if let Some(load) = notes.load {
            load.record(&self.usage, &response, began.elapsed());
        }
        response::compress(response, &accept_encoding)
    }

    /// Returns the user who sent the request. *Errors*: 401, which is audited.
    async fn authenticate(
        &self,
        head: &mut Parts,
        presented: &ClientCertificates,
        notes: &mut RequestNotes,
    ) -> Result<User, Rejection> {
        if let Some(seconds) = presented.remaining_seconds() {
            self.metrics.client_expiry.observe(seconds as f64);
        }
        let form = request_info::error_form(&head.headers, None);
        let status = match websocket::move_token(&mut head.headers) {
            Ok(()) => match self.identify(head, presented).await {
                Ok((user, annotation)) => {
                    notes.token_annotation = annotation;
                    return Ok(user);
                }
                Err(_) => Status::unauthorized(),
            },
            Err(status) => status,
        };
        if let Some(log) = &self.audit
            && let Ok(info) = self.read_request_info(head.clone(), User::default())
        {
            notes.record =
                auditing::begin(log, &info, None, &notes.id).map(Record::mark_unauthenticated);
        }
        Err(response::from_status(&status, form).into())
    }

    /// Parses the verb, the path and the query. *Errors*: 400.
    fn read_request_info(&self, head: Parts, user: User) -> Result<RequestInfo, Rejection> {
        RequestInfo::read(head, Arc::new(user), &self.registry.catalogue())
            .map_err(|_| response::malformed_request("400 Bad Request").into())
    }

    /// Starts the audit record, if the policy selects the request. *Errors*: 500, if the request
    /// must not run because its first event could not be written.
    async fn begin_audit(
        &self,
        info: &mut RequestInfo,
        notes: &mut RequestNotes,
    ) -> Result<(), Rejection> {
        let Some(log) = &self.audit else { return Ok(()) };
        notes.record = auditing::begin(log, info, Some(&info.attributes.user), &notes.id);
        info.audit_parent = auditing::describe_parent(log, info, &notes.id);
        let Some(record) = &notes.record else { return Ok(()) };
        info.annotations = Some(record.annotations());
        if let Some((key, text)) = notes.token_annotation.take() {
            record.annotations().add(key.to_owned(), text);
        }
        if record.log_received().await {
            return Ok(());
        }
        let text = "Internal Server Error: failed to store audit event\n";
        Err(response::text(StatusCode::INTERNAL_SERVER_ERROR, text).into())
    }

    /// Replaces the user with the one that the impersonation headers name. *Errors*: 400, 401, 403.
    async fn impersonate(
        &self,
        info: &mut RequestInfo,
        notes: &mut RequestNotes,
    ) -> Result<(), Rejection> {
        let replace_user = async {
            self.authorizers.check_anonymous_access(&info.attributes)?;
            if let Some(wanted) = impersonation::requested_user(&info.headers)? {
                self.authorizers.ready().await?;
                let check = impersonation::impersonate(&self.authorizers, &info.attributes, wanted);
                let allowed = Box::pin(check).await?;
                let user = Arc::new(allowed.user);
                WriteProgress::set_author(|| {
                    format!("{} as {}", info.attributes.user.name, user.name)
                });
                if let Some(record) = &mut notes.record {
                    record.set_impersonated_user(&user, allowed.constraint.as_deref());
                }
                info.attributes.user = user;
            }
            WriteProgress::set_author(|| info.attributes.user.name.clone());
            Ok::<(), Status>(())
        };
        replace_user.await.or_else(|status| self.apply_decision(Err(status), "", info, notes))
    }

    /// Checks that the authorizers allow the request. *Errors*: 403; 500 if a webhook failed; 503
    /// if the rules are not loaded.
    async fn authorize(
        &self,
        info: &RequestInfo,
        notes: &mut RequestNotes,
    ) -> Result<(), Rejection> {
        let verdict = self.authorizers.authorize(&info.attributes, notes.record.is_some());
        let action = info.attributes.action();
        let (decision, reason) = match confirm_verdict(&self.registry, &action, verdict).await {
            Ok(verdict) => (verdict.check(&action), verdict.reason),
            Err(status) => (Err(status), String::new()),
        };
        self.apply_decision(decision, &reason, info, notes)?;
        notes.labels = Labels::of(info);
        Ok(())
    }

    /// Audits the decision whether a request may run, and rejects the request if it may not. A
    /// rejected request is classified too, because its response names its priority level.
    fn apply_decision(
        &self,
        decision: Result<(), Status>,
        reason: &str,
        info: &RequestInfo,
        notes: &mut RequestNotes,
    ) -> Result<(), Rejection> {
        if let Some(record) = &mut notes.record {
            record.set_decision(decision.is_ok(), reason);
        }
        notes.class = self.seats.classify(info);
        notes.load = Some(RequestLoad::of(info));
        decision.map_err(|it| response::from_authorization_error(&it, info.error_form()).into())
    }

    /// Rejects a request for a resource that `--runtime-config` disables. *Errors*: 404.
    fn check_api_enabled(&self, info: &RequestInfo) -> Result<(), Rejection> {
        if let Path::Resource(path) = &info.attributes.path
            && let Some(it) = self.registry.resource(&path.group, &path.version, &path.resource)
            && !self.apis.serves(&it)
        {
            return Err(response::from_status(&Status::no_such_path(), info.error_form()).into());
        }
        Ok(())
    }

    /// Waits until the concurrency limits let the request run. *Errors*: 429.
    async fn take_seat<'a>(
        &'a self,
        info: &RequestInfo,
        class: Option<&'a RequestClass>,
        deadline: RequestDeadline,
    ) -> Result<InflightPermit<'a>, Rejection> {
        let _excluded = ExcludedWait::begin();
        // Compat: a request waits for a seat for at most a quarter of its timeout.
        let seat = self.seats.take(class, &self.registry, info, deadline.timeout / 4).await;
        seat.ok_or_else(|| {
            self.metrics.record_termination(info, StatusCode::TOO_MANY_REQUESTS);
            response::too_many_requests().into()
        })
    }

    /// Runs a handler, and responds with 504 at the deadline. A handler that has begun to write to
    /// the store continues after that response, which is then sent through `early`.
    async fn enforce_timeout(
        &self,
        mut handler: impl Future<Output = HttpResponse> + Unpin,
        info: &RequestInfo,
        deadline: RequestDeadline,
        id: &str,
        early: Option<EarlyResponse>,
    ) -> HttpResponse {
        let gauge = if info.writes() { &self.metrics.mutating } else { &self.metrics.reading };
        let _counted = GaugeGuard::new(gauge);
        let abandoned = AbandonGuard::new(&self.metrics, info);
        let outcome = tokio::time::timeout_at(deadline.at, &mut handler).await;
        abandoned.disarm();
        if let Ok(response) = outcome {
            return response;
        }
        self.metrics.record_termination(info, StatusCode::GATEWAY_TIMEOUT);
        let mut late = response::from_status(&Status::timeout(TOO_LATE, 0), info.error_form());
        let has_written = WriteProgress::current().is_some_and(|it| it.has_started());
        let Some(early) = early.filter(|_| has_written) else { return late };
        add_standard_headers(&mut late, id);
        self.metrics.record_request(&Labels::of(info), late.status(), Some(deadline.timeout));
        // The client may have disconnected.
        drop(early.send(late));
        let mut response = handler.await;
        response.extensions_mut().insert(AlreadyCounted);
        response
    }

    /// Passes a request to an extension server, or to the handler of its resource or page.
    async fn route(
        self: &Arc<Self>,
        info: &RequestInfo,
        extension: Option<Extension>,
        body: RequestBody<'_>,
        seat: InflightPermit<'_>,
        id: &str,
    ) -> HttpResponse {
        if let Some(extension) = extension.filter(|_| info.past.is_none()) {
            let body = std::mem::take(body.body);
            // Release the seat, so that a hanging extension server cannot hold it. That server has
            // its own limit.
            drop(seat);
            return Box::pin(proxy::forward_request(self, info, &extension, id, body)).await;
        }
        let outcome = match &info.attributes.path {
            _ if past::is_for_past(info) => Box::pin(past::handle(self, info, body)).await,
            Path::Resource(path) => verbs::handle(self, info, path, body).await,
            Path::Page(page) => pages::handle(self, info, &path::segments_of(page)).await,
        };
        outcome.unwrap_or_else(|status| response::from_status(&status, info.error_form()))
    }
}

/// The response with which a filter ends a request.
type Rejection = Box<HttpResponse>;

/// The information collected about a request as it passes through the filters.
#[derive(Default)]
struct RequestNotes {
    /// The audit ID.
    id: String,
    labels: Labels,
    load: Option<RequestLoad>,
    record: Option<Record>,
    token_annotation: Option<TokenAnnotation>,
    class: Option<Arc<RequestClass>>,
    /// Whether the concurrency limits rejected the request.
    is_dropped: bool,
}

/// The time by which a request that is not long-running must have a response.
#[derive(Clone, Copy)]
struct RequestDeadline {
    timeout: Duration,
    at: tokio::time::Instant,
}

impl RequestDeadline {
    /// *Errors*: 400, if the `timeout` parameter is not a duration.
    fn start(info: &RequestInfo, longest: Duration) -> Result<Self, Rejection> {
        let timeout = parse_timeout(info, longest)
            .map_err(|status| response::from_status(&status, info.error_form()))?;
        Ok(RequestDeadline { timeout, at: tokio::time::Instant::now() + timeout })
    }
}

fn catch_panic<F: Future>(filters: F) -> CatchUnwind<AssertUnwindSafe<F>> {
    AssertUnwindSafe(filters).catch_unwind()
}

/// Logs and audits a panic, and builds its response.
async fn report_panic(record: Option<Record>) -> HttpResponse {
    tracing::error!("a request panicked");
    if let Some(record) = record {
        record.log_panic(&AuditedResponse { code: 500, ..AuditedResponse::default() }).await;
    }
    let text = "This request caused apiserver to panic. Look in the logs.\n";
    response::text(StatusCode::INTERNAL_SERVER_ERROR, text)
}

/// Reads and discards the rest of a request body after an early response, within a size and time
/// limit.
async fn drain<B: http_body::Body<Data = Bytes> + Unpin>(body: &mut B) {
    if body.is_end_stream() {
        return;
    }
    let rest = async {
        let mut left = UNREAD_BYTES_MAX;
        while let Some(Ok(frame)) = body.frame().await {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
            if left == 0 {
                return;
            }
        }
    };
    // Data that has not arrived by the timeout is left unread.
    drop(tokio::time::timeout(UNREAD_TIMEOUT, rest).await);
}

/// Adds the audit ID and `Cache-Control`, unless the response rejects a malformed request.
fn add_standard_headers(response: &mut HttpResponse, id: &str) {
    if response.extensions_mut().remove::<response::WithoutStandardHeaders>().is_some() {
        return;
    }
    let headers = response.headers_mut();
    let id = HeaderValue::from_bytes(id.as_bytes()).expect("hexadecimal, or a header's text");
    headers.insert(AUDIT_ID, id);
    if !headers.contains_key(CACHE_CONTROL) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    }
}

const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// Returns the audit ID that the client sent, or else a random UUID.
fn audit_id(headers: &HeaderMap) -> String {
    if let Some(Ok(id)) = headers.get(AUDIT_ID).map(HeaderValue::to_str)
        && !id.is_empty()
    {
        return id.to_owned();
    }
    uuid::Uuid::new_v4().to_string()
}

/// Parses the `timeout` query parameter as a Go duration, capped at the server's request timeout.
fn parse_timeout(info: &RequestInfo, longest: Duration) -> Result<Duration, Status> {
    let text = info.query.first("timeout").filter(|text| !text.is_empty());
    match text.map(values::duration::parse) {
        Some(Ok(nanos @ 1..)) => Ok(Duration::from_nanos(nanos.unsigned_abs()).min(longest)),
        Some(Err(error)) if !info.is_connection() && info.attributes.action().verb != "watch" => {
            let message = format!("invalid timeout specified in the request URL - {error}");
            Err(Status::bad_request(message))
        }
        _ => Ok(longest),
    }
}
