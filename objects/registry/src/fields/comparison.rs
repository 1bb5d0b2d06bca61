//! Computes the fields that a write changes, in each API version that has field owners.
//!
//! Invariant: objects are compared only once for each distinct schema among these versions.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use api_storage::storage::Revision;
use schema::apply::{Changes, UnnamedElement, changes, validation_error};
use schema::{Value, typed};

use super::mask;
use super::owners::Owners;
use crate::Registry;
use crate::custom::ConversionError;
use crate::served_resource::ServedResource;

/// The changes of one write in each relevant API version that is served.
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

/// The resource of the request, or the same resource in another version.
pub(super) enum VersionedResource<'r> {
    Own(&'r ServedResource),
    Other(Arc<ServedResource>),
}

impl Deref for VersionedResource<'_> {
    type Target = ServedResource;

    fn deref(&self) -> &ServedResource {
        match self {
            Self::Own(resource) => resource,
            Self::Other(resource) => resource,
        }
    }
}

impl Comparisons {
    /// Returns the changes in one API version.
    pub(super) fn for_version(&self, api_version: &str) -> Option<&Changes> {
        let found = self.0.iter().find(|(version, _)| version == api_version)?;
        Some(&found.1)
    }

    /// Returns the changes in one version without copying them.
    pub(super) fn into_version(mut self, api_version: &str) -> Option<Changes> {
        self.0.retain(|(version, _)| version == api_version);
        self.0.pop().map(|(_, changes)| Arc::unwrap_or_clone(changes))
    }

    /// Returns whether there is a comparison for the API version, which means that the version is
    /// served.
    pub(super) fn has_version(&self, api_version: &str) -> bool {
        self.for_version(api_version).is_some()
    }
}

impl Registry {
    /// Compares two stored states of an object, in the resource's version and in the versions of
    /// the object's field owners. If there is no old state, Go's zero value is used instead.
    pub(super) fn compare(
        &self,
        resource: &ServedResource,
        subresource: &str,
        owners: &Owners,
        old: Option<&Value>,
        new: &Value,
    ) -> Result<Comparisons, ComparisonError> {
        let old = old
            .map_or_else(|| Cow::Owned(zero_value(resource)), |old| self.stored_as(resource, old));
        let new = self.stored_as(resource, new);
        if resource.custom.is_some() && !resource.has_converter() {
            self.check_versions_of_owners(resource, owners, &new)?;
        }
        self.compare_served(resource, subresource, owners, &old, &new)
    }

    /// Checks that the object is valid in the version of every field owner. Compat: an update
    /// leaves the owners unchanged if one of those versions lacks a field of the object.
    fn check_versions_of_owners(
        &self,
        resource: &ServedResource,
        owners: &Owners,
        new: &Value,
    ) -> Result<(), ComparisonError> {
        let versions: BTreeSet<&String> = owners.iter().map(|it| &it.owner.api_version).collect();
        for version in versions {
            if let Some(VersionedResource::Other(other)) = self.in_version(resource, version)
                && let Some(reason) = validation_error(other.layout(), new)
            {
                return Err(ComparisonError::OtherVersion(reason));
            }
        }
        Ok(())
    }

    /// Compares two states that are already in the resource's version, in that version and in the
    /// versions of the field owners.
    pub(super) fn compare_served(
        &self,
        resource: &ServedResource,
        subresource: &str,
        owners: &Owners,
        old: &Value,
        new: &Value,
    ) -> Result<Comparisons, ComparisonError> {
        let own = Arc::new(changes_in(resource, Some(subresource), old, new)?);
        // Compat: for a write to the main resource of a custom object, other versions are compared
        // without a mask, so owners of the status in those versions are affected.
        let subresource = Some(subresource)
            .filter(|subresource| resource.custom.is_none() || !subresource.is_empty());
        let mut found = vec![(resource.facts.api_version(), Arc::clone(&own))];
        for version in owners.iter().map(|it| &it.owner.api_version) {
            if found.iter().any(|(known, _)| known == version) {
                continue;
            }
            let Some(other) = self.in_version(resource, version) else { continue };
            let changes = if subresource.is_some() && has_same_shape(resource, &other) {
                Arc::clone(&own)
            } else {
                let [old, new] =
                    [old, new].map(|object| self.convert_version(resource, &other, object.clone()));
                Arc::new(changes_in(&other, subresource, &old?, &new?)?)
            };
            found.push((version.clone(), changes));
        }
        Ok(Comparisons(found))
    }

    /// Converts a stored object to the resource's version.
    pub(super) fn stored_as<'v>(
        &self,
        resource: &ServedResource,
        stored: &'v Value,
    ) -> Cow<'v, Value> {
        if resource.conversion.is_none() {
            return Cow::Borrowed(stored);
        }
        let served = self.convert_to_served(resource, stored.clone(), Revision::NONE);
        served.map_or(Cow::Borrowed(stored), Cow::Owned)
    }

    /// Returns the same resource in the given API version.
    ///
    /// Compat: kube-apiserver's field manager does not recognize the same resource under another
    /// API group.
    pub(super) fn in_version<'r>(
        &self,
        resource: &'r ServedResource,
        api_version: &str,
    ) -> Option<VersionedResource<'r>> {
        if resource.facts.api_version() == api_version {
            return Some(VersionedResource::Own(resource));
        }
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let catalogue = self.catalogue();
        let mut others = catalogue.versions(resource.group(), resource.plural()).iter();
        let other =
            others.find(|other| other.facts.version == version && group == resource.group());
        other.cloned().map(VersionedResource::Other)
    }
}

/// Returns whether an object differs only in `apiVersion` between the two versions.
pub(super) fn has_same_shape(one: &ServedResource, other: &ServedResource) -> bool {
    one.facts.version == other.facts.version
        || one.conversion.is_none() && other.conversion.is_none() && !one.has_converter()
}

/// Computes the changes between two states. If a subresource is given, the fields that a write
/// through that subresource cannot change are left out.
fn changes_in(
    resource: &ServedResource,
    subresource: Option<&str>,
    old: &Value,
    new: &Value,
) -> Result<Changes, UnnamedElement> {
    let mut found = changes(resource.layout(), old, new)?;
    if let Some(mask) = subresource.and_then(|subresource| mask(resource, subresource)) {
        found.keep(mask);
    }
    Ok(found)
}

/// Returns the Go zero value of the resource's type.
pub(super) fn zero_value(resource: &ServedResource) -> Value {
    typed::normalize(&resource.schema, resource.type_id, Value::Null).unwrap_or_default()
}
