//! Checks that the default values in a schema are valid against that schema.

use super::{child_schema, members, properties};
use crate::Value;
use crate::structural::faults::Faults;
use crate::structural::{Fault, SchemaPath, StructuralSchema};

pub(super) fn check(at: &SchemaPath<'_>, schema: &Value, read: &StructuralSchema) -> Vec<Fault> {
    let mut faults = Faults::default();
    check_node(at, schema, read, &mut faults);
    faults.into_vec()
}

/// Checks the defaults of a schema node and its children. Compat: defaults under
/// `additionalProperties` are not checked.
fn check_node(at: &SchemaPath<'_>, schema: &Value, read: &StructuralSchema, faults: &mut Faults) {
    if faults.is_full() {
        return;
    }
    let map = members(schema);
    if let Some(default) = map.get("default").filter(|default| !default.is_null()) {
        check_default(&at.field("default"), default, read, faults);
    }
    if let (Some(schema), Some(read)) = (child_schema(map, "items"), read.items()) {
        check_node(&at.field("items"), schema, read, faults);
    }
    let all = at.field("properties");
    for (name, schema) in properties(map) {
        if let Some(read) = read.member(name) {
            check_node(&all.key(name), schema, read, faults);
        }
    }
}

fn check_default(
    at: &SchemaPath<'_>,
    default: &Value,
    read: &StructuralSchema,
    faults: &mut Faults,
) {
    let mut pruned = default.clone();
    read.prune_part(&mut pruned);
    if pruned != *default {
        faults.push(Fault::invalid(at, default.clone(), "must not have unknown fields"));
    }
    let path = at.text();
    let prefix_path = |mut fault: Fault| {
        let separator = if fault.path.is_empty() { "" } else { "." };
        fault.path = format!("{path}{separator}{}", fault.path);
        fault
    };
    if read.has_resources() {
        if let Err(fault) = read.normalize_resources(&mut pruned) {
            faults.push(prefix_path(fault));
            return;
        }
        let resource_faults = read.check_resources(&mut pruned, &mut |_, _| {});
        if !resource_faults.is_empty() {
            faults.extend(resource_faults.into_iter().map(prefix_path));
            return;
        }
    }
    faults.extend(read.validate(&path, default, None));
}
