//! Node: a machine that runs pods.

use std::collections::{BTreeSet, HashSet};

use api_base::selector::FieldLabels;
use api_base::status::{BadValue, FieldErrors, quoted};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, boolean_or, condition, items, text, text_or};
use api_base::validation::at::At;
use api_base::validation::edit::{self, set};
use api_base::validation::ip;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use registry::selectable::{Fields, NAME_FIELD, scalar_or_absent};
use schema::Value;
use serde_json::json;

use super::{amounts, taints};

/// The definition of the Node kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default,
        prepare_create: drop_dynamic_config,
        prepare_update: |new, old| edit::take_from(new, old, "status"),
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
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

/// Drops the dynamic kubelet configuration fields, which kubelets have stopped reading.
fn drop_dynamic_config(node: &mut Value) {
    edit::with(node, "spec", |spec| edit::remove(spec, "configSource"));
    edit::with(node, "status", |status| edit::remove(status, "config"));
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

fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    let newly = |path: &str| {
        new.pointer(path).is_some_and(|value| !value.is_null())
            && old.is_none_or(|old| old.pointer(path).is_none())
    };
    if newly("/spec/configSource") {
        warnings.push("spec.configSource: the feature is no longer supported".to_owned());
    }
    if newly("/spec/externalID") {
        warnings
            .push("spec.externalID: this field is deprecated, and is unused by Kubernetes".into());
    }
    warnings
}

fn validate_create(node: &At, errors: &mut FieldErrors) {
    // Compat: kube-apiserver reports errors in taints under `metadata.taints`.
    taints::validate(
        &node.reported_as("metadata.taints").with(node.at("spec.taints").value),
        errors,
    );
    validate_resources(node, errors);
    validate_declared_features(&node.at("status.declaredFeatures"), errors);
    let networks = node.at("spec.podCIDRs");
    for network in networks.items() {
        ip::network(&network, errors);
    }
    let families: Vec<bool> = networks
        .items()
        .filter_map(|network| ip::parse_network(network.text()))
        .map(|network| network.addr().is_ipv4())
        .collect();
    if families.len() > 2 || (families.len() == 2 && families[0] == families[1]) {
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
        let is_plain =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let is_upper = name.starts_with(|letter: char| letter.is_ascii_uppercase());
        if !is_upper || !name.split('/').all(is_plain) {
            feature.invalid(errors, format!("invalid feature name {}: {SHAPE}", quoted(name)));
        } else if last == Some(name) {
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
    validate_resources(new, errors);
    validate_declared_features(&new.at("status.declaredFeatures"), errors);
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
    taints::validate(&new.reported_as("metadata.taints").with(new.at("spec.taints").value), errors);
    let (provider, before) = (new.at("spec.providerID"), old.text_of("spec.providerID"));
    if !before.is_empty() && provider.text() != before {
        let change = if provider.is_empty() { "cleared" } else { "modified" };
        let message = format!("field cannot be {change} once set");
        provider.invalid_as(errors, BadValue::Value(Value::from(provider.text())), message);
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
