//! Checks that the default values in a schema are valid against that schema.

use super::{below, members, properties};
use crate::Value;
use crate::structural::faults::Faults;
use crate::structural::{Fault, SchemaPath, StructuralSchema};

pub(super) fn check(at: &SchemaPath<'_>, schema: &Value, read: &StructuralSchema) -> Vec<Fault> {
    let mut faults = Faults::default();
    node(at, schema, read, &mut faults);
    faults.into_vec()
}

/// Checks the defaults of a schema node and its children. Compat: defaults under
/// `additionalProperties` are not checked.
fn node(at: &SchemaPath<'_>, schema: &Value, read: &StructuralSchema, faults: &mut Faults) {
    if faults.is_full() {
        return;
    }
    let map = members(schema);
    if let Some(default) = map.get("default").filter(|default| !default.is_null()) {
        one(&at.field("default"), default, read, faults);
    }
    if let (Some(schema), Some(read)) = (below(map, "items"), read.items()) {
        node(&at.field("items"), schema, read, faults);
    }
    let all = at.field("properties");
    for (name, schema) in properties(map) {
        if let Some(read) = read.member(name) {
            node(&all.key(name), schema, read, faults);
        }
    }
}

fn one(at: &SchemaPath<'_>, default: &Value, read: &StructuralSchema, faults: &mut Faults) {
    let mut pruned = default.clone();
    read.prune_part(&mut pruned);
    if pruned != *default {
        faults.push(Fault::invalid(at, default.clone(), "must not have unknown fields"));
    }
    let path = at.text();
    let below_it = |mut fault: Fault| {
        let separator = if fault.path.is_empty() { "" } else { "." };
        fault.path = format!("{path}{separator}{}", fault.path);
        fault
    };
    if read.has_resources() {
        if let Err(fault) = read.normalize_resources(&mut pruned) {
            faults.push(below_it(fault));
            return;
        }
        let wrong = read.check_resources(&mut pruned, &mut |_, _| {});
        if !wrong.is_empty() {
            faults.extend(wrong.into_iter().map(below_it));
            return;
        }
    }
    faults.extend(read.validate(&path, default, None));
}
