//! Owners of `spec.replicas` seen through the subresource `scale`, and back.
//!
//! A scale is an object of its own version with one field that its resource has, too. Its owners
//! are those of that field. Compat: on the way back an updater through the scale loses the time of
//! its entry, and one that owned the field in the resource is written apart from its other fields.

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

/// The scale of a resource as a resource: its own type in its own version.
pub(crate) fn row(target: &Target) -> Result<Arc<ServedResource>, Status> {
    row_of(target, Some("scale"))
}

/// What a subresource takes, or a resource that stores nothing, as a resource of its own.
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

/// The owners of the scale of an object.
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

/// The owners of an object whose scale has these owners now.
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

/// The field of the replicas in an owner's version, if the owner has it.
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
