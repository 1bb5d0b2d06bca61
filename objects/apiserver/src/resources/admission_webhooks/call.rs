//! Calls an admission webhook and decides what its response means for the request.

use std::time::Instant;

use cel_rules::admission::PolicyVariables;
use schema::Value;

use super::metrics::{CallLabels, WebhookMetrics};
use super::review::{self, ReviewAnswer};
use super::webhook::Webhook;
use crate::calls::{CallAnswer, CallError, CallLimits, Caller};
use crate::registry::ServedResource;
use crate::resources::admission_request::AdmissionRequest;
use crate::resources::admission_request::view::RequestView;
use crate::status::{Cause, Details, Reason, Status, quoted};

/// The maximum size of a webhook response in bytes. It equals the size limit of a client request.
const ANSWER_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The reason why a webhook call did not allow a request.
#[derive(Debug)]
pub(super) enum CallFailure {
    /// The webhook returned no usable response, so its failure policy applies.
    Unanswered { why: String, code: u16 },
    /// The webhook denied the request.
    Denied(Status),
    /// An error that fails the request regardless of the failure policy.
    Other(Status),
}

impl CallFailure {
    pub(super) fn unanswered(why: impl Into<String>, code: u16) -> Self {
        Self::Unanswered { why: why.into(), code }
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
#[derive(Debug, Default)]
pub(super) struct WebhookCaller {
    pub(super) caller: Caller,
    pub(super) metrics: WebhookMetrics,
}

impl WebhookCaller {
    /// Returns whether the request meets the webhook's match conditions.
    ///
    /// *Errors*: 403, if the conditions cannot be evaluated and the webhook's failure policy is
    /// `Fail`.
    pub(super) fn check_conditions(
        &self,
        phase: &'static str,
        request: &AdmissionRequest<'_>,
        webhook: &Webhook,
        row: &ServedResource,
        objects: &[Value; 2],
    ) -> Result<bool, Status> {
        if webhook.conditions.is_empty() {
            return Ok(true);
        }
        let (view, none) = (RequestView::new(request, row), PolicyVariables::default());
        let matches = view.meets(&webhook.conditions, view.values(objects), &none);
        if !matches!(matches, Ok(true)) {
            let labels = CallLabels { name: &webhook.name, phase, operation: request.operation() };
            self.metrics.not_matched(labels, matches.is_err());
        }
        let asked = &request.target().resource;
        matches.or_else(|why| match webhook.is_optional {
            true => Ok(false),
            false => Err(Status::forbidden(
                asked.group(),
                asked.plural(),
                request.name(),
                &why.to_string(),
            )),
        })
    }

    /// Sends a webhook an AdmissionReview with the request's objects in the API version of `row`.
    pub(super) async fn ask(
        &self,
        request: &AdmissionRequest<'_>,
        webhook: &Webhook,
        row: &ServedResource,
        objects: [&Value; 2],
        mutates: bool,
    ) -> Result<ReviewAnswer, CallFailure> {
        let name = quoted(&webhook.name);
        if request.dry_run && !webhook.takes_dry_runs {
            let why = format!("admission webhook {name} does not support dry run");
            return Err(CallFailure::Other(Status::bad_request(why)));
        }
        let version = webhook.review.ok_or_else(|| {
            let why = "could not create admission objects: webhook does not accept known \
                       AdmissionReview versions (v1, v1beta1)";
            CallFailure::unanswered(why, 400)
        })?;
        let to = webhook.destination.as_ref().map_err(no_client)?;
        let Ok(_permit) = webhook.permits.try_acquire() else {
            let why = format!("too many requests are waiting for admission webhook {name}");
            return Err(CallFailure::Other(Status::too_many_requests(why, 1)));
        };
        let uid = request.registry.seams().uid();
        let question = review::question(request, row, version, &uid, objects);
        let query = format!("timeout={}s", webhook.timeout.as_secs());
        let limits = CallLimits { timeout: webhook.timeout, answer_bytes_max: ANSWER_BYTES_MAX };
        let answer = self.caller.post(to, request.registry, &query, question, limits).await;
        let answer = answer.map_err(|error| match error {
            CallError::Setup(_) => no_client(&error),
            CallError::Broken(_) | CallError::TooLarge(_) => {
                CallFailure::unanswered(format!("failed to call webhook: {error}"), 503)
            }
            _ => {
                let url = quoted(&to.shown(&query));
                CallFailure::unanswered(format!("failed to call webhook: Post {url}: {error}"), 503)
            }
        })?;
        if !(200..=206).contains(&answer.code) {
            let why = format!("failed to call webhook: {}", error_message(&answer));
            return Err(CallFailure::unanswered(why, answer.code));
        }
        let read = review::read(&answer.body, &answer.media, version, &uid, mutates);
        let read = read.map_err(|why| CallFailure::unanswered(why.to_string(), 503))?;
        request.context().warnings.add(&read.warnings);
        if let Some(annotations) = &request.context().annotations {
            for (key, text) in &read.annotations {
                annotations.add(format!("{}/{key}", webhook.name), text.clone());
            }
        }
        if read.is_allowed {
            Ok(read)
        } else {
            Err(CallFailure::Denied(denied(webhook, &read.status)))
        }
    }

    /// Records metrics for a call, and returns an error if the call's result rejects the request.
    /// Calls `failed_open` if a failure is ignored because of the webhook's failure policy.
    pub(super) fn settle(
        &self,
        phase: &'static str,
        request: &AdmissionRequest<'_>,
        webhook: &Webhook,
        began: Instant,
        failure: Option<CallFailure>,
        failed_open: impl FnOnce(),
    ) -> Result<(), Status> {
        let passed = CallOutcome { code: 200, rejected: false, error: "", failed_open: false };
        let (outcome, settled) = match failure {
            None => (passed, Ok(())),
            Some(CallFailure::Unanswered { why, code }) if webhook.is_optional => {
                tracing::warn!(webhook = webhook.name, why, "failed calling webhook; failing open");
                failed_open();
                (CallOutcome { code, failed_open: true, ..passed }, Ok(()))
            }
            Some(CallFailure::Unanswered { why, code }) => {
                let why = format!("failed calling webhook {}: {why}", quoted(&webhook.name));
                tracing::warn!(why, "failed calling webhook; failing closed");
                let error = "calling_webhook_error";
                let outcome = CallOutcome { code, rejected: true, error, failed_open: false };
                (outcome, Err(Status::internal(why)))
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
        self.metrics.called(labels, began.elapsed(), outcome);
        settled
    }
}

fn no_client(error: &CallError) -> CallFailure {
    CallFailure::unanswered(format!("could not get REST client: {error}"), 500)
}

/// Returns the error message for the status code of a response. Compat: the texts are those of
/// Kubernetes' Go client.
pub(crate) fn error_message(answer: &CallAnswer) -> String {
    let is_text = answer.media.is_empty() || answer.media.starts_with("text/");
    let text = String::from_utf8_lossy(&answer.body[..answer.body.len().min(2048)]);
    let text = if is_text { text.trim() } else { "unknown" };
    match answer.code {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        403 | 415 => text.to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        409 => "the server reported a conflict".to_owned(),
        422 => "the server rejected our request due to an error in our request".to_owned(),
        429 => "the server has received too many requests and has asked us to try again later"
            .to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        504 => "the server was unable to return a response in the time allotted, but may still be \
                processing the request"
            .to_owned(),
        code if code >= 500 => {
            let text = quoted(text);
            format!("an error on the server ({text}) has prevented the request from succeeding")
        }
        code => format!(
            "the server responded with the status code {code} but did not return more information"
        ),
    }
}

/// Builds the status for a denied request from the status that the webhook returned.
fn denied(webhook: &Webhook, status: &Value) -> Status {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (message, reason) = (text(&status["message"]), text(&status["reason"]));
    let by = format!("admission webhook {} denied the request", quoted(&webhook.name));
    let message = match (message.as_str(), reason.as_str()) {
        ("", "") => format!("{by} without explanation"),
        ("", why) | (why, _) => format!("{by}: {why}"),
    };
    let code = status["code"].as_u64().and_then(|code| u16::try_from(code).ok());
    let code = code.filter(|code| (400..1000).contains(code)).unwrap_or(400);
    let mut refusal = Status::plain(code, Reason::Unknown, message);
    refusal.own_reason = reason;
    let details = &status["details"];
    if details.is_object() {
        let causes = details["causes"].as_array().into_iter().flatten().map(|cause| Cause {
            reason: text(&cause["reason"]),
            message: text(&cause["message"]),
            field: text(&cause["field"]),
        });
        let seconds = details["retryAfterSeconds"].as_u64().map(u32::try_from);
        refusal.details = Some(Box::new(Details {
            name: text(&details["name"]),
            group: text(&details["group"]),
            kind: text(&details["kind"]),
            uid: text(&details["uid"]),
            causes: causes.collect(),
            retry_after_seconds: seconds.and_then(Result::ok).unwrap_or(0),
        }));
    }
    refusal
}
