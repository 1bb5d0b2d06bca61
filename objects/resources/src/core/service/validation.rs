//! Validation of Service. It runs after the addresses have been allocated.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::{checks, ip};
use schema::Value;
use values::formats;

/// The maximum timeout of `ClientIP` session affinity. *Units*: seconds.
const AFFINITY_MAX: i64 = 86_400;

/// The deprecated name of the annotation that turns on topology-aware routing.
pub(super) const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";

fn is_headless(spec: &At) -> bool {
    spec.at("clusterIPs").index(0).text() == "None"
}

/// Validates a Service.
pub(crate) fn validate(service: &At, errors: &mut FieldErrors) {
    let spec = service.at("spec");
    let kind = spec.text_of("type");
    let annotations = service.at("metadata.annotations");
    let (mode, hints) =
        (annotations.key("service.kubernetes.io/topology-mode"), annotations.key(TOPOLOGY_HINTS));
    if mode.is_set() && hints.is_set() && mode.value != hints.value {
        mode.invalid(
            errors,
            format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified"),
        );
    }
    let ports = spec.at("ports");
    if ports.is_empty() && !is_headless(&spec) && kind != "ExternalName" {
        ports.required(errors, "");
    }
    validate_type_fields(&spec, errors);
    let mut names = HashSet::new();
    for port in ports.items() {
        validate_port(&port, ports.len() > 1, &mut names, errors);
    }
    checks::labels(&spec.at("selector"), errors);
    validate_affinity(&spec, errors);
    validate_cluster_ips(&spec, errors);
    for address in spec.at("externalIPs").items() {
        if ip::unambiguous(&address, errors) {
            ip::usable(&address, errors);
        }
    }
    let types = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
    checks::required_one_of(&spec.at("type"), errors, &types);
    validate_port_numbers(&ports, kind, errors);
    validate_load_balancer(&spec, &annotations, kind, errors);
    validate_traffic_policies(&spec, kind, errors);
}

fn validate_type_fields(spec: &At, errors: &mut FieldErrors) {
    let kind = spec.text_of("type");
    match kind {
        "LoadBalancer" | "NodePort" if is_headless(spec) => {
            let message = format!("may not be set to 'None' for {kind} services");
            spec.at("clusterIPs").index(0).invalid(errors, message);
        }
        "ExternalName" => {
            for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
                if !spec.at(field).is_empty() {
                    let message = "may not be set for ExternalName services";
                    spec.at(field).forbidden(errors, message);
                }
            }
            let name = spec.at("externalName");
            let bare = name.text().strip_suffix('.').unwrap_or(name.text());
            if bare.is_empty() {
                name.required(errors, "");
            }
            for fault in formats::dns_subdomain(bare).into_iter().filter(|_| !bare.is_empty()) {
                name.invalid_as(errors, bare, fault);
            }
        }
        _ => {}
    }
}

fn validate_port<'v>(
    port: &At<'_, 'v>,
    named: bool,
    names: &mut HashSet<&'v str>,
    errors: &mut FieldErrors,
) {
    let name = port.at("name");
    if name.is_empty() {
        if named {
            name.required(errors, "");
        }
    } else {
        checks::format(&name, errors, formats::dns_label);
        if !names.insert(name.text()) {
            name.duplicate(errors);
        }
    }
    checks::port_number(&port.at("port"), errors);
    checks::required_one_of(&port.at("protocol"), errors, &["SCTP", "TCP", "UDP"]);
    checks::port_number_or_name(&port.at("targetPort"), errors);
    let protocol = port.at("appProtocol");
    if protocol.is_set() {
        checks::format(&protocol, errors, formats::qualified_name);
    }
}

fn validate_affinity(spec: &At, errors: &mut FieldErrors) {
    let (kind, config) = (spec.at("sessionAffinity"), spec.at("sessionAffinityConfig"));
    checks::required_one_of(&kind, errors, &["ClientIP", "None"]);
    let seconds = config.at("clientIP.timeoutSeconds");
    match kind.text() {
        "ClientIP" if !config.is_set() => {
            config.required(errors, "when session affinity type is ClientIP");
        }
        "ClientIP" if !(1..=AFFINITY_MAX).contains(&seconds.int()) => {
            let message = format!("must be greater than 0 and less than {AFFINITY_MAX}");
            seconds.invalid(errors, message);
        }
        "None" if config.is_set() => {
            config.forbidden(errors, "must not be set when session affinity is None");
        }
        _ => {}
    }
}

/// Validates the cluster IPs, the IP families and their policy, regardless of the cluster's ranges.
pub(super) fn validate_cluster_ips(spec: &At, errors: &mut FieldErrors) {
    if spec.text_of("type") == "ExternalName" {
        return;
    }
    let (single, list) = (spec.text_of("clusterIP"), spec.at("clusterIPs"));
    let first = list.index(0);
    if single.is_empty() {
        if !list.is_empty() {
            list.invalid(errors, "must be empty when `clusterIP` is not specified");
        }
    } else if list.is_empty() {
        list.required(errors, "");
    } else if first.text() != single {
        list.invalid(errors, "first value must match `clusterIP`");
    }
    let families = spec.at("ipFamilies");
    for family in families.items() {
        checks::one_of(&family, errors, &["IPv4", "IPv6"]);
    }
    let mut seen = HashSet::new();
    for family in families.items() {
        if !seen.insert(family.text()) {
            family.duplicate(errors);
        }
    }
    let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    checks::one_of_if_set(&spec.at("ipFamilyPolicy"), errors, &policies);
    let before = errors.len();
    for (index, address) in list.items().enumerate() {
        if index == 0 && address.text() == "None" {
            if list.len() > 1 {
                list.invalid(errors, "'None' must be the first and only value");
            }
        } else {
            ip::unambiguous(&address, errors);
        }
    }
    let all_good = errors.len() == before;
    if list.len() > 2 {
        list.invalid(errors, "may only hold up to 2 values");
    }
    if all_good {
        validate_ip_families(&list, &families, errors);
    }
}

fn validate_ip_families(list: &At, families: &At, errors: &mut FieldErrors) {
    let v4 = |address: &At| ip::parse(address.text()).is_some_and(|ip| ip.is_ipv4());
    if list.len() > 1 && list.items().all(|address| v4(&address) == v4(&list.index(0))) {
        list.invalid(errors, "may specify no more than one IP for each IP family");
    }
    for (index, (address, family)) in list.items().zip(families.items()).enumerate() {
        let fits = match family.text() {
            "IPv4" => v4(&address),
            "IPv6" => !v4(&address),
            _ => true,
        };
        if !fits && address.text() != "None" {
            let family = family.text();
            let message =
                format!("expected an {family} value as indicated by `ipFamilies[{index}]`");
            address.invalid(errors, message);
        }
    }
}

fn validate_port_numbers(ports: &At, kind: &str, errors: &mut FieldErrors) {
    let (mut outside, mut inside) = (HashSet::new(), HashSet::new());
    if kind == "ClusterIP" {
        for port in ports.items().filter(|port| !port.at("nodePort").is_empty()) {
            let message = "may not be used when `type` is 'ClusterIP'";
            port.at("nodePort").forbidden(errors, message);
        }
    }
    for port in ports.items().filter(|port| !port.at("nodePort").is_empty()) {
        let number = port.at("nodePort");
        if !outside.insert((port.text_of("protocol"), number.int())) {
            number.duplicate(errors);
        }
    }
    for port in ports.items() {
        let (protocol, number) = (port.text_of("protocol"), port.at("port").int());
        if !inside.insert((protocol, number)) {
            // Compat: the error shows a whole port struct in which only the protocol and port are
            // set.
            let bad_value = format!(
                "{{\"Name\":\"\",\"Protocol\":\"{protocol}\",\"AppProtocol\":null,\
                 \"Port\":{number},\"TargetPort\":0,\"NodePort\":0}}"
            );
            port.duplicate_as(errors, BadValue::Raw(bad_value));
        }
    }
}

fn validate_load_balancer(spec: &At, annotations: &At, kind: &str, errors: &mut FieldErrors) {
    const ONLY: &str = "may only be used when `type` is 'LoadBalancer'";
    let (ranges, reported) =
        (spec.at("loadBalancerSourceRanges"), spec.reported_as("LoadBalancerSourceRanges"));
    let reported = reported.with(ranges.value);
    if !reported.is_empty() && kind != "LoadBalancer" {
        reported.forbidden(errors, ONLY);
    }
    for range in reported.items() {
        ip::unambiguous_network(&range.with(&Value::from(range.text().trim())), errors);
    }
    let annotation = annotations.key("service.beta.kubernetes.io/load-balancer-source-ranges");
    if ranges.is_empty() && annotation.is_set() {
        if kind != "LoadBalancer" {
            annotation.forbidden(errors, ONLY);
        }
        for range in annotation.text().split(',').filter(|_| !annotation.text().trim().is_empty()) {
            ip::unambiguous_network(&annotation.with(&Value::from(range.trim())), errors);
        }
    }
    if kind != "LoadBalancer" {
        for field in ["allocateLoadBalancerNodePorts", "loadBalancerClass"] {
            if spec.has(field) {
                spec.at(field).forbidden(errors, ONLY);
            }
        }
    }
    let class = spec.at("loadBalancerClass");
    if class.is_set() && kind == "LoadBalancer" {
        checks::format(&class, errors, formats::qualified_name);
    }
}

fn validate_traffic_policies(spec: &At, kind: &str, errors: &mut FieldErrors) {
    let outer = spec.at("externalTrafficPolicy");
    let outside = matches!(kind, "NodePort" | "LoadBalancer")
        || (kind == "ClusterIP" && !spec.at("externalIPs").is_empty());
    if outside {
        checks::required_one_of(&outer, errors, &["Cluster", "Local"]);
    } else if !outer.is_empty() {
        let message = "may only be set for externally-accessible services";
        outer.invalid(errors, message);
    }
    let check_port = spec.at("healthCheckNodePort");
    if !check_port.is_empty() {
        if kind == "LoadBalancer" && outer.text() == "Local" {
            checks::port_number(&check_port, errors);
        } else {
            let message = "may only be set when `type` is 'LoadBalancer' and \
                `externalTrafficPolicy` is 'Local'";
            check_port.invalid(errors, message);
        }
    }
    let inner = spec.at("internalTrafficPolicy");
    if !inner.is_set() && matches!(kind, "NodePort" | "LoadBalancer" | "ClusterIP") {
        inner.required(errors, "");
    }
    if inner.is_set() {
        checks::one_of(&inner, errors, &["Cluster", "Local"]);
    }
    let spread = spec.at("trafficDistribution");
    if spread.is_set() {
        let known = ["PreferClose", "PreferSameZone", "PreferSameNode"];
        checks::one_of(&spread, errors, &known);
    }
}

/// Rejects an update that changes an allocated cluster IP or its family. The second address and
/// family may be added or removed.
pub(crate) fn validate_cluster_ips_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let name = |spec: &At| spec.text_of("type") == "ExternalName";
    if name(new) || name(old) || (is_headless(new) && is_headless(old)) {
        return;
    }
    let (now, was) = (new.at("clusterIPs"), old.at("clusterIPs"));
    for (address, before) in now.items().zip(was.items()) {
        if address.text() != before.text() {
            address.with(now.value).invalid(errors, "may not change once set");
        }
    }
    let (families, before) = (new.at("ipFamilies"), old.at("ipFamilies"));
    // An earlier release could store families that do not match the addresses.
    let is_changed = families.items().zip(before.items()).any(|(a, b)| a.value != b.value)
        && now.value != was.value;
    if is_changed && !is_headless(new) && !is_headless(old) {
        // Compat: if the number of families changes, the error shows the addresses.
        let shown = if families.len() == before.len() { families.value } else { now.value };
        families.index(0).with(shown).invalid(errors, "may not change once set");
    }
}

/// Rejects an update that changes the class or the health check port of a load balancer.
pub(crate) fn validate_load_balancer_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let both_have = |field, value| new.text_of(field) == value && old.text_of(field) == value;
    if !both_have("type", "LoadBalancer") {
        return;
    }
    let (class, port) = (new.at("loadBalancerClass"), new.at("healthCheckNodePort"));
    if class.value != old.at("loadBalancerClass").value {
        class.invalid(errors, "may not change once set");
    }
    if both_have("externalTrafficPolicy", "Local")
        && port.int() != old.at("healthCheckNodePort").int()
    {
        port.forbidden(errors, checks::IMMUTABLE);
    }
}

/// Validates the load balancer status.
pub(crate) fn validate_load_balancer_status(status: &At, errors: &mut FieldErrors) {
    for ingress in status.at("ingress").items() {
        let (address, name) = (ingress.at("ip"), ingress.at("hostname"));
        if !address.is_empty() {
            ip::unambiguous(&address, errors);
        }
        let mode = ingress.at("ipMode");
        if mode.is_set() && address.is_empty() {
            mode.forbidden(errors, "may not be specified when `ip` is not set");
        } else {
            checks::one_of_if_set(&mode, errors, &["Proxy", "VIP"]);
        }
        if !name.is_empty() {
            checks::format(&name, errors, formats::dns_subdomain);
            if ip::parse(name.text()).is_some() {
                name.invalid(errors, "must be a DNS name, not an IP address");
            }
        }
    }
}
