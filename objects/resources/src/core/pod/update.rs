//! Validation of pod updates, which may change images, tolerations, the active deadline and little
//! else.

use std::collections::HashSet;
use std::ops::ControlFlow;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::{checks, edit};
use registry::object;
use schema::Value;

use super::{apparmor, gated};

const MUTABLE_FIELDS: &str = "`spec.containers[*].image`,`spec.initContainers[*].image`,\
    `spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
    `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";
/// The size at which the list of changed fields in an error ends.
const DIFF_BYTES_MAX: usize = 64 << 10;

/// Validates an update of a pod.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    super::validate_pod(new, errors);
    apparmor::validate_immutable_annotations(
        &new.at("metadata.annotations"),
        &old.at("metadata.annotations"),
        errors,
    );
    let (spec, previous) = (new.at("spec"), old.at("spec"));
    for list in ["containers", "initContainers"] {
        let (list, before) = (spec.at(list), previous.at(list));
        if list.len() != before.len() {
            return list.forbidden(errors, "pod updates may not add or remove containers");
        }
        for container in list.items() {
            checks::required(&container.at("image"), errors);
            super::container::validate_image_whitespace(&container, errors);
        }
    }
    if !validate_deadline_update(
        &spec.at("activeDeadlineSeconds"),
        &previous.at("activeDeadlineSeconds"),
        errors,
    ) {
        return;
    }
    validate_tolerations_update(&spec.at("tolerations"), &previous.at("tolerations"), errors);
    validate_gates_update(&spec.at("schedulingGates"), &previous.at("schedulingGates"), errors);
    if !previous.at("schedulingGates").is_empty() {
        gated::validate(&spec, &previous, errors);
    }
    if spec.value != previous.value && !only_mutable_fields_differ(spec.value, previous.value) {
        let message = format!("pod updates may not change fields other than {MUTABLE_FIELDS}\n");
        spec.forbidden(errors, message + &format_diff(previous.value, spec.value));
    }
}

fn validate_deadline_update(new: &At, old: &At, errors: &mut FieldErrors) -> bool {
    if !new.is_set() {
        if old.is_set() {
            new.invalid(errors, "must not update from a positive integer to nil value");
        }
        return true;
    }
    if !(0..=i64::from(i32::MAX)).contains(&new.int()) {
        checks::in_range(new, errors, 0, i64::from(i32::MAX));
        return false;
    }
    if old.is_set() && old.int() < new.int() {
        new.invalid(errors, "must be less than or equal to previous value");
        return false;
    }
    true
}

fn validate_tolerations_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let without_seconds = |toleration: &At| {
        let mut value = toleration.value.clone();
        edit::remove(&mut value, "tolerationSeconds");
        value
    };
    let kept: HashSet<Value> = new.items().map(|it| without_seconds(&it)).collect();
    if old.items().any(|toleration| !kept.contains(&without_seconds(&toleration))) {
        let message = "existing toleration can not be modified except its tolerationSeconds";
        return new.forbidden(errors, message);
    }
    super::scheduling::validate_tolerations(new, errors);
}

fn validate_gates_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let known = old.texts_of("name");
    for gate in new.items() {
        let name = gate.text_of("name");
        if !known.contains(name) {
            let message =
                format!("only deletion is allowed, but found new scheduling gate '{name}'");
            gate.at("name").forbidden(errors, message);
        }
    }
}

fn only_mutable_fields_differ(new: &Value, old: &Value) -> bool {
    let is_gated = !edit::is_zero(old.get("schedulingGates"));
    all_fields(new, old, |field, new, old| match field {
        "activeDeadlineSeconds" | "schedulingGates" | "tolerations" => true,
        "containers" | "initContainers" => {
            // The caller has compared the lengths.
            let [new, old] = [new, old].map(|list| list.as_array().into_iter().flatten());
            new.zip(old).all(|(new, old)| all_fields(new, old, |it, a, b| it == "image" || a == b))
        }
        // `gated::validate` has checked the node selector and the node affinity.
        "nodeSelector" if is_gated => true,
        "affinity" if is_gated && new["nodeAffinity"] != old["nodeAffinity"] => {
            ["podAffinity", "podAntiAffinity"].into_iter().all(|part| new[part] == old[part])
        }
        "terminationGracePeriodSeconds" if old.as_i64().is_some_and(i64::is_negative) => {
            new == old || *new == 1
        }
        _ => new == old,
    })
}

/// Returns whether `holds` accepts the name and both values of each field of either object.
fn all_fields(new: &Value, old: &Value, holds: impl Fn(&str, &Value, &Value) -> bool) -> bool {
    let [in_new, in_old] = [new, old].map(|it| it.as_object().into_iter().flat_map(|it| it.keys()));
    let mut names = in_new.chain(in_old.filter(|name| new.get(name.as_str()).is_none()));
    names.all(|name| holds(name, &new[name.as_str()], &old[name.as_str()]))
}

/// Returns one line for each field that differs, with its old and its new value.
fn format_diff(old: &Value, new: &Value) -> String {
    let mut lines = String::new();
    if collect_diff(old, new, "", &mut lines).is_break() {
        lines.push_str("  further changes are not shown\n");
    }
    lines
}

fn collect_diff(old: &Value, new: &Value, path: &str, lines: &mut String) -> ControlFlow<()> {
    match (old, new) {
        (Value::Object(one), Value::Object(other)) => {
            let added = other.keys().filter(|key| !one.contains_key(*key));
            for key in one.keys().chain(added) {
                collect_diff(
                    &old[key.as_str()],
                    &new[key.as_str()],
                    &format!("{path}.{key}"),
                    lines,
                )?;
            }
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            for (index, (old_item, new_item)) in one.iter().zip(other).enumerate() {
                collect_diff(old_item, new_item, &format!("{path}[{index}]"), lines)?;
            }
        }
        _ if old == new => {}
        _ if lines.len() >= DIFF_BYTES_MAX => return ControlFlow::Break(()),
        _ => lines.push_str(&format!("  {}: {old} -> {new}\n", path.trim_start_matches('.'))),
    }
    ControlFlow::Continue(())
}

/// Restores everything from the old pod except its ephemeral containers.
pub(super) fn keep_all_but_ephemeral(new: &mut Value, old: &Value) {
    let mut updated = old.clone();
    for field in ["resourceVersion", "managedFields"] {
        object::keep(&mut updated, new, field);
    }
    updated["spec"]["ephemeralContainers"] = new["spec"]["ephemeralContainers"].take();
    *new = updated;
}

/// Returns whether a pod is a mirror pod, which only represents a static pod that a kubelet runs on
/// its own.
pub(super) fn is_static(pod: &At) -> bool {
    pod.at("metadata.annotations").value.get("kubernetes.io/config.mirror").is_some()
}

/// Validates an update through `pods/ephemeralcontainers`: containers may be added, but never
/// changed or removed.
pub(super) fn validate_ephemeral(new: &At, old: &At, errors: &mut FieldErrors) {
    if is_static(old) {
        return super::forbid(new, "static pods do not support ephemeral containers", errors);
    }
    super::validate_pod(new, errors);
    apparmor::validate_immutable_annotations(
        &new.at("metadata.annotations"),
        &old.at("metadata.annotations"),
        errors,
    );
    let (list, previous) = (new.at("spec.ephemeralContainers"), old.at("spec.ephemeralContainers"));
    let by_name = list.by_name();
    for before in previous.items() {
        let name = before.text_of("name");
        match by_name.get(name) {
            None => list.forbidden(
                errors,
                format!("existing ephemeral containers \"{name}\" may not be removed\n"),
            ),
            Some(after) if after.value != before.value => {
                let message =
                    format!("existing ephemeral containers \"{name}\" may not be changed\n");
                list.forbidden(errors, message + &format_diff(before.value, after.value));
            }
            Some(_) => {}
        }
    }
}
