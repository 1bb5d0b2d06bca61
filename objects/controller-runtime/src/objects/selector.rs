//! Evaluates the label selectors in API objects.
//!
//! Invariant: an invalid selector matches nothing, because acting on too few objects is recoverable
//! and acting on too many is not.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use values::selector::Operator;

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;

/// Returns whether the selector matches these labels. An empty selector matches everything.
pub fn selects(selector: &LabelSelector, labels: Option<&Labels>) -> bool {
    let empty = Labels::new();
    let labels = labels.unwrap_or(&empty);
    let mut equal = selector.match_labels.iter().flatten();
    equal.all(|(key, value)| labels.get(key) == Some(value))
        && selector.match_expressions.iter().flatten().all(|r| requirement_met(r, labels))
}

fn requirement_met(requirement: &LabelSelectorRequirement, labels: &Labels) -> bool {
    let label = labels.get(&requirement.key).map(String::as_str);
    let values = requirement.values.as_deref().unwrap_or_default();
    let operator = Operator::from_label_selector_name(&requirement.operator);
    operator.is_some_and(|operator| operator.holds(label, values))
}

/// Returns whether the selector has no requirements and would therefore match everything.
pub fn is_empty(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
        && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
}

/// Formats a selector for messages. Compat: the format is the one in which Go prints the struct.
pub fn format_like_go(selector: Option<&LabelSelector>) -> String {
    let Some(selector) = selector else { return "nil".to_owned() };
    let mut text = "&LabelSelector{MatchLabels:map[string]string{".to_owned();
    for (key, value) in selector.match_labels.iter().flatten() {
        text += &format!("{key}: {value},");
    }
    text += "},MatchExpressions:[]LabelSelectorRequirement{";
    for rule in selector.match_expressions.iter().flatten() {
        let values = rule.values.as_deref().unwrap_or_default().join(" ");
        let fields = format!("Key:{},Operator:{},Values:[{values}],", rule.key, rule.operator);
        text += &format!("LabelSelectorRequirement{{{fields}}},");
    }
    text + "},}"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_requirements_must_all_be_met() {
        let labels = |app: &str| Labels::from([("app".to_owned(), app.to_owned())]);
        let selects = |operator: &str, value: &str| {
            let requirement = LabelSelectorRequirement {
                key: "app".to_owned(),
                operator: operator.to_owned(),
                values: Some(vec![value.to_owned()]),
            };
            let selector = LabelSelector {
                match_labels: Some(labels("web")),
                match_expressions: Some(vec![requirement]),
            };
            selects(&selector, Some(&labels("web")))
        };
        assert!(selects("In", "web") && !selects("In", "db"));
        assert!(selects("NotIn", "db") && !selects("NotIn", "web"));
        assert!(!selects("Unheard", "web"), "it selects too little rather than too much");
    }
}
