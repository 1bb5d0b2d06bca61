//! Updates of a pod's status: the fields that they keep, their validation and their warnings.

use std::collections::{HashMap, HashSet, VecDeque};

use api_base::status::{BadValue, FieldErrors, FieldPath};
use api_base::validation::at::At;
use api_base::validation::{checks, edit, ip};
use schema::Value;
use values::formats;

use super::{annotations, apparmor, container_statuses};

const NEGATIVE: &str = "must be a non-negative integer";

/// Restores the fields that a status update cannot change or clear.
pub(super) fn prepare(new: &mut Value, old: &Value) {
    let previous = &old["status"];
    let Some(status) = edit::ensure_object(new, "status") else { return };
    // Compat: a client that does not know these status fields must not clear them.
    for field in
        ["qosClass", "observedGeneration", "resourceClaimStatuses", "extendedResourceClaimStatus"]
    {
        if edit::is_zero(status.get(field)) {
            edit::take_from(status, previous, field);
        }
    }
    let mut by_type: HashMap<&str, VecDeque<&Value>> = HashMap::new();
    for condition in previous["conditions"].as_array().into_iter().flatten() {
        by_type.entry(edit::text(condition, "type")).or_default().push_back(condition);
    }
    edit::each(status, "conditions", |condition| {
        let before = by_type
            .get_mut(condition["type"].as_str().unwrap_or_default())
            .and_then(VecDeque::pop_front);
        if let Some(before) = before.filter(|_| edit::is_zero(condition.get("observedGeneration")))
        {
            edit::take_from(condition, before, "observedGeneration");
        }
    });
}

/// Returns warnings for addresses that are not in canonical form.
pub(super) fn warnings(pod: &At) -> Vec<String> {
    let lists = [pod.at("status.podIPs"), pod.at("status.hostIPs")];
    lists.iter().flat_map(At::items).filter_map(|entry| ip::warning(&entry.at("ip"))).collect()
}

/// Validates an update of a pod's status.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    let (spec, own_annotations) = (new.at("spec"), new.at("metadata.annotations"));
    apparmor::validate_immutable_annotations(
        &own_annotations,
        &old.at("metadata.annotations"),
        errors,
    );
    annotations::validate(&own_annotations, &spec, errors);
    let (status, previous) = (new.at("status"), old.at("status"));
    for condition in status.at("conditions").items() {
        if condition.at("observedGeneration").int() < 0 {
            condition.at("observedGeneration").invalid(errors, NEGATIVE);
        }
        // Compat: the error's field path uses the Go field name `Type`.
        let kind = condition.at("type").value;
        checks::format(&condition.reported_as("Type").with(kind), errors, formats::qualified_name);
    }
    let nominated = status.at("nominatedNodeName");
    if !nominated.is_empty() && nominated.text() != previous.text_of("nominatedNodeName") {
        checks::format(&nominated, errors, formats::dns_subdomain);
        if !spec.at("nodeName").is_empty() {
            nominated.forbidden(errors, "may not be set on pods that are already bound to a node");
        }
    }
    if status.at("observedGeneration").int() < 0 {
        status.at("observedGeneration").invalid(errors, NEGATIVE);
    }
    checks::immutable_text(&status.at("qosClass"), &previous.at("qosClass"), errors);
    container_statuses::validate_restarts(&spec, &status, &previous, errors);
    validate_claim_statuses(
        &status.at("resourceClaimStatuses"),
        &spec.at("resourceClaims"),
        errors,
    );
    validate_extended_claim(&status.at("extendedResourceClaimStatus"), &spec, errors);
    validate_addresses(&status.at("podIPs"), &previous.at("podIPs"), errors);
    let hosts = status.at("hostIPs");
    if !hosts.is_empty() && hosts.index(0).text_of("ip") != status.text_of("hostIP") {
        let first = hosts.index(0);
        first.at("ip").invalid_as(errors, first.text_of("ip"), "must be equal to `hostIP`");
    }
    validate_addresses(&hosts, &previous.at("hostIPs"), errors);
    container_statuses::validate(&spec, &status, errors);
}

/// Validates `resourceClaimStatuses`. The pod's node is authorized to read the claims that this
/// list names.
fn validate_claim_statuses(statuses: &At, claims: &At, errors: &mut FieldErrors) {
    let (known, mut seen) = (claims.texts_of("name"), HashSet::new());
    for status in statuses.items() {
        let name = status.at("name");
        if !known.contains(name.text()) {
            name.invalid_as(
                errors,
                name.text(),
                "must match the name of an entry in `spec.resourceClaims`",
            );
        }
        if !seen.insert(name.text()) {
            name.duplicate_as(errors, name.text());
        }
        if status.has("resourceClaimName") {
            checks::format(&status.at("resourceClaimName"), errors, formats::dns_subdomain);
        }
    }
}

/// Validates the record of the claim that the scheduler created for a pod's extended resources.
fn validate_extended_claim(claim: &At, spec: &At, errors: &mut FieldErrors) {
    const FIELDS: [&str; 3] = ["containerName", "resourceName", "requestName"];
    if !claim.is_set() {
        return;
    }
    let (regular, init) = (spec.at("containers"), spec.at("initContainers"));
    let mut containers = init.by_name();
    containers.extend(regular.by_name());
    let (mappings, mut seen) = (claim.at("requestMappings"), HashSet::new());
    if mappings.is_empty() {
        mappings.required(errors, "at least one request mapping is required");
    }
    for mapping in mappings.items() {
        let names @ [container, resource, request] = FIELDS.map(|field| mapping.text_of(field));
        match containers.get(container) {
            Some(found) if found.at("resources.requests").key(resource).is_set() => {}
            Some(_) => {
                let message = "must match the extended resource name of an entry in \
                    spec.initContainers.resources.requests or spec.containers.resources.requests";
                mapping.at("resourceName").invalid_as(errors, resource, message);
            }
            None => {
                let message = "must match the name of an entry in spec.initContainers.name or \
                    spec.containers.name";
                mapping.at("containerName").invalid_as(errors, container, message);
            }
        }
        checks::format(
            &claim.reported_as("requestName").with(&request.into()),
            errors,
            formats::dns_label,
        );
        if !seen.insert(names) {
            FIELDS
                .iter()
                .zip(names)
                .for_each(|(field, name)| mapping.at(field).duplicate_as(errors, name));
        }
    }
    checks::required_format(&claim.at("resourceClaimName"), errors, formats::dns_subdomain);
}

/// Validates `podIPs` or `hostIPs`. An address that the old list has is not checked again.
fn validate_addresses(list: &At, old: &At, errors: &mut FieldErrors) {
    let known = old.texts_of("ip");
    for entry in list.items().filter(|entry| !known.contains(entry.text_of("ip"))) {
        ip::unambiguous(&entry.with(entry.at("ip").value), errors);
    }
    let is_ipv4 = |index| ip::parse(list.index(index).text_of("ip")).map(|it| it.is_ipv4());
    if list.len() < 2 {
        return;
    }
    let malformed = (0..list.len()).find(|index| is_ipv4(*index).is_none());
    if let Some(index) = malformed {
        let text = list.index(index).text_of("ip");
        let message =
            format!("failed to check for dual stack with error:invalid IP[{index}]: {text}");
        errors.internal(&FieldPath::new(&list.path()), message);
    }
    if malformed.is_some() || list.len() > 2 || is_ipv4(0) == is_ipv4(1) {
        let formatted: Vec<String> =
            list.items().map(|it| format!("{{\"IP\":{}}}", it.at("ip").value)).collect();
        let formatted = BadValue::Raw(format!("[{}]", formatted.join(",")));
        list.invalid_as(errors, formatted, "may specify no more than one IP for each IP family");
    }
}
