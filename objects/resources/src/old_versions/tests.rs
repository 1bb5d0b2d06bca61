//! Tests that the registry can read every old API version, as JSON and as protobuf.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_storage::storage::{MemoryStorage, Revision, StoredValue};
use bytes::Bytes;
use registry::{Registry, RegistryOptions};
use schema::types::{Schema, Shape, TypeId};
use schema::{Value, protobuf, typed};
use serde_json::{Map, json};

use super::ALL;
use crate::KINDS;

fn registry() -> Arc<Registry> {
    let storage = Arc::new(MemoryStorage::new());
    Registry::new(KINDS, storage, RegistryOptions::default()).expect("a registry")
}

/// Reads an object as JSON and as protobuf, and asserts that both give the same result.
fn read(registry: &Registry, object: &Value) -> Value {
    let text = |field: &str| object[field].as_str().expect("a string");
    let (schema, id) =
        Schema::find_stored_type(text("apiVersion"), text("kind")).expect("a known type");
    let normalized = typed::normalize(schema, id, object.clone()).expect("the right types");
    let encoded = protobuf::encode(schema, id, &normalized).expect("encoded");
    let catalogue = registry.catalogue();
    let resource = catalogue
        .resources()
        .iter()
        .find(|resource| resource.kind() == text("kind"))
        .expect("served");
    let [from_json, from_protobuf] = [Bytes::from(object.to_string()), encoded].map(|value| {
        let (key, revision) = (resource.key("default", "a"), Revision(1));
        let stored = StoredValue { key, value, revision, create_revision: revision };
        registry.read_stored(resource, &stored).expect("readable").value
    });
    assert_eq!(from_json, from_protobuf);
    assert_eq!(from_json["apiVersion"], resource.stored_api_version());
    from_json
}

/// Builds a value of the given shape in which every string is set to its own field path.
fn filled(schema: &Schema, shape: &Shape, path: &str, outer: &mut Vec<TypeId>) -> Option<Value> {
    Some(match shape {
        // Protobuf cannot store the `kind` and `apiVersion` of an embedded object.
        Shape::String if path.ends_with("Templates.kind") => return None,
        Shape::String if path.ends_with("Templates.apiVersion") => return None,
        Shape::String => json!(path),
        Shape::Int32 | Shape::Int64 => json!(7),
        Shape::Bool => json!(true),
        Shape::Time => json!("2020-01-01T00:00:00Z"),
        Shape::List(item) | Shape::WrappedList(item) => json!([filled(schema, item, path, outer)?]),
        Shape::Map(item) => json!({"key": filled(schema, item, path, outer)?}),
        Shape::Object(id) if !outer.contains(id) => {
            outer.push(*id);
            let members = schema.get(*id).fields.iter().filter_map(|field| {
                let value = filled(schema, &field.shape, &format!("{path}.{}", field.json), outer);
                Some((field.json.to_string(), value?))
            });
            let members: Map<String, Value> = members.collect();
            outer.pop();
            members.into()
        }
        _ => return None,
    })
}

fn paths_in(value: &Value) -> BTreeSet<&str> {
    match value {
        Value::String(text) if text.starts_with('.') => BTreeSet::from([text.as_str()]),
        Value::Array(items) => items.iter().flat_map(paths_in).collect(),
        Value::Object(members) => members.values().flat_map(paths_in).collect(),
        _ => BTreeSet::new(),
    }
}

/// Returns whether kube-apiserver also drops this field, or replaces it with another field that is
/// set.
fn is_superseded(kind: &str, path: &str) -> bool {
    let endings = [".serviceAccount", "subjects.apiVersion"];
    let shared = ["schema", "subresources", "additionalPrinterColumns", "selectableFields"];
    let is_shared = shared.iter().any(|it| path.starts_with(&format!(".spec.versions.{it}")));
    path == ".metadata.resourceVersion"
        || endings.iter().any(|ending| path.ends_with(ending))
        || (kind == "CustomResourceDefinition" && (is_shared || path == ".spec.version"))
}

#[tokio::test]
async fn conversion_table_covers_every_version_of_every_stored_kind() {
    let (schema, _) =
        Schema::find_stored_type("apiregistration.k8s.io/v1beta1", "APIService").expect("known");
    let catalogue = registry().catalogue();
    let mut wanted = BTreeSet::from([("CronJob".to_owned(), "batch/v1beta1".to_owned())]);
    for resource in catalogue.resources().iter().filter(|resource| resource.facts.has_verb("watch"))
    {
        let kinds = schema.types().flat_map(|(_, facts)| &facts.kinds);
        let versions = kinds.filter(|it| it.kind == resource.kind()).map(|it| it.api_version());
        let others = versions.filter(|version| *version != resource.stored_api_version());
        wanted.extend(others.map(|version| (resource.kind().to_owned(), version)));
    }
    let listed = ALL.iter().map(|old| (old.kind.to_owned(), old.api_version.to_owned()));
    assert_eq!(listed.collect::<BTreeSet<_>>(), wanted);
}

#[tokio::test]
async fn converting_an_old_api_version_loses_no_field() {
    let registry = registry();
    for old in ALL {
        let (schema, id) =
            Schema::find_stored_type(old.api_version, old.kind).expect("a known type");
        let mut object = filled(schema, &Shape::Object(id), "", &mut Vec::new()).expect("a struct");
        (object["apiVersion"], object["kind"]) = (old.api_version.into(), old.kind.into());
        let converted = read(&registry, &object);
        let mut lost = &paths_in(&object) - &paths_in(&converted);
        lost.retain(|path| !is_superseded(old.kind, path));
        assert!(lost.is_empty(), "{} {} loses {lost:?}", old.api_version, old.kind);
    }
}

/// The conversion test cases. Each has a version and kind, the stored fields, and JSON pointers
/// with their expected values.
const CASES: &str = include_str!("cases.yaml");

#[tokio::test]
async fn objects_in_old_api_versions_convert_to_the_expected_values() {
    let registry = registry();
    let cases = schema::decode::yaml(CASES.as_bytes(), Default::default()).expect("YAML").value;
    for case in cases["cases"].as_array().expect("a list") {
        let mut object = case["stored"].clone();
        object["metadata"]["name"] = "a".into();
        let converted = read(&registry, &object);
        for (pointer, wanted) in case["served"].as_object().expect("a map") {
            let found = converted.pointer(pointer).unwrap_or(&Value::Null);
            assert_eq!(found, wanted, "{pointer} of {object}");
        }
    }
}
