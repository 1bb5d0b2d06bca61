//! Tests for server-side apply. The expected results match kube-apiserver 1.37.0.

use serde_json::json;

use super::*;
use crate::Value;
use crate::structural::StructuralSchema;
use crate::types::Schema;

fn layout(group: &str, kind: &str) -> Layout<'static> {
    let schema = Schema::builtin();
    Layout::Type(schema, schema.kind(group, "v1", kind).expect("a kind"))
}

fn set(fields: Value) -> FieldSet {
    FieldSet::read(&fields).expect("a set of fields")
}

fn containers(containers: Value) -> Value {
    json!({"spec": {"template": {"spec": {"containers": containers}}}})
}

#[test]
fn applier_owns_its_values_and_the_enclosing_list_elements() {
    let applied = json!({
        "metadata": {"name": "s", "finalizers": ["a/b"], "labels": {"x": "y"}, "annotations": null},
        "spec": {"selector": {"a": "b"}, "ports": [{"port": 80, "name": "<"}]},
    });
    let expected = json!({
        "f:metadata": {"f:name": {}, "f:finalizers": {"v:\"a/b\"": {}}, "f:labels": {"f:x": {}},
            "f:annotations": {}},
        "f:spec": {"f:selector": {}, "f:ports": {
            "k:{\"port\":80,\"protocol\":\"TCP\"}": {".": {}, "f:port": {}, "f:name": {}}}},
    });
    let fields = fields_of(layout("", "Service"), &applied).expect("it can be applied");
    assert_eq!(fields.into_value(), expected);
}

#[test]
fn changes_are_found_by_the_keys_of_elements_whatever_their_order() {
    let old = containers(json!([{"name": "a", "image": "1"}, {"name": "b", "args": ["x"]}]));
    let new = containers(json!([{"name": "b", "args": ["y"]}, {"name": "c"}, {"name": "a"}]));
    let found = changes(layout("apps", "Deployment"), &old, &new).expect("both have keys");
    let at =
        |fields: Value| json!({"f:spec": {"f:template": {"f:spec": {"f:containers": fields}}}});
    let a = "k:{\"name\":\"a\"}";
    let b = "k:{\"name\":\"b\"}";
    let c = "k:{\"name\":\"c\"}";
    assert_eq!(found.removed.into_value(), at(json!({a: {"f:image": {}}})));
    assert_eq!(found.modified.into_value(), at(json!({b: {"f:args": {}}})));
    assert_eq!(found.added.into_value(), at(json!({c: {".": {}, "f:name": {}}})));
}

#[test]
fn duplicate_list_element_is_one_field_without_nested_fields() {
    let one = containers(json!([{"name": "a", "image": "1"}]));
    let two = containers(json!([{"name": "a", "image": "1"}, {"name": "a", "image": "2"}]));
    let found = changes(layout("apps", "Deployment"), &one, &two).expect("both have keys");
    assert_eq!(found.added.paths(&mut 1000), [".spec.template.spec.containers[name=\"a\"]"]);
    assert!(found.modified.is_empty());
}

#[test]
fn list_merge_uses_the_applied_order_and_keeps_other_elements_in_place() {
    let table: [(&[&str], &[&str], &[&str]); 7] = [
        (&["a", "b", "c"], &["c", "a"], &["b", "c", "a"]),
        (&["a", "b"], &["c"], &["a", "b", "c"]),
        (&["a", "b", "c"], &["b"], &["a", "b", "c"]),
        (&["a", "x", "b"], &["b", "n", "a"], &["x", "b", "n", "a"]),
        (&["a", "b", "c", "d"], &["a", "c", "b", "e"], &["a", "c", "d", "b", "e"]),
        (&[], &["b", "a"], &["b", "a"]),
        (&["b", "a"], &[], &["b", "a"]),
    ];
    for (live, applied, merged) in table {
        let finalizers = |names: &[&str]| json!({"metadata": {"finalizers": names}});
        let mut object = finalizers(live);
        merge(layout("", "ConfigMap"), &mut object, &finalizers(applied)).expect("they are sets");
        assert_eq!(object, finalizers(merged), "{live:?} and {applied:?}");
    }
}

#[test]
fn merge_keeps_omitted_fields_and_replaces_atomic_values() {
    let mut live = json!({"spec": {"replicas": 3, "selector": {"matchLabels": {"a": "1"}},
        "template": {"spec": {"containers": [{"name": "a", "image": "1", "args": ["x"]}]}}}});
    let applied = json!({"spec": {"replicas": null, "selector": {"matchLabels": {"b": "2"}},
        "template": {"spec": {"containers": [{"name": "a", "args": ["y", "z"]}]}}}});
    merge(layout("apps", "Deployment"), &mut live, &applied).expect("it can be merged");
    let merged = json!({"spec": {"replicas": null, "selector": {"matchLabels": {"b": "2"}},
        "template": {"spec": {"containers": [{"name": "a", "image": "1", "args": ["y", "z"]}]}}}});
    assert_eq!(live, merged);
}

#[test]
fn pruning_the_last_field_of_a_map_leaves_null() {
    let mut object = json!({"data": {"a": "1"}, "metadata": {"name": "c", "labels": {"x": "y"}}});
    let fields = set(json!({"f:data": {"f:a": {}}, "f:metadata": {"f:labels": {".": {}}}}));
    prune(layout("", "ConfigMap"), &mut object, &fields);
    assert_eq!(object, json!({"data": null, "metadata": {"name": "c"}}));
}

#[test]
fn field_sets_support_union_intersection_and_difference() {
    let one = || set(json!({"f:a": {".": {}, "f:b": {}}, "f:c": {}}));
    let other = set(json!({"f:a": {"f:b": {}, "f:d": {}}, "f:e": {}}));
    let mut both = one();
    both.add(&other);
    let united = json!({"f:a": {".": {}, "f:b": {}, "f:d": {}}, "f:c": {}, "f:e": {}});
    assert_eq!(both.into_value(), united);
    assert_eq!(one().intersection(&other).into_value(), json!({"f:a": {"f:b": {}}}));
    let mut left = one();
    left.take(&other);
    assert_eq!(left.into_value(), json!({"f:a": {}, "f:c": {}}));
    let mut left = one();
    left.take(&set(json!({"f:a": {}})));
    assert_eq!(left.into_value(), json!({"f:a": {"f:b": {}}, "f:c": {}}));
    let mut left = one();
    left.take(&one());
    assert!(left.is_empty());
}

#[test]
fn masks_exclude_subtrees_of_a_field_set() {
    let mut left = set(json!({
        "f:metadata": {"f:labels": {".": {}, "f:a": {}}, "f:annotations": {}},
        "f:spec": {"f:containers": {"k:{\"name\":\"c\"}": {".": {}, "f:image": {}}}},
    }));
    left.keep(Mask::without(&["spec", "metadata.labels"]));
    assert_eq!(left.into_value(), json!({"f:metadata": {"f:annotations": {}}}));
}

#[test]
fn client_field_sets_are_normalized_and_malformed_ones_are_rejected() {
    let read = |fields: Value| FieldSet::read(&fields).map(FieldSet::into_value);
    let keys = json!({"k:{ \"b\": 1, \"a\": \"<\" }": {}, "x:new": {}});
    assert_eq!(read(keys).unwrap(), json!({"k:{\"a\":\"\\u003c\",\"b\":1}": {}}));
    assert!(read(json!({"spec": {}})).is_err());
    assert!(read(json!({"v:{": {}})).is_err());
    assert!(read(json!([1])).is_err());
}

#[test]
fn owner_of_a_part_owns_the_whole_value_once_it_becomes_atomic() {
    let fields = set(json!({"f:spec": {"f:selector": {"f:matchLabels": {}}, "f:replicas": {}}}));
    let settled_fields =
        reconcile_with_schema(layout("apps", "Deployment"), &fields).expect("it changes");
    let expected = json!({"f:spec": {"f:selector": {}, "f:replicas": {}}});
    assert_eq!(settled_fields.into_value(), expected);
    let fields = set(json!({"f:spec": {"f:selector": {}}}));
    assert_eq!(reconcile_with_schema(layout("apps", "Deployment"), &fields), None);
}

#[test]
fn invalid_applied_objects_are_rejected_with_kube_apiserver_messages() {
    let table = [
        (
            json!({"spec": {"replicas": "1"}}),
            ".spec.replicas: expected numeric (int or float), got string",
        ),
        (json!({"spec": {"paused": 1}}), ".spec.paused: expected boolean, got &{1}"),
        (json!({"spec": {"template": [1]}}), ".spec.template: expected map, got &{[1]}"),
        (json!({"dat": 1}), ".dat: field not declared in schema"),
        (
            containers(json!(["a"])),
            ".spec.template.spec.containers: element 0: associative list with keys may not have \
             non-map elements",
        ),
        (
            containers(json!({"a": "b"})),
            ".spec.template.spec.containers: expected list, got &{map[a:b]}",
        ),
        (
            containers(json!([{"name": "a"}, {"name": "a"}])),
            ".spec.template.spec.containers: duplicate entries for key [name=\"a\"]",
        ),
        (
            containers(json!([{"name": "c", "command": [{"a": 1}], "args": [2]}])),
            "errors:\n  .spec.template.spec.containers[name=\"c\"].args[0]: expected string, got \
             &value.valueUnstructured{Value:2}\n  .spec.template.spec.containers[name=\"c\"]\
             .command[0]: expected string, got &value.valueUnstructured{Value:map[string]interface \
             {}{\"a\":1}}",
        ),
    ];
    for (object, message) in table {
        assert_eq!(
            validation_error(layout("apps", "Deployment"), &object).as_deref(),
            Some(message)
        );
    }
    let valid = containers(json!([{"name": "c", "resources": {"limits": {"cpu": 1}}}]));
    assert_eq!(validation_error(layout("apps", "Deployment"), &valid), None);
}

#[test]
fn untyped_objects_merge_by_member_and_untyped_lists_are_atomic() {
    let mut live = json!({"a": {"b": 1, "c": 2}, "l": [1, 2]});
    let applied = json!({"a": {"b": 3}, "l": [4]});
    merge(Layout::Free, &mut live, &applied).expect("anything can be merged");
    assert_eq!(live, json!({"a": {"b": 3, "c": 2}, "l": [4]}));
    let fields = fields_of(Layout::Free, &applied).expect("anything has fields");
    assert_eq!(fields.into_value(), json!({"f:a": {".": {}, "f:b": {}}, "f:l": {}}));
}

#[test]
fn apply_accepts_unlisted_members_wherever_kube_apiserver_does() {
    let listed = json!({"type": "object", "properties": {"a": {"type": "string"}}});
    let with = |keyword: &str, value: bool| {
        let mut schema = listed.clone();
        schema[keyword] = value.into();
        schema
    };
    let below_unknown = json!({"type": "object", "additionalProperties": listed,
        "x-kubernetes-preserve-unknown-fields": true});
    for (schema, is_accepted) in [
        (json!({"type": "object"}), true),
        (json!({"x-kubernetes-int-or-string": true}), true),
        (with("additionalProperties", true), true),
        (below_unknown, true),
        (json!({"type": "object", "additionalProperties": false}), false),
        (json!({"type": "object", "additionalProperties": listed}), false),
        (listed.clone(), false),
    ] {
        let read = StructuralSchema::read(&schema).expect("a structural schema");
        let error = validation_error(Layout::Structural(&read), &json!({"x": {"y": 1}}));
        assert_eq!(error.is_none(), is_accepted, "{schema}: {error:?}");
    }
}
