//! Helpers for owner references: finding an object's controller and building a controller
//! reference.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Resource;

/// Returns the object's controlling owner (`controller: true`). There is at most one.
pub fn controller_of(meta: &ObjectMeta) -> Option<&OwnerReference> {
    let owners = meta.owner_references.as_deref().unwrap_or_default();
    owners.iter().find(|owner| owner.controller == Some(true))
}

/// Returns whether `owner` is the object's controller. A namespaced owner controls only objects
/// in its namespace.
pub fn is_controlled_by<K: Resource>(meta: &ObjectMeta, owner: &K) -> bool {
    let uid = owner.meta().uid.as_deref();
    let is_in_scope = owner.meta().namespace.is_none() || owner.meta().namespace == meta.namespace;
    is_in_scope && uid.is_some() && controller_of(meta).map(|o| o.uid.as_str()) == uid
}

/// Builds the controller reference that `owner` puts on the objects it creates. Foreground deletion
/// of the owner waits for these objects.
pub fn controller_reference<K: Resource<DynamicType = ()>>(owner: &K) -> OwnerReference {
    OwnerReference {
        api_version: K::api_version(&()).into_owned(),
        kind: K::kind(&()).into_owned(),
        name: owner.meta().name.clone().unwrap_or_default(),
        uid: owner.meta().uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Returns whether the object has a deletion timestamp.
pub fn is_being_deleted(meta: &ObjectMeta) -> bool {
    meta.deletion_timestamp.is_some()
}
