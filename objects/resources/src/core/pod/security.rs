//! Validation of the security contexts of a pod and its containers.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::go_value;

use super::{apparmor, windows};
use crate::core::volumes;

const ID_MAX: i64 = i32::MAX as i64;

fn validate_id(at: &At, errors: &mut FieldErrors) {
    if at.is_set() {
        checks::in_range(at, errors, 0, ID_MAX);
    }
}

/// Validates the security context of a pod.
pub(super) fn validate_pod_context(spec: &At, errors: &mut FieldErrors) {
    let context = spec.at("securityContext");
    for field in ["fsGroup", "runAsUser", "runAsGroup"] {
        validate_id(&context.at(field), errors);
    }
    for group in context.at("supplementalGroups").items() {
        validate_id(&group, errors);
    }
    validate_sysctls(&context.at("sysctls"), spec, errors);
    let change = context.at("fsGroupChangePolicy");
    checks::one_of_if_set(&change, errors, &["Always", "OnRootMismatch"]);
    validate_seccomp(&context.at("seccompProfile"), errors);
    windows::validate_options(&context.at("windowsOptions"), errors);
    apparmor::validate_profile(&context.at("appArmorProfile"), errors);
    let groups = context.at("supplementalGroupsPolicy");
    checks::one_of_if_set(&groups, errors, &["Merge", "Strict"]);
    let linux = context.at("seLinuxChangePolicy");
    checks::one_of_if_set(&linux, errors, &["MountOption", "Recursive"]);
}

/// Validates the security context of a container.
pub(super) fn validate_container_context(context: &At, host_users: bool, errors: &mut FieldErrors) {
    if !context.is_set() {
        return;
    }
    validate_id(&context.at("runAsUser"), errors);
    validate_id(&context.at("runAsGroup"), errors);
    let mount = context.at("procMount");
    if mount.is_set() {
        checks::one_of(&mount, errors, &["Default", "Unmasked"]);
        if host_users && mount.text() == "Unmasked" {
            mount.invalid(errors, "`hostUsers` must be false to use `Unmasked`");
        }
    }
    validate_seccomp(&context.at("seccompProfile"), errors);
    if context.at("allowPrivilegeEscalation").value.as_bool() == Some(false) {
        if context.at("privileged").flag() {
            let message = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            context.invalid_as(
                errors,
                go_value::format(context.value, "core/v1.SecurityContext"),
                message,
            );
        }
        for capability in context.at("capabilities.add").items() {
            if capability.text() == "CAP_SYS_ADMIN" {
                let message = "cannot set `allowPrivilegeEscalation` to false and \
                    `capabilities.Add` CAP_SYS_ADMIN";
                context.invalid_as(
                    errors,
                    go_value::format(context.value, "core/v1.SecurityContext"),
                    message,
                );
            }
        }
    }
    windows::validate_options(&context.at("windowsOptions"), errors);
    apparmor::validate_profile(&context.at("appArmorProfile"), errors);
}

fn validate_seccomp(profile: &At, errors: &mut FieldErrors) {
    if !profile.is_set() {
        return;
    }
    let (kind, file) = (profile.at("type"), profile.at("localhostProfile"));
    if kind.is_empty() {
        kind.required(errors, "type is required when seccompProfile is set");
    } else {
        checks::one_of(&kind, errors, &["Localhost", "RuntimeDefault", "Unconfined"]);
    }
    match (kind.text() == "Localhost", file.is_set()) {
        (true, true) => volumes::validate_relative_path(&file, errors),
        (true, false) => file.required(errors, "must be set when seccomp type is Localhost"),
        (false, true) => {
            // Compat: the error shows the whole profile, with Go's field names.
            let formatted = go_value::format(profile.value, "core/v1.SeccompProfile");
            let message = "can only be set when seccomp type is Localhost";
            file.invalid_as(errors, formatted, message);
        }
        (false, false) => {}
    }
}

fn validate_sysctls(list: &At, spec: &At, errors: &mut FieldErrors) {
    const SHAPE: &str = "must have at most 253 characters and match regex \
        ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
    let mut seen = HashSet::new();
    for sysctl in list.items() {
        let name = sysctl.at("name");
        if name.is_empty() {
            name.required(errors, "");
        } else if !is_sysctl(name.text()) {
            name.invalid(errors, SHAPE);
        } else if !seen.insert(name.text()) {
            name.duplicate(errors);
        }
        if let Some(field) = host_namespace_field(name.text()).filter(|field| spec.at(field).flag())
        {
            name.invalid(errors, format!("may not be specified when '{field}' is true"));
        }
    }
}

/// Returns the field with which a pod shares the host's namespace that a sysctl belongs to.
fn host_namespace_field(sysctl: &str) -> Option<&'static str> {
    const IPC: [&str; 10] = [
        "sem",
        "shmall",
        "shmmax",
        "shmmni",
        "shm_rmid_forced",
        "shm",
        "msgmax",
        "msgmnb",
        "msgmni",
        "msg",
    ];
    let is_separator = |it| matches!(it, '.' | '/');
    let separator = sysctl.chars().find(|it| is_separator(*it))?;
    match sysctl.split(separator).take(3).collect::<Vec<_>>()[..] {
        ["net", _, ..] => Some("hostNetwork"),
        ["fs", "mqueue", _] => Some("hostIPC"),
        ["kernel", name] if IPC.contains(&name) => Some("hostIPC"),
        _ => None,
    }
}

fn is_sysctl(name: &str) -> bool {
    let edge = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= 253
        && name.split(['.', '/']).all(|part| {
            part.bytes().next().is_some_and(edge)
                && part.bytes().next_back().is_some_and(edge)
                && part.bytes().all(|byte| edge(byte) || byte == b'-' || byte == b'_')
        })
}
