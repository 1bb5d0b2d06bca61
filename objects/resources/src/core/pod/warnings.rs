//! Warnings that are returned to clients for valid pods and pod templates.

use std::collections::{HashMap, HashSet};

use api_base::validation::at::At;
use api_base::validation::{edit, ip};
use registry::add_warnings;
use schema::Value;
use values::formats;

use super::{apparmor, deprecations, overlaps};
use crate::core::{amounts, node, persistent_volume_claim};

/// Returns the warnings for a new pod. Updates get no warnings, because they are rarely made by
/// hand.
pub(super) fn pod(new: &Value, old: Option<&Value>) -> Vec<String> {
    if old.is_some() {
        return Vec::new();
    }
    const NAME: &str = "metadata.name: this is used in the Pod's hostname, which can result in \
        surprising behavior; a DNS label is recommended: ";
    let mut warnings = name_warning(new, NAME);
    add_pod_warnings(&At::root(new), false, &mut warnings);
    warnings
}

/// Returns the name and template warnings for a kind whose pods are named after the object.
pub(crate) fn named_template(new: &Value, old: Option<&Value>, path: &'static str) -> Vec<String> {
    let mut warnings = if old.is_none() { pod_name(new) } else { Vec::new() };
    warnings.extend(template(new, old, path));
    warnings
}

/// Returns a warning if an object's name, which becomes part of its pods' names, is not a DNS
/// label.
pub(crate) fn pod_name(object: &Value) -> Vec<String> {
    const NAME: &str = "metadata.name: this is used in Pod names and hostnames, which can result \
        in surprising behavior; a DNS label is recommended: ";
    name_warning(object, NAME)
}

/// Returns the warnings for a pod template that is new or has changed.
pub(crate) fn template(new: &Value, old: Option<&Value>, path: &'static str) -> Vec<String> {
    let mut warnings = Vec::new();
    let root = At::root(new);
    let now = root.at(path);
    if old.is_none_or(|old| At::root(old).at(path).value != now.value) {
        add_pod_warnings(&now, true, &mut warnings);
    }
    warnings
}

fn name_warning(object: &Value, message: &str) -> Vec<String> {
    let faults = formats::dns_label(edit::text(object, "metadata.name"));
    if faults.is_empty() { Vec::new() } else { vec![format!("{message}[{}]", faults.join(" "))] }
}

/// Adds all warnings for a pod or a pod template, in the same order as Kubernetes.
fn add_pod_warnings(pod: &At, is_template: bool, warnings: &mut Vec<String>) {
    let spec = &pod.at("spec");
    warn_scheduling(spec, warnings);
    deprecations::warn_annotations(&pod.at("metadata.annotations"), warnings);
    warn_volumes(spec, warnings);
    warn_duplicates(&spec.at("hostAliases"), "ip", warnings);
    warn_duplicates(&spec.at("imagePullSecrets"), "name", warnings);
    for secret in spec.at("imagePullSecrets").items().filter(|it| it.at("name").is_empty()) {
        add_warnings(warnings, [format!("{}: invalid empty name \"\"", secret.at("name").path())]);
    }
    for name in ["memory", "ephemeral-storage"] {
        amounts::warn_fractional_bytes(&spec.at("overhead").key(name), warnings);
    }
    deprecations::warn_pod_seccomp(pod, warnings);
    if is_template {
        warnings.extend(apparmor::warnings(pod));
    }
    each_container(spec, |container| {
        deprecations::warn_container_seccomp(pod, container, warnings);
        warn_fractional_resources(container, warnings);
        warn_hidden_variables(container, warnings);
    });
    warn_ports(spec, warnings);
    let grace = spec.at("terminationGracePeriodSeconds");
    if grace.int() < 0 {
        let message = "must be >= 0; negative values are invalid and will be treated as 1";
        warnings.push(format!("{}: {message}", grace.path()));
    }
    deprecations::warn_pod_affinity(spec, warnings);
    for server in spec.at("dnsConfig.nameservers").items() {
        add_warnings(warnings, ip::warning(&server));
    }
    for alias in spec.at("hostAliases").items() {
        add_warnings(warnings, ip::warning(&alias.at("ip")));
    }
}

fn warn_volumes(spec: &At, warnings: &mut Vec<String>) {
    for volume in spec.at("volumes").items() {
        for (source, reported_field, message) in deprecations::DEPRECATED_SOURCES {
            if volume.has(source) {
                let warning = format!("{}: {message}", volume.reported_as(reported_field).path());
                add_warnings(warnings, [warning]);
            }
        }
        persistent_volume_claim::add_claim_spec_warnings(
            &volume.at("ephemeral.volumeClaimTemplate.spec"),
            warnings,
        );
    }
    overlaps::warnings(&spec.at("volumes"), warnings);
}

fn warn_scheduling(spec: &At, warnings: &mut Vec<String>) {
    let selector = spec.at("nodeSelector");
    for (label, _) in selector.entries() {
        if let Some(message) = node::deprecated_label_warning(label) {
            warnings.push(format!("{}: {message}", selector.key(label).path()));
        }
    }
    deprecations::warn_node_affinity(spec, warnings);
    for constraint in spec.at("topologySpreadConstraints").items() {
        let topology = constraint.at("topologyKey");
        if let Some(message) = node::deprecated_label_warning(topology.text()) {
            warnings.push(format!("{}: {} is {message}", topology.path(), topology.text()));
        }
        deprecations::warn_null_selector(&constraint, warnings);
    }
}

fn warn_duplicates(list: &At, field: &'static str, warnings: &mut Vec<String>) {
    let mut seen = HashSet::new();
    for item in list.items() {
        let text = item.text_of(field);
        if !seen.insert(text) {
            let warning = format!("{}: duplicate {field} \"{text}\"", item.at(field).path());
            add_warnings(warnings, [warning]);
        }
    }
}

fn each_container(spec: &At, mut visit: impl FnMut(&At)) {
    for kind in ["initContainers", "containers", "ephemeralContainers"] {
        for container in spec.at(kind).items() {
            visit(&container);
        }
    }
}

/// Adds warnings for memory and ephemeral storage quantities that are not a whole number of bytes.
fn warn_fractional_resources(container: &At, warnings: &mut Vec<String>) {
    for name in ["memory", "ephemeral-storage"] {
        for side in ["resources.limits", "resources.requests"] {
            amounts::warn_fractional_bytes(&container.at(side).key(name), warnings);
        }
    }
}

/// Adds a warning for each duplicate environment variable. The later definition hides the earlier
/// one, unless its value is built from that earlier value.
fn warn_hidden_variables(container: &At, warnings: &mut Vec<String>) {
    let list = container.at("env");
    let mut seen = HashSet::new();
    for variable in list.items() {
        let (name, value) = (variable.text_of("name"), variable.text_of("value"));
        let reference = format!("$({name})");
        let hides = variable.has("valueFrom") || value == reference || !value.contains(&reference);
        if !seen.insert(name) && hides {
            let warning = format!(
                "{}: hides previous definition of \"{name}\", which may be dropped when using \
                 apply",
                variable.path()
            );
            add_warnings(warnings, [warning]);
        }
    }
}

/// Adds warnings for duplicate, overlapping or ambiguous container ports.
fn warn_ports(spec: &At, warnings: &mut Vec<String>) {
    struct Port {
        path: String,
        inside: (i64, String),
        name: String,
        host: (i64, String),
    }
    // Ports with the same number are compared in pairs, and each pair can cause a warning.
    let (mut pairs_left, mut warnings_left) = (1_000_000_usize, 1000_usize);
    let mut by_number: HashMap<(i64, String), Vec<Port>> = HashMap::new();
    let mut path_by_name: HashMap<String, String> = HashMap::new();
    let mut names = Vec::new();
    each_container(spec, |container| {
        for port in container.at("ports").items() {
            let this = Port {
                path: port.path(),
                inside: (port.at("containerPort").int(), port.text_of("protocol").to_owned()),
                name: port.text_of("name").to_owned(),
                host: (port.at("hostPort").int(), port.text_of("hostIP").to_owned()),
            };
            if !this.host.1.is_empty() && this.host.0 == 0 {
                // Compat: the port is formatted as Go prints it.
                let warning = format!(
                    "{}: hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{} \
                     Protocol:{} HostIP:{}}}",
                    this.path, this.name, this.inside.0, this.inside.1, this.host.1
                );
                add_warnings(warnings, [warning]);
            }
            let seen = by_number.entry(this.inside.clone()).or_default();
            for other in seen.iter() {
                if pairs_left == 0 || warnings_left == 0 {
                    break;
                }
                pairs_left -= 1;
                let one_address = this.host.1.is_empty() != other.host.1.is_empty();
                let problem = if this.host == other.host {
                    "duplicate"
                } else if this.host.0 == 0 || other.host.0 == 0 {
                    "overlapping"
                } else if this.host.0 == other.host.0 && one_address {
                    "dangerously ambiguous"
                } else {
                    continue;
                };
                warnings_left -= 1;
                warnings
                    .push(format!("{}: {problem} port definition with {}", this.path, other.path));
            }
            if let Some(first) = path_by_name.get(&this.name) {
                let warning = format!(
                    "{}: duplicate port name \"{}\" with {first}, services and probes that select \
                     ports by name will use {first}",
                    this.path, this.name
                );
                add_warnings(&mut names, [warning]);
            } else if !this.name.is_empty() {
                path_by_name.insert(this.name.clone(), this.path.clone());
            }
            seen.push(this);
        }
    });
    warnings.append(&mut names);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn deprecation_warnings_are_returned_in_the_same_order_as_in_kubernetes() {
        const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
        let old_label = json!({"key": "beta.kubernetes.io/os", "operator": "Exists"});
        let term = json!({"matchExpressions": [old_label]});
        let template = json!({"template": {
            "metadata": {"annotations": {
                "scheduler.alpha.kubernetes.io/critical-pod": "",
                "seccomp.security.alpha.kubernetes.io/pod": "runtime/default",
            }},
            "spec": {
                "nodeSelector": {"node-role.kubernetes.io/master": ""},
                "affinity": {
                    "nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}},
                    "podAntiAffinity": {REQUIRED: [{"topologyKey": "a"}]},
                },
                "hostAliases": [{"ip": "010.0.0.1"}, {"ip": "2001:DB8::1"}, {"ip": "::1"}],
                "containers": [{"name": "c", "ports": [
                    {"containerPort": 80, "protocol": "TCP", "hostIP": "10.0.0.1"},
                ]}],
            },
        }});
        let reported = super::template(&template, None, "template");
        let prefix = [
            "template.spec.nodeSelector[node-role.kubernetes.io/master]: use \"node-role.",
            "template.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.\
             nodeSelectorTerms[0].matchExpressions[0].key: beta.kubernetes.io/os is deprecated",
            "template.metadata.annotations[scheduler.alpha.kubernetes.io/critical-pod]: non-func",
            "template.metadata.annotations[seccomp.security.alpha.kubernetes.io/pod]: non-func",
            "template.spec.containers[0].ports[0]: hostIP set without hostPort: {Name: HostPort:0 \
             ContainerPort:80 Protocol:TCP HostIP:10.0.0.1}",
            "template.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution\
             [0].labelSelector: a null labelSelector results in matching no pod",
            "template.spec.hostAliases[0].ip: non-standard IP address \"010.0.0.1\" is invalid: \
             use \"10.0.0.1\"",
            "template.spec.hostAliases[1].ip: IPv6 address \"2001:DB8::1\" should be in RFC 5952 \
             canonical format (\"2001:db8::1\")",
        ];
        assert_eq!(reported.len(), prefix.len(), "{reported:#?}");
        for (reported, prefix) in reported.iter().zip(prefix) {
            assert!(reported.starts_with(prefix), "{reported}\n{prefix}");
        }
    }
}
