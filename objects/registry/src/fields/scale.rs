//! Maps the owners of `spec.replicas` to the `scale` subresource and back.
//!
//! A `Scale` is an object with its own API version that shares one field with its parent resource,
//! so the owners of a `Scale` are the owners of that field. Compat: when the owners are mapped
//! back, a manager that updated the `Scale` loses the time of its entry. A manager that owned the
//! field in the parent resource gets an entry for it that is separate from its other fields.

use std::sync::Arc;

use api_base::status::Status;
use schema::Value;
use schema::apply::FieldSet;
use schema::types::ResourceFacts;

use super::owners::{FieldOwner, Owners, Ownership};
use crate::Registry;
use crate::behaviour::Generic;
use crate::kind::GENERIC;
use crate::request::Target;
use crate::rules::ResourceRule;
use crate::served_resource::ServedResource;

const REPLICAS: &[&str] = &["spec", "replicas"];

/// Returns a resource description for the `Scale` of the target, with the type and version of
/// `Scale`.
pub(crate) fn scale_resource(target: &Target) -> Result<Arc<ServedResource>, Status> {
    body_resource(target, Some("scale"))
}

/// Returns a resource description for the request body of a subresource, or of a resource that
/// stores nothing.
pub(crate) fn body_resource(
    target: &Target,
    subresource: Option<&str>,
) -> Result<Arc<ServedResource>, Status> {
    const PLAIN: &ResourceRule = &ResourceRule::BASE;
    let resource = &target.resource;
    let body = resource.body_type(subresource).ok_or_else(Status::no_such_path)?;
    let facts = ResourceFacts {
        group: body.group.into(),
        version: body.version.into(),
        kind: body.kind.into(),
        subresources: Vec::new(),
        ..(*resource.facts).clone()
    };
    Ok(Arc::new(ServedResource {
        custom: None,
        schema: Arc::clone(&resource.schema),
        type_id: body.type_id,
        rule: PLAIN,
        hooks: &GENERIC,
        conversion: None,
        parts: &[],
        behaviour: &Generic,
        stored: (facts.group.clone(), facts.version.clone()),
        stored_type_id: body.type_id,
        folder: String::new(),
        slot: Arc::default(),
        facts: Arc::new(facts),
    }))
}

/// Returns the `managedFields` for the `Scale` of an object.
pub(crate) fn scale_owners(
    registry: &Registry,
    resource: &ServedResource,
    scale: &ServedResource,
    object: &Value,
) -> Value {
    let mut owners = Owners::default();
    for it in Owners::from_object(object).iter() {
        if owned_replicas(registry, resource, it).is_some() {
            let api_version = scale.facts.api_version();
            let owner = FieldOwner { api_version, ..it.owner.clone() };
            owners.put(Ownership {
                owner,
                fields: FieldSet::from_path(REPLICAS),
                time: it.time.clone(),
            });
        }
    }
    owners.into_value()
}

/// Returns the `managedFields` of an object after merging in the owners of its updated `Scale`.
pub(crate) fn merge_scale_owners(
    registry: &Registry,
    resource: &ServedResource,
    object: &Value,
    scale: &Value,
) -> Value {
    let mut from_scale = Owners::from_stored(scale.clone());
    let mut owners = Owners::default();
    for it in Owners::from_object(object).iter() {
        let mut it = it.clone();
        if let Some(replicas) = owned_replicas(registry, resource, &it)
            && from_scale.remove(&it.owner).is_none()
        {
            it.fields.take(&replicas);
        }
        if !it.fields.is_empty() {
            owners.push(it);
        }
    }
    for it in from_scale.iter().filter(|it| it.fields.has(REPLICAS)) {
        let owner = FieldOwner { api_version: resource.facts.api_version(), ..it.owner.clone() };
        owners.push(Ownership {
            owner,
            fields: FieldSet::from_path(&replicas_path(resource)),
            time: None,
        });
    }
    owners.into_value()
}

/// Returns the replicas field in the owner's API version, if that owner owns the field.
fn owned_replicas(
    registry: &Registry,
    resource: &ServedResource,
    ownership: &Ownership,
) -> Option<FieldSet> {
    let resource = registry.in_version(resource, &ownership.owner.api_version)?;
    let path = replicas_path(&resource);
    ownership.fields.has(&path).then(|| FieldSet::from_path(&path))
}

fn replicas_path(resource: &ServedResource) -> Vec<&str> {
    let custom = resource.custom.as_ref().and_then(|rules| rules.scale.as_ref());
    custom.map_or_else(|| REPLICAS.to_vec(), |paths| paths.spec_replicas_path())
}
