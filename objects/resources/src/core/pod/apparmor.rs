//! AppArmor profiles, both in the fields of a pod and its containers and in the annotations that
//! older manifests use instead.
//!
//! Invariant: nodes read only the fields, so the annotations of a new pod are copied into its
//! fields. *Source*: the version skew rules of KEP-24, as kube-apiserver 1.37 follows them.

use std::cell::LazyCell;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::edit;
use registry::add_warnings;
use schema::Value;
use serde_json::json;

/// The prefix of the annotation for a container's AppArmor profile. The container's name follows
/// the prefix.
const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

const LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

const FIELD: &str = "securityContext.appArmorProfile";

/// The maximum length of a localhost profile name. *Units*: bytes.
const PATH_BYTES_MAX: usize = 4095;

/// Converts an AppArmor annotation to the equivalent field value. Returns `None` if the annotation
/// is invalid.
fn annotation_to_field(annotation: &str) -> Option<Value> {
    let file = match annotation {
        "unconfined" => return Some(json!({"type": "Unconfined"})),
        "runtime/default" => return Some(json!({"type": "RuntimeDefault"})),
        other => other.strip_prefix("localhost/")?,
    };
    let is_valid = !file.is_empty() && file.trim() == file && file.len() <= PATH_BYTES_MAX;
    is_valid.then(|| json!({"type": "Localhost", "localhostProfile": file}))
}

/// Copies the profiles from a new pod's AppArmor annotations into the container fields that are
/// unset.
pub(super) fn copy_annotations_to_fields(pod: &mut Value) {
    let annotations = pod["metadata"]["annotations"].clone();
    let is_apparmor = |key: &String| key.starts_with(PREFIX);
    if !annotations.as_object().is_some_and(|map| map.keys().any(is_apparmor)) || is_windows(pod) {
        return;
    }
    let pod_profile = At::root(pod).at("spec").at(FIELD).value.clone();
    for list in LISTS {
        edit::each(&mut pod["spec"], list, |container| {
            let key = format!("{PREFIX}{}", edit::text(container, "name"));
            let field = annotations[&key].as_str().and_then(annotation_to_field);
            if let Some(field) = field.filter(|field| *field != pod_profile)
                && let Some(context) = edit::ensure_object(container, "securityContext")
            {
                edit::fill(context, "appArmorProfile", field);
            }
        });
    }
}

fn is_windows(pod: &Value) -> bool {
    edit::text(pod, "spec.os.name") == "windows"
}

/// Returns warnings for the AppArmor annotations of a pod or template that have no corresponding
/// field.
pub(super) fn warnings(pod: &At) -> Vec<String> {
    let mut warnings = Vec::new();
    let annotations = pod.at("metadata.annotations");
    let spec = pod.at("spec");
    for list in LISTS {
        for container in spec.at(list).items().filter(|container| !container.has(FIELD)) {
            let key = format!("{PREFIX}{}", container.text_of("name"));
            let annotation = annotations.key(&key);
            let pod_profile = Some(spec.at(FIELD).value).filter(|profile| !profile.is_null());
            let repeats = pod_profile.is_some()
                && annotation_to_field(annotation.text()).as_ref() == pod_profile;
            if annotation.is_set() && !repeats {
                let message = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
                add_warnings(&mut warnings, [format!("{}: {message}", annotation.path())]);
            }
        }
    }
    warnings
}

/// Validates an `appArmorProfile` field.
pub(super) fn validate_profile(profile: &At, errors: &mut FieldErrors) {
    if !profile.is_set() {
        return;
    }
    const MISSING: &str = "must be set when AppArmor type is Localhost";
    let (kind, file) = (profile.at("type"), profile.at("localhostProfile"));
    match kind.text() {
        "" => kind.required(errors, "type is required when appArmorProfile is set"),
        "Localhost" if file.text().trim() != file.text() => {
            file.invalid(errors, "must not be padded with whitespace");
        }
        "Localhost" if file.is_empty() => file.required(errors, MISSING),
        "Localhost" if file.text().len() > PATH_BYTES_MAX => file.too_long(errors, PATH_BYTES_MAX),
        "Localhost" => {}
        "RuntimeDefault" | "Unconfined" => {
            if file.is_set() {
                file.invalid(errors, "can only be set when AppArmor type is Localhost");
            }
        }
        _ => kind.not_supported(errors, &["Localhost", "RuntimeDefault", "Unconfined"]),
    }
}

/// Validates AppArmor annotations: each must name a container of the spec and a valid profile.
pub(super) fn validate_annotations(annotations: &At, spec: &At, errors: &mut FieldErrors) {
    let containers = LazyCell::new(|| LISTS.map(|list| spec.at(list).texts_of("name")));
    for (key, value) in annotations.entries() {
        let Some(name) = key.strip_prefix(PREFIX) else { continue };
        if !containers.iter().any(|names| names.contains(name)) {
            value.invalid_as(errors, name, "container not found");
        }
        let profile = value.text();
        let known = ["", "runtime/default", "unconfined"].contains(&profile);
        if !known && !profile.starts_with("localhost/") {
            value.invalid(errors, format!("invalid AppArmor profile name: {profile:?}"));
        }
    }
}

/// Validates that the AppArmor annotations and fields of a new pod match.
pub(super) fn validate_annotations_match_fields(
    annotations: &At,
    spec: &At,
    errors: &mut FieldErrors,
) {
    if spec.text_of("os.name") == "windows" {
        return;
    }
    for list in LISTS {
        let list = spec.at(list);
        for container in list.items() {
            let field = container.at(FIELD);
            let profile = if field.is_set() { field.value } else { spec.at(FIELD).value };
            let key = format!("{PREFIX}{}", container.text_of("name"));
            let Some(annotation) = annotations.key(&key).value.as_str() else { continue };
            let annotated = annotation_to_field(annotation).unwrap_or_default();
            if profile.is_null() || annotated == *profile {
                continue;
            }
            let (part, noun) = match annotated["type"] == profile["type"] {
                true => ("localhostProfile", "profile"),
                false => ("type", "type"),
            };
            let message = format!("apparmor {noun} in annotation and field must match");
            field.at(part).forbidden(errors, message);
        }
    }
}

/// Validates that an update does not add, change or remove the AppArmor or mirror pod annotations,
/// which are read only when the pod is created.
pub(super) fn validate_immutable_annotations(new: &At, old: &At, errors: &mut FieldErrors) {
    let fixed = |key: &str| match key {
        "kubernetes.io/config.mirror" => Some("mirror pod annotation"),
        _ => key.starts_with(PREFIX).then_some("AppArmor annotations"),
    };
    for (key, value) in old.entries() {
        if let Some(description) = fixed(key).filter(|_| new.key(key).value != value.value) {
            new.key(key).forbidden(errors, format!("may not remove or update {description}"));
        }
    }
    for (key, value) in new.entries().filter(|(key, _)| !old.key(key).is_set()) {
        if let Some(description) = fixed(key) {
            value.forbidden(errors, format!("may not add {description}"));
        }
    }
}
