//! The `pods/resize` subresource, which changes only the CPU and memory of a pod and its
//! containers.

use std::collections::HashMap;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use registry::object;
use schema::Value;
use values::quantity::Amount;

use super::pod_resources;
use super::update::is_static;

const LISTS: [&str; 2] = ["containers", "initContainers"];
const SIDES: [&str; 2] = ["requests", "limits"];

/// Restores everything from the old pod except the resources and resize policies. A list whose
/// containers are not those of the old pod is kept, so that validation rejects it.
pub(super) fn keep_all_but_resources(new: &mut Value, old: &Value) {
    let mut resized = old.clone();
    for field in ["resourceVersion", "managedFields"] {
        object::keep(&mut resized, new, field);
    }
    let (spec, requested) = (&mut resized["spec"], &new["spec"]);
    for list in LISTS {
        if !names(&spec[list]).eq(names(&requested[list])) {
            object::keep_top(spec, requested, list);
        }
        let containers = spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for (index, container) in containers.enumerate() {
            for field in ["resources", "resizePolicy"] {
                object::keep_top(container, &requested[list][index], field);
            }
        }
    }
    if !requested["resources"].is_null() {
        object::keep_top(spec, requested, "resources");
    }
    pod_resources::set_defaults(&mut resized);
    *new = resized;
}

fn names(containers: &Value) -> impl Iterator<Item = &Value> {
    containers.as_array().into_iter().flatten().map(|container| &container["name"])
}

/// Validates a resize.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    if is_static(old) {
        return super::forbid(new, "static pods cannot be resized", errors);
    }
    if old.text_of("spec.os.name") == "windows" {
        return super::forbid(new, "windows pods cannot be resized", errors);
    }
    super::validate_pod(new, errors);
    let (spec, old_spec) = (new.at("spec"), old.at("spec"));
    if super::qos_class(new.value) != super::qos_class(old.value) {
        let message = "Pod QOS Class may not change as a result of resizing";
        spec.invalid_as(errors, new.text_of("status.qosClass"), message);
    }
    let statuses = old.at("status.containerStatuses");
    if statuses.items().find(|it| it.has("state.running")).is_some_and(|it| !it.has("resources")) {
        spec.forbidden(errors, "Pod running on node without support for resize");
    }
    let (resources, old_resources) = (spec.at("resources"), old_spec.at("resources"));
    reject_removals(&resources, &old_resources, "pod-level ", errors);
    if fixed_resources(&resources) != fixed_resources(&old_resources) {
        spec.forbidden(errors, "only cpu and memory resources are mutable at pod-level");
    }
    let is_same =
        LISTS.map(|list| validate_order(&spec.at(list), &old_spec.at(list), list, errors));
    for list in LISTS.iter().filter(|_| is_same == [true; 2]) {
        for (container, before) in spec.at(list).items().zip(old_spec.at(list).items()) {
            let (resources, old_resources) = (container.at("resources"), before.at("resources"));
            reject_removals(&resources, &old_resources, "", errors);
            let is_allowed = fixed_resources(&resources) == fixed_resources(&old_resources)
                && container.at("resizePolicy").value == before.at("resizePolicy").value;
            if *list == "initContainers" {
                validate_init_container(&container, &before, is_allowed, errors);
            } else if !is_allowed {
                spec.forbidden(errors, "only cpu and memory resources are mutable");
            }
        }
    }
}

/// Validates that a list has the same containers as before, and returns whether it does.
fn validate_order(list: &At, old: &At, field: &str, errors: &mut FieldErrors) -> bool {
    if list.len() != old.len() {
        list.forbidden(errors, format!("{field} may not be added or removed on resize"));
        return false;
    }
    for (container, before) in list.items().zip(old.items()) {
        if container.text_of("name") != before.text_of("name") {
            container
                .at("name")
                .forbidden(errors, format!("{field} may not be renamed or reordered on resize"));
        }
    }
    names(list.value).eq(names(old.value))
}

fn validate_init_container(container: &At, old: &At, is_allowed: bool, errors: &mut FieldErrors) {
    if !is_allowed {
        let message = "only cpu and memory resources for init or sidecar containers are mutable";
        container.forbidden(errors, message);
    }
    let restarts =
        container.at("resizePolicy").texts_of("restartPolicy").contains("RestartContainer");
    if restarts && container.value != old.value && container.text_of("restartPolicy") != "Always" {
        let message = "non-sidecar init containers with a resize policy of RestartContainer cannot \
            be resized";
        container.forbidden(errors, message);
    }
}

fn reject_removals(resources: &At, old: &At, level: &str, errors: &mut FieldErrors) {
    for side in SIDES {
        let amounts = resources.at(side);
        if old.at(side).entries().any(|(name, _)| !amounts.key(name).is_set()) {
            amounts.forbidden(errors, format!("{level}resource {side} cannot be removed"));
        }
    }
}

/// Returns the resource claims and quantities that a resize cannot change.
fn fixed_resources<'v>(resources: &At<'_, 'v>) -> (&'v Value, [FixedAmounts<'v>; 2]) {
    let resources = resources.value;
    let amounts = SIDES.map(|side| {
        let all = resources[side].as_object().into_iter().flatten();
        let fixed = all.filter(|(name, _)| !matches!(name.as_str(), "cpu" | "memory"));
        fixed.map(|(name, amount)| (name, Amount::from_json(amount))).collect()
    });
    (&resources["claims"], amounts)
}

type FixedAmounts<'v> = HashMap<&'v String, Option<Amount>>;
