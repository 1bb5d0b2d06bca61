//! Calls mutating webhooks in order. Each webhook receives the result of the previous webhook.

use std::sync::Arc;
use std::time::Instant;

use api_base::status::{Status, quoted};
use registry::admission::{AdmissionAttributes, ClusterView, Phase};
use registry::{RequestContext, ServedResource};
use schema::Value;
use schema::decode::{self, Limits};
use schema::patch::{self, PatchError};
use serde_json::json;

use super::KnownWebhooks;
use super::call::{CallFailure, WebhookCaller};
use super::review::ReviewResponse;
use super::webhook::Webhook;
use crate::request::AdmissionRequest;

const MUTATION: &str = "mutation.webhook.admission.k8s.io";
const PATCH: &str = "patch.webhook.admission.k8s.io";
const JSON_PATCH: &str = "JSONPatch";

/// Writes the audit annotations for one webhook call in one round.
struct WebhookAuditAnnotator<'a> {
    context: &'a RequestContext,
    webhook: &'a Webhook,
    /// The suffix of the annotation keys, such as `round_0_index_2`.
    key_suffix: String,
}

impl WebhookAuditAnnotator<'_> {
    fn record_mutation(&self, is_changed: bool) {
        let Some(annotations) = &self.context.annotations else { return };
        let Webhook { configuration, name, .. } = self.webhook;
        let (configuration, name) = (json!(configuration), json!(name));
        let text = format!(
            "{{\"configuration\":{configuration},\"webhook\":{name},\"mutated\":{is_changed}}}"
        );
        annotations.add(format!("{MUTATION}/{}", self.key_suffix), text);
    }

    /// Records the patch as an audit annotation. Compat: only at audit levels that also record
    /// request bodies.
    fn record_patch(&self, patch: &[u8]) {
        let Some(annotations) = &self.context.annotations else { return };
        let Webhook { configuration, name, .. } = self.webhook;
        let (configuration, name) = (json!(configuration), json!(name));
        let patch = String::from_utf8_lossy(patch);
        let text = format!(
            "{{\"configuration\":{configuration},\"webhook\":{name},\"patch\":{patch},\
             \"patchType\":\"{JSON_PATCH}\"}}"
        );
        annotations.add_body(format!("{PATCH}/{}", self.key_suffix), text);
    }

    fn record_failed_open(&self) {
        if let Some(annotations) = &self.context.annotations {
            let key = format!("failed-open.{MUTATION}/{}", self.key_suffix);
            annotations.add(key, self.webhook.name.clone());
        }
    }
}

impl WebhookCaller {
    /// Calls each mutating webhook that matches the request, and applies its patch to the object.
    /// For a deletion, a webhook can only allow or deny the request.
    pub(super) async fn mutate(
        &self,
        known: &KnownWebhooks,
        cluster: ClusterView<'_>,
        attributes: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        let AdmissionAttributes { context, target, .. } = *attributes;
        let round = attributes.reinvocation().number();
        for (index, webhook) in known.list(attributes, cluster).await?.iter().enumerate() {
            if !attributes.reinvocation().includes(&webhook.id) {
                continue;
            }
            let request = AdmissionRequest::new(cluster, attributes, object, Phase::Mutating);
            let key_suffix = format!("round_{round}_index_{index}");
            let annotator = WebhookAuditAnnotator { context, webhook, key_suffix };
            let Some((resource, changed)) =
                self.call_mutating_webhook(&request, &annotator).await?
            else {
                continue;
            };
            let Webhook { id, allows_reinvocation, .. } = &**webhook;
            attributes.reinvocation().record_call(id, changed.is_some(), *allows_reinvocation);
            if let Some(changed) = changed {
                let warnings = cluster.apply_mutated(target, &resource, changed, object).await?;
                context.warnings.add(&warnings);
            }
        }
        Ok(())
    }

    /// Calls one webhook, or returns `None` if the webhook does not match the request. Returns the
    /// resource in the API version used for the call, and the patched object if the webhook changed
    /// it.
    async fn call_mutating_webhook(
        &self,
        request: &AdmissionRequest<'_>,
        annotator: &WebhookAuditAnnotator<'_>,
    ) -> Result<Option<(Arc<ServedResource>, Option<Value>)>, Status> {
        let webhook = annotator.webhook;
        let Some(resource) = request.version_for(&webhook.filter).await? else { return Ok(None) };
        let objects = request.versioned_objects(&resource).await?;
        if !self.check_conditions("admit", request, webhook, &resource, &objects)? {
            return Ok(None);
        }
        let [new, old] = objects;
        let start = Instant::now();
        let response = self.call(request, webhook, &resource, [&new, &old], true).await;
        let patched = response.and_then(|response| {
            apply_response_patch(request, &resource, annotator, &new, &response)
        });
        annotator.record_mutation(matches!(patched, Ok(Some(_))));
        let (changed, failure) = match patched {
            Ok(changed) => (changed, None),
            Err(failure) => (None, Some(failure)),
        };
        self.finish_call("admit", request, webhook, start, failure, || {
            annotator.record_failed_open()
        })?;
        Ok(Some((resource, changed)))
    }
}

/// Applies the patch in a webhook's response to the object. Returns `None` if the object is
/// unchanged.
fn apply_response_patch(
    request: &AdmissionRequest<'_>,
    resource: &ServedResource,
    annotator: &WebhookAuditAnnotator<'_>,
    object: &Value,
    response: &ReviewResponse,
) -> Result<Option<Value>, CallFailure> {
    if response.patch.is_empty() {
        return Ok(None);
    }
    if is_empty_patch(&response.patch)? {
        return Ok(None);
    }
    let internal = |reason: String| CallFailure::Other(Status::internal(reason));
    if object.is_null() {
        let name = quoted(&annotator.webhook.name);
        return Err(internal(format!(
            "admission webhook {name} attempted to modify the object, which is not supported for \
             this operation"
        )));
    }
    if response.patch_type != JSON_PATCH {
        let reason = format!("unsupported patch type {}", quoted(&response.patch_type));
        return Err(CallFailure::no_usable_response(reason, 400));
    }
    let patched_object = patch::json_patch(object, &response.patch);
    let patched_object = patched_object.map_err(|PatchError { message, cause, .. }| {
        internal(if cause.is_empty() { message } else { cause })
    })?;
    let changed = request.cluster.decode_mutated(request.target(), resource, patched_object);
    let changed = changed.map_err(CallFailure::Other)?;
    annotator.record_patch(&response.patch);
    Ok((changed != *object).then_some(changed))
}

/// Returns whether a JSON patch is empty. *Errors*: the patch is not a list of operations.
fn is_empty_patch(patch: &[u8]) -> Result<bool, CallFailure> {
    let undecodable = |reason: String| {
        let reason = format!("received undecodable patch in webhook response: {reason}");
        CallFailure::no_usable_response(reason, 503)
    };
    let read = decode::json(patch, Limits::default());
    match read.map_err(|error| undecodable(error.to_string()))?.value {
        Value::Null => Ok(true),
        Value::Array(operations) => Ok(operations.is_empty()),
        other => {
            let type_name = decode::type_name(&other);
            let message =
                format!("json: cannot unmarshal {type_name} into Go value of type jsonpatch.Patch");
            Err(undecodable(message))
        }
    }
}
