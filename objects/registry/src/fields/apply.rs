//! Merges an applied configuration into an object. The applier owns the fields that it sets, and
//! takes over fields from other owners only with `force`.
//!
//! Invariants: a field that the applier stops setting is removed unless the field has another
//! owner. An apply that conflicts changes nothing.

use api_base::status::{Reason, Status};
use schema::apply::{
    FieldSet, Layout, changes, fields_of, merge, prune, validation_error, with_named_fields,
};
use schema::{Value, typed};

use super::comparison::{VersionedResource, has_same_shape, zero_value};
use super::owners::{Owners, Ownership};
use super::track::{owners_before_first_apply, remove_unowned};
use super::{Author, last_applied, mask};
use crate::custom::ConversionError;
use crate::served_resource::ServedResource;
use crate::state::Current;
use crate::{Registry, object};

/// The maximum total size of the conflicting paths listed in one response, in bytes.
const CONFLICT_BYTES_MAX: usize = 1 << 20;

/// The configuration that a client applies.
#[derive(Debug)]
pub(crate) struct ApplyConfiguration {
    /// The applied object, whose kind and version have been checked.
    pub(crate) value: Value,
    pub(crate) author: Author,
    /// Whether the apply takes over conflicting fields from other owners.
    pub(crate) force: bool,
}

/// The reason why an apply failed.
enum ApplyFailure {
    /// The apply changes fields that other managers own.
    Conflicts(Vec<Ownership>),
    Other(Status),
}

impl From<Status> for ApplyFailure {
    fn from(status: Status) -> Self {
        Self::Other(status)
    }
}

impl Registry {
    /// Applies a configuration to a stored object, or to an empty object if none exists. The result
    /// is in the resource's version and has updated `managedFields`. It carries the live object's
    /// revision as a precondition unless the configuration names another revision.
    ///
    /// *Errors*: 409 with a cause for each conflicting field; 400 or 500 for an invalid object.
    pub(crate) fn apply_to(
        &self,
        resource: &ServedResource,
        applied: &ApplyConfiguration,
        live: Option<&Current>,
    ) -> Result<Value, Status> {
        let mut outcome = self.merge_applied(resource, applied, live, applied.force);
        let is_kubectl = applied.author.manager == last_applied::MANAGER;
        // Compat: for kubectl, fields that its client-side apply set do not count as conflicts.
        if let (true, Some(live), Err(ApplyFailure::Conflicts(conflicts))) =
            (is_kubectl, live, &mut outcome)
            && let Some(allowed) = self.client_side_apply_fields(resource, live)
        {
            conflicts.iter_mut().for_each(|it| it.fields.take(&allowed));
            conflicts.retain(|it| !it.fields.is_empty());
            if conflicts.is_empty() {
                outcome = self.merge_applied(resource, applied, Some(live), true);
            }
        }
        match outcome {
            Ok(mut new) => {
                if is_kubectl {
                    last_applied::renew(&mut new, &applied.value);
                }
                Ok(new)
            }
            Err(ApplyFailure::Conflicts(conflicts)) => Err(conflict_error(&conflicts)),
            Err(ApplyFailure::Other(status)) => Err(status),
        }
    }

    fn merge_applied(
        &self,
        resource: &ServedResource,
        applied: &ApplyConfiguration,
        live: Option<&Current>,
        force: bool,
    ) -> Result<Value, ApplyFailure> {
        let ApplyConfiguration { value: patch, author, .. } = applied;
        let stored = live.map(|live| &live.value);
        let mut owners = stored.map(Owners::from_object).unwrap_or_default();
        if let (true, Some(stored)) = (owners.is_empty(), stored) {
            owners = owners_before_first_apply(self, resource, author, stored);
        }
        let layout = resource.layout();
        check_patch(resource, layout, patch)?;
        self.reconcile_owners(resource, &mut owners);
        let before = match live {
            Some(live) => self.convert_to_served(resource, live.value.clone(), live.revision)?,
            None => zero_value(resource),
        };
        let mut new = before.clone();
        let failed = |reason: &dyn std::fmt::Display| Status::unknown(reason.to_string());
        merge(layout, &mut new, patch).map_err(|reason| failed(&reason))?;
        let owner = author.owner(true, &resource.facts.api_version());
        let ownership = |time| {
            let mut fields = fields_of(layout, patch).map_err(|reason| failed(&reason))?;
            if let Some(mask) = mask(resource, &author.subresource) {
                fields.keep(mask);
            }
            Ok::<_, Status>(Ownership { owner: owner.clone(), fields, time })
        };
        if let Some(last) = owners.get(&owner).cloned() {
            owners.put(ownership(last.time.clone())?);
            new = self
                .prune_omitted_fields(resource, new, &owners, &last)
                .map_err(|reason| failed(&reason))?;
        }
        let comparisons = self
            .compare_served(resource, &author.subresource, &owners, &before, &new)
            .map_err(|reason| failed(&reason))?;
        let conflicts = owners.conflicts(&owner, &comparisons);
        if !force && !conflicts.is_empty() {
            return Err(ApplyFailure::Conflicts(conflicts));
        }
        owners.remove_changed_fields(Some(&owner), &comparisons);
        // Order: the changes and the applier's fields can each be as large as the object, so the
        // fields of a new applier are collected only now.
        drop(comparisons);
        let mut own = owners.remove(&owner).map_or_else(|| ownership(None), Ok)?;
        remove_unowned(&mut own.fields);
        // Compat: an apply that changes nothing does not update the timestamp.
        if new != before {
            own.time = Some(author.now.clone());
        }
        if !own.fields.is_empty() {
            owners.put(own);
        }
        let mut new = to_typed(resource, new)
            .map_err(|reason| failed(&conversion_error(resource, patch, &reason.to_string())))?;
        if let Some(rules) = &resource.custom {
            // Apply accepts unknown fields in places where they are not stored.
            rules.schema.prune(&mut new);
            rules.complete(&mut new).map_err(Status::bad_request)?;
        }
        object::set(&mut new, "managedFields", owners.into_value());
        Ok(new)
    }

    /// Removes the fields that the applier set last time and omits this time, unless they have
    /// another owner.
    fn prune_omitted_fields(
        &self,
        resource: &ServedResource,
        merged: Value,
        owners: &Owners,
        last: &Ownership,
    ) -> Result<Value, ConversionError> {
        if last.fields.is_empty() {
            return Ok(merged);
        }
        let version = &last.owner.api_version;
        let Some(old_resource) = self.in_version(resource, version) else { return Ok(merged) };
        let layout = old_resource.layout();
        let merged = self.convert_version(resource, &old_resource, merged)?;
        let named = with_named_fields(layout, &last.fields);
        let mut pruned = merged.clone();
        prune(layout, &mut pruned, &named);
        let mut pruned_resource: Option<VersionedResource<'_>> = None;
        for (version, owned) in owned_by_version(owners, version) {
            let Some(other) = self.in_version(resource, &version) else { continue };
            let all = self.convert_version(&old_resource, &other, merged.clone())?;
            let left = self.convert_version(
                pruned_resource.as_ref().unwrap_or(&old_resource),
                &other,
                pruned,
            )?;
            pruned = keep_owned(&other, all, &left, &owned);
            pruned_resource = Some(other);
        }
        let left = self.convert_version(
            pruned_resource.as_ref().unwrap_or(&old_resource),
            &old_resource,
            pruned,
        )?;
        // Keep fields that the applier did not own, even if all surrounding fields were removed.
        let mut removed = all_fields(layout, &merged);
        removed.take(&all_fields(layout, &left));
        let mut merged = merged;
        prune(layout, &mut merged, &removed.intersection(&named));
        self.convert_version(&old_resource, resource, merged)
    }

    /// Converts an object from one version to another. A built-in object that cannot be converted
    /// is returned unchanged.
    ///
    /// *Errors*: a conversion webhook failed.
    pub(super) fn convert_version(
        &self,
        from: &ServedResource,
        to: &ServedResource,
        object: Value,
    ) -> Result<Value, ConversionError> {
        if has_same_shape(from, to) {
            return Ok(object);
        }
        if to.has_converter() {
            return to.convert_custom(object);
        }
        let revision = api_storage::storage::Revision::NONE;
        let converted = typed::normalize(&from.schema, from.type_id, object.clone())
            .ok()
            .and_then(|object| self.convert_to_stored(from, object).ok())
            .and_then(|stored| self.convert_to_served(to, stored, revision).ok());
        Ok(converted.unwrap_or(object))
    }

    /// Returns the fields that client-side apply set and that have not changed since, or `None` if
    /// the object has no usable last-applied annotation.
    fn client_side_apply_fields(
        &self,
        resource: &ServedResource,
        live: &Current,
    ) -> Option<FieldSet> {
        let last = last_applied::read(&live.value)?;
        let layout = resource.layout();
        if last["apiVersion"] != resource.facts.api_version()
            || validation_error(layout, &last).is_some()
        {
            return None;
        }
        let live = self.convert_to_served(resource, live.value.clone(), live.revision).ok()?;
        let mut fields = fields_of(layout, &last).ok()?;
        let differ = changes(layout, &last, &live).ok()?;
        for set in [&differ.modified, &differ.added, &differ.removed] {
            fields.take(set);
        }
        Some(fields)
    }
}

/// Returns the fields of all owners, grouped by API version, with the version `first` at the front.
fn owned_by_version(owners: &Owners, first: &str) -> Vec<(String, FieldSet)> {
    let mut owned = vec![(first.to_owned(), FieldSet::default())];
    for it in owners.iter() {
        let version = &it.owner.api_version;
        match owned.iter_mut().find(|(known, _)| known == version) {
            Some((_, fields)) => fields.add(&it.fields),
            None => owned.push((version.clone(), it.fields.clone())),
        }
    }
    owned
}

/// Removes from `all` the fields that are neither present in `left` nor owned.
fn keep_owned(resource: &ServedResource, mut all: Value, left: &Value, owned: &FieldSet) -> Value {
    let layout = resource.layout();
    let mut removed = all_fields(layout, &all);
    removed.take(&all_fields(layout, left));
    removed.take(&with_named_fields(layout, owned));
    prune(layout, &mut all, &removed);
    all
}

fn all_fields(layout: Layout<'_>, value: &Value) -> FieldSet {
    let fields = fields_of(layout, value).unwrap_or_default();
    with_named_fields(layout, &fields)
}

fn check_patch(resource: &ServedResource, layout: Layout<'_>, patch: &Value) -> Result<(), Status> {
    if !patch["metadata"]["managedFields"].is_null() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    match validation_error(layout, patch) {
        None => Ok(()),
        Some(reason) => {
            let object_name = describe_object(resource, patch);
            Err(Status::unknown(format!(
                "failed to create typed patch object ({object_name}): {reason}"
            )))
        }
    }
}

/// Describes the applied object for an error message, such as `default/web; apps/v1,
/// Kind=Deployment`.
fn describe_object(resource: &ServedResource, patch: &Value) -> String {
    let [namespace, name] = ["namespace", "name"].map(|field| object::text(patch, field));
    format!("{namespace}/{name}; {}", type_text(resource))
}

fn type_text(resource: &ServedResource) -> String {
    format!("{}/{}, Kind={}", resource.group(), resource.facts.version, resource.kind())
}

/// A merged object has a value of the wrong type.
#[derive(Debug, thiserror::Error)]
enum MergedTypeError {
    #[error(transparent)]
    Convert(#[from] schema::patch::RestoreError),
    #[error(transparent)]
    Normalize(#[from] typed::TypeMismatch),
}

/// Converts a merged object to its typed form. Compat: kube-apiserver converts rather than decodes
/// a merged object, so the errors differ from those for a request body.
fn to_typed(resource: &ServedResource, mut merged: Value) -> Result<Value, MergedTypeError> {
    if resource.custom.is_none() {
        schema::patch::restore_types(&resource.schema, resource.type_id, &mut merged)?;
    }
    Ok(typed::normalize(&resource.schema, resource.type_id, merged)?)
}

fn conversion_error(resource: &ServedResource, patch: &Value, reason: &str) -> String {
    format!(
        "failed to convert new object ({}) to proper version: unable to convert unstructured \
         object to {}: {reason}",
        describe_object(resource, patch),
        type_text(resource)
    )
}

/// Builds a 409 error with a cause for each field that has another owner.
fn conflict_error(conflicts: &[Ownership]) -> Status {
    let mut conflicts: Vec<&Ownership> = conflicts.iter().collect();
    conflicts.sort_by_key(|it| it.owner.conflict_order());
    let mut bytes_left = CONFLICT_BYTES_MAX;
    let mut fields: Vec<(String, Vec<String>)> = conflicts
        .iter()
        .map(|it| (it.owner.describe(), it.fields.paths(&mut bytes_left)))
        .collect();
    fields.retain(|(_, paths)| !paths.is_empty());
    let count: usize = fields.iter().map(|(_, paths)| paths.len()).sum();
    let message = match fields.as_slice() {
        [(owner, paths)] if count == 1 => {
            format!("Apply failed with 1 conflict: conflict with {owner}: {}", paths[0])
        }
        several => {
            let mut lines = Vec::new();
            for (owner, paths) in several {
                lines.push(format!("conflicts with {owner}:"));
                lines.extend(paths.iter().map(|path| format!("- {path}")));
            }
            format!("Apply failed with {count} conflicts: {}", lines.join("\n"))
        }
    };
    let status = Status::plain(409, Reason::Conflict, message);
    let causes = fields.iter().flat_map(|(owner, paths)| paths.iter().map(move |it| (owner, it)));
    // Each cause repeats its owner, whose name can be much longer than the path.
    let mut owner_bytes = 0;
    let causes = causes.take_while(|(owner, _)| {
        owner_bytes += owner.len();
        owner_bytes <= CONFLICT_BYTES_MAX
    });
    causes.fold(status, |status, (owner, path)| {
        status.with_cause("FieldManagerConflict", format!("conflict with {owner}"), path)
    })
}
