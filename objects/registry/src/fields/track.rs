//! Tracks field owners on create, update and patch. The writer becomes the owner of exactly the
//! fields that it changes.

use std::sync::LazyLock;

use schema::Value;
use schema::apply::{FieldSet, reconcile_with_schema};
use serde_json::json;

use super::Author;
use super::comparison::Comparisons;
use super::owners::{FieldOwner, Owners, Ownership};
use crate::options::CreateOptions;
use crate::request::{RequestContext, Target};
use crate::served_resource::ServedResource;
use crate::{Registry, object};

/// The fields that never have an owner.
static UNOWNED_FIELDS: LazyLock<FieldSet> = LazyLock::new(|| {
    let of_metadata = [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    ];
    let mut fields = FieldSet::default();
    for top in ["apiVersion", "kind", "metadata"] {
        fields.add(&FieldSet::from_path(&[top]));
    }
    for name in of_metadata {
        fields.add(&FieldSet::from_path(&["metadata", name]));
    }
    fields
});

/// Rewrites an empty `managedFields` list as a list with one empty entry. Both forms request a
/// reset of all owners, but only the second form survives typed decoding.
pub fn mark_reset(object: &mut Value) {
    let list = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("managedFields"));
    if let Some(Value::Array(list)) = list
        && list.is_empty()
    {
        list.push(json!({}));
    }
}

/// Restores the `managedFields` if admission has made them invalid, and returns a warning then.
pub(crate) fn restore_invalid_owners(changed: &mut Value, before: &Value) -> Option<String> {
    let list = &changed["metadata"]["managedFields"];
    if *list == before["metadata"]["managedFields"] {
        return None;
    }
    let error = Owners::read(list).err()?;
    object::keep(changed, before, "managedFields");
    Some(format!(
        ".metadata.managedFields was in an invalid state after admission; this could be caused by \
         an outdated mutating admission controller; please fix your requests: {error}"
    ))
}

impl Registry {
    /// Records the server as the owner of the status fields that it has changed.
    pub fn track_own_status(&self, resource: &ServedResource, old: &Value, new: &mut Value) {
        let author = Author {
            manager: "kube-apiserver".to_owned(),
            subresource: "status".to_owned(),
            now: self.seams().now_text(),
        };
        self.track(resource, &author, Some(old), new);
    }

    /// Sets the field owners of an object that is not stored, such as a review.
    pub fn track_new(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &CreateOptions,
        new: &mut Value,
    ) {
        let author =
            Author::from_request(context, target, &options.field_manager, self.seams().now_text());
        self.track(&target.resource, &author, None, new);
    }

    /// Updates the `managedFields` of `new`, which either replaces `old` or is being created. Both
    /// objects are in the stored version.
    pub(crate) fn track(
        &self,
        resource: &ServedResource,
        author: &Author,
        old: Option<&Value>,
        new: &mut Value,
    ) {
        let given = object::metadata_mut(new).remove("managedFields").unwrap_or_default();
        let known = old.map_or(&Value::Null, |old| &old["metadata"]["managedFields"]);
        let owners = initial_owners(&author.subresource, given, known);
        // Compat: ownership is not tracked for an existing object that has no owners.
        if owners.is_empty() && old.is_some() {
            return;
        }
        let sent_metadata = fill_metadata(resource, new);
        let list = self
            .updated_managed_fields(resource, author, owners, old, new)
            .unwrap_or_else(|| known.clone());
        if let Some(metadata) = sent_metadata {
            new["metadata"] = metadata;
        }
        object::set(new, "managedFields", list);
    }

    /// Returns the `managedFields` after a write, or `None` if the objects cannot be compared.
    pub(super) fn updated_managed_fields(
        &self,
        resource: &ServedResource,
        author: &Author,
        mut owners: Owners,
        old: Option<&Value>,
        new: &Value,
    ) -> Option<Value> {
        let comparisons = self.compare(resource, &author.subresource, &owners, old, new).ok()?;
        self.reconcile_owners(resource, &mut owners);
        let owner = author.owner(false, &resource.facts.api_version());
        update(&mut owners, owner, &author.now, comparisons);
        Some(owners.into_value())
    }

    /// Adapts the owners to the current schema: an owner of part of a field that has become atomic
    /// owns the whole field.
    pub(super) fn reconcile_owners(&self, resource: &ServedResource, owners: &mut Owners) {
        for it in owners.iter_mut() {
            let Some(resource) = self.in_version(resource, &it.owner.api_version) else { continue };
            let layout = resource.layout();
            if let Some(fields) = reconcile_with_schema(layout, &it.fields) {
                it.fields = fields;
            }
        }
    }
}

/// Adds the metadata that the writer owns without having sent it. Returns the former metadata, if
/// anything was added.
fn fill_metadata(resource: &ServedResource, object: &mut Value) -> Option<Value> {
    let metadata = &object["metadata"];
    // Defaulting will copy the template's labels to an object that has no labels.
    let labels = resource.rule.default_labels.and_then(|pointer| object.pointer(pointer));
    let labels = labels.filter(|_| metadata["labels"].is_null()).cloned();
    // Compat: kube-apiserver's internal type has this annotation as a field, so the annotation
    // appears in every version even if the client did not send it.
    let annotation = resource.rule.internal_annotation;
    let annotation = annotation.filter(|(name, _)| metadata["annotations"][name].is_null());
    let sent = (labels.is_some() || annotation.is_some()).then(|| metadata.clone())?;
    if let Some(labels) = labels {
        object::set(object, "labels", labels);
    }
    if let Some((name, zero)) = annotation {
        let metadata = object::metadata_mut(object);
        if let Value::Object(annotations) = metadata.entry("annotations").or_insert(json!({})) {
            annotations.insert(name.to_owned(), zero.into());
        }
    }
    Some(sent)
}

/// Returns the owners that a write starts from: the `managedFields` that the client sent if they
/// are usable, or else the stored `managedFields`.
fn initial_owners(subresource: &str, given: Value, known: &Value) -> Owners {
    if given == *known {
        return Owners::from_stored(given);
    }
    if !subresource.is_empty() || given.is_null() {
        return Owners::from_stored(known.clone());
    }
    if given.as_array().is_some_and(|list| *list == [json!({})]) {
        return Owners::default();
    }
    match Owners::read(&given) {
        Ok(owners) if !owners.is_empty() => owners,
        _ => Owners::from_stored(known.clone()),
    }
}

/// Transfers the fields that an update changes from all other owners to the updater.
fn update(owners: &mut Owners, owner: FieldOwner, now: &str, comparisons: Comparisons) {
    owners.remove_changed_fields(None, &comparisons);
    let Some(changes) = comparisons.into_version(&owner.api_version) else { return };
    let mut fields = changes.added;
    fields.add(&changes.modified);
    remove_unowned(&mut fields);
    if !fields.is_empty() {
        if let Some(previous) = owners.get(&owner) {
            fields.add(&previous.fields);
        }
        owners.put(Ownership { owner, fields, time: Some(now.to_owned()) });
    }
    owners.merge_oldest();
}

/// Removes the fields that never have an owner.
pub(super) fn remove_unowned(fields: &mut FieldSet) {
    fields.take(&UNOWNED_FIELDS);
}

/// Returns the initial owners for an object that has none: the manager `before-first-apply` owns
/// all existing fields.
pub(super) fn owners_before_first_apply(
    registry: &Registry,
    resource: &ServedResource,
    author: &Author,
    live: &Value,
) -> Owners {
    const BEFORE: &str = "before-first-apply";
    let author = Author { manager: BEFORE.to_owned(), ..author.clone() };
    let list = registry.updated_managed_fields(resource, &author, Owners::default(), None, live);
    Owners::from_stored(list.unwrap_or_default())
}
