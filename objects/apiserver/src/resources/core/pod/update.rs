//! Validation of pod updates, which may change images, tolerations, the active deadline and little
//! else.

use std::collections::HashSet;

use schema::Value;
use values::formats;

use super::{apparmor, gated};
use crate::registry::object;
use crate::status::{BadValue, FieldErrors};
use crate::validation::at::At;
use crate::validation::checks::{self, IMMUTABLE};
use crate::validation::{edit, ip};

const CHANGEABLE: &str = "`spec.containers[*].image`,`spec.initContainers[*].image`,\
    `spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),\
    `spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// Validates an update of a pod.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    super::whole(new, errors);
    apparmor::stay(&new.at("metadata.annotations"), &old.at("metadata.annotations"), errors);
    let (spec, was) = (new.at("spec"), old.at("spec"));
    for list in ["containers", "initContainers"] {
        let (list, before) = (spec.at(list), was.at(list));
        if list.len() != before.len() {
            return list.forbidden(errors, "pod updates may not add or remove containers");
        }
        for container in list.items() {
            checks::required(&container.at("image"), errors);
            super::container::no_space_around_image(&container, errors);
        }
    }
    if !deadline(&spec.at("activeDeadlineSeconds"), &was.at("activeDeadlineSeconds"), errors) {
        return;
    }
    tolerations(&spec.at("tolerations"), &was.at("tolerations"), errors);
    gates(&spec.at("schedulingGates"), &was.at("schedulingGates"), errors);
    if !was.at("schedulingGates").is_empty() {
        gated::validate(&spec, &was, errors);
    }
    if spec.value != was.value && !only_changeable_differs(spec.value, was.value) {
        let words = format!("pod updates may not change fields other than {CHANGEABLE}\n");
        spec.forbidden(errors, words + &difference(was.value, spec.value));
    }
}

fn deadline(new: &At, old: &At, errors: &mut FieldErrors) -> bool {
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

fn tolerations(new: &At, old: &At, errors: &mut FieldErrors) {
    let without_seconds = |toleration: &At| {
        let mut value = toleration.value.clone();
        edit::remove(&mut value, "tolerationSeconds");
        value
    };
    let kept: HashSet<Value> = new.items().map(|it| without_seconds(&it)).collect();
    if old.items().any(|toleration| !kept.contains(&without_seconds(&toleration))) {
        let words = "existing toleration can not be modified except its tolerationSeconds";
        return new.forbidden(errors, words);
    }
    super::scheduling::tolerations(new, errors);
}

fn gates(new: &At, old: &At, errors: &mut FieldErrors) {
    let known = old.texts_of("name");
    for gate in new.items() {
        let name = gate.text_of("name");
        if !known.contains(name) {
            let words = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            gate.at("name").forbidden(errors, words);
        }
    }
}

fn only_changeable_differs(new: &Value, old: &Value) -> bool {
    let mut new = new.clone();
    for list in ["containers", "initContainers"] {
        let before = old.get(list).and_then(Value::as_array).cloned().unwrap_or_default();
        let mut before = before.iter();
        edit::each(&mut new, list, |container| {
            if let Some(was) = before.next() {
                edit::take_from(container, was, "image");
            }
        });
    }
    if !edit::is_zero(old.get("schedulingGates")) {
        gated::restore_checked_fields(&mut new, old);
    }
    for field in ["activeDeadlineSeconds", "schedulingGates", "tolerations"] {
        edit::take_from(&mut new, old, field);
    }
    let was = old.get("terminationGracePeriodSeconds").and_then(Value::as_i64);
    if was.is_some_and(|seconds| seconds < 0) && new["terminationGracePeriodSeconds"] == 1 {
        edit::take_from(&mut new, old, "terminationGracePeriodSeconds");
    }
    new == *old
}

/// Returns one line for each field that differs, with its old and its new value.
fn difference(old: &Value, new: &Value) -> String {
    let mut lines = Vec::new();
    collect(old, new, "", &mut lines);
    lines.join("\n") + "\n"
}

fn collect(old: &Value, new: &Value, path: &str, lines: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(one), Value::Object(other)) => {
            let added = other.keys().filter(|key| !one.contains_key(*key));
            for key in one.keys().chain(added) {
                collect(&old[key.as_str()], &new[key.as_str()], &format!("{path}.{key}"), lines);
            }
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            for (index, (was, is)) in one.iter().zip(other).enumerate() {
                collect(was, is, &format!("{path}[{index}]"), lines);
            }
        }
        _ if old == new => {}
        _ => lines.push(format!("  {}: {old} -> {new}", path.trim_start_matches('.'))),
    }
}

/// Validates an update of a pod's status.
pub(super) fn validate_status(new: &At, old: &At, errors: &mut FieldErrors) {
    apparmor::stay(&new.at("metadata.annotations"), &old.at("metadata.annotations"), errors);
    let (status, was) = (new.at("status"), old.at("status"));
    for condition in status.at("conditions").items() {
        let kind = condition.at("type");
        // Compat: the error's field path uses the Go field name `Type`.
        checks::format(
            &condition.reported_as("Type").with(kind.value),
            errors,
            formats::qualified_name,
        );
    }
    let nominated = status.at("nominatedNodeName");
    if nominated.text() != was.text_of("nominatedNodeName") {
        checks::optional_format(&nominated, errors, formats::dns_subdomain);
    }
    if status.at("observedGeneration").int() < 0 {
        status.at("observedGeneration").invalid(errors, "must be a non-negative integer");
    }
    let class = status.at("qosClass");
    if class.text() != was.text_of("qosClass") {
        class.invalid_as(errors, class.text(), IMMUTABLE);
    }
    claim_statuses(&status.at("resourceClaimStatuses"), &new.at("spec.resourceClaims"), errors);
    addresses(&status, errors);
}

/// Validates `resourceClaimStatuses`. The pod's node is authorized to read the claims that this
/// list names.
fn claim_statuses(statuses: &At, claims: &At, errors: &mut FieldErrors) {
    let known: HashSet<&str> = claims.items().map(|claim| claim.text_of("name")).collect();
    let mut seen = HashSet::new();
    for status in statuses.items() {
        let name = status.at("name");
        if !known.contains(name.text()) {
            name.invalid(errors, "must match the name of an entry in `spec.resourceClaims`");
        }
        if !seen.insert(name.text()) {
            name.duplicate(errors);
        }
        checks::optional_format(&status.at("resourceClaimName"), errors, formats::dns_subdomain);
    }
}

fn addresses(status: &At, errors: &mut FieldErrors) {
    let list = status.at("podIPs");
    for entry in list.items() {
        let address = entry.text_of("ip");
        if ip::parse(address).is_none() {
            ip::legacy(&entry.with(entry.at("ip").value), errors);
        }
    }
    let (single, first) = (status.text_of("podIP"), list.index(0));
    let first = first.at("ip");
    if single.is_empty() != (list.is_empty()) {
        list.invalid(errors, "podIP and podIPs must either both be set or both be unset");
    } else if !list.is_empty() && first.text() != single {
        first.invalid(errors, "must be equal to `podIP`");
    }
    let families: Vec<bool> =
        list.items().filter_map(|it| ip::parse(it.text_of("ip"))).map(|ip| ip.is_ipv4()).collect();
    if families.len() > 2 || (families.len() == 2 && families[0] == families[1]) {
        let shown: Vec<String> =
            list.items().map(|it| format!("{{\"IP\":{}}}", it.at("ip").value)).collect();
        let shown = BadValue::Raw(format!("[{}]", shown.join(",")));
        list.invalid_as(errors, shown, "may specify no more than one IP for each IP family");
    }
}

/// Restores everything from the old pod except its ephemeral containers.
pub(super) fn keep_all_but_ephemeral(new: &mut Value, old: &Value) {
    let mut made = old.clone();
    for field in ["resourceVersion", "managedFields"] {
        object::keep(&mut made, new, field);
    }
    made["spec"]["ephemeralContainers"] = new["spec"]["ephemeralContainers"].take();
    *new = made;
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
        return new.forbidden(errors, "static pods do not support ephemeral containers");
    }
    super::whole(new, errors);
    apparmor::stay(&new.at("metadata.annotations"), &old.at("metadata.annotations"), errors);
    let (list, was) = (new.at("spec.ephemeralContainers"), old.at("spec.ephemeralContainers"));
    let by_name = list.by_name();
    for before in was.items() {
        let name = before.text_of("name");
        match by_name.get(name) {
            None => list.forbidden(
                errors,
                format!("existing ephemeral containers \"{name}\" may not be removed\n"),
            ),
            Some(after) if after.value != before.value => {
                let words =
                    format!("existing ephemeral containers \"{name}\" may not be changed\n");
                list.forbidden(errors, words + &difference(before.value, after.value));
            }
            Some(_) => {}
        }
    }
}
