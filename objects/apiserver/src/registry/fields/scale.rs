//! Maps the owners of `spec.replicas` to the `scale` subresource and back.
//!
//! A `Scale` is an object with its own API version that shares one field with its parent resource,
//! so the owners of a `Scale` are the owners of that field. Compat: when the owners are mapped
//! back, a manager that updated the `Scale` loses the time of its entry. A manager that owned the
//! field in the parent resource gets an entry for it that is separate from its other fields.

use std::sync::Arc;

use schema::Value;
use schema::apply::FieldSet;
use schema::types::ResourceFacts;

use super::owners::{FieldOwner, Owners, Ownership};
use crate::registry::behaviour::Generic;
use crate::registry::kind::GENERIC;
use crate::registry::request::Target;
use crate::registry::rules::ResourceRule;
use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;
use crate::status::Status;

const REPLICAS: &[&str] = &["spec", "replicas"];

/// Returns a resource description for the `Scale` of the target, with the type and version of
/// `Scale`.
pub(crate) fn row(target: &Target) -> Result<Arc<ServedResource>, Status> {
    row_of(target, Some("scale"))
}

/// Returns a resource description for the request body of a subresource, or of a resource that
/// stores nothing.
pub(crate) fn row_of(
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
pub(crate) fn of_object(
    registry: &Registry,
    row: &ServedResource,
    scale: &ServedResource,
    object: &Value,
) -> Value {
    let mut owners = Owners::default();
    for it in Owners::of(object).iter() {
        if owned_replicas(registry, row, it).is_some() {
            let api_version = scale.facts.api_version();
            let owner = FieldOwner { api_version, ..it.owner.clone() };
            owners.put(Ownership {
                owner,
                fields: FieldSet::of_path(REPLICAS),
                time: it.time.clone(),
            });
        }
    }
    owners.into_value()
}

/// Returns the `managedFields` of an object after merging in the owners of its updated `Scale`.
pub(crate) fn to_object(
    registry: &Registry,
    row: &ServedResource,
    object: &Value,
    scale: &Value,
) -> Value {
    let mut of_scale = Owners::of_stored(scale.clone());
    let mut owners = Owners::default();
    for it in Owners::of(object).iter() {
        let mut it = it.clone();
        if let Some(replicas) = owned_replicas(registry, row, &it)
            && of_scale.remove(&it.owner).is_none()
        {
            it.fields.take(&replicas);
        }
        if !it.fields.is_empty() {
            owners.push(it);
        }
    }
    for it in of_scale.iter().filter(|it| it.fields.has(REPLICAS)) {
        let owner = FieldOwner { api_version: row.facts.api_version(), ..it.owner.clone() };
        owners.push(Ownership {
            owner,
            fields: FieldSet::of_path(&replicas_path(row)),
            time: None,
        });
    }
    owners.into_value()
}

/// Returns the replicas field in the owner's API version, if that owner owns the field.
fn owned_replicas(
    registry: &Registry,
    row: &ServedResource,
    ownership: &Ownership,
) -> Option<FieldSet> {
    let row = registry.in_version(row, &ownership.owner.api_version)?;
    let path = replicas_path(&row);
    ownership.fields.has(&path).then(|| FieldSet::of_path(&path))
}

fn replicas_path(row: &ServedResource) -> Vec<&str> {
    let custom = row.custom.as_ref().and_then(|rules| rules.scale.as_ref());
    custom.map_or_else(|| REPLICAS.to_vec(), |paths| paths.wanted_path())
}
