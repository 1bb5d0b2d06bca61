//! The fields that a write changes, in each API version that has field owners.
//!
//! Invariant: objects are compared once for each shape that they have in these versions.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use schema::apply::{Changes, UnnamedElement, changes, fault};
use schema::{Value, typed};
use serde_json::json;

use super::mask;
use super::owners::Owners;
use crate::registry::custom::ConversionError;
use crate::registry::object;
use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;
use crate::storage::Revision;

/// Changes by version, of those that are served.
pub(super) struct Comparisons(Vec<(String, Arc<Changes>)>);

/// Two states of an object cannot be compared.
#[derive(Debug, thiserror::Error)]
pub(super) enum ComparisonError {
    /// The object does not fit the schema of the version that one of its owners used.
    #[error("{0}")]
    OtherVersion(String),
    #[error(transparent)]
    Element(#[from] UnnamedElement),
    #[error(transparent)]
    Conversion(#[from] ConversionError),
}

/// A row, or that of the same objects in another version.
pub(super) enum VersionRow<'row> {
    Own(&'row ServedResource),
    Other(Arc<ServedResource>),
}

impl Deref for VersionRow<'_> {
    type Target = ServedResource;

    fn deref(&self) -> &ServedResource {
        match self {
            Self::Own(row) => row,
            Self::Other(row) => row,
        }
    }
}

impl Comparisons {
    /// What changes in a version.
    pub(super) fn of(&self, api_version: &str) -> Option<&Changes> {
        let found = self.0.iter().find(|(version, _)| version == api_version)?;
        Some(&found.1)
    }

    /// Returns the changes in one version without copying them.
    pub(super) fn into_version(mut self, api_version: &str) -> Option<Changes> {
        self.0.retain(|(version, _)| version == api_version);
        self.0.pop().map(|(_, changes)| Arc::unwrap_or_clone(changes))
    }

    /// Whether a version is served.
    pub(super) fn knows(&self, api_version: &str) -> bool {
        self.of(api_version).is_some()
    }
}

impl Registry {
    /// Compares two stored states of an object in the row's version and in those of its owners.
    /// What was not there is compared with Go's zero value.
    pub(super) fn compare(
        &self,
        row: &ServedResource,
        door: &str,
        owners: &Owners,
        old: Option<&Value>,
        new: &Value,
    ) -> Result<Comparisons, ComparisonError> {
        let old = old.map_or_else(|| Cow::Owned(zero(row)), |old| self.stored_as(row, old));
        let mut new = self.stored_as(row, new);
        fill_internal_annotation(row, &mut new);
        fill_default_labels(row, &mut new);
        if row.custom.is_some() && !row.has_converter() {
            self.check_versions_of_owners(row, owners, &new)?;
        }
        self.compare_shown(row, door, owners, &old, &new)
    }

    /// Compat: an update changes no owners if the version of one lacks a field of the object.
    fn check_versions_of_owners(
        &self,
        row: &ServedResource,
        owners: &Owners,
        new: &Value,
    ) -> Result<(), ComparisonError> {
        let versions: BTreeSet<&String> = owners.iter().map(|it| &it.owner.api_version).collect();
        for version in versions {
            if let Some(VersionRow::Other(other)) = self.in_version(row, version)
                && let Some(why) = fault(other.layout(), new)
            {
                return Err(ComparisonError::OtherVersion(why));
            }
        }
        Ok(())
    }

    /// The same for states in the row's version.
    pub(super) fn compare_shown(
        &self,
        row: &ServedResource,
        door: &str,
        owners: &Owners,
        old: &Value,
        new: &Value,
    ) -> Result<Comparisons, ComparisonError> {
        let own = Arc::new(changes_in(row, Some(door), old, new)?);
        // Compat: a write of a whole custom object meets owners of the status in other versions.
        let door = Some(door).filter(|door| row.custom.is_none() || !door.is_empty());
        let mut found = vec![(row.facts.api_version(), Arc::clone(&own))];
        for version in owners.iter().map(|it| &it.owner.api_version) {
            if found.iter().any(|(known, _)| known == version) {
                continue;
            }
            let Some(other) = self.in_version(row, version) else { continue };
            let changes = if door.is_some() && has_same_shape(row, &other) {
                Arc::clone(&own)
            } else {
                let [old, new] =
                    [old, new].map(|object| self.reshaped(row, &other, object.clone()));
                Arc::new(changes_in(&other, door, &old?, &new?)?)
            };
            found.push((version.clone(), changes));
        }
        Ok(Comparisons(found))
    }

    /// A stored object in the row's version.
    pub(super) fn stored_as<'v>(&self, row: &ServedResource, stored: &'v Value) -> Cow<'v, Value> {
        if row.conversion.is_none() {
            return Cow::Borrowed(stored);
        }
        let served = self.served(row, stored.clone(), Revision::NONE);
        served.map_or(Cow::Borrowed(stored), Cow::Owned)
    }

    /// The row of the same objects in a version.
    ///
    /// Compat: the real one does not know there what other groups call it.
    pub(super) fn in_version<'row>(
        &self,
        row: &'row ServedResource,
        api_version: &str,
    ) -> Option<VersionRow<'row>> {
        if row.facts.api_version() == api_version {
            return Some(VersionRow::Own(row));
        }
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let catalogue = self.catalogue();
        let mut others = catalogue.versions(row.group(), row.plural()).iter();
        let other = others.find(|other| other.facts.version == version && group == row.group());
        other.cloned().map(VersionRow::Other)
    }
}

/// Whether an object differs in nothing but `apiVersion` between two versions.
pub(super) fn has_same_shape(one: &ServedResource, other: &ServedResource) -> bool {
    one.facts.version == other.facts.version
        || one.conversion.is_none() && other.conversion.is_none() && !one.has_converter()
}

/// The writer owns the labels that an object without any is going to take from its template.
fn fill_default_labels(row: &ServedResource, object: &mut Cow<'_, Value>) {
    let labels = row.rule.default_labels.and_then(|pointer| object.pointer(pointer));
    if let Some(labels) = labels.filter(|_| object["metadata"]["labels"].is_null()).cloned() {
        object::set(object.to_mut(), "labels", labels);
    }
}

/// Compat: what the real one's internal form has as a field is an annotation in all versions, also
/// where the client did not send it.
fn fill_internal_annotation(row: &ServedResource, object: &mut Cow<'_, Value>) {
    let Some((name, zero)) = row.rule.internal_annotation else { return };
    if object["metadata"]["annotations"][name].is_null() {
        let metadata = object::metadata_mut(object.to_mut());
        let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
        if let Value::Object(annotations) = annotations {
            annotations.insert(name.to_owned(), zero.into());
        }
    }
}

/// With a door, without the fields that a write through it cannot change.
fn changes_in(
    row: &ServedResource,
    door: Option<&str>,
    old: &Value,
    new: &Value,
) -> Result<Changes, UnnamedElement> {
    let mut found = changes(row.layout(), old, new)?;
    if let Some(mask) = door.and_then(|door| mask(row, door)) {
        found.keep(mask);
    }
    Ok(found)
}

/// What Go has of an object before anything is read into it.
pub(super) fn zero(row: &ServedResource) -> Value {
    typed::normalize(&row.schema, row.type_id, Value::Null).unwrap_or_default()
}
