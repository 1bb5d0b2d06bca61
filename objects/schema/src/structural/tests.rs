//! Tests pruning, defaulting and validation by a structural schema, against the messages of
//! kube-apiserver 1.37.

use serde_json::json;

use super::*;

fn read(schema: Value) -> StructuralSchema {
    StructuralSchema::read(&schema).expect("the schema can be read")
}

fn texts(faults: &[Fault]) -> Vec<String> {
    let one = |fault: &Fault| format!("{}: {:?}: {}", fault.path, fault.kind, fault.detail);
    faults.iter().map(one).collect()
}

#[test]
fn unknown_fields_are_pruned_and_their_paths_returned() {
    let schema = read(json!({"type": "object", "properties": {"spec": {
        "type": "object",
        "properties": {
            "known": {"type": "string"},
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true,
                "properties": {"typed": {"type": "object"}}},
            "list": {"type": "array", "items": {"type": "object"}},
            "map": {"type": "object", "additionalProperties": {"type": "string"}},
        },
    }}}));
    let mut object = json!({"kind": "K", "metadata": {"name": "a"}, "other": 1, "spec": {
        "known": "a", "unknown": 1, "free": {"x": {"y": 1}, "typed": {"z": 1}},
        "list": [{"a": 1}], "map": {"a": "b"},
    }});
    let dropped = schema.prune(&mut object);
    assert_eq!(dropped, ["other", "spec.free.typed.z", "spec.list[0].a", "spec.unknown"]);
    let left = json!({"kind": "K", "metadata": {"name": "a"}, "spec": {
        "known": "a", "free": {"x": {"y": 1}, "typed": {}}, "list": [{}], "map": {"a": "b"},
    }});
    assert_eq!(object, left);
}

#[test]
fn defaults_are_also_applied_inside_a_defaulted_value() {
    let schema = read(json!({"type": "object", "properties": {"spec": {
        "type": "object", "default": {}, "properties": {
            "size": {"type": "integer", "default": 1},
            "nil": {"type": "string", "nullable": true, "default": "x"},
        },
    }}}));
    let mut empty = json!({});
    schema.add_defaults(&mut empty);
    assert_eq!(empty, json!({"spec": {"size": 1, "nil": "x"}}));
    let mut nulls = json!({"spec": {"size": null, "nil": null}});
    schema.drop_nulls(&mut nulls);
    schema.add_defaults(&mut nulls);
    assert_eq!(nulls, json!({"spec": {"size": 1, "nil": null}}));
}

#[test]
fn invalid_values_are_rejected_with_kube_apiserver_messages() {
    let schema = read(json!({"type": "object", "required": ["spec"], "properties": {"spec": {
        "type": "object", "required": ["size"], "properties": {
            "size": {"type": "integer", "minimum": 1, "maximum": 5},
            "name": {"type": "string", "maxLength": 3, "pattern": "^a"},
            "mode": {"type": "string", "enum": ["on", "off"]},
            "parts": {"type": "array", "maxItems": 1, "items": {"type": "string"}},
            "either": {"x-kubernetes-int-or-string": true},
            "one": {"type": "object", "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
                "x-kubernetes-preserve-unknown-fields": true},
        },
    }}}));
    let wrong = json!({"spec": {
        "size": 9, "name": "b", "mode": "x", "parts": ["a", 1], "either": true, "one": {},
    }});
    let found = texts(&schema.validate("", &wrong, None));
    let wanted = [
        "spec.either: NotIntOrString: spec.either in body must be of type integer,string: \
         \"boolean\"",
        "spec.mode: Unsupported: supported values: \"on\", \"off\"",
        "spec.name: Invalid: spec.name in body should match '^a'",
        ": Invalid: \"spec.one\" must validate one and only one schema (oneOf). Found none valid",
        "spec.one.a: Required: ",
        "spec.parts[1]: InvalidType: spec.parts[1] in body must be of type string: \"integer\"",
        "spec.parts: TooMany: must have at most 1 item",
        "spec.size: Invalid: spec.size in body should be less than or equal to 5",
    ];
    assert_eq!(found, wanted);
    assert_eq!(texts(&schema.validate("", &json!({}), None)), ["spec: Required: "]);
    let changed = json!({"spec": {
        "size": 9, "name": "b", "mode": "x", "parts": ["a", 1], "either": 1, "one": {},
    }});
    let found = texts(&schema.validate("", &changed, Some(&wrong)));
    assert!(found.is_empty(), "unchanged invalid values are allowed: {found:?}");
}

#[test]
fn duplicate_list_elements_are_reported_at_their_second_occurrence() {
    let schema = read(json!({"type": "object", "properties": {
        "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
        "map": {"type": "array", "x-kubernetes-list-type": "map",
            "x-kubernetes-list-map-keys": ["a"], "items": {"type": "object"}},
    }}));
    let twice = json!({"set": ["x", "y", "x", "x"], "map": [{"a": 1, "b": 2}, {"a": 1}]});
    assert_eq!(texts(&schema.duplicates(&twice)), ["map[1]: Duplicate: ", "set[2]: Duplicate: "]);
}

#[test]
fn non_structural_schema_is_rejected() {
    let schema = json!({"type": "object", "properties": {
        "untyped": {"description": "x"},
        "list": {"type": "array"},
        "limited": {"type": "string", "anyOf": [{"type": "string"}], "pattern": "("},
        "odd": {"type": "strange", "uniqueItems": true},
    }});
    let found = texts(&checks::check(&SchemaPath::Root("s"), &schema).faults);
    let wanted = [
        "s.properties[limited].anyOf[0].type: Forbidden: must be empty to be structural",
        "s.properties[limited].pattern: Invalid: must be a valid regular expression, but isn't: \
         error parsing regexp: missing closing ): `(`",
        "s.properties[list].items: Required: must be specified",
        "s.properties[untyped].type: Required: must not be empty for specified object fields",
        "s.properties[odd].type: Unsupported: supported values: \"array\", \"boolean\", \
         \"integer\", \"number\", \"object\", \"string\"",
        "s.properties[odd].uniqueItems: Forbidden: uniqueItems cannot be set to true since the \
         runtime complexity becomes quadratic",
    ];
    assert_eq!(found, wanted);
}

#[test]
fn pattern_with_a_repeated_unicode_class_matches() {
    let pattern = json!({"pattern": r"^\pL{1,255}$"});
    let is_valid = |schema: &Value, text: &str| {
        read(schema.clone()).validate("", &text.into(), None).is_empty()
    };
    assert!(is_valid(&pattern, "größe") && !is_valid(&pattern, "1"));
    assert!(!is_valid(&json!({"not": pattern}), "größe"));
}

#[test]
fn stored_invalid_pattern_rejects_every_string() {
    let faults = read(json!({"type": "string", "pattern": "("})).validate("", &"a".into(), None);
    assert!(faults[0].detail.contains("invalid pattern: error parsing regexp"), "{faults:?}");
}

#[test]
fn unsupported_keyword_is_found_under_every_keyword_that_holds_schemas() {
    let inner = json!({"$ref": "a"});
    let single = ["items", "additionalProperties", "not"].map(|name| json!({name: inner}));
    let listed = ["allOf", "anyOf", "oneOf"].map(|name| json!({name: [{}, inner]}));
    for schema in single.into_iter().chain(listed).chain([json!({"properties": {"a": inner}})]) {
        let error = StructuralSchema::read(&schema).err();
        assert_eq!(error, Some(UnsupportedSchema::Keyword("$ref")), "{schema}");
    }
}
