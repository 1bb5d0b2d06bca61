//! Evaluates the node selectors of pods, volumes and devices.

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use kube::ResourceExt;
use values::selector::Operator;

/// Returns whether any term of the selector matches the node.
pub fn selects_node(selector: &NodeSelector, node: &Node) -> bool {
    selector.node_selector_terms.iter().any(|term| term_selects_node(term, node))
}

/// Returns whether the node meets all requirements of the term. An empty term matches no node.
pub fn term_selects_node(term: &NodeSelectorTerm, node: &Node) -> bool {
    let labels = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    !(labels.is_empty() && fields.is_empty())
        && labels.iter().all(|label| is_met(label, node.labels().get(&label.key)))
        // `metadata.name` is the only field that the API allows here.
        && fields.iter().all(|field| is_met(field, node.metadata.name.as_ref()))
}

fn is_met(requirement: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    Operator::from_node_selector_name(&requirement.operator)
        .is_some_and(|operator| operator.holds(value.map(String::as_str), values))
}
