//! Tests that small inputs cannot cause excessive CPU or memory use.

use engram_schema::apply::FieldSet;
use engram_schema::decode::{self, Limits};
use engram_schema::patch::{PatchError, PatchErrorClass, json_patch};
use engram_schema::protobuf;
use engram_schema::size::OBJECTS_MAX;
use engram_schema::structural::{SchemaPath, StructuralSchema, checks};
use serde_json::{Value, json};

fn patched(document: &Value, operations: impl Iterator<Item = Value>) -> Result<Value, PatchError> {
    json_patch(document, operations.collect::<Value>().to_string().as_bytes())
}

#[test]
fn object_limit_applies_to_json_and_to_expanded_yaml_aliases() {
    let limits = Limits { objects_max: 3, ..Limits::default() };
    assert!(decode::json(br#"[{"a":{"b":1}},{"c":{}}]"#, limits).is_ok());
    assert!(decode::json(br#"[{"a":{"b":1}},{"c":{"d":1}}]"#, limits).is_err());
    assert!(decode::yaml(b"[&a {b: 1, c: {}}, *a, *a]", limits).is_ok());
    let error = decode::yaml(b"[&a {b: 1}, *a, *a, *a]", limits).expect_err("four objects");
    assert_eq!(error.to_string(), "yaml: document has more than 3 objects");
}

#[test]
fn empty_objects_in_lists_count_towards_the_object_limit() {
    let limits = Limits { objects_max: 3, ..Limits::default() };
    for read in [decode::json, decode::yaml] {
        assert!(read(b"[{}, {}, {}]", limits).is_ok());
        assert!(read(b"[{}, {}, {}, {}]", limits).is_err());
    }
}

#[test]
fn list_item_limit_applies_to_protobuf_requests_but_not_to_stored_objects() {
    let schema = engram_schema::types::Schema::builtin();
    let id = schema.kind("discovery.k8s.io", "v1", "EndpointSlice").expect("a kind");
    let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "ports": vec![json!({}); OBJECTS_MAX + 1]});
    let bytes = protobuf::encode(schema, id, &slice).expect("encoded");
    assert!(protobuf::decode_as(schema, id, &bytes).is_ok());
    assert!(protobuf::decode_request(schema, id, &bytes).is_err());
}

#[test]
fn maps_count_towards_the_object_limit_of_protobuf_requests_but_not_of_stored_objects() {
    let schema = engram_schema::types::Schema::builtin();
    let id = schema.kind("discovery.k8s.io", "v1", "EndpointSlice").expect("a kind");
    let encode = |count| {
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "endpoints": vec![json!({"deprecatedTopology": {"a": "", "b": ""}}); count]});
        protobuf::encode(schema, id, &slice).expect("encoded")
    };
    let count_max = OBJECTS_MAX / 2;
    assert!(protobuf::decode_request(schema, id, &encode(count_max)).is_ok());
    let bytes = encode(count_max + 1);
    assert!(protobuf::decode_request(schema, id, &bytes).is_err());
    assert!(protobuf::decode_as(schema, id, &bytes).is_ok());
}

/// Returns whether a CRD with this schema is accepted as a request in protobuf. As a stored object,
/// it must always be readable.
fn accepts_definition_in_protobuf(root: Value) -> bool {
    let schema = engram_schema::types::Schema::builtin();
    let id = schema.kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition").expect("a kind");
    let definition = json!({"spec": {"versions": [{"schema": {"openAPIV3Schema": root}}]}});
    let bytes = protobuf::encode(schema, id, &definition).expect("encoded");
    assert!(protobuf::decode_as(schema, id, &bytes).is_ok());
    protobuf::decode_request(schema, id, &bytes).is_ok()
}

#[test]
fn raw_json_counts_towards_the_object_limit_of_protobuf_requests() {
    // The version is an object in a list too.
    for (count, is_accepted) in [(OBJECTS_MAX - 1, true), (OBJECTS_MAX, false)] {
        let objects = json!(vec![json!({"": 0}); count]);
        for keyword in ["enum", "default"] {
            let accepts = accepts_definition_in_protobuf(json!({keyword: objects}));
            assert_eq!(accepts, is_accepted, "{keyword}: {count}");
        }
    }
}

#[test]
fn schemas_in_a_list_of_items_count_towards_the_object_limit_of_protobuf_requests() {
    let accepts = |count| accepts_definition_in_protobuf(json!({"items": vec![json!({}); count]}));
    assert!(accepts(OBJECTS_MAX - 1));
    assert!(!accepts(OBJECTS_MAX));
}

#[test]
fn zero_values_of_nested_envelopes_count_towards_the_object_limit_of_protobuf_requests() {
    let field = |tag: u8, data: &[u8]| {
        let mut bytes = vec![tag << 3 | 2];
        let mut length = data.len();
        while length > 127 {
            bytes.push(length.to_le_bytes()[0] | 128);
            length >>= 7;
        }
        [&bytes, &length.to_le_bytes()[..1], data].concat()
    };
    let envelope = |kind: &str, message: &[u8]| {
        let type_meta = [field(1, b"v1"), field(2, kind.as_bytes())].concat();
        [&protobuf::MAGIC[..], &field(1, &type_meta), &field(2, message)].concat()
    };
    let schema = engram_schema::types::Schema::builtin();
    let id = schema.kind("resource.k8s.io", "v1", "ResourceClaim").expect("a kind");
    // An item of `status.devices`, whose `data` is an empty Node.
    let device = field(4, &field(5, &field(1, &envelope("Node", b""))));
    let decode = |count| {
        let claim = envelope("ResourceClaim", &field(3, &device.repeat(count)));
        protobuf::decode_request(schema, id, &claim).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(decode(100), Ok(()));
    let error = decode(OBJECTS_MAX / 4).expect_err("a Node has more than four objects");
    assert_eq!(error, "proto: message is too deep or has too many parts");
}

#[test]
fn protobuf_requests_may_be_as_deep_as_json_and_no_deeper() {
    // The root of the schema is the sixth level.
    let with_default = |depth| json!({"default": (6..depth).fold(json!(0), |it, _| json!([it]))});
    let with_properties = |depth| {
        (6..depth).step_by(2).fold(json!({}), |inner, _| json!({"properties": {"a": inner}}))
    };
    for (depth, is_accepted) in [(100, true), (101, false), (130, false)] {
        for root in [with_default(depth), with_properties(depth)] {
            assert_eq!(accepts_definition_in_protobuf(root), is_accepted, "{depth}");
        }
    }
}

#[test]
fn object_limit_applies_to_json_in_the_name_of_a_managed_field() {
    let read = |count| {
        let keys = json!({"a": vec![json!({}); count]});
        ["k", "v"].map(|prefix| FieldSet::read(&json!({format!("{prefix}:{keys}"): {}})).is_ok())
    };
    assert_eq!(read(OBJECTS_MAX - 1), [true; 2]);
    assert_eq!(read(OBJECTS_MAX), [false; 2]);
}

#[test]
fn json_patch_with_too_many_inserts_into_a_long_list_is_rejected() {
    let document = json!({"list": vec![1; 20_000]});
    let inserts = |count| (0..count).map(|_| json!({"op": "add", "path": "/list/0", "value": 2}));
    assert!(patched(&document, inserts(100)).is_ok());
    let error = patched(&document, inserts(10_000)).expect_err("too much work");
    assert_eq!(error.class, PatchErrorClass::TooLarge);
}

#[test]
fn json_patch_copies_of_tiny_objects_are_limited_by_memory_size() {
    let document = json!({"a": vec![json!({"": 1}); 1000]});
    let copies = (0..300).map(|at| json!({"op": "copy", "from": "/a", "path": format!("/{at}")}));
    let error = patched(&document, copies).expect_err("2 MB of JSON, 200 MB in memory");
    assert_eq!(error.cause, "copied values have too many parts");
}

#[test]
fn json_patch_move_cannot_exceed_the_depth_limit() {
    let deep = || (0..60).fold(json!({}), |inner, _| json!({"a": inner}));
    let into = json!({"op": "move", "from": "/x", "path": format!("/y{}", "/a".repeat(60))});
    let error = patched(&json!({"x": deep(), "y": deep()}), [into].into_iter()).expect_err("deep");
    assert!(error.cause.contains("exceeded max depth"), "{error:?}");
}

#[test]
fn an_error_that_shows_all_list_map_keys_is_reported_once() {
    let keys = vec!["missing"; 1000];
    let list = json!({"type": "array", "items": {"type": "object"},
        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": keys});
    let schema = json!({"type": "object", "properties": {"list": list}});
    let faults = checks::check(&SchemaPath::Root("schema"), &schema).faults;
    assert_eq!(faults.len(), 2);
    assert_eq!(faults[0].detail, "entries must all be names of item properties");
    assert_eq!(faults[1].detail, "must not contain duplicate entries");
}

#[test]
fn crd_schema_errors_use_bounded_memory() {
    for field in [json!({"id": ""}), json!({})] {
        let fields = (0..4000).map(|at| (format!("p{at}"), field.clone())).collect();
        let object = |fields: Value| json!({"type": "object", "properties": fields});
        let schema =
            (0..10).fold(object(fields), |inner, _| object(json!({"x".repeat(1000): inner})));
        let faults = checks::check(&SchemaPath::Root("schema"), &schema).faults;
        let bytes: usize = faults.iter().map(|fault| fault.path.len()).sum();
        assert!((1..9 << 20).contains(&bytes), "{bytes}");
    }
}

#[test]
fn defaults_that_multiply_each_other_are_found_without_applying_them() {
    let object = |inner: Value| json!({"type": "object", "properties": {"a": inner}});
    let levels: [fn(Value) -> Value; 3] = [
        |item| json!({"type": "array", "default": [{}, {}], "items": item}),
        |item| {
            json!({"type": "object", "default": {"b": {}, "c": {}},
                "additionalProperties": item})
        },
        |mut item| {
            item["default"] = json!({});
            json!({"type": "array", "default": [null, null], "items": item})
        },
    ];
    for level in levels {
        for (depth, is_bounded) in [(10, true), (29, false)] {
            let schema =
                (0..depth).fold(json!({"type": "string"}), |inner, _| level(object(inner)));
            let schema = StructuralSchema::read(&object(schema)).expect("it is structural");
            assert_eq!(schema.has_bounded_defaults(), is_bounded, "{depth}");
        }
    }
}
