//! Validation of regular, init and ephemeral containers.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

use super::spec::PodContext;
use super::{environment, mounts, probe, resources, security};

/// Validates the regular containers of a pod. There must be at least one.
pub(super) fn validate_regular(list: &At, context: &PodContext, errors: &mut FieldErrors) {
    if list.is_empty() {
        return list.required(errors, "");
    }
    let mut names = HashSet::new();
    for container in list.items() {
        validate_common_fields(&container, context, errors);
        let name = container.at("name");
        if !names.insert(name.text()) {
            name.duplicate_as(errors, name.text());
        }
        probe::validate_lifecycle(&container.at("lifecycle"), context, errors);
        probe::validate_probes(&container, context, errors);
        validate_restart_policy(&container, errors);
    }
    validate_host_port_conflicts(list.items(), errors);
}

/// Validates init containers, which run before the regular containers or alongside them as sidecars
/// (`restartPolicy: Always`).
pub(super) fn validate_init(
    list: &At,
    regular: &At,
    context: &PodContext,
    errors: &mut FieldErrors,
) {
    const SIDECARS_ONLY: &str = "may not be set for init containers without restartPolicy=Always";
    let mut names: HashSet<&str> = regular.items().map(|it| it.text_of("name")).collect();
    for container in list.items() {
        validate_common_fields(&container, context, errors);
        validate_restart_policy(&container, errors);
        let name = container.at("name");
        if names.contains(name.text()) {
            name.duplicate_as(errors, name.text());
        } else if !name.is_empty() {
            names.insert(name.text());
        }
        validate_host_port_conflicts(std::iter::once(container), errors);
        if container.text_of("restartPolicy") == "Always" {
            probe::validate_lifecycle(&container.at("lifecycle"), context, errors);
            probe::validate_probes(&container, context, errors);
        } else {
            for field in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
                if container.has(field) {
                    container.at(field).forbidden(errors, SIDECARS_ONLY);
                }
            }
            for policy in container.at("resizePolicy").items() {
                if policy.text_of("restartPolicy") == "RestartContainer" {
                    let message =
                        "must not be set to 'RestartContainer' for non-sidecar initContainers";
                    policy.at("restartPolicy").invalid(errors, message);
                }
            }
        }
    }
}

/// Validates ephemeral containers, which are added to a running pod.
pub(super) fn validate_ephemeral(spec: &At, context: &PodContext, errors: &mut FieldErrors) {
    const NOT_FOR_EPHEMERAL: &str = "cannot be set for an Ephemeral Container";
    const FORBIDDEN: [&str; 9] = [
        "ports",
        "resources",
        "resizePolicy",
        "restartPolicy",
        "restartPolicyRules",
        "livenessProbe",
        "readinessProbe",
        "startupProbe",
        "lifecycle",
    ];
    let (containers, init_containers) = (spec.at("containers"), spec.at("initContainers"));
    let others: HashSet<&str> =
        containers.items().chain(init_containers.items()).map(|it| it.text_of("name")).collect();
    let mut names = others.clone();
    let list = spec.at("ephemeralContainers");
    for container in list.items() {
        validate_common_fields(&container, context, errors);
        validate_image_whitespace(&container, errors);
        let name = container.at("name");
        if !names.insert(name.text()) {
            name.duplicate_as(errors, name.text());
        }
        let target = container.at("targetContainerName");
        if !target.is_empty() && !others.contains(target.text()) {
            target.not_found(errors);
        }
        for field in FORBIDDEN {
            // Compat: `resources` is the only one of these fields that Go cannot tell from absent.
            if container.has(field) && !(field == "resources" && container.at(field).is_empty()) {
                container.at(field).forbidden(errors, NOT_FOR_EPHEMERAL);
            }
        }
        for mount in container.at("volumeMounts").items() {
            for field in ["subPath", "subPathExpr"] {
                if !mount.at(field).is_empty() {
                    mount.at(field).forbidden(errors, NOT_FOR_EPHEMERAL);
                }
            }
        }
    }
}

/// Rejects whitespace around an image name. This applies only to pods, because Kubernetes has
/// always accepted such names in templates.
pub(super) fn validate_image_whitespace(container: &At, errors: &mut FieldErrors) {
    let image = container.at("image");
    if image.text().trim() != image.text() {
        image.invalid(errors, "must not have leading or trailing whitespace");
    }
}

fn validate_common_fields(container: &At, context: &PodContext, errors: &mut FieldErrors) {
    checks::required_format(&container.at("name"), errors, formats::dns_label);
    checks::required(&container.at("image"), errors);
    let policy = container.at("terminationMessagePolicy");
    checks::required_one_of(&policy, errors, &["File", "FallbackToLogsOnError"]);
    validate_ports(&container.at("ports"), errors);
    environment::validate_env(&container.at("env"), errors);
    environment::validate_env_from(&container.at("envFrom"), errors);
    mounts::validate_container_volumes(container, context, errors);
    let pull = container.at("imagePullPolicy");
    checks::required_one_of(&pull, errors, &["Always", "IfNotPresent", "Never"]);
    resources::validate_container_resources(&container.at("resources"), &context.claims, errors);
    validate_resize_policy(&container.at("resizePolicy"), context, errors);
    security::validate_container_context(
        &container.at("securityContext"),
        context.host_users,
        errors,
    );
}

fn validate_ports(list: &At, errors: &mut FieldErrors) {
    let mut names = HashSet::new();
    for port in list.items() {
        let name = port.at("name");
        if !name.is_empty() {
            let faults = formats::port_name(name.text());
            if faults.is_empty() && !names.insert(name.text()) {
                name.duplicate(errors);
            }
            for fault in faults {
                name.invalid(errors, fault);
            }
        }
        let number = port.at("containerPort");
        if number.is_empty() {
            number.required(errors, "");
        } else {
            checks::port_number(&number, errors);
        }
        if !port.at("hostPort").is_empty() {
            checks::port_number(&port.at("hostPort"), errors);
        }
        checks::required_one_of(&port.at("protocol"), errors, &["SCTP", "TCP", "UDP"]);
    }
}

fn validate_host_port_conflicts<'p, 'v: 'p>(
    containers: impl Iterator<Item = At<'p, 'v>>,
    errors: &mut FieldErrors,
) {
    let mut taken = HashSet::new();
    for container in containers {
        for port in container.at("ports").items().filter(|port| !port.at("hostPort").is_empty()) {
            let host = port.at("hostPort");
            let key =
                format!("{}/{}/{}", port.text_of("protocol"), port.text_of("hostIP"), host.int());
            if taken.contains(&key) {
                host.duplicate_as(errors, key);
            } else {
                taken.insert(key);
            }
        }
    }
}

fn validate_restart_policy(container: &At, errors: &mut FieldErrors) {
    let policy = container.at("restartPolicy");
    let rules = container.at("restartPolicyRules");
    if policy.is_set() {
        checks::one_of(&policy, errors, &["Always", "Never", "OnFailure"]);
    } else if !rules.is_empty() {
        policy.required(errors, "must specify restartPolicy when restart rules are used");
    }
    if rules.len() > 20 {
        rules.too_many(errors, 20);
    }
    for rule in rules.items() {
        validate_restart_rule(&rule, errors);
    }
}

/// Validates a restart rule, which sets the action to take when a container exits with certain
/// codes.
fn validate_restart_rule(rule: &At, errors: &mut FieldErrors) {
    const CODES_MAX: usize = 255;
    checks::one_of(&rule.at("action"), errors, &["Restart", "RestartAllContainers"]);
    let codes = rule.at("exitCodes");
    if !codes.is_set() {
        return codes.required(errors, "must be specified");
    }
    checks::one_of(&codes.at("operator"), errors, &["In", "NotIn"]);
    let values = codes.at("values");
    if values.len() > CODES_MAX {
        values.too_many(errors, CODES_MAX);
    }
}

fn validate_resize_policy(list: &At, context: &PodContext, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for policy in list.items() {
        let resource = policy.text_of("resourceName");
        if !seen.insert(resource) {
            policy.duplicate_as(errors, resource);
        }
        // Compat: unsupported values are reported at the path of the list, not of the element.
        let resource = list.with(policy.at("resourceName").value);
        checks::required_one_of(&resource, errors, &["cpu", "memory"]);
        let restart = list.with(policy.at("restartPolicy").value);
        checks::required_one_of(&restart, errors, &["NotRequired", "RestartContainer"]);
        if context.restart_policy == "Never" && restart.text() != "NotRequired" {
            let message = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            list.invalid_as(errors, restart.text(), message);
        }
    }
}
