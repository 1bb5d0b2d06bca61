//! Validation of a container's volume mounts and volume devices.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;

use super::spec::PodContext;
use crate::core::volumes;

/// Validates all volume mounts and volume devices of a container.
pub(super) fn validate_container_volumes(
    container: &At,
    context: &PodContext,
    errors: &mut FieldErrors,
) {
    validate_mounts(container, context, errors);
    validate_devices(container, context, errors);
}

fn validate_mounts(container: &At, context: &PodContext, errors: &mut FieldErrors) {
    let (list, devices) = (container.at("volumeMounts"), container.at("volumeDevices"));
    let (device_names, device_paths) = (devices.texts_of("name"), devices.texts_of("devicePath"));
    let mut points = HashSet::new();
    for mount in list.items() {
        let (name, point) = (mount.at("name"), mount.at("mountPath"));
        if name.is_empty() {
            name.required(errors, "");
        }
        if !context.volumes.contains_key(name.text()) {
            name.not_found_as(errors, name.text(), "");
        }
        if point.is_empty() {
            point.required(errors, "");
        }
        if !points.insert(point.text()) {
            point.invalid_as(errors, point.text(), "must be unique");
        }
        if device_names.contains(name.text()) {
            name.invalid(errors, "must not already exist in volumeDevices");
        }
        if device_paths.contains(point.text()) {
            point.invalid(errors, "must not already exist as a path in volumeDevices");
        }
        // Compat: most of the following errors are reported at the path of the list, not of the
        // individual mount.
        let (part, expression) = (mount.at("subPath"), mount.at("subPathExpr"));
        if !part.is_empty() {
            volumes::validate_relative_path(&list.reported_as("subPath").with(part.value), errors);
        }
        if !expression.is_empty() {
            if !part.is_empty() {
                expression.invalid(errors, "subPathExpr and subPath are mutually exclusive");
            }
            volumes::validate_relative_path(
                &list.reported_as("subPathExpr").with(expression.value),
                errors,
            );
        }
        validate_propagation(&list, &mount, container, errors);
        validate_recursive_read_only(&list, &mount, errors);
    }
}

fn validate_propagation(list: &At, mount: &At, container: &At, errors: &mut FieldErrors) {
    let field_path = list.reported_as("mountPropagation");
    let mode = field_path.with(mount.at("mountPropagation").value);
    if mode.is_set() {
        checks::one_of(&mode, errors, &["Bidirectional", "HostToContainer", "None"]);
    }
    if mode.text() == "Bidirectional" && !container.at("securityContext.privileged").flag() {
        let message = "Bidirectional mount propagation is available only to privileged containers";
        mode.forbidden(errors, message);
    }
}

/// Validates `recursiveReadOnly`, which controls whether mounts below this mount are read-only too.
fn validate_recursive_read_only(list: &At, mount: &At, errors: &mut FieldErrors) {
    let field_path = list.reported_as("recursiveReadOnly");
    let mode = field_path.with(mount.at("recursiveReadOnly").value);
    if !mode.is_set() {
        return;
    }
    checks::one_of(&mode, errors, &["Disabled", "Enabled", "IfPossible"]);
    if !matches!(mode.text(), "Enabled" | "IfPossible") {
        return;
    }
    if !mount.at("readOnly").flag() {
        mode.forbidden(errors, "may only be specified when readOnly is true");
    }
    if !matches!(mount.text_of("mountPropagation"), "" | "None") {
        let message = "may only be specified when mountPropagation is None or not specified";
        mode.forbidden(errors, message);
    }
}

fn validate_devices(container: &At, context: &PodContext, errors: &mut FieldErrors) {
    let (list, mounts) = (container.at("volumeDevices"), container.at("volumeMounts"));
    if list.is_empty() {
        return;
    }
    let (mount_names, mount_paths) = (mounts.texts_of("name"), mounts.texts_of("mountPath"));
    let (mut paths, mut names) = (HashSet::new(), HashSet::new());
    for device in list.items() {
        let (name, path) = (device.at("name"), device.at("devicePath"));
        if name.is_empty() {
            name.required(errors, "");
        }
        if names.contains(name.text()) {
            name.invalid(errors, "must be unique");
        }
        match context.volumes.get(name.text()) {
            None => name.not_found_as(errors, name.text(), ""),
            Some(volume) if !volume.has("persistentVolumeClaim") && !volume.has("ephemeral") => {
                name.invalid(
                    errors,
                    "can only use volume source type of PersistentVolumeClaim or Ephemeral for \
                     block mode",
                );
            }
            Some(_) => {}
        }
        if path.is_empty() {
            path.required(errors, "");
        }
        if paths.contains(path.text()) {
            path.invalid_as(errors, path.text(), "must be unique");
        }
        if path.text().split('/').any(|part| part == "..") {
            path.invalid(errors, "can not contain backsteps ('..')");
        } else {
            paths.insert(path.text());
        }
        if mount_names.contains(name.text()) {
            name.invalid(errors, "must not already exist in volumeMounts");
        }
        if mount_paths.contains(path.text()) {
            path.invalid(errors, "must not already exist as a path in volumeMounts");
        }
        names.insert(name.text());
    }
}
