//! The changes allowed to a CertificateSigningRequest (CSR): approval or denial, and adding the
//! signer's certificate. Neither can be undone.

use std::collections::{HashMap, HashSet};

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::edit::{self, ensure_object};
use schema::Value;

/// The condition types that record an approver's decision, which cannot be undone.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];
const FAILED: &str = "Failed";

fn conditions(request: &Value) -> &[Value] {
    request["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn of_type<'a>(list: &'a [Value], kind: &'a str) -> impl Iterator<Item = &'a Value> {
    list.iter().filter(move |condition| condition["type"] == kind)
}

/// Returns whether a status update changes the certificate or the conditions, which only the signer
/// may do.
pub fn changes_signer_fields(new: &Value, old: &Value) -> bool {
    new["status"]["certificate"] != old["status"]["certificate"]
        || conditions(new) != conditions(old)
}

/// Fills in missing condition timestamps with the current time. An unchanged condition keeps its
/// previous `lastTransitionTime`.
pub(super) fn fill_condition_times(new: &mut Value, old: &Value, now: &str) {
    let key = |condition: &Value| (condition["type"].clone(), condition["status"].clone());
    let last_first = conditions(old).iter().rev();
    let times: HashMap<_, _> = last_first.map(|it| (key(it), &it["lastTransitionTime"])).collect();
    let list = new.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in list.into_iter().flatten().filter(|condition| condition.is_object()) {
        if edit::is_zero(condition.get("lastUpdateTime")) {
            condition["lastUpdateTime"] = now.into();
        }
        if edit::is_zero(condition.get("lastTransitionTime")) {
            let since = times.get(&key(condition)).copied();
            let since = since.filter(|time| !time.is_null()).cloned();
            condition["lastTransitionTime"] = since.unwrap_or_else(|| now.into());
        }
    }
}

/// Restores the spec and the `Approved` and `Denied` conditions, which a status update may not
/// change.
pub(super) fn keep_decisions(new: &mut Value, old: &Value) {
    edit::take_from(new, old, "spec");
    for kind in DECISIONS {
        let kept: Vec<Value> = of_type(conditions(old), kind).cloned().collect();
        if of_type(conditions(new), kind).count() != kept.len() {
            // Validation reports the added or removed condition later.
            continue;
        }
        let list = new.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
        let places = list.into_iter().flatten().filter(|condition| condition["type"] == kind);
        places.zip(kept).for_each(|(place, condition)| *place = condition);
    }
}

/// Restores the spec and the status except for the conditions, which are all that an approval may
/// change.
pub(super) fn keep_all_but_conditions(new: &mut Value, old: &Value) {
    let conditions = new.pointer("/status/conditions").cloned();
    edit::take_from(new, old, "spec");
    edit::take_from(new, old, "status");
    match (conditions, ensure_object(new, "status")) {
        (Some(conditions), Some(status)) => edit::set(status, "conditions", conditions),
        (None, Some(status)) => edit::remove(status, "conditions"),
        _ => {}
    }
}

/// The part of a CertificateSigningRequest that an update may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestPart {
    Metadata,
    Approval,
    Status,
}

/// Validates the changes that an update makes to the conditions and the certificate of a CSR.
pub(super) fn validate(new: &At, old: &At, changed: RequestPart, errors: &mut FieldErrors) {
    let list = new.at("status.conditions");
    let count = |request: &At, kind: &str| of_type(conditions(request.value), kind).count();
    for kind in DECISIONS.into_iter().chain([FAILED]) {
        if count(new, kind) < count(old, kind) {
            let message = format!("updates may not remove a condition of type \"{kind}\"");
            list.forbidden(errors, message);
        }
    }
    if changed != RequestPart::Approval {
        for kind in DECISIONS.into_iter().filter(|kind| count(new, kind) > count(old, kind)) {
            list.forbidden(errors, format!("updates may not add a condition of type \"{kind}\""));
        }
    }
    let (certificate, before) = (new.at("status.certificate"), old.text_of("status.certificate"));
    if certificate.text() == before {
        return;
    }
    if changed != RequestPart::Status {
        certificate.forbidden(errors, "updates may not set certificate content");
    } else if !before.is_empty() {
        certificate.forbidden(errors, "updates may not modify existing certificate content");
    }
}

/// Validates the types and statuses of the conditions of a CSR.
pub(super) fn validate_conditions(list: &At, errors: &mut FieldErrors) {
    use api_base::validation::checks;
    let mut seen = HashSet::new();
    for condition in list.items() {
        let (kind, status) = (condition.at("type"), condition.at("status"));
        checks::required(&kind, errors);
        let is_final = DECISIONS.contains(&kind.text()) || kind.text() == FAILED;
        let allowed: &[&str] = if is_final { &["True"] } else { &["False", "True", "Unknown"] };
        checks::required_one_of(&status, errors, allowed);
        if !seen.insert(kind.text()) {
            kind.duplicate_as(errors, kind.text());
        }
    }
    if DECISIONS.iter().all(|kind| seen.contains(kind)) {
        let [a, b] = DECISIONS.map(|kind| format!("conditions[{{\"type\": \"{kind}\"}}]"));
        let message = format!("must specify at most one of: `{a}`, `{b}`");
        list.invalid_as(errors, format!("{{{a}, {b}}}"), message);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn request(conditions: &[&str], certificate: &str) -> Value {
        let conditions: Vec<Value> = conditions
            .iter()
            .map(|kind| json!({"type": kind, "status": "True", "reason": "first"}))
            .collect();
        json!({"status": {"conditions": conditions, "certificate": certificate}})
    }

    #[test]
    fn csr_approval_and_certificate_need_their_subresource_and_cannot_be_undone() {
        use RequestPart::{Approval, Metadata, Status};
        let fresh = request(&[], "");
        let approved = request(&["Approved"], "");
        let issued = request(&["Approved"], "a");
        let table = [
            (&fresh, &approved, Approval, ""),
            (&fresh, &approved, Status, "may not add a condition of type \"Approved\""),
            (&fresh, &approved, Metadata, "may not add a condition of type \"Approved\""),
            (&approved, &fresh, Approval, "may not remove a condition of type \"Approved\""),
            (&approved, &fresh, Status, "may not remove a condition of type \"Approved\""),
            (&approved, &issued, Status, ""),
            (&approved, &issued, Approval, "may not set certificate content"),
            (&issued, &request(&["Approved"], "b"), Status, "may not modify existing certificate"),
            (&approved, &request(&["Approved", "Failed"], ""), Status, ""),
        ];
        for (old, new, changed, fault) in table {
            let mut errors = FieldErrors::new();
            validate(&At::root(new), &At::root(old), changed, &mut errors);
            let text = errors.aggregate().unwrap_or_default();
            assert_eq!(text.is_empty(), fault.is_empty(), "{old} {new} {changed:?}: {text}");
            assert!(text.contains(fault), "{old} {new} {changed:?}: {text}");
        }
    }

    #[test]
    fn new_conditions_get_the_current_time_and_old_ones_keep_transition_time() {
        let old = json!({"status": {"conditions": [
            {"type": "A", "status": "True", "lastTransitionTime": "then"},
        ]}});
        let mut new = json!({"status": {"conditions": [
            {"type": "A", "status": "True"}, {"type": "B", "status": "True"},
        ]}});
        fill_condition_times(&mut new, &old, "now");
        let times = |at: usize| {
            let condition = &new["status"]["conditions"][at];
            [&condition["lastUpdateTime"], &condition["lastTransitionTime"]]
        };
        assert_eq!(times(0), [&json!("now"), &json!("then")]);
        assert_eq!(times(1), [&json!("now"), &json!("now")]);
    }

    #[test]
    fn status_update_cannot_modify_the_approved_condition() {
        let old = request(&["Approved"], "");
        let mut new = old.clone();
        new["status"]["conditions"][0]["reason"] = json!("mine");
        keep_decisions(&mut new, &old);
        assert_eq!(new, old);
    }
}
