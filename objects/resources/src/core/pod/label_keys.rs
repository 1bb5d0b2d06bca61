//! Merges `matchLabelKeys` and `mismatchLabelKeys` into the label selectors of a new pod.
//!
//! Schedulers read only the selectors. Clusters use these keys to keep the pods of different
//! tenants on different nodes.

use std::collections::HashMap;

use api_base::validation::edit;
use schema::Value;
use serde_json::json;

/// The maximum length of a label value that is merged into a selector. The limit bounds the pod's
/// growth, because a short key copies a whole label value. A longer value is invalid, so validation
/// rejects that pod anyway.
const VALUE_BYTES_MAX: usize = 63;

/// Adds a requirement to each label selector for every listed key that is one of the pod's labels.
pub(super) fn merge(pod: &mut Value) {
    let labels = pod["metadata"]["labels"].clone();
    let merge = |term: &mut Value| merge_term(term, &labels);
    for affinity in ["spec.affinity.podAffinity", "spec.affinity.podAntiAffinity"] {
        edit::with(pod, affinity, |affinity| {
            edit::each(affinity, "requiredDuringSchedulingIgnoredDuringExecution", merge);
            edit::each(affinity, "preferredDuringSchedulingIgnoredDuringExecution", |weighted| {
                edit::with(weighted, "podAffinityTerm", merge);
            });
        });
    }
    edit::each(pod, "spec.topologySpreadConstraints", merge);
}

fn merge_term(term: &mut Value, labels: &Value) {
    let mut added = Vec::new();
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        let keys = term[field].as_array().into_iter().flatten().filter_map(Value::as_str);
        for key in keys {
            // Validation rejects a key that is merged twice; more copies would only use memory.
            if *counts.entry(key).and_modify(|count| *count += 1).or_insert(1) > 2 {
                continue;
            }
            if let Some(value) = labels[key].as_str().filter(|it| it.len() <= VALUE_BYTES_MAX) {
                added.push(json!({"key": key, "operator": operator, "values": [value]}));
            }
        }
    }
    if added.is_empty() {
        return;
    }
    edit::with(term, "labelSelector", |selector| {
        let mut all = selector["matchExpressions"].as_array().cloned().unwrap_or_default();
        all.append(&mut added);
        edit::set(selector, "matchExpressions", all);
    });
}
