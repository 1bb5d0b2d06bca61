//! Validation of the statuses of a pod's containers.

use std::collections::{HashMap, HashSet};

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::quantity::Amount;

/// Each list of containers in a pod's spec, with the list of their statuses.
const LISTS: [(&str, &str); 3] = [
    ("containers", "containerStatuses"),
    ("initContainers", "initContainerStatuses"),
    ("ephemeralContainers", "ephemeralContainerStatuses"),
];
const HEALTH_MESSAGE_BYTES_MAX: usize = 1024;

/// Rejects a status in which a container runs again although it has terminated for good.
pub(super) fn validate_restarts(spec: &At, status: &At, old: &At, errors: &mut FieldErrors) {
    let restarts_all = ["containers", "initContainers"].iter().any(|list| {
        let has_rule = |it: At| {
            it.at("restartPolicyRules").texts_of("action").contains("RestartAllContainers")
        };
        spec.at(list).items().any(has_rule)
    });
    for (containers, statuses) in LISTS {
        let is_ephemeral = containers == "ephemeralContainers";
        let (containers, list, before) =
            (spec.at(containers), status.at(statuses), old.at(statuses));
        let (containers, now) = (containers.by_name(), list.by_name());
        let mut seen = HashSet::new();
        for (index, entry) in before.items().enumerate() {
            let (name, end) = (entry.text_of("name"), entry.at("state.terminated"));
            let runs_again = now.get(name).is_some_and(|it| !it.has("state.terminated"));
            if !end.is_set() || !runs_again || !seen.insert(name) {
                continue;
            }
            let restarts = |container| may_restart(container, spec, end.at("exitCode").int());
            if is_ephemeral || !(restarts_all || containers.get(name).is_some_and(restarts)) {
                list.index(index)
                    .at("state")
                    .forbidden(errors, "may not be transitioned to non-terminated state");
            }
        }
    }
}

fn may_restart(container: &At, spec: &At, exit_code: i64) -> bool {
    let rules = container.at("restartPolicyRules");
    let has_rule = rules.items().any(|rule| {
        let is_listed = rule.at("exitCodes.values").items().any(|code| code.int() == exit_code);
        is_listed == (rule.text_of("exitCodes.operator") == "In")
    });
    let owner = if container.has("restartPolicy") { container } else { spec };
    has_rule
        || match owner.text_of("restartPolicy") {
            "Never" => false,
            "OnFailure" => exit_code != 0,
            _ => true,
        }
}

/// Validates the users of the containers and the health of their devices.
pub(super) fn validate(spec: &At, status: &At, errors: &mut FieldErrors) {
    for (_, statuses) in LISTS {
        for entry in status.at(statuses).items() {
            validate_user(&entry.at("user.linux"), spec, errors);
        }
    }
    for (containers, statuses) in &LISTS[..2] {
        let list = status.at(statuses);
        if list.items().all(|entry| entry.at("allocatedResourcesStatus").is_empty()) {
            continue;
        }
        let known =
            list_resource_names(&spec.at(containers), &status.at("extendedResourceClaimStatus"));
        for entry in list.items() {
            for resource in entry.at("allocatedResourcesStatus").items() {
                validate_resource_health(&resource, known.get(entry.text_of("name")), errors);
            }
        }
    }
    for entry in status.at("ephemeralContainerStatuses").items() {
        let resources = entry.at("allocatedResourcesStatus");
        if !resources.is_empty() {
            resources.forbidden(errors, "must not be specified in container status");
        }
    }
}

fn validate_user(user: &At, spec: &At, errors: &mut FieldErrors) {
    if !user.is_set() {
        return;
    }
    if spec.text_of("os.name") == "windows" {
        return user.forbidden(errors, "cannot be set for a windows pod");
    }
    checks::in_range(&user.at("uid"), errors, 0, u32::MAX.into());
    for group in [user.at("gid")].into_iter().chain(user.at("supplementalGroups").items()) {
        checks::in_range(&group, errors, 0, i32::MAX.into());
    }
}

/// Returns, for each container, the names under which its status may report the health of devices.
fn list_resource_names<'v>(
    containers: &At<'_, 'v>,
    extended: &At,
) -> HashMap<&'v str, HashSet<String>> {
    let by_name = containers.by_name();
    let mut known: HashMap<&str, HashSet<String>> = HashMap::new();
    for (name, container) in &by_name {
        let names = known.entry(name).or_default();
        names.extend(container.at("resources.requests").entries().map(|(name, _)| name.to_owned()));
        names.extend(container.at("resources.claims").items().map(|claim| {
            match claim.text_of("request") {
                "" => format!("claim:{}", claim.text_of("name")),
                request => format!("claim:{}/{request}", claim.text_of("name")),
            }
        }));
    }
    // A longer name is invalid, and would be copied once for each mapping.
    let claim = Some(extended.text_of("resourceClaimName")).filter(|name| name.len() <= 253);
    for mapping in extended.at("requestMappings").items() {
        let Some((name, container)) = by_name.get_key_value(mapping.text_of("containerName"))
        else {
            continue;
        };
        let amount = container.at("resources.requests").key(mapping.text_of("resourceName")).value;
        if let Some(claim) = claim.filter(|_| Amount::from_json(amount) > Some(Amount::ZERO)) {
            known
                .entry(name)
                .or_default()
                .insert(format!("claim:{claim}/{}", mapping.text_of("requestName")));
        }
    }
    known
}

fn validate_resource_health(
    resource: &At,
    known: Option<&HashSet<String>>,
    errors: &mut FieldErrors,
) {
    let name = resource.text_of("name");
    if known.is_some_and(|known| !known.contains(name)) {
        let message = if name.starts_with("claim:") {
            "must match one of the container's resource claims as \
             'claim:<claimName>/<requestName>' when container.resources.claims[*].request is set \
             or 'claim:<claimName>' when it is empty"
        } else {
            "must match one of the container's resource requests"
        };
        resource.at("name").invalid_as(errors, name, message);
    }
    let mut seen = HashSet::new();
    for device in resource.at("resources").items() {
        checks::one_of(&device.at("health"), errors, &["Healthy", "Unhealthy", "Unknown"]);
        let (message, id) = (device.at("message"), device.at("resourceID"));
        if message.is_set() && message.is_empty() {
            message.required(errors, "must be non-empty if specified");
        } else if message.text().len() > HEALTH_MESSAGE_BYTES_MAX {
            message.too_long(errors, HEALTH_MESSAGE_BYTES_MAX);
        }
        if !seen.insert(id.text()) {
            id.duplicate_as(errors, id.text());
        }
    }
}
