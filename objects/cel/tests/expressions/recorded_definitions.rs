//! Compares CRD rule validation with responses recorded from kube-apiserver 1.37. Each line of
//! `recorded_definitions.jsonl` holds a schema, the object, the old object, and the errors as
//! listed in the causes of the rejection. Some lines also hold the warnings.

use engram_cel::definition::{FaultReason, FaultValue, RuleFault, SchemaRules, check_rules};
use serde_json::{Value as Json, json};

const RECORDED_RESPONSES: &str = include_str!("recorded_definitions.jsonl");

/// Formats an error as `field|Invalid value: 1: detail`.
fn format_fault(fault: &RuleFault) -> String {
    let reason = match fault.reason {
        FaultReason::Invalid => "Invalid value",
        FaultReason::Forbidden => "Forbidden",
        FaultReason::Required => "Required value",
        FaultReason::Duplicate => "Duplicate value",
        FaultReason::Internal => "Internal error",
    };
    let value = match &fault.value {
        Some(FaultValue::Json(value)) => format!(": {value}"),
        Some(FaultValue::Raw(text)) => format!(": {text}"),
        None => String::new(),
    };
    let detail = if fault.detail.is_empty() { "" } else { ": " };
    format!("{}|{reason}{value}{detail}{}", fault.path, fault.detail)
}

#[test]
fn rule_errors_in_crds_and_objects_match_kube_apiserver() {
    for line in RECORDED_RESPONSES.lines() {
        let case: Json = serde_json::from_str(line).expect("a line is an object");
        let faults = match case.get("object") {
            None => check_rules(&case["schema"], "spec.validation.openAPIV3Schema"),
            Some(object) => {
                let rules = SchemaRules::compile(&case["schema"]).expect("the schema has rules");
                rules.evaluate(object, case.get("old"))
            }
        };
        // An error in a field that the write did not change is only a warning.
        let (mut warnings, mut errors) = (Vec::new(), Vec::new());
        for fault in &faults {
            let list = if fault.is_unchanged { &mut warnings } else { &mut errors };
            list.push(format_fault(fault));
        }
        warnings.sort();
        errors.sort();
        assert_eq!(json!(errors), case["faults"], "{line}");
        if let Some(expected) = case.get("warnings") {
            assert_eq!(json!(warnings), *expected, "{line}");
        }
    }
}

#[test]
fn a_stored_rule_that_does_not_compile_rejects_changes_to_its_field() {
    let spec = json!({"type": "string", "x-kubernetes-validations": [{"rule": "self.unknown()"}]});
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    let rules = SchemaRules::compile(&schema).expect("the schema has rules");
    let old = json!({"spec": "a"});
    for (new, old) in [(&old, None), (&json!({"spec": "b"}), Some(&old))] {
        let faults = rules.evaluate(new, old);
        let expected = r#"spec|Invalid value: "string": rule compile error: compilation failed"#;
        assert!(
            format_fault(&faults[0]).starts_with(expected) && !faults[0].is_unchanged,
            "{faults:?}"
        );
    }
    assert!(rules.evaluate(&json!({"spec": "a", "status": 1}), Some(&old)).is_empty());
}

#[test]
fn a_rule_at_the_root_that_does_not_compile_allows_only_changes_of_metadata() {
    let schema = json!({"type": "object", "x-kubernetes-validations": [{"rule": "unknown()"}]});
    let rules = SchemaRules::compile(&schema).expect("the schema has rules");
    let old = json!({"metadata": {"finalizers": ["a"]}, "spec": 1});
    assert!(rules.evaluate(&json!({"metadata": {}, "spec": 1}), Some(&old)).is_empty());
    assert_eq!(rules.evaluate(&json!({"metadata": {}}), Some(&old)).len(), 1);
}

#[test]
fn a_rule_can_repeat_a_unicode_class() {
    let rule = json!({"rule": r"self.matches(r'^\pL{1,255}$')"});
    let spec = json!({"type": "string", "maxLength": 255, "x-kubernetes-validations": [rule]});
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    assert!(check_rules(&schema, "schema").is_empty());
    let rules = SchemaRules::compile(&schema).expect("the schema has rules");
    assert!(rules.evaluate(&json!({"spec": "größe"}), None).is_empty());
    assert_eq!(rules.evaluate(&json!({"spec": "1"}), None).len(), 1);
}

/// If each level doubled the identity of an element, this test would run out of memory.
#[test]
fn sets_of_deeply_nested_objects_are_compared_by_value() {
    let items = json!({"type": "object", "x-kubernetes-map-type": "atomic",
        "x-kubernetes-preserve-unknown-fields": true});
    let spec = json!({"type": "array", "items": items, "x-kubernetes-list-type": "set",
        "x-kubernetes-validations": [{"rule": "self == oldSelf"}]});
    let rules = SchemaRules::compile(&json!({"type": "object", "properties": {"spec": spec}}));
    let rules = rules.expect("the schema has rules");
    let nest = |leaf: &Json| (0..45).fold(leaf.clone(), |inner, _| json!({"a": [inner]}));
    let object = |leaves: [&Json; 2]| json!({"spec": leaves.map(nest)});
    let (one, two, joined) = (json!(["a", "b"]), json!(["c"]), json!(["a\",\"b"]));
    let old = object([&one, &two]);
    assert!(rules.evaluate(&object([&two, &one]), Some(&old)).is_empty());
    assert_eq!(rules.evaluate(&object([&two, &joined]), Some(&old)).len(), 1);
}
