//! Calls mutating webhooks in order. Each webhook receives the result of the previous webhook.

use std::sync::Arc;
use std::time::Instant;

use schema::Value;
use schema::decode::{self, Limits};
use schema::patch::{self, PatchError};
use serde_json::json;

use super::KnownWebhooks;
use super::call::{CallFailure, WebhookCaller};
use super::review::ReviewAnswer;
use super::webhook::Webhook;
use crate::registry::plugin::Mutation;
use crate::registry::{Registry, RequestContext, ServedResource};
use crate::resources::admission_request::AdmissionRequest;
use crate::status::{Status, quoted};

const MUTATION: &str = "mutation.webhook.admission.k8s.io";
const PATCH: &str = "patch.webhook.admission.k8s.io";
const JSON_PATCH: &str = "JSONPatch";

/// Writes the audit annotations for one webhook call in one round.
struct AuditNote<'a> {
    context: &'a RequestContext,
    webhook: &'a Webhook,
    /// The suffix of the annotation keys, such as `round_0_index_2`.
    place: String,
}

impl AuditNote<'_> {
    fn mutated(&self, is_changed: bool) {
        let Some(annotations) = &self.context.annotations else { return };
        let Webhook { configuration, name, .. } = self.webhook;
        let (configuration, name) = (json!(configuration), json!(name));
        let text = format!(
            "{{\"configuration\":{configuration},\"webhook\":{name},\"mutated\":{is_changed}}}"
        );
        annotations.add(format!("{MUTATION}/{}", self.place), text);
    }

    /// Records the patch as an audit annotation. Compat: only at audit levels that also record
    /// request bodies.
    fn patched(&self, patch: &[u8]) {
        let Some(annotations) = &self.context.annotations else { return };
        let Webhook { configuration, name, .. } = self.webhook;
        let (configuration, name) = (json!(configuration), json!(name));
        let patch = String::from_utf8_lossy(patch);
        let text = format!(
            "{{\"configuration\":{configuration},\"webhook\":{name},\"patch\":{patch},\
             \"patchType\":\"{JSON_PATCH}\"}}"
        );
        annotations.add_body(format!("{PATCH}/{}", self.place), text);
    }

    fn failed_open(&self) {
        if let Some(annotations) = &self.context.annotations {
            let key = format!("failed-open.{MUTATION}/{}", self.place);
            annotations.add(key, self.webhook.name.clone());
        }
    }
}

impl WebhookCaller {
    /// Calls each mutating webhook that matches the request, and applies its patch to the object.
    pub(super) async fn mutate(
        &self,
        known: &KnownWebhooks,
        registry: &Registry,
        mutation: &mut Mutation<'_>,
    ) -> Result<(), Status> {
        for (at, webhook) in known.all(registry).await?.iter().enumerate() {
            if !mutation.rounds.includes(&webhook.id) {
                continue;
            }
            let Mutation { context, target, .. } = *mutation;
            let request = AdmissionRequest::of_mutation(registry, mutation);
            let place = format!("round_{}_index_{at}", mutation.rounds.number());
            let note = AuditNote { context, webhook, place };
            let Some((row, changed)) = self.changed_by(&request, &note).await? else { continue };
            mutation.rounds.asked(&webhook.id, changed.is_some(), webhook.wants_again);
            if let Some(changed) = changed {
                let said = registry.take_back(target, &row, changed, mutation.new).await?;
                context.warnings.add(&said);
            }
        }
        Ok(())
    }

    /// Calls the mutating webhooks for a deletion. They cannot change the object, but they may deny
    /// the request.
    pub(super) async fn ask_of_deletion(
        &self,
        known: &KnownWebhooks,
        request: &AdmissionRequest<'_>,
    ) -> Result<(), Status> {
        for (at, webhook) in known.all(request.registry).await?.iter().enumerate() {
            let place = format!("round_0_index_{at}");
            let note = AuditNote { context: request.context(), webhook, place };
            self.changed_by(request, &note).await?;
        }
        Ok(())
    }

    /// Calls one webhook, or returns `None` if the webhook does not match the request. Returns the
    /// resource in the API version used for the call, and the patched object if the webhook changed
    /// it.
    async fn changed_by(
        &self,
        request: &AdmissionRequest<'_>,
        note: &AuditNote<'_>,
    ) -> Result<Option<(Arc<ServedResource>, Option<Value>)>, Status> {
        let webhook = note.webhook;
        let Some(row) = request.version_for(&webhook.filter).await? else { return Ok(None) };
        let objects = request.shown(&row).await?;
        if !self.check_conditions("admit", request, webhook, &row, &objects)? {
            return Ok(None);
        }
        let [new, old] = objects;
        let began = Instant::now();
        let answer = self.ask(request, webhook, &row, [&new, &old], true).await;
        let patched = answer.and_then(|answer| patched(request, &row, note, &new, &answer));
        note.mutated(matches!(patched, Ok(Some(_))));
        let (changed, failure) = match patched {
            Ok(changed) => (changed, None),
            Err(failure) => (None, Some(failure)),
        };
        self.settle("admit", request, webhook, began, failure, || note.failed_open())?;
        Ok(Some((row, changed)))
    }
}

/// Applies the patch in a webhook's response to the object. Returns `None` if the object is
/// unchanged.
fn patched(
    request: &AdmissionRequest<'_>,
    row: &ServedResource,
    note: &AuditNote<'_>,
    object: &Value,
    answer: &ReviewAnswer,
) -> Result<Option<Value>, CallFailure> {
    if answer.patch.is_empty() {
        return Ok(None);
    }
    if is_empty(&answer.patch)? {
        return Ok(None);
    }
    let internal = |why: String| CallFailure::Other(Status::internal(why));
    if object.is_null() {
        let name = quoted(&note.webhook.name);
        return Err(internal(format!(
            "admission webhook {name} attempted to modify the object, which is not supported for \
             this operation"
        )));
    }
    if answer.patch_type != JSON_PATCH {
        let why = format!("unsupported patch type {}", quoted(&answer.patch_type));
        return Err(CallFailure::unanswered(why, 400));
    }
    let left = patch::json_patch(object, &answer.patch);
    let left = left.map_err(|PatchError { message, cause, .. }| {
        internal(if cause.is_empty() { message } else { cause })
    })?;
    let changed = request.registry.read_shown(request.target(), row, left);
    let changed = changed.map_err(CallFailure::Other)?;
    note.patched(&answer.patch);
    Ok((changed != *object).then_some(changed))
}

/// Returns whether a JSON patch is empty. *Errors*: the patch is not a list of operations.
fn is_empty(patch: &[u8]) -> Result<bool, CallFailure> {
    let undecodable = |why: String| {
        let why = format!("received undecodable patch in webhook response: {why}");
        CallFailure::unanswered(why, 503)
    };
    let read = decode::json(patch, Limits::default());
    match read.map_err(|error| undecodable(error.to_string()))?.value {
        Value::Null => Ok(true),
        Value::Array(operations) => Ok(operations.is_empty()),
        other => {
            let is = decode::type_name(&other);
            let words =
                format!("json: cannot unmarshal {is} into Go value of type jsonpatch.Patch");
            Err(undecodable(words))
        }
    }
}
