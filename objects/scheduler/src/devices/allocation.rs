//! Turns the devices that were picked for a claim into its `status.allocation`.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult,
    DeviceRequestAllocationResult,
};
use kube::ResourceExt;
use uuid::Uuid;

use super::allocator::DeviceCandidate;
use super::requests::ClaimRequests;

pub(super) fn describe(
    claim: &ClaimRequests,
    picks: &[&DeviceCandidate<'_>],
    node: &Node,
) -> AllocationResult {
    let results = Some(picks.iter().map(|pick| result(pick)).collect());
    let config = Some(configuration(claim, picks)).filter(|config| !config.is_empty());
    let term =
        Some(node_selector_term(picks, node)).filter(|term| *term != NodeSelectorTerm::default());
    AllocationResult {
        allocation_timestamp: None,
        devices: Some(DeviceAllocationResult { config, results }),
        node_selector: term.map(|term| NodeSelector { node_selector_terms: vec![term] }),
    }
}

fn result(pick: &DeviceCandidate<'_>) -> DeviceRequestAllocationResult {
    let DeviceCandidate { request, device, share, .. } = pick;
    DeviceRequestAllocationResult {
        request: request.name.clone(),
        driver: device.id.driver.clone(),
        pool: device.id.pool.clone(),
        device: device.id.name.clone(),
        admin_access: request.is_admin().then_some(true),
        tolerations: request.spec.tolerations.clone(),
        binding_conditions: device.spec().binding_conditions.clone(),
        binding_failure_conditions: device.spec().binding_failure_conditions.clone(),
        share_id: device.is_shareable().then(|| Uuid::new_v4().to_string()),
        consumed_capacity: device.is_shareable().then(|| share.clone()),
        skip_node_operations: None,
    }
}

/// Builds the allocation's device configuration: that of each class once, followed by the claim's
/// own for the chosen alternatives.
fn configuration(
    claim: &ClaimRequests,
    picks: &[&DeviceCandidate<'_>],
) -> Vec<DeviceAllocationConfiguration> {
    let mut chosen: Vec<_> = picks.iter().map(|pick| pick.request).collect();
    chosen.dedup_by(|one, other| one.name == other.name);
    let mut all = Vec::new();
    let mut add = |source: &str, opaque, requests| {
        let applies_to = chosen.iter().filter(|request| request.is_among(&requests)).count();
        if applies_to > 0 || chosen.is_empty() {
            let requests = requests.filter(|_| applies_to < chosen.len());
            all.push(DeviceAllocationConfiguration { source: source.to_owned(), opaque, requests });
        }
    };
    for request in &chosen {
        let class = &request.spec.device_class_name;
        let users = chosen.iter().filter(|other| other.spec.device_class_name == *class);
        let names: Vec<_> = users.map(|user| user.name.clone()).collect();
        if names.first() == Some(&request.name) {
            for config in request.class.spec.iter().flat_map(|spec| spec.config.iter().flatten()) {
                add("FromClass", config.opaque.clone(), Some(names.clone()));
            }
        }
    }
    for config in claim.spec.config.iter().flatten() {
        add("FromClaim", config.opaque.clone(), config.requests.clone());
    }
    all
}

/// Builds the selector term for the nodes that can access all picked devices. It is empty if every
/// node can.
fn node_selector_term(picks: &[&DeviceCandidate<'_>], node: &Node) -> NodeSelectorTerm {
    let mut term = NodeSelectorTerm::default();
    for DeviceCandidate { device, .. } in picks {
        if device.node_name().is_some() || device.spec().binds_to_node == Some(true) {
            let this_node = NodeSelectorRequirement {
                key: "metadata.name".to_owned(),
                operator: "In".to_owned(),
                values: Some(vec![node.name_any()]),
            };
            return NodeSelectorTerm {
                match_fields: Some(vec![this_node]),
                match_expressions: None,
            };
        }
        // The API allows only one term in a device's node selector.
        if let Some(own) = device.node_selector().and_then(|it| it.node_selector_terms.first()) {
            add_missing(&mut term.match_expressions, &own.match_expressions);
            add_missing(&mut term.match_fields, &own.match_fields);
        }
    }
    term
}

fn add_missing(
    all: &mut Option<Vec<NodeSelectorRequirement>>,
    more: &Option<Vec<NodeSelectorRequirement>>,
) {
    for requirement in more.iter().flatten() {
        let all = all.get_or_insert_default();
        if !all.iter().any(|other| meaning(other) == meaning(requirement)) {
            all.push(requirement.clone());
        }
    }
}

fn meaning(requirement: &NodeSelectorRequirement) -> (&str, &str, BTreeSet<&String>) {
    (&requirement.key, &requirement.operator, requirement.values.iter().flatten().collect())
}
