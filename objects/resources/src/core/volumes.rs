//! Validation of a pod's volumes.

use std::collections::{HashMap, HashSet};

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::{checks, metadata};
use schema::Value;
use values::formats;
use values::quantity::Amount;

use super::persistent_volume_claim::validate_claim_spec;
use super::pod::environment;
use super::volume_sources::{self, SourceOwner};
use crate::certificates::projections;

const FILE_MODE: &str = "must be a number between 0 and 0777 (octal), both inclusive";

/// Validates a pod's volumes and returns the valid ones by name. Only valid volumes can be mounted.
pub(crate) fn validate_all<'p, 'v>(
    list: &'p At<'p, 'v>,
    pod_name: Option<&str>,
    errors: &mut FieldErrors,
) -> HashMap<&'v str, At<'p, 'v>> {
    let ephemeral = list.items().filter(|volume| volume.has("ephemeral"));
    let ephemeral: HashSet<&str> = ephemeral.map(|volume| volume_name(volume.value)).collect();
    let mut good = HashMap::new();
    for volume in list.items() {
        if errors.is_full() {
            break;
        }
        let mut found = FieldErrors::new();
        validate_source(&volume, pod_name, &mut found);
        let name = volume.at("name");
        checks::required_format(&name, &mut found, formats::dns_label);
        let text = name.value.as_str().unwrap_or("");
        if good.contains_key(text) {
            name.duplicate(&mut found);
        }
        if found.is_empty() {
            good.insert(volume_name(volume.value), volume);
        } else {
            errors.append(found);
        }
        reject_ephemeral_claim_reference(&ephemeral, &volume, pod_name, errors);
    }
    good
}

fn volume_name(volume: &Value) -> &str {
    volume.get("name").and_then(Value::as_str).unwrap_or("")
}

fn reject_ephemeral_claim_reference(
    ephemeral: &HashSet<&str>,
    volume: &At,
    pod: Option<&str>,
    errors: &mut FieldErrors,
) {
    let claim = volume.at("persistentVolumeClaim").at("claimName").value;
    let (Some(pod), Some(name)) = (pod, claim.as_str()) else { return };
    let owner = name.strip_prefix(pod).and_then(|rest| rest.strip_prefix('-'));
    if owner.is_some_and(|owner| ephemeral.contains(owner)) {
        let message = "must not reference a PVC that gets created for an ephemeral volume";
        volume.at("persistentVolumeClaim").at("claimName").invalid(errors, message);
    }
}

/// All volume sources, in validation order. If a volume sets several, all but the first are
/// rejected.
const SOURCES: [&str; 30] = [
    "emptyDir",
    "hostPath",
    "gitRepo",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "secret",
    "nfs",
    "iscsi",
    "glusterfs",
    "flocker",
    "persistentVolumeClaim",
    "rbd",
    "cinder",
    "cephfs",
    "quobyte",
    "downwardAPI",
    "fc",
    "flexVolume",
    "configMap",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "storageos",
    "projected",
    "scaleIO",
    "csi",
    "ephemeral",
    "image",
];

fn validate_source(volume: &At, pod_name: Option<&str>, errors: &mut FieldErrors) {
    let mut given = 0;
    for name in SOURCES.iter().filter(|name| volume.has(name)) {
        given += 1;
        if given > 1 {
            volume_sources::reject_second(volume, name, errors);
        } else {
            validate_source_fields(name, volume, pod_name, errors);
        }
    }
    if given == 0 {
        volume.required(errors, "must specify a volume type");
    }
}

fn validate_source_fields(
    name: &'static str,
    volume: &At,
    pod_name: Option<&str>,
    errors: &mut FieldErrors,
) {
    let source = &volume.at(name);
    match name {
        "emptyDir" => {
            let limit = source.at("sizeLimit");
            if Amount::from_json(limit.value).is_some_and(Amount::is_negative) {
                limit.forbidden(errors, "SizeLimit field must be a valid resource quantity");
            }
        }
        "gitRepo" => {
            checks::required(&source.at("repository"), errors);
            validate_relative_path(&source.at("directory"), errors);
        }
        "secret" => validate_files(source, "secretName", errors),
        "configMap" => validate_files(source, "name", errors),
        "persistentVolumeClaim" => {
            checks::required(&source.at("claimName"), errors);
        }
        "downwardAPI" => {
            validate_mode(&source.at("defaultMode"), errors);
            for file in source.at("items").items() {
                validate_downward_api_file(&file, source, errors);
            }
        }
        "projected" => validate_projected(source, errors),
        "ephemeral" => validate_ephemeral(source, volume, pod_name, errors),
        "image" => {
            checks::required(&source.at("reference"), errors);
            let policy = source.at("pullPolicy");
            checks::required_one_of(&policy, errors, &["Always", "IfNotPresent", "Never"]);
        }
        _ => {
            volume_sources::validate(volume, name, SourceOwner::Pod(volume.text_of("name")), errors)
        }
    }
}

fn validate_files(source: &At, name: &'static str, errors: &mut FieldErrors) {
    checks::required(&source.at(name), errors);
    validate_mode(&source.at("defaultMode"), errors);
    for item in source.at("items").items() {
        validate_key_to_path(&item, errors);
    }
}

fn validate_mode(at: &At, errors: &mut FieldErrors) {
    if !(0..=0o777).contains(&at.int()) {
        at.invalid(errors, FILE_MODE);
    }
}

fn validate_key_to_path(item: &At, errors: &mut FieldErrors) {
    checks::required(&item.at("key"), errors);
    checks::required(&item.at("path"), errors);
    validate_file_path(&item.at("path"), errors);
    validate_mode(&item.at("mode"), errors);
}

fn validate_downward_api_file(file: &At, list: &At, errors: &mut FieldErrors) {
    // Compat: the field paths in these errors omit the item's index.
    let path = list.reported_as("path").with(file.at("path").value);
    if checks::required(&path, errors) {
        validate_file_path(&path, errors);
    }
    let (field, resource) = (file.at("fieldRef").value, file.at("resourceFieldRef").value);
    let (field_at, resource_at) =
        (list.reported_as("fieldRef"), list.reported_as("resourceFieldRef"));
    match (field.is_null(), resource.is_null()) {
        (false, both) => {
            environment::validate_field_ref(&field_at.with(field), true, errors);
            if !both {
                let message = "fieldRef and resourceFieldRef can not be specified simultaneously";
                list.invalid_as(errors, "resource", message);
            }
        }
        (true, false) => {
            environment::validate_resource_field_ref(&resource_at.with(resource), true, errors);
        }
        (true, true) => {
            list.required(errors, "one of fieldRef and resourceFieldRef is required");
        }
    }
    validate_mode(&list.reported_as("mode").with(file.at("mode").value), errors);
}

fn validate_projected(source: &At, errors: &mut FieldErrors) {
    validate_mode(&source.at("defaultMode"), errors);
    let mut taken = HashSet::new();
    for part in source.at("sources").items() {
        let mut given = 0;
        for kind in ["secret", "configMap"] {
            let from = part.at(kind);
            if from.is_set() {
                given += 1;
                checks::required(&from.at("name"), errors);
                for item in from.at("items").items() {
                    validate_key_to_path(&item, errors);
                    let path = item.text_of("path");
                    if !path.is_empty() && !taken.insert(path.to_owned()) {
                        let name = from.text_of("name");
                        source.invalid_as(errors, name, "conflicting duplicate paths");
                    }
                }
            }
        }
        let downward_api = part.at("downwardAPI");
        if downward_api.is_set() {
            given += 1;
            for file in downward_api.at("items").items() {
                validate_downward_api_file(&file, &downward_api, errors);
                let path = file.text_of("path");
                if !path.is_empty() && !taken.insert(path.to_owned()) {
                    source.invalid_as(errors, path, "conflicting duplicate paths");
                }
            }
        }
        let token = part.at("serviceAccountToken");
        if token.is_set() {
            given += 1;
            validate_service_token(source, &token, errors);
        }
        for kind in ["clusterTrustBundle", "podCertificate"] {
            given += usize::from(part.has(kind));
        }
        projections::validate(&part, errors);
        for path in projections::PATHS.map(|field| part.at(field)) {
            validate_file_path(&path, errors);
            if !path.text().is_empty() && !taken.insert(path.text().to_owned()) {
                source.invalid_as(errors, path.text(), "conflicting duplicate paths");
            }
        }
        if given > 1 {
            part.forbidden(errors, "may not specify more than 1 volume type per source");
        }
    }
}

fn validate_service_token(source: &At, token: &At, errors: &mut FieldErrors) {
    let expiration = token.at("expirationSeconds");
    if expiration.int() < 600 {
        expiration.invalid(errors, "may not specify a duration less than 10 minutes");
    } else if expiration.int() > 1 << 32 {
        expiration.invalid(errors, "may not specify a duration larger than 2^32 seconds");
    }
    let path = source.reported_as("path").with(token.at("path").value);
    if checks::required(&path, errors) {
        validate_file_path(&path, errors);
    }
}

fn validate_ephemeral(source: &At, volume: &At, pod_name: Option<&str>, errors: &mut FieldErrors) {
    let template = source.at("volumeClaimTemplate");
    if template.is_set() {
        validate_claim_metadata(&template.at("metadata"), errors);
        validate_claim_spec(&template.at("spec"), errors);
    } else {
        template.required(errors, "");
    }
    let name = volume.at("name");
    if let Some(pod) = pod_name.filter(|pod| !pod.is_empty() && !name.is_empty()) {
        let claim = format!("{pod}-{}", name.text());
        for fault in formats::dns_subdomain(&claim) {
            name.invalid(errors, format!("PVC name \"{claim}\": {fault}"));
        }
    }
}

/// Validates the metadata of a claim template, which may have only labels and annotations.
fn validate_claim_metadata(at: &At, errors: &mut FieldErrors) {
    metadata::annotations(&at.at("annotations"), errors);
    checks::labels(&at.at("labels"), errors);
    for (field, _) in at.entries().filter(|(_, value)| !value.is_empty()) {
        if !matches!(field, "annotations" | "labels") {
            // Compat: the path is Go's name of the field, with its first letter in lower case.
            at.reported_as(if field == "uid" { "uID" } else { field })
                .forbidden(errors, "cannot be set");
        }
    }
}

/// Validates the name of a storage driver.
pub(crate) fn validate_driver_name(at: &At, errors: &mut FieldErrors) {
    if !checks::required(at, errors) {
        return;
    }
    if at.text().len() > 63 {
        at.too_long(errors, 63);
    }
    for fault in formats::dns_subdomain(&at.text().to_lowercase()) {
        at.invalid(errors, fault);
    }
}

/// Validates that a path is relative and stays inside its base directory.
pub(crate) fn validate_relative_path(at: &At, errors: &mut FieldErrors) {
    if at.text().starts_with('/') {
        at.invalid_as(errors, at.text(), "must be a relative path");
    }
    validate_no_backsteps(at, errors);
}

fn validate_file_path(at: &At, errors: &mut FieldErrors) {
    validate_relative_path(at, errors);
    if at.text().starts_with("..") && !at.text().starts_with("../") {
        at.invalid_as(errors, at.text(), "must not start with '..'");
    }
}

/// Rejects a path that contains a `..` element.
pub(crate) fn validate_no_backsteps(at: &At, errors: &mut FieldErrors) {
    if at.text().split('/').any(|part| part == "..") {
        at.invalid_as(errors, at.text(), "must not contain '..'");
    }
}
