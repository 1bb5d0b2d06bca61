//! Applies the result of a mutation expression, a JSON patch or an apply configuration, to an
//! object.

use api_base::status::Status;
use registry::{ServedResource, Target, strict};
use schema::apply::{self, Layout, LayoutForm};
use schema::patch::{self, PatchError};
use schema::{Value, typed};

use super::metrics::CheckFailure;

/// The reason why a mutation could not be applied.
pub(super) enum MutationError {
    /// An error that is handled according to the policy's `failurePolicy`.
    Policy(CheckFailure, String),
    /// An error that fails the request regardless of the failure policy.
    Request(Status),
}

impl From<String> for MutationError {
    fn from(reason: String) -> Self {
        Self::Policy(CheckFailure::Invalid, reason)
    }
}

impl From<Status> for MutationError {
    fn from(status: Status) -> Self {
        Self::Request(status)
    }
}

/// Applies a JSON patch to an object in the API version of `resource`. If a `test` operation fails,
/// returns the object unchanged.
pub(super) fn json_patch(
    target: &Target,
    resource: &ServedResource,
    object: &Value,
    operations: &Value,
) -> Result<Value, MutationError> {
    let patched = match patch::json_patch(object, operations.to_string().as_bytes()) {
        Ok(patched) => patched,
        Err(error) if error.class == patch::PatchErrorClass::TestFailed => {
            return Ok(object.clone());
        }
        Err(PatchError { message, cause, .. }) => {
            let reason = if cause.is_empty() { message } else { cause };
            return Err(format!("JSON Patch: {reason}").into());
        }
    };
    let body =
        resource.body_type(target.subresource.as_deref()).ok_or_else(Status::no_such_path)?;
    if resource.rules_of(&body).is_none() {
        let unknown = typed::unknown_fields(&resource.schema, body.type_id, &patched);
        if !unknown.is_empty() {
            return Err(Status::internal(strict::format_findings(&unknown)).into());
        }
    }
    Ok(patched)
}

/// Merges an apply configuration into an object as server-side apply does, but without tracking
/// field ownership.
pub(super) fn apply_configuration(
    target: &Target,
    resource: &ServedResource,
    object: &Value,
    mut configuration: Value,
) -> Result<Value, MutationError> {
    let failed = |reason: String| MutationError::from(format!("error applying patch: {reason}"));
    let layout = match resource.body_type(target.subresource.as_deref()) {
        Some(body) if body.kind != resource.kind() => Layout::Type(&resource.schema, body.type_id),
        _ => resource.layout(),
    };
    if let Some(members) = configuration.as_object_mut() {
        members.retain(|name, _| name != "apiVersion" && name != "kind");
    }
    if let Some(fault) = apply::validation_error(layout, &configuration) {
        return Err(failed(format!("failed to convert patch object to typed object: {fault}")));
    }
    let mut atomic = Vec::new();
    find_atomic(layout, &configuration, "", &mut atomic);
    if !atomic.is_empty() {
        let reason = "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs";
        return Err(failed(format!("{reason}: {}", atomic.join(", "))));
    }
    let mut merged = object.clone();
    let done = apply::merge(layout, &mut merged, &configuration);
    done.map_err(|reason| failed(format!("failed to merge patch: {reason}")))?;
    Ok(merged)
}

/// Collects the paths of atomic lists and maps, which a merge would replace entirely, dropping the
/// values that the client sent. Compat: only fields declared in the schema are searched.
fn find_atomic(layout: Layout<'_>, value: &Value, path: &str, found: &mut Vec<String>) {
    if (value.is_object() || value.is_array()) && layout.form(value) == LayoutForm::Whole {
        found.push(path.to_owned());
    }
    for (name, member) in value.as_object().into_iter().flatten() {
        if let Some((inside, true)) = layout.member(name) {
            find_atomic(inside, member, &format!("{path}.{name}"), found);
        }
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        find_atomic(layout.element(), item, &format!("{path}[{index}]"), found);
    }
}
