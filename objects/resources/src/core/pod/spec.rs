//! Validation of the spec of a pod or a pod template.
//!
//! The checks run in the order in which Kubernetes reports their errors.

use std::collections::{HashMap, HashSet};

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::go_value;
use api_base::validation::{checks, ip};
use values::formats;

use super::{container, environment, resources, scheduling, security, windows};
use crate::core::volumes;

/// The pod-level information that is needed to validate the pod's containers.
pub(super) struct PodContext<'p, 'v> {
    /// The pod's valid volumes, by name.
    pub(super) volumes: HashMap<&'v str, At<'p, 'v>>,
    pub(super) grace_seconds: Option<i64>,
    pub(super) host_users: bool,
    /// The names of the pod's resource claims.
    pub(super) claims: HashSet<&'v str>,
    pub(super) restart_policy: &'v str,
}

/// Validates a pod spec. `pod_name` is the name of the pod, or `None` for a template.
pub(super) fn validate(spec: &At, pod_name: Option<&str>, errors: &mut FieldErrors) {
    let grace = spec.at("terminationGracePeriodSeconds");
    if !grace.is_set() {
        grace.required(errors, "");
    }
    let volume_list = spec.at("volumes");
    let claim_list = spec.at("resourceClaims");
    let context = PodContext {
        volumes: volumes::validate_all(&volume_list, pod_name, errors),
        grace_seconds: grace.value.as_i64(),
        host_users: spec.at("hostUsers").value.as_bool().unwrap_or(true),
        claims: claim_list
            .items()
            .map(|it| it.text_of("name"))
            .filter(|it| !it.is_empty())
            .collect(),
        restart_policy: spec.text_of("restartPolicy"),
    };
    validate_resource_claims(&claim_list, errors);
    container::validate_regular(&spec.at("containers"), &context, errors);
    container::validate_init(&spec.at("initContainers"), &spec.at("containers"), &context, errors);
    container::validate_ephemeral(spec, &context, errors);
    resources::validate_pod_resources(spec, &context.claims, errors);
    validate_host_network_ports(spec, pod_name.is_some(), errors);
    checks::required_one_of(&spec.at("restartPolicy"), errors, &["Always", "OnFailure", "Never"]);
    let dns = spec.at("dnsPolicy");
    checks::required_one_of(
        &dns,
        errors,
        &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"],
    );
    checks::labels(&spec.at("nodeSelector"), errors);
    security::validate_pod_context(spec, errors);
    if spec.at("hostPID").flag() && spec.at("shareProcessNamespace").flag() {
        let message = "ShareProcessNamespace and HostPID cannot both be enabled";
        spec.at("shareProcessNamespace").invalid(errors, message);
    }
    scheduling::validate_affinity(&spec.at("affinity"), errors);
    validate_dns_config(spec, errors);
    for gate in spec.at("readinessGates").items() {
        checks::format(&gate.at("conditionType"), errors, formats::qualified_name);
    }
    validate_scheduling_gates(&spec.at("schedulingGates"), errors);
    scheduling::validate_topology_spread(&spec.at("topologySpreadConstraints"), errors);
    validate_host_users(spec, errors);
    windows::validate_host_process(spec, errors);
    validate_hostname_override(spec, errors);
    validate_names_and_deadline(spec, errors);
    scheduling::validate_tolerations(&spec.at("tolerations"), errors);
    validate_host_aliases(&spec.at("hostAliases"), errors);
    checks::optional_format(&spec.at("priorityClassName"), errors, formats::dns_subdomain);
    if spec.has("runtimeClassName") {
        checks::format(&spec.at("runtimeClassName"), errors, formats::dns_subdomain);
    }
    let preemption = spec.at("preemptionPolicy");
    if preemption.is_set() {
        checks::required_one_of(&preemption, errors, &["PreemptLowerPriority", "Never"]);
    }
    resources::validate_overhead(&spec.at("overhead"), errors);
    validate_os(&spec.at("os"), errors);
    windows::validate_fields_of_os(spec, errors);
    environment::validate_file_key_volumes(spec, errors);
}

fn validate_resource_claims(list: &At, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for claim in list.items() {
        let name = claim.at("name");
        if !name.is_empty() && !seen.insert(name.text()) {
            name.duplicate(errors);
        } else {
            checks::required_format(&name, errors, formats::dns_label);
        }
        let sources = ["resourceClaimName", "resourceClaimTemplateName"];
        match sources.iter().filter(|source| claim.has(source)).count() {
            0 => claim.invalid_as(
                errors,
                go_value::format(claim.value, "core/v1.PodResourceClaim"),
                "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
            ),
            1 => {}
            _ => claim.invalid_as(
                errors,
                go_value::format(claim.value, "core/v1.PodResourceClaim"),
                "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be \
                 specified",
            ),
        }
        for source in sources.into_iter().filter(|source| claim.has(source)) {
            checks::format(&claim.at(source), errors, formats::dns_subdomain);
        }
    }
}

fn validate_host_network_ports(spec: &At, is_pod: bool, errors: &mut FieldErrors) {
    if !spec.at("hostNetwork").flag() {
        return;
    }
    let containers = spec.at("containers");
    for container in containers.items() {
        for port in container.at("ports").items() {
            let host = port.at("hostPort");
            if (is_pod || host.int() != 0) && host.int() != port.at("containerPort").int() {
                host.invalid(errors, "must match `containerPort` when `hostNetwork` is true");
            }
        }
    }
}

fn validate_dns_config(spec: &At, errors: &mut FieldErrors) {
    let config = spec.at("dnsConfig");
    let servers = config.at("nameservers");
    if spec.text_of("dnsPolicy") == "None" {
        if !config.is_set() {
            return config.required(errors, "must provide `dnsConfig` when `dnsPolicy` is None");
        }
        if servers.is_empty() {
            let message = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            return servers.required(errors, message);
        }
    }
    if servers.len() > 3 {
        servers.invalid(errors, "must not have more than 3 nameservers");
    }
    for server in servers.items() {
        ip::unambiguous(&server, errors);
    }
    let searches = config.at("searches");
    if searches.len() > 32 {
        searches.invalid(errors, "must not have more than 32 search paths");
    }
    let total_length: usize = searches.items().map(|search| search.text().len() + 1).sum();
    if total_length > 2049 {
        let message =
            "must not have more than 2048 characters (including spaces) in the search list";
        searches.invalid(errors, message);
    }
    for search in searches.items().filter(|search| search.text() != ".") {
        let text = search.text().strip_suffix('.').unwrap_or(search.text());
        for fault in formats::subdomain_with_underscore(text) {
            search.invalid_as(errors, text, fault);
        }
    }
    for option in config.at("options").items() {
        if option.text_of("name").is_empty() {
            option.required(errors, "must not be empty");
        }
    }
}

fn validate_scheduling_gates(list: &At, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for gate in list.items() {
        let name = gate.text_of("name");
        for fault in formats::qualified_name(name) {
            gate.invalid_as(errors, name, fault);
        }
        if !seen.insert(name) {
            gate.duplicate_as(errors, name);
        }
    }
}

fn validate_host_users(spec: &At, errors: &mut FieldErrors) {
    if spec.at("hostUsers").value.as_bool() != Some(false) {
        return;
    }
    for (field, reported_field) in
        [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")]
    {
        if spec.at(field).flag() {
            spec.reported_as(reported_field).forbidden(errors, "when `hostUsers` is false");
        }
    }
    for list in super::CONTAINER_LISTS {
        for container in spec.at(list).items().filter(|it| !it.at("volumeDevices").is_empty()) {
            container.at("volumeDevices").forbidden(errors, "when `hostUsers` is false");
        }
    }
}

/// Validates `hostnameOverride`, which sets the hostname that the pod sees regardless of its name
/// in the cluster.
fn validate_hostname_override(spec: &At, errors: &mut FieldErrors) {
    const BYTES_MAX: usize = 64;
    let name = spec.at("hostnameOverride");
    if !name.is_set() {
        return;
    }
    for other in ["setHostnameAsFQDN", "hostNetwork"] {
        if spec.at(other).flag() {
            name.forbidden(errors, format!("may not be specified when {other} is true"));
        }
    }
    if name.text().len() > BYTES_MAX {
        name.too_long(errors, BYTES_MAX);
    }
    checks::format(&name, errors, formats::dns_subdomain);
}

fn validate_names_and_deadline(spec: &At, errors: &mut FieldErrors) {
    checks::optional_format(&spec.at("serviceAccountName"), errors, formats::dns_subdomain);
    checks::optional_format(&spec.at("nodeName"), errors, formats::dns_subdomain);
    let deadline = spec.at("activeDeadlineSeconds");
    if deadline.is_set() {
        checks::in_range(&deadline, errors, 1, i64::from(i32::MAX));
    }
    checks::optional_format(&spec.at("hostname"), errors, formats::dns_label);
    checks::optional_format(&spec.at("subdomain"), errors, formats::dns_label);
}

fn validate_host_aliases(list: &At, errors: &mut FieldErrors) {
    for alias in list.items() {
        ip::unambiguous(&alias.at("ip"), errors);
        for name in alias.at("hostnames").items() {
            checks::format(&name, errors, formats::dns_subdomain);
        }
    }
}

fn validate_os(os: &At, errors: &mut FieldErrors) {
    if !os.is_set() {
        return;
    }
    let name = os.at("name");
    if name.is_empty() {
        name.required(errors, "");
    } else if !matches!(name.text(), "linux" | "windows") {
        os.with(name.value).not_supported(errors, &["linux", "windows"]);
    }
}
