//! The `pods/resize` subresource, which changes only the CPU and memory of containers.

use std::collections::HashMap;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use registry::object;
use schema::Value;
use values::quantity::Amount;

use super::update::is_static;

const LISTS: [&str; 2] = ["containers", "initContainers"];
const SIDES: [&str; 2] = ["requests", "limits"];

/// Restores everything from the old pod except the resources and resize policies of its containers.
pub(super) fn keep_all_but_resources(new: &mut Value, old: &Value) {
    let mut resized = old.clone();
    for field in ["resourceVersion", "managedFields"] {
        object::keep(&mut resized, new, field);
    }
    for list in LISTS {
        copy_resources(&mut resized["spec"][list], &new["spec"][list]);
    }
    *new = resized;
}

fn copy_resources(containers: &mut Value, requested: &Value) {
    let requested = requested.as_array().into_iter().flatten().rev();
    let requested: HashMap<_, _> =
        requested.map(|container| (container["name"].as_str(), container)).collect();
    for container in containers.as_array_mut().into_iter().flatten() {
        let Some(&requested) = requested.get(&container["name"].as_str()) else { continue };
        for field in ["resources", "resizePolicy"] {
            object::keep_top(container, requested, field);
        }
    }
}

/// Validates a resize. Both pods have the same containers, in the same order.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    if is_static(old) {
        return new.forbidden(errors, "static pods cannot be resized");
    }
    if old.text_of("spec.os.name") == "windows" {
        return new.forbidden(errors, "windows pods cannot be resized");
    }
    super::validate_pod(new, errors);
    let (spec, old_spec) = (new.at("spec"), old.at("spec"));
    if super::qos_class(new.value) != super::qos_class(old.value) {
        let message = "Pod QOS Class may not change as a result of resizing";
        spec.invalid_as(errors, new.text_of("status.qosClass"), message);
    }
    for list in LISTS {
        let (containers, before) = (spec.at(list), old_spec.at(list));
        for (container, before) in containers.items().zip(before.items()) {
            let (resources, old_resources) = (container.at("resources"), before.at("resources"));
            reject_removals(&resources, &old_resources, errors);
            if fixed_resources(&resources) == fixed_resources(&old_resources) {
                continue;
            }
            if list == "containers" {
                spec.forbidden(errors, "only cpu and memory resources are mutable");
            } else {
                let message =
                    "only cpu and memory resources for init or sidecar containers are mutable";
                container.forbidden(errors, message);
            }
        }
    }
}

fn reject_removals(resources: &At, old: &At, errors: &mut FieldErrors) {
    for side in SIDES {
        let amounts = resources.at(side);
        if old.at(side).entries().any(|(name, _)| !amounts.key(name).is_set()) {
            amounts.forbidden(errors, format!("resource {side} cannot be removed"));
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
