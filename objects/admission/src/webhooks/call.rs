//! Calls an admission webhook and decides what its response means for the request.

use std::time::Instant;

use api_base::calls::{CallError, CallLimits, Caller};
use api_base::metrics::sli::ExcludedWait;
use api_base::status::{Cause, Details, Reason, Status, quoted};
use cel_rules::admission::PolicyVariables;
use registry::ServedResource;
use resources::admissionregistration::webhook_client::error_message;
use resources::core::service::resolver::WeakServiceResolver;
use schema::Value;

use super::metrics::{CallLabels, WebhookMetrics};
use super::review::{self, ReviewResponse};
use super::webhook::Webhook;
use crate::request::AdmissionRequest;
use crate::request::view::RequestView;

/// The maximum size of a webhook response in bytes. It equals the size limit of a client request.
const RESPONSE_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The reason why a webhook call did not allow a request.
#[derive(Debug)]
pub(super) enum CallFailure {
    /// The webhook returned no usable response, so its failure policy applies.
    NoUsableResponse { message: String, code: u16 },
    /// The webhook denied the request.
    Denied(Status),
    /// An error that fails the request regardless of the failure policy.
    Other(Status),
}

impl CallFailure {
    pub(super) fn no_usable_response(message: impl Into<String>, code: u16) -> Self {
        Self::NoUsableResponse { message: message.into(), code }
    }
}

/// The outcome of a webhook call, as recorded in metrics.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallOutcome {
    pub(super) code: u16,
    pub(super) rejected: bool,
    /// The value of the `error_type` metric label.
    pub(super) error: &'static str,
    /// Whether the request was allowed although the webhook call failed.
    pub(super) failed_open: bool,
}

/// Calls admission webhooks and records metrics for the calls.
#[derive(Debug)]
pub(crate) struct WebhookCaller {
    mutating: Caller,
    validating: Caller,
    services: WeakServiceResolver,
    pub(super) metrics: WebhookMetrics,
}

impl WebhookCaller {
    pub(crate) fn new(services: WeakServiceResolver, mutating: Caller, validating: Caller) -> Self {
        Self { mutating, validating, services, metrics: WebhookMetrics::default() }
    }

    /// Returns whether the request meets the webhook's match conditions.
    ///
    /// *Errors*: 403, if the conditions cannot be evaluated and the webhook's failure policy is
    /// `Fail`.
    pub(super) fn check_conditions(
        &self,
        phase: &'static str,
        request: &AdmissionRequest<'_>,
        webhook: &Webhook,
        resource: &ServedResource,
        objects: &[Value; 2],
    ) -> Result<bool, Status> {
        if webhook.conditions.is_empty() {
            return Ok(true);
        }
        let (view, no_variables) =
            (RequestView::new(request, resource), PolicyVariables::default());
        let matches =
            view.matches_conditions(&webhook.conditions, view.values(objects), &no_variables);
        if !matches!(matches, Ok(true)) {
            let labels = CallLabels { name: &webhook.name, phase, operation: request.operation() };
            self.metrics.record_not_matched(labels, matches.is_err());
        }
        let requested = &request.target().resource;
        matches.or_else(|message| match webhook.fails_open {
            true => Ok(false),
            false => Err(Status::forbidden(
                requested.group(),
                requested.plural(),
                request.name(),
                &message.to_string(),
            )),
        })
    }

    /// Sends a webhook an AdmissionReview with the request's objects in the API version of
    /// `resource`.
    pub(super) async fn call(
        &self,
        request: &AdmissionRequest<'_>,
        webhook: &Webhook,
        resource: &ServedResource,
        objects: [&Value; 2],
        mutates: bool,
    ) -> Result<ReviewResponse, CallFailure> {
        let name = quoted(&webhook.name);
        if request.attributes.dry_run && !webhook.supports_dry_run {
            let message = format!("admission webhook {name} does not support dry run");
            return Err(CallFailure::Other(Status::bad_request(message)));
        }
        let version = webhook.review.ok_or_else(|| {
            let message = "could not create admission objects: webhook does not accept known \
                       AdmissionReview versions (v1, v1beta1)";
            CallFailure::no_usable_response(message, 400)
        })?;
        let destination = webhook.destination.as_ref().map_err(client_setup_failure)?;
        let Ok(_permit) = webhook.permits.try_acquire() else {
            let message = format!("too many requests are waiting for admission webhook {name}");
            return Err(CallFailure::Other(Status::too_many_requests(message, 1)));
        };
        let uid = request.cluster.seams().uid();
        let request_body = review::build_request(request, resource, version, &uid, objects);
        let left = request.context().deadline.map(|at| at - tokio::time::Instant::now());
        let left = left.map_or(webhook.timeout, |left| left.min(webhook.timeout));
        let query = format!("timeout={}s", left.as_millis().div_ceil(1000));
        let limits =
            CallLimits { timeout: webhook.timeout, response_bytes_max: RESPONSE_BYTES_MAX };
        let _excluded = ExcludedWait::begin();
        let caller = if mutates { &self.mutating } else { &self.validating };
        let response = caller.post(destination, &self.services, &query, request_body, limits).await;
        let response = response.map_err(|error| match error {
            CallError::Setup(_) => client_setup_failure(&error),
            CallError::Broken(_) | CallError::TooLarge(_) => {
                CallFailure::no_usable_response(format!("failed to call webhook: {error}"), 503)
            }
            _ => {
                let url = quoted(&destination.display_url(&query));
                CallFailure::no_usable_response(
                    format!("failed to call webhook: Post {url}: {error}"),
                    503,
                )
            }
        })?;
        if !(200..=206).contains(&response.code) {
            let message = format!("failed to call webhook: {}", error_message(&response));
            return Err(CallFailure::no_usable_response(message, response.code));
        }
        let read = review::read(&response.body, &response.media, version, &uid, mutates);
        let read =
            read.map_err(|message| CallFailure::no_usable_response(message.to_string(), 503))?;
        request.context().warnings.add(&read.warnings);
        if let Some(annotations) = &request.context().annotations {
            for (key, text) in &read.annotations {
                annotations.add(format!("{}/{key}", webhook.name), text.clone());
            }
        }
        if read.is_allowed {
            Ok(read)
        } else {
            Err(CallFailure::Denied(denial_status(webhook, &read.status)))
        }
    }

    /// Records metrics for a call, and returns an error if the call's result rejects the request.
    /// Calls `failed_open` if a failure is ignored because of the webhook's failure policy.
    pub(super) fn finish_call(
        &self,
        phase: &'static str,
        request: &AdmissionRequest<'_>,
        webhook: &Webhook,
        start: Instant,
        failure: Option<CallFailure>,
        failed_open: impl FnOnce(),
    ) -> Result<(), Status> {
        let passed = CallOutcome { code: 200, rejected: false, error: "", failed_open: false };
        let (outcome, result) = match failure {
            None => (passed, Ok(())),
            Some(CallFailure::NoUsableResponse { message, code }) if webhook.fails_open => {
                tracing::warn!(
                    webhook = webhook.name,
                    why = message,
                    "failed calling webhook; failing open"
                );
                failed_open();
                (CallOutcome { code, failed_open: true, ..passed }, Ok(()))
            }
            Some(CallFailure::NoUsableResponse { message, code }) => {
                let message =
                    format!("failed calling webhook {}: {message}", quoted(&webhook.name));
                tracing::warn!(why = message, "failed calling webhook; failing closed");
                let error = "calling_webhook_error";
                let outcome = CallOutcome { code, rejected: true, error, failed_open: false };
                (outcome, Err(Status::internal(message)))
            }
            Some(CallFailure::Denied(status)) => {
                let (code, error) = (status.code, "no_error");
                (CallOutcome { code, rejected: true, error, failed_open: false }, Err(status))
            }
            Some(CallFailure::Other(status)) => {
                let error = "apiserver_internal_error";
                (CallOutcome { code: 0, rejected: true, error, failed_open: false }, Err(status))
            }
        };
        let labels = CallLabels { name: &webhook.name, phase, operation: request.operation() };
        self.metrics.record_call(labels, start.elapsed(), outcome);
        result
    }
}

fn client_setup_failure(error: &CallError) -> CallFailure {
    CallFailure::no_usable_response(format!("could not get REST client: {error}"), 500)
}

/// Builds the status for a denied request from the status that the webhook returned.
fn denial_status(webhook: &Webhook, status: &Value) -> Status {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (message, reason) = (text(&status["message"]), text(&status["reason"]));
    let by = format!("admission webhook {} denied the request", quoted(&webhook.name));
    let message = match (message.as_str(), reason.as_str()) {
        ("", "") => format!("{by} without explanation"),
        ("", explanation) | (explanation, _) => format!("{by}: {explanation}"),
    };
    let code = status["code"].as_u64().and_then(|code| u16::try_from(code).ok());
    let code = code.filter(|code| (400..1000).contains(code)).unwrap_or(400);
    let mut denial = Status::plain(code, Reason::Unknown, message);
    denial.own_reason = reason;
    let details = &status["details"];
    if details.is_object() {
        let causes = details["causes"].as_array().into_iter().flatten().map(|cause| Cause {
            reason: text(&cause["reason"]),
            message: text(&cause["message"]),
            field: text(&cause["field"]),
        });
        let seconds = details["retryAfterSeconds"].as_u64().map(u32::try_from);
        denial.details = Some(Box::new(Details {
            name: text(&details["name"]),
            group: text(&details["group"]),
            kind: text(&details["kind"]),
            uid: text(&details["uid"]),
            causes: causes.collect(),
            retry_after_seconds: seconds.and_then(Result::ok).unwrap_or(0),
        }));
    }
    denial
}
