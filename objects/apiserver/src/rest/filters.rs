//! The entry point: every request passes the same filters in the same order.
//!
//! Invariants: every request gets a response, even after a panic; authorization comes first; every
//! request that is not long-running has a deadline.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt as _;
use http::header::{ACCEPT_ENCODING, CACHE_CONTROL};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode};
use http_body_util::BodyExt as _;

use super::completion::EarlyResponse;
use super::inflight;
use super::limits::{REQUEST_TIMEOUT, UNREAD_BYTES_MAX, UNREAD_TIMEOUT};
use super::metrics::{GaugeGuard, Labels};
use super::negotiate::ResponseForm;
use super::request_info::{self, RequestInfo};
use super::response::{self, HttpResponse};
use super::state::ApiState;
use super::{auditing, pages, proxy, streams, verbs, websocket};
use crate::access::client_certificate::ClientCertificates;
use crate::access::impersonation;
use crate::access::path::{self, Path};
use crate::access::user::User;
use crate::audit::{AuditedBody, AuditedResponse, Record};
use crate::calls::CallBody;
use crate::fairness::RequestClass;
use crate::status::Status;
use crate::storage::WriteProgress;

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
        let response =
            self.process_request(Request::from_parts(head, &mut body), &presented, early).await;
        // An HTTP/2 stream whose request is not fully read is reset, often before its response is
        // sent. Without draining, a client that is rejected early would not see the reason.
        drain(&mut body).await;
        response
    }

    async fn process_request(
        self: &Arc<Self>,
        request: Request<&mut CallBody>,
        presented: &ClientCertificates,
        early: Option<EarlyResponse>,
    ) -> HttpResponse {
        let began = Instant::now();
        let accept_encoding = request_info::header(request.headers(), ACCEPT_ENCODING).to_owned();
        let mut notes =
            RequestNotes { id: audit_id(request.headers()), early, ..RequestNotes::default() };
        let outcome = AssertUnwindSafe(self.run_filters(request, presented, &mut notes));
        let outcome = outcome.catch_unwind().await;
        let RequestNotes { id, labels, record, class, .. } = notes;
        let mut response = match outcome {
            Ok(response) => auditing::end(record, response).await,
            Err(_) => {
                tracing::error!("a request panicked");
                if let Some(record) = record {
                    record
                        .log_panic(&AuditedResponse { code: 500, ..AuditedResponse::default() })
                        .await;
                }
                let text = "This request caused apiserver to panic. Look in the logs.\n";
                response::text(StatusCode::INTERNAL_SERVER_ERROR, text)
            }
        };
        response::start_upgraded(&mut response);
        if response.extensions_mut().remove::<response::Bare>().is_none() {
            add_standard_headers(response.headers_mut(), &id);
        }
        if let Some(class) = class {
            inflight::add_class_headers(&class, response.headers_mut());
        }
        self.metrics.record_request(labels, response.status(), began.elapsed());
        response::compress(response, &accept_encoding).await
    }

    /// Runs a request through the filter chain, in order, and then through its handler.
    async fn run_filters(
        self: &Arc<Self>,
        request: Request<&mut CallBody>,
        presented: &ClientCertificates,
        notes: &mut RequestNotes,
    ) -> HttpResponse {
        let (mut head, body) = request.into_parts();
        let plain = request_info::error_form(&head.headers, None);
        let user = match self.authenticate(&mut head.headers, presented).await {
            Ok(user) => Arc::new(user),
            Err(status) => return self.reject_unauthenticated(head, &status, plain, notes),
        };
        let info = RequestInfo::read(head, Arc::clone(&user), &self.registry.catalogue());
        let Ok(mut info) = info else { return response::malformed_request("400 Bad Request") };
        let log = self.audit.as_ref();
        notes.record = log.and_then(|log| auditing::begin(log, &info, Some(&user), &notes.id));
        info.annotations = notes.record.as_ref().map(Record::annotations);
        if let Some(record) = &notes.record
            && !record.log_received().await
        {
            let text = "Internal Server Error: failed to store audit event\n";
            return response::text(StatusCode::INTERNAL_SERVER_ERROR, text);
        }
        let authorized = self.authorize(&mut info).await;
        if let Some(record) = &mut notes.record {
            if !Arc::ptr_eq(&user, &info.attributes.user) {
                record.set_impersonated_user(&info.attributes.user);
            }
            let verdict = self.authorizers.verdict(&info.attributes.action());
            // If impersonation was denied, that is the only decision made for this request.
            let is_same = verdict.is_allowed == authorized.is_ok();
            let reason = if is_same { &verdict.reason[..] } else { "" };
            record.set_decision(authorized.is_ok(), reason);
        }
        notes.class = self.seats.classify(&info);
        if let Err(status) = authorized {
            return response::from_authorization_error(&status, info.error_form());
        }
        notes.labels = Labels::of(&info.attributes);
        if self.is_disabled(&info.attributes.path) {
            return response::from_status(&Status::no_such_path(), info.error_form());
        }
        if let Some(stream) = streams::route(self, &info, body) {
            return stream.await;
        }
        let body = AuditedBody { body, frames: notes.record.as_ref().map(Record::body_buffer) };
        self.apply_limits(&info, body, notes.class.as_deref(), &notes.id, notes.early.take()).await
    }

    fn is_disabled(&self, path: &Path) -> bool {
        let Path::Resource(path) = path else { return false };
        let resource = self.registry.resource(&path.group, &path.version, &path.resource);
        resource.is_some_and(|resource| !self.apis.serves(&resource))
    }

    /// Handles a request within the concurrency limits and the request timeout.
    async fn apply_limits(
        self: &Arc<Self>,
        info: &RequestInfo,
        body: AuditedBody<&mut CallBody>,
        class: Option<&RequestClass>,
        id: &str,
        early: Option<EarlyResponse>,
    ) -> HttpResponse {
        let limit = timeout(info).unwrap_or(REQUEST_TIMEOUT);
        let deadline = tokio::time::Instant::now() + limit;
        // Compat: a request waits for a seat for at most a quarter of its timeout.
        let seat = self.seats.take(class, &self.registry, info, limit / 4).await;
        let Some(seat) = seat else { return response::too_many_requests() };
        let extension = self.aggregator.route(&info.attributes.path);
        if info.is_watch() && extension.is_none() {
            return self.route(info, body).await;
        }
        let gauge = if info.writes() { &self.metrics.mutating } else { &self.metrics.reading };
        let _counted = GaugeGuard::new(gauge);
        let response = async {
            let Some(extension) = extension else { return self.route(info, body).await };
            let body = std::mem::take(body.body);
            // Release the seat, so that a hanging extension server cannot hold it. That server has
            // its own limit.
            drop(seat);
            Box::pin(proxy::forward_request(self, info, &extension, id, body)).await
        };
        let mut response = std::pin::pin!(response);
        if let Ok(response) = tokio::time::timeout_at(deadline, &mut response).await {
            return response;
        }
        let mut late = response::from_status(&Status::timeout(TOO_LATE, 0), info.error_form());
        let has_written = WriteProgress::current().is_some_and(|it| it.has_started());
        let Some(early) = early.filter(|_| has_written) else { return late };
        add_standard_headers(late.headers_mut(), id);
        // The client may have disconnected.
        drop(early.send(late));
        response.await
    }

    async fn route<B>(self: &Arc<Self>, info: &RequestInfo, body: B) -> HttpResponse
    where
        B: http_body::Body<Data = Bytes> + Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let outcome = match &info.attributes.path {
            Path::Resource(path) => verbs::handle(self, info, path, body).await,
            Path::Page(page) => pages::handle(self, info, &path::segments_of(page)).await,
        };
        outcome.unwrap_or_else(|status| response::from_status(&status, info.error_form()))
    }

    /// Authenticates the request. *Errors*: 401.
    async fn authenticate(
        &self,
        headers: &mut HeaderMap,
        presented: &ClientCertificates,
    ) -> Result<User, Status> {
        websocket::move_token(headers)?;
        let user = self.authenticator.user(presented, headers).await;
        user.map_err(|_| Status::unauthorized())
    }

    /// Builds the response to a client whose credential is invalid.
    fn reject_unauthenticated(
        &self,
        head: Parts,
        status: &Status,
        form: ResponseForm,
        notes: &mut RequestNotes,
    ) -> HttpResponse {
        if let Some(log) = &self.audit
            && let Ok(info) = RequestInfo::read(head, Arc::default(), &self.registry.catalogue())
        {
            notes.record =
                auditing::begin(log, &info, None, &notes.id).map(Record::mark_unauthenticated);
        }
        response::from_status(status, form)
    }

    /// Applies impersonation, then authorizes the request. *Errors*: 400, 401, 403.
    async fn authorize(&self, info: &mut RequestInfo) -> Result<(), Status> {
        self.authorizers.check_anonymous_access(&info.attributes)?;
        if let Some(wanted) = impersonation::requested_user(&info.headers)? {
            self.authorizers.ready().await?;
            let user = impersonation::impersonate(&self.authorizers, &info.attributes, wanted)?;
            info.attributes.user = Arc::new(user);
        }
        self.authorizers.authorize(&info.attributes).await
    }
}

/// The information collected about a request as it passes through the filters.
#[derive(Default)]
struct RequestNotes {
    /// The audit ID.
    id: String,
    labels: Labels,
    record: Option<Record>,
    class: Option<Arc<RequestClass>>,
    early: Option<EarlyResponse>,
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

/// Adds the headers that every response has: the audit ID and `Cache-Control`.
fn add_standard_headers(headers: &mut HeaderMap, id: &str) {
    let id = HeaderValue::from_str(id).expect("hexadecimal, or a header's text");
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
fn timeout(info: &RequestInfo) -> Option<Duration> {
    let nanos = values::duration::parse(info.query.first("timeout")?).ok()?;
    let limit = Duration::from_nanos(u64::try_from(nanos).ok()?);
    Some(limit.min(REQUEST_TIMEOUT)).filter(|limit| !limit.is_zero())
}
