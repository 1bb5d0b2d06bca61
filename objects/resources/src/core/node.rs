//! Node: a machine that runs pods.

use std::collections::{BTreeSet, HashSet};

use api_base::selector::FieldLabels;
use api_base::status::{BadValue, FieldErrors, FieldPath, quoted};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, boolean_or, condition, items, text, text_or};
use api_base::validation::at::At;
use api_base::validation::edit::{self, set};
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, ip};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use registry::selectable::{Fields, NAME_FIELD, scalar_or_absent};
use schema::Value;
use serde_json::json;

use super::{amounts, pod, taints};

/// The definition of the Node kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default,
        drop_disabled_fields: |new, old| {
            for path in ["spec.configSource", "status.config", "spec.podPreemptionPolicy"] {
                edit::drop_disabled(new, old, "", &[path]);
            }
        },
        warnings,
        create: validate_create,
        update: validate_update,
        status: validate_update,
        ..GENERIC
    },
    rule: ResourceRule {
        prefix: "minions",
        status_on_create: true,
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("", "Node")
};

fn default(node: &mut Value) {
    edit::with(node, "spec", |spec| {
        let single = edit::text(spec, "podCIDR").to_owned();
        let first = spec.pointer("/podCIDRs/0").and_then(Value::as_str).unwrap_or("").to_owned();
        if single.is_empty() && !first.is_empty() {
            set(spec, "podCIDR", first);
        } else if !single.is_empty() && single != first {
            set(spec, "podCIDRs", json!([single]));
        }
    });
    edit::with(node, "status", |status| {
        if let (None, Some(capacity)) = (status.get("allocatable"), status.get("capacity")) {
            let capacity = capacity.clone();
            set(status, "allocatable", capacity);
        }
        amounts::round_up(status, "capacity");
        amounts::round_up(status, "allocatable");
    });
}

/// Returns the warning for a deprecated node label, or `None` for any other label.
pub(crate) fn deprecated_label_warning(label: &str) -> Option<&'static str> {
    Some(match label {
        "beta.kubernetes.io/arch" => "deprecated since v1.14; use \"kubernetes.io/arch\" instead",
        "beta.kubernetes.io/os" => "deprecated since v1.14; use \"kubernetes.io/os\" instead",
        "failure-domain.beta.kubernetes.io/region" => {
            "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead"
        }
        "failure-domain.beta.kubernetes.io/zone" => {
            "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"
        }
        "beta.kubernetes.io/instance-type" => {
            "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead"
        }
        "app.kubernetes.io/created-by" => "deprecated since v1.9",
        "scheduler.alpha.kubernetes.io/preferAvoidPods" => {
            "deprecated since v1.22; use Taints and Tolerations instead"
        }
        "node-role.kubernetes.io/master" => "use \"node-role.kubernetes.io/control-plane\" instead",
        _ => return None,
    })
}

fn warnings(new: &Value, _: Option<&Value>) -> Vec<String> {
    let (node, mut warnings) = (At::root(new), Vec::new());
    if node.has("spec.configSource") {
        warnings.push("spec.configSource: the feature is removed".to_owned());
    }
    if !node.at("spec.externalID").is_empty() {
        warnings
            .push("spec.externalID: this field is deprecated, and is unused by Kubernetes".into());
    }
    warnings.extend(node.at("spec.podCIDRs").items().flat_map(|it| ip::network_warnings(&it)));
    warnings
}

/// Validates the annotations that held taints and preferences before the API had fields for them.
fn validate_annotations(annotations: &At, errors: &mut FieldErrors) {
    const TAINTS: &str = "scheduler.alpha.kubernetes.io/taints";
    const AVOID_PODS: &str = "scheduler.alpha.kubernetes.io/preferAvoidPods";
    if let Some(list) = pod::annotations::parse_list(annotations, TAINTS, errors) {
        taints::validate(&annotations.reported_as(TAINTS).with(&list), errors);
    }
    let text = annotations.key(AVOID_PODS).text();
    let document = match schema::decode::json(text.as_bytes(), schema::decode::Limits::default()) {
        _ if text.is_empty() => return,
        Ok(document) if document.value.is_object() || document.value.is_null() => {
            pod::annotations::fold_case(document.value)
        }
        Ok(_) => {
            return annotations.reported_as("AvoidPods").invalid_as(
                errors,
                AVOID_PODS,
                "must be a JSON object",
            );
        }
        Err(error) => {
            return annotations.reported_as("AvoidPods").invalid_as(
                errors,
                AVOID_PODS,
                error.to_string(),
            );
        }
    };
    let document = At::without_schema(&document);
    let reported = annotations.reported_as(AVOID_PODS);
    for (index, entry) in document.at("preferAvoidPods").items().enumerate() {
        let (owner, place) = (entry.at("podSignature.podController"), reported.index(index));
        if !owner.is_set() {
            place.reported_as("PodSignature").required(errors, "");
        } else if !owner.at("controller").flag() {
            place.reported_as("PodSignature.PodController.Controller").invalid_as(
                errors,
                false,
                "must point to a controller",
            );
        }
    }
}

fn validate_create(node: &At, errors: &mut FieldErrors) {
    validate_node(node, errors);
    let swap = node.at("status.nodeInfo.swap.capacity");
    if swap.is_set() {
        checks::positive(
            &node.reported_as("metadata.nodeSwapStatus.capacity").with(swap.value),
            errors,
        );
    }
}

fn validate_node(node: &At, errors: &mut FieldErrors) {
    validate_annotations(&node.at("metadata.annotations"), errors);
    // Compat: kube-apiserver reports errors in taints under `metadata.taints`.
    taints::validate(
        &node.reported_as("metadata.taints").with(node.at("spec.taints").value),
        errors,
    );
    validate_resources(node, errors);
    validate_declared_features(&node.at("status.declaredFeatures"), errors);
    let networks = node.at("spec.podCIDRs");
    for network in networks.items() {
        ip::unambiguous_network(&network, errors);
    }
    if networks.len() < 2 {
        return;
    }
    let is_ipv4 = |network: &At| ip::parse_network(network.text()).map(|it| it.addr().is_ipv4());
    let malformed = networks.items().enumerate().find(|(_, network)| is_ipv4(network).is_none());
    if let Some((index, text)) = malformed.map(|(index, network)| (index, network.text())) {
        let cause = format!("invalid CIDR[{index}]: <nil> (invalid CIDR address: {text})");
        let message =
            format!("invalid PodCIDRs. failed to check with dual stack with error:{cause}");
        errors.internal(&FieldPath::new(&networks.path()), message);
    }
    if malformed.is_some()
        || networks.len() > 2
        || is_ipv4(&networks.index(0)) == is_ipv4(&networks.index(1))
    {
        networks.invalid(errors, "may specify no more than one CIDR for each IP family");
    }
}

/// Validates the features that a node declares: the names must be well-formed, sorted and unique.
fn validate_declared_features(list: &At, errors: &mut FieldErrors) {
    const SHAPE: &str = "must start with an UpperCamelCase segment, with subsequent segments \
        separated by '/' (e.g., MyFeature or MyFeature/mySubFeature), and contain only \
        alphanumeric characters and slashes";
    let mut last = None;
    for feature in list.items() {
        let name = feature.text();
        let is_plain = |part: &str| {
            part.starts_with(|letter: char| letter.is_ascii_alphabetic())
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric())
        };
        let is_upper = name.starts_with(|letter: char| letter.is_ascii_uppercase());
        if name.len() > 253 {
            feature.invalid(
                errors,
                format!(
                    "invalid feature name {}: must be no more than 253 characters",
                    quoted(name)
                ),
            );
        } else if !is_upper || !name.split('/').all(is_plain) {
            feature.invalid(errors, format!("invalid feature name {}: {SHAPE}", quoted(name)));
        }
        if last == Some(name) {
            feature.duplicate(errors);
        } else if last > Some(name) {
            feature.invalid(errors, "list must be sorted alphabetically");
        }
        last = Some(name);
    }
}

fn validate_resources(node: &At, errors: &mut FieldErrors) {
    for list in ["status.capacity", "status.allocatable"] {
        let list = node.at(list);
        for (name, amount) in list.entries() {
            amounts::validate_resource_quantity(
                name,
                &list.reported_as(name).with(amount.value),
                errors,
            );
        }
    }
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate_node(new, errors);
    if new.text_of("spec.externalID") != old.text_of("spec.externalID") {
        new.at("spec.externalID").forbidden(errors, "may not be updated");
    }
    let addresses = new.at("status.addresses");
    let mut seen = HashSet::new();
    for address in addresses.items() {
        if !seen.insert(address.value) {
            let text = |field| Value::from(address.text_of(field));
            let (kind, number) = (text("type"), text("address"));
            let formatted = format!("{{\"Type\":{kind},\"Address\":{number}}}");
            address.duplicate_as(errors, BadValue::Raw(formatted));
        }
    }
    let (networks, old_networks) = (new.at("spec.podCIDRs"), old.at("spec.podCIDRs"));
    if !old_networks.is_empty() && networks.value != old_networks.value {
        networks.forbidden(errors, "node updates may not change podCIDR except from \"\" to valid");
    }

    let (provider, before) = (new.at("spec.providerID"), old.text_of("spec.providerID"));
    if !before.is_empty() && provider.text() != before {
        let change = if provider.is_empty() { "cleared" } else { "modified" };
        let message = format!("field cannot be {change} once set");
        provider.invalid_as(errors, Value::Null, message);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Status", "Whether the node is ready and schedulable.", |object, _| {
        json!(node_status(object))
    }),
    Column::string("Roles", "The roles of the node, from its labels.", |object, _| {
        json!(node_roles(object))
    }),
    AGE,
    Column::string("Version", "The version of the node's kubelet.", |object, _| {
        json!(text(object, "status.nodeInfo.kubeletVersion"))
    }),
    Column::string("Internal-IP", "The node's internal IP address.", |object, _| {
        json!(node_address(object, "InternalIP"))
    })
    .wide(),
    Column::string("External-IP", "The node's external IP address.", |object, _| {
        json!(node_address(object, "ExternalIP"))
    })
    .wide(),
    Column::string("OS-Image", "The node's operating system.", |object, _| {
        json!(text_or(object, "status.nodeInfo.osImage", "<unknown>"))
    })
    .wide(),
    Column::string("Kernel-Version", "The node's kernel version.", |object, _| {
        let kernel = text_or(object, "status.nodeInfo.kernelVersion", "<unknown>");
        match text(object, "status.nodeInfo.architecture") {
            "" => json!(kernel),
            architecture => json!(format!("{kernel} ({architecture})")),
        }
    })
    .wide(),
    Column::string(
        "Container-Runtime",
        "The node's container runtime and its version.",
        |object, _| json!(text_or(object, "status.nodeInfo.containerRuntimeVersion", "<unknown>")),
    )
    .wide(),
]);

fn node_status(node: &Value) -> String {
    // If there are several `Ready` conditions, the last one is used.
    let ready = items(node, "status.conditions").iter().rfind(|c| text(c, "type") == "Ready");
    let ready = match ready.map(|condition| text(condition, "status")) {
        None => "Unknown",
        Some("True") => "Ready",
        Some(_) => "NotReady",
    };
    match boolean_or(node, "spec.unschedulable", false) {
        true => format!("{ready},SchedulingDisabled"),
        false => ready.to_owned(),
    }
}

fn node_roles(node: &Value) -> String {
    let labels = at(node, "metadata.labels").as_object().into_iter().flatten();
    let role = |(name, value): (&String, &Value)| match name.as_str() {
        "kubernetes.io/role" => value.as_str().map(str::to_owned),
        name => name.strip_prefix("node-role.kubernetes.io/").map(str::to_owned),
    };
    let roles: BTreeSet<_> = labels.filter_map(role).filter(|role| !role.is_empty()).collect();
    if roles.is_empty() {
        return "<none>".to_owned();
    }
    roles.into_iter().collect::<Vec<_>>().join(",")
}

fn node_address<'a>(node: &'a Value, kind: &str) -> &'a str {
    condition(items(node, "status.addresses"), kind)
        .map_or("<none>", |address| text(address, "address"))
}

const FIELDS: FieldLabels = FieldLabels::of(&[NAME_FIELD, "spec.unschedulable"]);

fn selectable_fields(object: &Value) -> Fields {
    vec![scalar_or_absent(object, "spec.unschedulable", "false")]
}
