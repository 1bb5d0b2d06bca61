//! Merges an applied configuration into an object. The applier owns the fields that it sets, and
//! takes over fields from other owners only with `force`.
//!
//! Invariants: a field that the applier stops setting is removed unless the field has another
//! owner. An apply that conflicts changes nothing.

use schema::apply::{FieldSet, Layout, changes, fault, fields_of, merge, prune, with_named_fields};
use schema::{Value, typed};

use super::comparison::{VersionRow, has_same_shape, zero};
use super::last_applied;
use super::owners::{Owners, Ownership};
use super::track::{remove_unowned, stand_in};
use super::{Author, mask};
use crate::registry::custom::ConversionError;
use crate::registry::object;
use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;
use crate::registry::state::Current;
use crate::status::{Reason, Status};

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
enum ApplyRefusal {
    /// The apply changes fields that other managers own.
    Conflicts(Vec<Ownership>),
    Other(Status),
}

impl From<Status> for ApplyRefusal {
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
        row: &ServedResource,
        applied: &ApplyConfiguration,
        live: Option<&Current>,
    ) -> Result<Value, Status> {
        let mut outcome = self.merged(row, applied, live, applied.force);
        let is_kubectl = applied.author.manager == last_applied::MANAGER;
        // Compat: for kubectl, fields that its client-side apply set do not count as conflicts.
        if let (true, Some(live), Err(ApplyRefusal::Conflicts(conflicts))) =
            (is_kubectl, live, &mut outcome)
            && let Some(allowed) = self.fields_of_client(row, live)
        {
            conflicts.iter_mut().for_each(|it| it.fields.take(&allowed));
            conflicts.retain(|it| !it.fields.is_empty());
            if conflicts.is_empty() {
                outcome = self.merged(row, applied, Some(live), true);
            }
        }
        match outcome {
            Ok(mut new) => {
                if is_kubectl {
                    last_applied::renew(&mut new, &applied.value);
                }
                Ok(new)
            }
            Err(ApplyRefusal::Conflicts(conflicts)) => Err(conflict(&conflicts)),
            Err(ApplyRefusal::Other(status)) => Err(status),
        }
    }

    fn merged(
        &self,
        row: &ServedResource,
        applied: &ApplyConfiguration,
        live: Option<&Current>,
        force: bool,
    ) -> Result<Value, ApplyRefusal> {
        let ApplyConfiguration { value: patch, author, .. } = applied;
        let stored = live.map(|live| &live.value);
        let mut owners = stored.map(Owners::of).unwrap_or_default();
        if let (true, Some(stored)) = (owners.is_empty(), stored) {
            owners = stand_in(self, row, author, stored);
        }
        let layout = row.layout();
        check(row, layout, patch)?;
        self.settle_owners(row, &mut owners);
        let before = match live {
            Some(live) => self.served(row, live.value.clone(), live.revision)?,
            None => zero(row),
        };
        let mut new = before.clone();
        let failed = |why: &dyn std::fmt::Display| Status::unknown(why.to_string());
        merge(layout, &mut new, patch).map_err(|why| failed(&why))?;
        let mut fields = fields_of(layout, patch).map_err(|why| failed(&why))?;
        if let Some(mask) = mask(row, &author.door) {
            fields.keep(mask);
        }
        let owner = author.owner(true, &row.facts.api_version());
        let last = owners.get(&owner).cloned();
        let time = last.as_ref().and_then(|last| last.time.clone());
        owners.put(Ownership { owner: owner.clone(), fields, time });
        if let Some(last) = last {
            new = self.without_unnamed(row, new, &owners, &last).map_err(|why| failed(&why))?;
        }
        let comparisons = self
            .compare_shown(row, &author.door, &owners, &before, &new)
            .map_err(|why| failed(&why))?;
        let conflicts = owners.conflicts(&owner, &comparisons);
        if !force && !conflicts.is_empty() {
            return Err(ApplyRefusal::Conflicts(conflicts));
        }
        owners.give_up(Some(&owner), &comparisons);
        if let Some(mut own) = owners.remove(&owner) {
            remove_unowned(&mut own.fields);
            // Compat: an apply that changes nothing does not update the timestamp.
            if new != before {
                own.time = Some(author.now.clone());
            }
            if !own.fields.is_empty() {
                owners.put(own);
            }
        }
        let mut new = converted(row, new).map_err(|why| failed(&unconverted(row, patch, &why)))?;
        if let Some(rules) = &row.custom {
            rules.complete(&mut new).map_err(Status::bad_request)?;
        }
        object::set(&mut new, "managedFields", owners.into_value());
        Ok(new)
    }

    /// Removes the fields that the applier set last time and omits this time, unless they have
    /// another owner.
    fn without_unnamed(
        &self,
        row: &ServedResource,
        merged: Value,
        owners: &Owners,
        last: &Ownership,
    ) -> Result<Value, ConversionError> {
        if last.fields.is_empty() {
            return Ok(merged);
        }
        let version = &last.owner.api_version;
        let Some(old_row) = self.in_version(row, version) else { return Ok(merged) };
        let layout = old_row.layout();
        let merged = self.reshaped(row, &old_row, merged)?;
        let named = with_named_fields(layout, &last.fields);
        let mut pruned = merged.clone();
        prune(layout, &mut pruned, &named);
        let mut pruned_row: Option<VersionRow<'_>> = None;
        for (version, owned) in owned_by_version(owners, version) {
            let Some(other) = self.in_version(row, &version) else { continue };
            let all = self.reshaped(&old_row, &other, merged.clone())?;
            let left = self.reshaped(pruned_row.as_ref().unwrap_or(&old_row), &other, pruned)?;
            pruned = keep_owned(&other, all, &left, &owned);
            pruned_row = Some(other);
        }
        let left = self.reshaped(pruned_row.as_ref().unwrap_or(&old_row), &old_row, pruned)?;
        // Keep fields that the applier did not own, even if all surrounding fields were removed.
        let mut gone = all_fields(layout, &merged);
        gone.take(&all_fields(layout, &left));
        let mut merged = merged;
        prune(layout, &mut merged, &gone.shared(&named));
        self.reshaped(&old_row, row, merged)
    }

    /// Converts an object from one version to another. A built-in object that cannot be converted
    /// is returned unchanged.
    ///
    /// *Errors*: a conversion webhook failed.
    pub(super) fn reshaped(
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
        let revision = crate::storage::Revision::NONE;
        let there = typed::normalize(&from.schema, from.type_id, object.clone())
            .ok()
            .and_then(|object| self.stored_version(from, object).ok())
            .and_then(|stored| self.served(to, stored, revision).ok());
        Ok(there.unwrap_or(object))
    }

    /// Returns the fields that client-side apply set and that have not changed since, or `None` if
    /// the object has no usable last-applied annotation.
    fn fields_of_client(&self, row: &ServedResource, live: &Current) -> Option<FieldSet> {
        let last = last_applied::read(&live.value)?;
        let layout = row.layout();
        if last["apiVersion"] != row.facts.api_version() || fault(layout, &last).is_some() {
            return None;
        }
        let live = self.served(row, live.value.clone(), live.revision).ok()?;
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
fn keep_owned(row: &ServedResource, mut all: Value, left: &Value, owned: &FieldSet) -> Value {
    let layout = row.layout();
    let mut gone = all_fields(layout, &all);
    gone.take(&all_fields(layout, left));
    gone.take(&with_named_fields(layout, owned));
    prune(layout, &mut all, &gone);
    all
}

fn all_fields(layout: Layout<'_>, value: &Value) -> FieldSet {
    let fields = fields_of(layout, value).unwrap_or_default();
    with_named_fields(layout, &fields)
}

fn check(row: &ServedResource, layout: Layout<'_>, patch: &Value) -> Result<(), Status> {
    if !patch["metadata"]["managedFields"].is_null() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    match fault(layout, patch) {
        None => Ok(()),
        Some(why) => {
            let what = described(row, patch);
            Err(Status::unknown(format!("failed to create typed patch object ({what}): {why}")))
        }
    }
}

/// Describes the applied object for an error message, such as `default/web; apps/v1,
/// Kind=Deployment`.
fn described(row: &ServedResource, patch: &Value) -> String {
    let [namespace, name] = ["namespace", "name"].map(|field| object::text(patch, field));
    format!("{namespace}/{name}; {}", type_text(row))
}

fn type_text(row: &ServedResource) -> String {
    format!("{}/{}, Kind={}", row.group(), row.facts.version, row.kind())
}

/// Converts a merged object to its typed form. Compat: kube-apiserver converts rather than decodes
/// a merged object, so the errors differ from those for a request body.
fn converted(row: &ServedResource, mut merged: Value) -> Result<Value, String> {
    if row.custom.is_none() {
        schema::patch::restore_types(&row.schema, row.type_id, &mut merged)
            .map_err(|error| error.to_string())?;
    }
    typed::normalize(&row.schema, row.type_id, merged).map_err(|error| error.message)
}

fn unconverted(row: &ServedResource, patch: &Value, why: &str) -> String {
    format!(
        "failed to convert new object ({}) to proper version: unable to convert unstructured \
         object to {}: {why}",
        described(row, patch),
        type_text(row)
    )
}

/// Builds a 409 error with a cause for each field that has another owner.
fn conflict(conflicts: &[Ownership]) -> Status {
    let mut conflicts: Vec<&Ownership> = conflicts.iter().collect();
    conflicts.sort_by_key(|it| it.owner.conflict_order());
    let mut bytes_left = CONFLICT_BYTES_MAX;
    let mut fields: Vec<(String, Vec<String>)> =
        conflicts.iter().map(|it| (it.owner.said(), it.fields.paths(&mut bytes_left))).collect();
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
    causes.fold(status, |status, (owner, path)| {
        status.with_cause("FieldManagerConflict", format!("conflict with {owner}"), path)
    })
}
