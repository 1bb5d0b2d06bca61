//! Prepares an object for storage: sets the system metadata, keeps spec and status updates
//! separate, and increments the generation.
//!
//! Invariant: these steps read no other object.

use std::collections::HashSet;

use api_base::access::user::User;
use api_base::status::Status;
use schema::Value;
use serde_json::Map;

use super::kind::Requester;
use super::request::{RequestContext, Target};
use super::rules::{Generation, StatusMetadata};
use super::seams::Seams;
use super::served_resource::ServedResource;
use super::write::{UpdatePart, WriteSpec};
use super::{Registry, object};

/// Checks the namespace in the body against the namespace of the request, and fills it in if it is
/// missing.
pub fn check_namespace(
    resource: &ServedResource,
    namespace: &str,
    object: &mut Value,
) -> Result<(), Status> {
    let wanted = if resource.namespaced() { namespace } else { "" };
    let given = object::text(object, "namespace");
    if given == wanted {
        return Ok(());
    }
    if given.is_empty() || wanted.is_empty() {
        let value = if wanted.is_empty() { Value::Null } else { Value::from(wanted) };
        object::set(object, "namespace", value);
        return Ok(());
    }
    Err(Status::bad_request(
        "the namespace of the provided object does not match the namespace sent on the request",
    ))
}

/// Checks the namespace and the name in a body against the path of the request, and fills in a
/// missing namespace.
pub(super) fn check_identity(target: &Target, object: &mut Value) -> Result<(), Status> {
    check_namespace(&target.resource, &target.namespace, object)?;
    if target.name.is_empty() { Ok(()) } else { check_name(&target.name, object) }
}

/// Removes duplicate owner references and returns a warning about them.
pub(crate) fn dedup_owner_references(object: &mut Value) -> Option<String> {
    let metadata = object.get_mut("metadata")?;
    let owners = metadata.get_mut("ownerReferences")?.as_array_mut()?;
    let mut seen = HashSet::new();
    let is_first: Vec<bool> = owners.iter().map(|owner| seen.insert(owner)).collect();
    let (mut is_first, mut duplicates) = (is_first.into_iter(), Vec::new());
    owners.retain(|owner| {
        let is_kept = is_first.next() == Some(true);
        if !is_kept {
            duplicates.push(owner["uid"].as_str().unwrap_or_default().to_owned());
        }
        is_kept
    });
    if duplicates.is_empty() {
        return None;
    }
    Some(format!(
        ".metadata.ownerReferences contains duplicate entries; API server dedups owner references \
         in 1.20+, and may reject such requests as early as 1.24; please fix your requests; \
         duplicate UID(s) observed: {}",
        duplicates.join(", ")
    ))
}

/// Checks that the name in the body of an update matches the name in the URL.
pub(crate) fn check_name(name: &str, object: &Value) -> Result<(), Status> {
    let given = object::text(object, "name");
    if given.is_empty() {
        return Err(missing_name_error(name));
    }
    if given != name {
        return Err(Status::bad_request(format!(
            "the name of the object ({given}) does not match the name on the URL ({name})"
        )));
    }
    Ok(())
}

/// Returns the error for an update whose body has no name.
pub(crate) fn missing_name_error(name: &str) -> Status {
    Status::bad_request(format!(
        "the name of the object ({name} based on URL) was undeterminable: name must be provided"
    ))
}

/// The metadata fields that only the server may set on a new object.
const SYSTEM_METADATA: [&str; 5] =
    ["creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "selfLink", "uid"];

/// Removes the server-controlled metadata that a client set on a new object.
pub(crate) fn drop_system_metadata(object: &mut Value) {
    object::metadata_mut(object).retain(|field, _| !SYSTEM_METADATA.contains(&field.as_str()));
}

/// Sets the UID and the creation timestamp of a new object, and generates its name if
/// `generateName` requests that.
pub(crate) fn fill_system_metadata(seams: &Seams, object: &mut Value) {
    drop_system_metadata(object);
    object::set(object, "creationTimestamp", Value::from(seams.now_text()));
    object::set(object, "uid", Value::from(seams.uid()));
    let prefix = object::text(object, "generateName").to_owned();
    if !prefix.is_empty() && object::text(object, "name").is_empty() {
        object::set(object, "name", Value::from(seams.generate_name(&prefix)));
    }
}

impl Registry {
    /// Prepares a new object: sets the fields that the server owns, and runs the kind's hooks.
    pub(super) fn prepare_for_create(
        &self,
        context: &RequestContext,
        resource: &ServedResource,
        new: &mut Value,
    ) -> Result<(), Status> {
        let User { name, uid, groups, extra } = &*context.user;
        (resource.hooks.record_requester)(new, &Requester { name, uid, groups, extra });
        fill_system_metadata(self.seams(), new);
        let undeleted = context.undeleted.as_deref().filter(|old| old["kind"] == resource.kind());
        // Order: the hooks derive fields from the UID, such as the selector of a Job.
        undeleted.inspect(|old| object::keep(new, old, "uid"));
        context.warnings.add(&(resource.hooks.early_warnings)(new));
        if resource.rule.named_by_uid && object::text(new, "name").is_empty() {
            object::set(new, "name", Value::from(self.seams().uid()));
        }
        if resource.has_status() && !resource.rule.status_on_create {
            drop_top(new, "status");
        }
        if !matches!(resource.rule.generation, Generation::Uncounted | Generation::SpecFromNone) {
            object::set(new, "generation", Value::from(1));
        }
        (resource.hooks.drop_disabled_fields)(new, &Value::Null);
        (resource.hooks.prepare_create)(new);
        if let Some(old) = undeleted {
            for field in ["creationTimestamp", "generation", "managedFields"] {
                object::keep(new, old, field);
            }
            if old.get("status").is_some() {
                object::keep_top(new, old, "status");
            }
        }
        self.normalize_stored(resource, new)
    }

    /// Prepares an update: copies the fields that the update may not change from the old object.
    pub(super) fn prepare_for_update(
        &self,
        spec: &WriteSpec<'_>,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        let resource = &*spec.target.resource;
        (resource.hooks.drop_disabled_fields)(new, old);
        match spec.part {
            UpdatePart::Whole => {
                self.prepare_update(resource, new, old)?;
                if resource.rule.counts_empty_parts
                    && spec.empty_parts.is_some_and(|parts| parts.has_any_in_spec())
                {
                    next_generation(new, old);
                }
                return Ok(());
            }
            UpdatePart::Status => {
                resource.behaviour.prepare_subresource(self, new, old);
                self.prepare_status(resource, new, old)?;
                if let Some(parts) = spec.empty_parts {
                    parts.clear_status_lists(resource.rule.clearable_status_lists, new);
                }
                return Ok(());
            }
            UpdatePart::Finalizers => {
                object::keep_top(new, old, "status");
                object::keep(new, old, "generation");
            }
            UpdatePart::KindSpecific(part) => {
                resource.behaviour.prepare_subresource(self, new, old);
                (part.keep_others)(new, old);
            }
            UpdatePart::Prepared => {}
        }
        self.normalize_stored(resource, new)?;
        keep_system_metadata(new, old);
        if matches!(spec.part, UpdatePart::KindSpecific(_)) {
            count_generation(resource, new, old);
        }
        Ok(())
    }

    /// Prepares an update through the main resource by running the generic steps and the kind's
    /// hook.
    fn prepare_update(
        &self,
        resource: &ServedResource,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        object::keep(new, old, "generation");
        if resource.has_status() {
            object::keep_top(new, old, "status");
        }
        resource.behaviour.prepare_update(self, new, old);
        (resource.hooks.prepare_update)(new, old);
        self.normalize_stored(resource, new)?;
        count_generation(resource, new, old);
        keep_system_metadata(new, old);
        Ok(())
    }

    /// Prepares an update through the `status` subresource, keeping all other top-level fields from
    /// the old object.
    fn prepare_status(
        &self,
        resource: &ServedResource,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        let tops: Vec<String> = new
            .as_object()
            .into_iter()
            .chain(old.as_object())
            .flat_map(Map::keys)
            .filter(|key| !["metadata", "status", "kind", "apiVersion"].contains(&key.as_str()))
            .cloned()
            .collect();
        for top in tops {
            object::keep_top(new, old, &top);
        }
        object::keep(new, old, "generation");
        let kept: &[&str] = match resource.rule.status_metadata {
            StatusMetadata::Free => &[],
            StatusMetadata::KeepLabels => &["labels"],
            StatusMetadata::KeepOwners => &["ownerReferences", "deletionTimestamp"],
            StatusMetadata::KeepAll => {
                &["labels", "annotations", "finalizers", "ownerReferences", "deletionTimestamp"]
            }
        };
        for field in kept {
            object::keep(new, old, field);
        }
        (resource.hooks.prepare_status)(new, old);
        self.normalize_stored(resource, new)?;
        keep_system_metadata(new, old);
        Ok(())
    }

    /// Normalizes an object in the stored version to its canonical form.
    pub(crate) fn normalize_stored(
        &self,
        resource: &ServedResource,
        object: &mut Value,
    ) -> Result<(), Status> {
        let taken = std::mem::take(object);
        *object = schema::typed::normalize(&resource.schema, resource.stored_type_id, taken)
            .map_err(Status::internal)?;
        Ok(())
    }
}

/// Increments the generation if the resource's rule counts this change.
pub(crate) fn count_generation(resource: &ServedResource, new: &mut Value, old: &Value) {
    let differs_from = |old: &Value| is_new_generation(resource.rule.generation, new, old);
    if differs_from(old)
        && super::quantities::respell(resource, new, old).is_none_or(|old| differs_from(&old))
    {
        next_generation(new, old);
    }
}

/// Sets the generation of `new` to the generation of `old` plus one.
pub(crate) fn next_generation(new: &mut Value, old: &Value) {
    let next = object::integer(old, "generation").unwrap_or(0).saturating_add(1);
    object::set(new, "generation", Value::from(next));
}

/// Restores the metadata that no update changes. Other changes that a client may not make are left
/// for validation to reject.
pub(crate) fn keep_system_metadata(new: &mut Value, old: &Value) {
    if object::text(new, "uid").is_empty() {
        object::keep(new, old, "uid");
    }
    object::keep(new, old, "creationTimestamp");
    if object::is_deleting(old) {
        object::keep(new, old, "deletionTimestamp");
    }
    if object::integer(new, "deletionGracePeriodSeconds").is_none() {
        object::keep(new, old, "deletionGracePeriodSeconds");
    }
    object::metadata_mut(new).remove("selfLink");
}

fn drop_top(object: &mut Value, field: &str) {
    if let Some(top) = object.as_object_mut() {
        top.remove(field);
    }
}

fn is_new_generation(rule: Generation, new: &Value, old: &Value) -> bool {
    let annotations = |object: &Value| match &object["metadata"]["annotations"] {
        Value::Object(map) if !map.is_empty() => Some(map.clone()),
        _ => None,
    };
    match rule {
        Generation::Uncounted | Generation::First => false,
        Generation::Spec | Generation::SpecFromNone => new.get("spec") != old.get("spec"),
        Generation::SpecOrAnnotations => {
            new.get("spec") != old.get("spec") || annotations(new) != annotations(old)
        }
        Generation::Content => content(new) != content(old),
        Generation::Everything => {
            content(new) != content(old) || new.get("status") != old.get("status")
        }
        Generation::ContentOrLabels => {
            content(new) != content(old) || new["metadata"]["labels"] != old["metadata"]["labels"]
        }
    }
}

/// Returns all top-level fields except `metadata`, `status`, `kind` and `apiVersion`.
fn content(object: &Value) -> Vec<(&String, &Value)> {
    let excluded = ["metadata", "status", "kind", "apiVersion"];
    let members = object.as_object().into_iter().flatten();
    members.filter(|(key, _)| !excluded.contains(&key.as_str())).collect()
}
