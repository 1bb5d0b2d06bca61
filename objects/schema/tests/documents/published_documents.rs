//! Compares Engram's OpenAPI documents with those that Kubernetes publishes: schemas with their
//! extensions, and paths with their operations and query parameters.
//!
//! Descriptions are ignored on both sides. The published documents are read from Go's module cache.

use std::collections::{BTreeMap, BTreeSet};

use engram_schema::Value;
use engram_schema::openapi::{DescribedResource, OpenApi};
use engram_schema::types::Schema;

/// Query parameters of features that are off by default.
const DISABLED_PARAMETERS: &[&str] = &["shardSelector"];

const DOCUMENTS: &str = "k8s.io/kubernetes@v1.37.0/api/openapi-spec";

/// Builds Engram's OpenAPI documents.
fn engram_documents() -> OpenApi {
    OpenApi::new(&DescribedResource::all_of(Schema::builtin()), None)
}

/// Returns the path, Engram's document and Kubernetes' document for every group version that both
/// serve.
fn documents() -> Vec<(String, Value, Value)> {
    let folder = rig::go_module(DOCUMENTS);
    let resources = Schema::builtin().resources().iter();
    let mut paths: BTreeSet<String> = resources
        .filter(|resource| resource.version != "v1beta1")
        .flat_map(|resource| match resource.group.as_str() {
            "" => [format!("api/{}", resource.version), "api".to_owned()],
            group => [format!("apis/{group}/{}", resource.version), format!("apis/{group}")],
        })
        .collect();
    paths.insert("apis".to_owned());
    assert!(paths.len() > 20, "{} documents are too few", paths.len());
    let built = engram_documents();
    let read = |path: String| {
        let actual = built.document(&path).expect("a document");
        let file = folder.join("v3").join(path.replace('/', "__") + "_openapi.json");
        let upstream = std::fs::read(&file).expect("a file");
        (
            path,
            serde_json::from_slice(&actual.bytes).expect("JSON"),
            serde_json::from_slice(&upstream).expect("JSON"),
        )
    };
    paths.into_iter().map(read).collect()
}

/// Normalizes a schema for comparison: removes descriptions and enums (the published documents have
/// no enums), sorts `required` lists, and unwraps an `allOf` with a single reference.
fn comparable(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let mut result = serde_json::Map::new();
            for (name, inner) in map {
                match (name.as_str(), inner) {
                    ("description", Value::String(_)) | ("enum", Value::Array(_)) => {}
                    ("allOf", Value::Array(one)) if one.len() == 1 => {
                        result.insert("$ref".to_owned(), one[0]["$ref"].clone());
                    }
                    ("required", Value::Array(names)) => {
                        let mut names = names.clone();
                        names.sort_by_key(Value::to_string);
                        result.insert(name.clone(), names.into());
                    }
                    _ => {
                        result.insert(name.clone(), comparable(inner));
                    }
                }
            }
            result.into()
        }
        Value::Array(items) => items.iter().map(comparable).collect(),
        other => other.clone(),
    }
}

#[test]
#[ignore = "needs cel-tests"]
fn openapi_v3_schemas_match_the_published_documents() {
    let mut different = Vec::new();
    for (path, actual, upstream) in documents() {
        let schemas = |document: &Value| document["components"]["schemas"].clone();
        let (actual, upstream) = (schemas(&actual), schemas(&upstream));
        let names = |schemas: &Value| -> BTreeSet<String> {
            schemas.as_object().expect("schemas").keys().cloned().collect()
        };
        let one_sided: Vec<_> =
            names(&upstream).symmetric_difference(&names(&actual)).cloned().collect();
        if !one_sided.is_empty() {
            different.push(format!("{path}: only one has {one_sided:?}"));
        }
        for name in names(&upstream).intersection(&names(&actual)) {
            let (actual, upstream) = (comparable(&actual[name]), comparable(&upstream[name]));
            if actual != upstream {
                different.push(format!("{path} {name}\n Engram   {actual}\n upstream {upstream}"));
            }
        }
    }
    different.sort();
    different.dedup();
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
}

/// Summarizes the client-visible parts of each operation, such as its action, kind and query
/// parameters.
fn operations(document: &Value) -> BTreeMap<(String, String), String> {
    let mut found = BTreeMap::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        if path.contains("/watch/") {
            continue;
        }
        for (method, operation) in item.as_object().expect("an item") {
            if method == "parameters" {
                continue;
            }
            let parameters = [&item["parameters"], &operation["parameters"]];
            let parameters = parameters.into_iter().filter_map(Value::as_array).flatten();
            let names: BTreeSet<String> = parameters
                .map(|parameter| format!("{}:{}", parameter["in"], parameter["name"]))
                .filter(|name| !DISABLED_PARAMETERS.iter().any(|off| name.contains(off)))
                .collect();
            let (kind, action) = ("x-kubernetes-group-version-kind", "x-kubernetes-action");
            let id = &operation["operationId"];
            let response = &operation["responses"]["200"]["content"];
            let response = response.get("application/json").or(response.get("*/*"));
            let extensions = [&operation[action], &operation[kind]];
            let text = format!("{id} {extensions:?} {names:?} {response:?}");
            found.insert((path.clone(), method.clone()), text);
        }
    }
    found
}

#[test]
#[ignore = "needs cel-tests"]
fn openapi_v3_operations_match_the_published_documents() {
    let mut different = Vec::new();
    for (_, actual, upstream) in documents() {
        let (actual, upstream) = (operations(&actual), operations(&upstream));
        let keys: BTreeSet<_> = actual.keys().chain(upstream.keys()).collect();
        for key in keys {
            let (actual, upstream) = (actual.get(key), upstream.get(key));
            if actual != upstream {
                different.push(format!("{key:?}\n Engram   {actual:?}\n upstream {upstream:?}"));
            }
        }
    }
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
}

#[test]
#[ignore = "needs cel-tests"]
fn openapi_v2_definitions_and_operations_match_the_published_document() {
    let folder = rig::go_module(DOCUMENTS);
    let upstream = std::fs::read(folder.join("swagger.json")).expect("a file");
    let upstream: Value = serde_json::from_slice(&upstream).expect("JSON");
    let actual: Value =
        serde_json::from_slice(&engram_documents().document_v2().bytes).expect("JSON");
    let mut different = Vec::new();
    for (name, definition) in actual["definitions"].as_object().expect("definitions") {
        let (mut actual, mut upstream) =
            (comparable(definition), comparable(&upstream["definitions"][name]));
        for schema in [&mut actual, &mut upstream] {
            // Kubernetes' kind lists also include disabled group versions, and lack batch/v1beta1.
            schema.as_object_mut().map(|map| map.remove("x-kubernetes-group-version-kind"));
        }
        if actual != upstream {
            different.push(format!("{name}\n Engram   {actual}\n upstream {upstream}"));
        }
    }
    for (path, item) in actual["paths"].as_object().expect("paths") {
        for (method, operation) in item.as_object().expect("an item") {
            let upstream = &upstream["paths"][path][method];
            if method != "parameters"
                && !path.contains("v1beta1")
                && (operation["operationId"] != upstream["operationId"]
                    || operation["responses"]["200"]["schema"]
                        != upstream["responses"]["200"]["schema"])
            {
                different
                    .push(format!("{path} {method}\n Engram   {operation}\n upstream {upstream}"));
            }
        }
    }
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
}
