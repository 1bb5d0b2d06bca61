//! Validates updates of a pod that has scheduling gates: the set of nodes that the pod can run on
//! may shrink, but never grow.
//!
//! Admission may have confined the pod to certain nodes when it was created, for example through a
//! RuntimeClass.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::go_value;
use schema::Value;

const TERM_TYPE: &str = "core/v1.NodeSelectorTerm";
const TERMS: &str =
    "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";

/// Rejects a new spec that removes or changes a node selector entry or a node affinity requirement.
pub(super) fn validate(spec: &At, old: &At, errors: &mut FieldErrors) {
    let selector = spec.at("nodeSelector");
    if old
        .at("nodeSelector")
        .entries()
        .any(|(key, old_entry)| selector.key(key).value != old_entry.value)
    {
        let message = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        selector.invalid_as(errors, selector.value, message);
    }
    // Node selector terms are ORed, so an additional term would allow additional nodes.
    let (terms, before) = (spec.at(TERMS), old.at(TERMS));
    if !before.is_empty() && terms.len() != before.len() {
        let message = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return terms.invalid_as(errors, go_value::format(terms.value, TERM_TYPE), message);
    }
    for (term, old_entry) in terms.items().zip(before.items()) {
        if !narrows(term.value, old_entry.value) {
            let message = "only additions are allowed (no mutations or deletions)";
            term.invalid_as(errors, go_value::format(term.value, TERM_TYPE), message);
        }
    }
}

/// Returns whether a term differs from the old term only by appended requirements. An empty term
/// matches no node, so it must stay empty.
fn narrows(term: &Value, old: &Value) -> bool {
    fn requirements(term: &Value) -> [&[Value]; 2] {
        ["matchExpressions", "matchFields"]
            .map(|field| term[field].as_array().map(Vec::as_slice).unwrap_or_default())
    }
    let (new, old) = (requirements(term), requirements(old));
    if old.iter().all(|list| list.is_empty()) {
        return new == old;
    }
    new.iter().zip(old).all(|(new, old)| new.starts_with(old))
}
