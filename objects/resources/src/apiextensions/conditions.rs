//! Computes the accepted names and status conditions of a CRD, which decide whether it is served.
//!
//! Pure: the same CRD and the same names in use give the same result on every server, so it does
//! not matter which server writes the status first.

use api_base::status::{FieldError, FieldErrors};
use api_base::tables::read::{condition, is_condition_true, items, text};
use api_base::validation::at::At;
use api_base::validation::url;
use registry::object;
use schema::Value;
use schema::structural::{SchemaPath, checks};
use serde_json::json;
use values::quote::quoted;

use super::names::TakenNames;

/// The finalizer that keeps a CRD until its custom objects are gone.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
const APPROVAL: &str = "api-approved.kubernetes.io";

/// A status condition: its type, status, reason and message.
pub type Condition<'a> = (&'a str, &'a str, &'a str, &'a str);

/// Updates the accepted names and the conditions in a CRD's status.
pub fn compute_status(definition: &mut Value, taken: &TakenNames, now: &str) {
    let (name, group) = (object::text(definition, "name"), text(definition, "spec.group"));
    let (requested, current) =
        (&definition["spec"]["names"], &definition["status"]["acceptedNames"]);
    let accepted = taken.accept_names(name, group, requested, current);
    definition["status"]["acceptedNames"] = accepted.names;
    let is_accepted = accepted.conflict.is_none();
    let names_condition =
        accepted.conflict.unwrap_or(("NoConflicts", "no conflicts found".to_owned()));
    let status = if is_accepted { "True" } else { "False" };
    set_condition(
        definition,
        ("NamesAccepted", status, names_condition.0, &names_condition.1),
        now,
    );
    if !is_condition_true(definition, "Established") {
        let established = match is_accepted {
            true => ("True", "InitialNamesAccepted", "the initial names have been accepted"),
            false => ("False", "NotAccepted", "not all names are accepted"),
        };
        let (status, reason, message) = established;
        set_condition(definition, ("Established", status, reason, message), now);
    }
    let violations = structural_violations(definition);
    set_or_remove(definition, "NonStructuralSchema", "Violations", violations, now);
    if let Some((status, reason, message)) = approval_condition(definition) {
        let name = "KubernetesAPIApprovalPolicyConformant";
        set_condition(definition, (name, status, reason, &message), now);
    }
    // Remove the condition that an earlier Engram release set on CRDs with a conversion webhook.
    set_or_remove(definition, "PartlyWithoutEffect", "", None, now);
}

/// Sets a condition to `True` if there is a message, and removes the condition otherwise.
fn set_or_remove(
    definition: &mut Value,
    name: &str,
    reason: &str,
    message: Option<String>,
    now: &str,
) {
    match message {
        Some(message) => set_condition(definition, (name, "True", reason, &message), now),
        None => {
            let conditions = definition["status"]["conditions"].as_array_mut();
            conditions.into_iter().for_each(|all| all.retain(|entry| entry["type"] != name));
        }
    }
}

/// Sets a condition. Its `lastTransitionTime` changes only when its status changes.
pub fn set_condition(definition: &mut Value, condition: Condition<'_>, now: &str) {
    let (name, status, reason, message) = condition;
    let condition = json!({
        "type": name,
        "status": status,
        "lastTransitionTime": now,
        "reason": reason,
        "message": message,
    });
    object::set_condition(definition, condition);
}

/// Returns a message that lists the ways in which the CRD's schemas are not structural, or `None`
/// if they are structural.
fn structural_violations(definition: &Value) -> Option<String> {
    let mut errors = FieldErrors::new();
    if definition["spec"]["preserveUnknownFields"] == true {
        let field = api_base::status::FieldPath::new("spec").child("preserveUnknownFields");
        errors.invalid(&field, true, "must be false");
    }
    for (index, version) in items(definition, "spec.versions").iter().enumerate() {
        let schema = &version["schema"]["openAPIV3Schema"];
        let path = format!("spec.versions[{index}].schema.openAPIV3Schema");
        if schema.is_object() {
            let faults = checks::check_structure(&SchemaPath::Root(&path), schema);
            faults.into_iter().for_each(|fault| errors.push(FieldError::from(fault)));
        }
    }
    errors.aggregate()
}

/// Returns the status, reason and message of the API approval condition, or `None` if the CRD is
/// not in a protected Kubernetes group.
fn approval_condition(definition: &Value) -> Option<(&'static str, &'static str, String)> {
    let group = text(definition, "spec.group");
    let is_own = |own: &str| {
        group.strip_suffix(own).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if !["k8s.io", "kubernetes.io"].into_iter().any(is_own) {
        return None;
    }
    let annotation = definition["metadata"]["annotations"][APPROVAL].as_str().unwrap_or_default();
    let see = "see https://github.com/kubernetes/enhancements/pull/1111";
    let must = format!("protected groups must have approval annotation {}", quoted(APPROVAL));
    let is_url = url::fault(annotation).is_none()
        && annotation
            .split_once("://")
            .is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.is_empty());
    Some(if annotation.is_empty() {
        ("False", "MissingAnnotation", format!("{must}, {see}"))
    } else if annotation.starts_with("unapproved") {
        ("False", "UnapprovedAnnotation", format!("not approved: {}", quoted(annotation)))
    } else if is_url {
        ("True", "ApprovedAnnotation", format!("approved in {annotation}"))
    } else {
        let requirement = "with either a URL or a reason starting with \"unapproved\"";
        ("False", "InvalidAnnotation", format!("{must} {requirement}, {see}"))
    })
}

/// Validates that a CRD in a protected Kubernetes group has an annotation that marks it as approved
/// or as unapproved.
pub(crate) fn check_approval(new: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let Some((_, reason, message)) = approval_condition(new.value) else { return };
    let before = old.and_then(|old| approval_condition(old.value)).map(|(_, reason, _)| reason);
    if before == Some(reason) {
        return;
    }
    let annotations = new.at("metadata.annotations");
    let field = annotations.key(APPROVAL);
    match reason {
        "MissingAnnotation" => field.required(errors, message),
        "InvalidAnnotation" => field.invalid(errors, message),
        _ => {}
    }
}

/// Returns whether the stored CRD already has the accepted names and conditions that were computed
/// for it.
pub fn is_status_current(before: &Value, after: &Value) -> bool {
    let summarize = |definition: &Value| {
        let conditions = items(definition, "status.conditions").iter();
        let conditions = conditions.map(|entry| {
            ["type", "status", "reason", "message"].map(|name| text(entry, name).to_owned())
        });
        conditions.collect::<Vec<_>>()
    };
    before["status"]["acceptedNames"] == after["status"]["acceptedNames"]
        && summarize(before) == summarize(after)
}

/// Returns whether a CRD is terminating, which means that its custom objects are being deleted.
pub fn is_terminating(definition: &Value) -> bool {
    object::is_deleting(definition)
        || condition(items(definition, "status.conditions"), "Terminating")
            .is_some_and(|entry| entry["status"] == "True")
}
