//! Validation of a container's environment variables and of the sources of their values.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

use crate::core::volumes;

/// The pod fields that the downward API can expose in an environment variable.
const ENV_FIELD_PATHS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// The pod fields that the downward API can expose in a volume file.
const VOLUME_FIELD_PATHS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];

/// The pod fields that are valid field labels but that the downward API does not expose.
const UNEXPOSED_FIELD_PATHS: [&str; 3] =
    ["spec.restartPolicy", "spec.schedulerName", "status.phase"];

const EXPOSED_RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

/// Validates a container's `env` list.
pub(super) fn validate_env(list: &At, errors: &mut FieldErrors) {
    for variable in list.items() {
        checks::required_format(&variable.at("name"), errors, formats::environment_name);
        let from = variable.at("valueFrom");
        if from.is_set() {
            validate_value_from(&from, !variable.text_of("value").is_empty(), errors);
        }
    }
}

fn validate_value_from(from: &At, has_value: bool, errors: &mut FieldErrors) {
    let reference = from.at("fieldRef");
    if reference.is_set() {
        validate_field_ref(&reference, false, errors);
    }
    let resource = from.at("resourceFieldRef");
    if resource.is_set() {
        validate_resource_field_ref(&resource, false, errors);
    }
    for source in ["configMapKeyRef", "secretKeyRef"] {
        let source = from.at(source);
        if source.is_set() {
            checks::format(&source.at("name"), errors, formats::dns_subdomain);
            checks::required_format(&source.at("key"), errors, formats::config_key);
        }
    }
    let file = from.at("fileKeyRef");
    if file.is_set() {
        checks::required_format(&file.at("key"), errors, formats::environment_name);
        checks::required_format(&file.at("volumeName"), errors, formats::dns_label);
        if checks::required(&file.at("path"), errors) {
            volumes::validate_no_backsteps(&file.at("path"), errors);
        }
    }
    const SOURCES: [&str; 5] =
        ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"];
    match SOURCES.iter().filter(|source| from.has(source)).count() {
        0 => from.invalid_as(
            errors,
            "",
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, \
             `secretKeyRef` or `fileKeyRef`",
        ),
        _ if has_value => {
            from.invalid_as(errors, "", "may not be specified when `value` is not empty");
        }
        1 => {}
        _ => from.invalid_as(errors, "", "may not have more than one field specified at a time"),
    }
}

/// Validates that each `fileKeyRef` of an environment variable refers to an `emptyDir` volume of
/// the pod.
pub(super) fn validate_file_key_volumes(spec: &At, errors: &mut FieldErrors) {
    let volumes = spec.at("volumes");
    let volumes = volumes.by_name();
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for container in spec.at(list).items() {
            for variable in container.at("env").items() {
                let file = variable.at("valueFrom.fileKeyRef");
                if !file.is_set() {
                    continue;
                }
                let name = file.at("volumeName");
                match volumes.get(name.text()) {
                    None => name.not_found_as(errors, name.text(), ""),
                    Some(volume) if !volume.has("emptyDir") => {
                        name.invalid(errors, "referenced volume must be of type emptyDir");
                    }
                    Some(_) => {}
                }
            }
        }
    }
}

/// Validates `envFrom`, which imports all keys of a ConfigMap or Secret as environment variables.
pub(super) fn validate_env_from(list: &At, errors: &mut FieldErrors) {
    for source in list.items() {
        checks::optional_format(&source.at("prefix"), errors, formats::environment_name);
        let mut given = 0;
        for field in ["configMapRef", "secretRef"] {
            let reference = source.at(field);
            if !reference.is_set() {
                continue;
            }
            given += 1;
            let name = reference.at("name");
            if checks::required(&name, errors) {
                // Compat: the name is checked as a prefix, so it may end with a dash.
                let masked = name
                    .text()
                    .strip_suffix('-')
                    .filter(|rest| !rest.is_empty())
                    .map(|rest| format!("{rest}a"));
                for fault in formats::dns_subdomain(masked.as_deref().unwrap_or(name.text())) {
                    name.invalid(errors, fault);
                }
            }
        }
        match given {
            0 => list.invalid_as(errors, "", "must specify one of: `configMapRef` or `secretRef`"),
            1 => {}
            _ => {
                list.invalid_as(errors, "", "may not have more than one field specified at a time");
            }
        }
    }
}

/// Validates a `fieldRef`, which exposes a pod field in an environment variable or a volume file.
pub(crate) fn validate_field_ref(at: &At, in_file: bool, errors: &mut FieldErrors) {
    let (version, field) = (at.at("apiVersion"), at.at("fieldPath"));
    if !checks::required(&version, errors) || !checks::required(&field, errors) {
        return;
    }
    let text = field.text();
    if version.text() != "v1" {
        let reason = format!("unsupported pod version: {}", version.text());
        return field.invalid(errors, format!("error converting fieldPath: {reason}"));
    }
    if let Some((path, key)) = text.strip_suffix("']").and_then(|text| text.split_once("['")) {
        match path {
            "metadata.annotations" | "metadata.labels" => {
                let lower = if path == "metadata.annotations" {
                    key.to_lowercase()
                } else {
                    key.to_owned()
                };
                for fault in formats::qualified_name(&lower) {
                    at.invalid_as(errors, lower.as_str(), fault);
                }
            }
            _ => field.invalid(
                errors,
                format!(
                    "error converting fieldPath: field label does not support subscript: {text}"
                ),
            ),
        }
        return;
    }
    let known = ENV_FIELD_PATHS.iter().chain(&VOLUME_FIELD_PATHS).chain(&UNEXPOSED_FIELD_PATHS);
    // Compat: `spec.host` is an old name of `spec.nodeName`.
    let text = if text == "spec.host" { "spec.nodeName" } else { text };
    if !known.into_iter().any(|name| *name == text) {
        let reason = format!("field label not supported: {text}");
        return field.invalid(errors, format!("error converting fieldPath: {reason}"));
    }
    let supported: &[&str] = if in_file { &VOLUME_FIELD_PATHS } else { &ENV_FIELD_PATHS };
    checks::one_of(&field.with(&text.into()), errors, supported);
}

/// Validates a `resourceFieldRef`, which exposes a container's resource request or limit in an
/// environment variable or a volume file.
pub(crate) fn validate_resource_field_ref(at: &At, in_file: bool, errors: &mut FieldErrors) {
    let (container, resource) = (at.at("containerName"), at.at("resource"));
    if in_file && container.is_empty() {
        container.required(errors, "");
    } else if checks::required(&resource, errors) {
        let huge = ["limits.hugepages-", "requests.hugepages-"];
        if !huge.iter().any(|prefix| resource.text().starts_with(prefix)) {
            checks::one_of(&resource, errors, &EXPOSED_RESOURCES);
        }
    }
    validate_divisor(at, errors);
}

fn validate_divisor(at: &At, errors: &mut FieldErrors) {
    const BYTES: [&str; 13] =
        ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];
    let (divisor, resource) = (at.at("divisor"), at.text_of("resource"));
    let name = resource.strip_prefix("limits.").or_else(|| resource.strip_prefix("requests."));
    let (allowed, separator, noun): (&[&str], _, _) = match name {
        Some("cpu") => (&["1m", "1"], " and ", "cpu"),
        Some("memory") => (&BYTES, ", ", "memory"),
        Some("ephemeral-storage") => (&BYTES, ", ", "local ephemeral storage"),
        Some(name) if name.starts_with("hugepages-") => (&BYTES, ", ", "hugepages"),
        _ => return,
    };
    if !matches!(divisor.text(), "" | "0") && !allowed.contains(&divisor.text()) {
        let values = allowed.join(separator);
        // Compat: the error reports the resource name as the invalid value, not the divisor.
        let message =
            format!("only divisor's values {values} are supported with the {noun} resource");
        divisor.invalid_as(errors, resource, message);
    }
}
