//! Validation of the annotations that have a meaning for pods and pod templates.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use schema::Value;

use super::{MIRROR_ANNOTATION, apparmor, scheduling};
use crate::core::volumes::validate_relative_path;

const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const POD_SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// The prefix of the annotation for a container's seccomp profile, which its name follows.
const CONTAINER_SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// Validates the values of the annotations.
pub(super) fn validate(annotations: &At, spec: &At, errors: &mut FieldErrors) {
    let mirror = annotations.key(MIRROR_ANNOTATION);
    if mirror.is_set() && spec.text_of("nodeName").is_empty() {
        mirror.invalid(errors, "must set spec.nodeName if mirror pod annotation is set");
    }
    if let Some(list) = parse_list(annotations, TOLERATIONS, errors) {
        scheduling::validate_tolerations(&annotations.reported_as(TOLERATIONS).with(&list), errors);
    }
    let cost = annotations.key(DELETION_COST);
    let is_padded = cost.text().starts_with(['+', '0']) && cost.text() != "0";
    if cost.is_set() && (is_padded || cost.text().parse::<i32>().is_err()) {
        cost.invalid(errors, "must be a 32bit integer");
    }
    for (key, profile) in annotations.entries() {
        if key == POD_SECCOMP || key.starts_with(CONTAINER_SECCOMP) {
            validate_seccomp_name(&annotations.reported_as(key), profile.text(), errors);
        }
    }
    apparmor::validate_annotations(annotations, spec, errors);
}

/// Returns the JSON list of objects in an annotation, and reports other contents.
pub(crate) fn parse_list(annotations: &At, key: &str, errors: &mut FieldErrors) -> Option<Value> {
    let text = Some(annotations.key(key).text()).filter(|text| !text.is_empty())?;
    let limits = schema::decode::Limits::default();
    match schema::decode::json(text.as_bytes(), limits).map(|decoded| decoded.value) {
        Ok(list @ (Value::Array(_) | Value::Null)) => return Some(fold_case(list)),
        Ok(_) => annotations.invalid_as(errors, key, "must be a JSON list"),
        Err(error) => annotations.invalid_as(errors, key, error.to_string()),
    }
    None
}

/// Corrects the letter case of the field names in an annotation's JSON, which Go ignores.
pub(crate) fn fold_case(value: Value) -> Value {
    const NAMES: [&str; 4] =
        ["tolerationSeconds", "preferAvoidPods", "podSignature", "podController"];
    let fold = |(name, member): (String, Value)| {
        let known = NAMES.into_iter().find(|known| known.eq_ignore_ascii_case(&name));
        (known.map_or_else(|| name.to_lowercase(), str::to_owned), fold_case(member))
    };
    match value {
        Value::Array(items) => items.into_iter().map(fold_case).collect(),
        Value::Object(members) => members.into_iter().map(fold).collect(),
        other => other,
    }
}

fn validate_seccomp_name(at: &At, name: &str, errors: &mut FieldErrors) {
    match (name, name.strip_prefix("localhost/")) {
        ("runtime/default" | "docker/default" | "unconfined", _) => {}
        (_, Some(file)) => validate_relative_path(&at.with(&Value::from(file)), errors),
        (_, None) => at.invalid_as(errors, name, "must be a valid seccomp profile"),
    }
}

/// Validates that the annotations of a new pod or a template name the same profiles as its fields.
pub(super) fn validate_match_fields(annotations: &At, spec: &At, errors: &mut FieldErrors) {
    if annotations.is_empty() {
        return;
    }
    validate_seccomp_matches(&annotations.key(POD_SECCOMP), spec, errors);
    for list in super::CONTAINER_LISTS {
        for container in spec.at(list).items() {
            let key = format!("{CONTAINER_SECCOMP}{}", container.text_of("name"));
            validate_seccomp_matches(&annotations.key(&key), &container, errors);
        }
    }
    apparmor::validate_annotations_match_fields(annotations, spec, errors);
}

fn validate_seccomp_matches(annotation: &At, owner: &At, errors: &mut FieldErrors) {
    let Some(name) = annotation.value.as_str() else { return };
    let profile = owner.at("securityContext.seccompProfile");
    let file = profile.at("localhostProfile");
    match (profile.text_of("type"), name, name.strip_prefix("localhost/")) {
        ("Unconfined", "unconfined", _)
        | ("RuntimeDefault", "runtime/default" | "docker/default", _) => {}
        ("Localhost", _, Some(named)) if file.value == named => {}
        ("Localhost", _, Some(_)) => {
            file.forbidden(errors, "seccomp profile in annotation and field must match")
        }
        ("Unconfined" | "RuntimeDefault" | "Localhost", ..) => {
            profile.at("type").forbidden(errors, "seccomp type in annotation and field must match");
        }
        _ => {}
    }
}
