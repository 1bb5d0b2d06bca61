//! Quota scopes, which select the pods and claims that a quota applies to.
//!
//! *Source*: Kubernetes 1.37. A scope without an operator means `Exists`.

use serde_json::Value;

use super::{items, text};

/// One scope requirement of a quota.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScopeRequirement<'a> {
    scope: &'a str,
    operator: &'a str,
    values: &'a Value,
}

impl<'a> ScopeRequirement<'a> {
    /// Returns all requirements from a quota's `scopes` and `scopeSelector`.
    pub(super) fn all(spec: &'a Value) -> impl Iterator<Item = Self> {
        let plain = |scope| Self { scope: text(scope), operator: "Exists", values: &Value::Null };
        let selector = |it: &'a Value| Self {
            scope: text(&it["scopeName"]),
            operator: text(&it["operator"]),
            values: &it["values"],
        };
        let selectors = items(&spec["scopeSelector"]["matchExpressions"]);
        items(&spec["scopes"]).map(plain).chain(selectors.map(selector))
    }

    /// Returns whether a pod satisfies the requirement.
    pub(super) fn is_met_by_pod(self, pod: &Value) -> bool {
        let spec = &pod["spec"];
        let is_best_effort = pod["status"]["qosClass"] == "BestEffort";
        match self.scope {
            "Terminating" => has_deadline(pod),
            "NotTerminating" => !has_deadline(pod),
            "BestEffort" => is_best_effort,
            "NotBestEffort" => !is_best_effort,
            "PriorityClass" => self.selects(&[text(&spec["priorityClassName"])]),
            "CrossNamespacePodAffinity" => reaches_other_namespaces(&spec["affinity"]),
            _ => false,
        }
    }

    /// Returns whether a PersistentVolumeClaim satisfies the requirement.
    pub(super) fn is_met_by_claim(self, claim: &Value) -> bool {
        let status = &claim["status"];
        let classes = [
            &claim["spec"]["volumeAttributesClassName"],
            &status["currentVolumeAttributesClassName"],
            &status["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
        ];
        self.scope == "VolumeAttributesClass" && self.selects(&classes.map(text))
    }

    /// Returns whether the requirement matches any of the class names. An empty name counts as
    /// missing.
    fn selects(self, names: &[&str]) -> bool {
        let mut names = names.iter().filter(|name| !name.is_empty()).peekable();
        let is_named = |name: &str| items(self.values).any(|value| value == name);
        match self.operator {
            "Exists" => names.peek().is_some(),
            "DoesNotExist" => names.peek().is_none(),
            "In" => names.any(|name| is_named(name)),
            "NotIn" => names.peek().is_none() || names.any(|name| !is_named(name)),
            _ => false,
        }
    }
}

/// Returns whether a pod has `activeDeadlineSeconds`, and so terminates after a time limit.
pub(super) fn has_deadline(pod: &Value) -> bool {
    pod["spec"]["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0)
}

fn reaches_other_namespaces(affinity: &Value) -> bool {
    let terms = ["podAffinity", "podAntiAffinity"].into_iter().flat_map(|side| {
        let side = &affinity[side];
        let required = items(&side["requiredDuringSchedulingIgnoredDuringExecution"]);
        let preferred = items(&side["preferredDuringSchedulingIgnoredDuringExecution"]);
        required.chain(preferred.map(|term| &term["podAffinityTerm"]))
    });
    let reaches = |term: &Value| {
        items(&term["namespaces"]).next().is_some() || !term["namespaceSelector"].is_null()
    };
    terms.into_iter().any(reaches)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn holds(spec: Value, pod: &Value) -> bool {
        ScopeRequirement::all(&spec).all(|demand| demand.is_met_by_pod(pod))
    }

    #[test]
    fn quota_applies_to_pods_that_match_all_its_scopes() {
        let urgent = json!({"spec": {"priorityClassName": "high", "activeDeadlineSeconds": 5},
            "status": {"qosClass": "Burstable"}});
        let plain = json!({"status": {"qosClass": "BestEffort"}});
        let by_class = |operator: &str, values: &[&str]| {
            json!({"scopeSelector": {"matchExpressions": [
                {"scopeName": "PriorityClass", "operator": operator, "values": values}]}})
        };
        let table = [
            (json!({}), true, true),
            (json!({"scopes": ["Terminating", "NotBestEffort"]}), true, false),
            (json!({"scopes": ["NotTerminating", "BestEffort"]}), false, true),
            (json!({"scopes": ["PriorityClass"]}), true, false),
            (json!({"scopes": ["CrossNamespacePodAffinity"]}), false, false),
            (by_class("In", &["high", "higher"]), true, false),
            (by_class("NotIn", &["high"]), false, true),
            (by_class("DoesNotExist", &[]), false, true),
        ];
        for (spec, about_urgent, about_plain) in table {
            let found = (holds(spec.clone(), &urgent), holds(spec.clone(), &plain));
            assert_eq!(found, (about_urgent, about_plain), "{spec}");
        }
    }

    #[test]
    fn cross_namespace_affinity_is_detected_in_all_four_term_lists() {
        for side in ["podAffinity", "podAntiAffinity"] {
            let term = json!({"namespaces": ["x"]});
            let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
            assert!(reaches_other_namespaces(&json!({side: required})), "{side}");
            let term = json!({"podAffinityTerm": {"namespaceSelector": {}}});
            let preferred = json!({"preferredDuringSchedulingIgnoredDuringExecution": [term]});
            assert!(reaches_other_namespaces(&json!({side: preferred})), "{side}");
        }
        let here =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a"}]});
        assert!(!reaches_other_namespaces(&json!({"podAffinity": here})));
    }
}
