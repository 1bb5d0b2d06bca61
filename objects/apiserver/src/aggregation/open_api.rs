//! Merges the OpenAPI documents of extension servers into this server's documents.
//!
//! Invariants: an extension server adds only the paths of its own group version and the definitions
//! that those paths need. It never replaces a local definition. A document with a dangling
//! reference adds nothing.

use api_base::calls::FindEndpoint;
use http::header::ETAG;
use http::{HeaderValue, StatusCode};
use schema::Value;
use serde_json::{Map, json};

use super::Extensions;
use super::server::{ExtensionServer, JSON};

/// The OpenAPI data that one extension server contributes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ExtensionOpenApi {
    /// The URL of the server's v3 document, including its hash. Requests for that document are
    /// proxied to the server.
    v3_url: Option<String>,
    /// The `paths` and `definitions` to merge into the v2 document.
    v2: Value,
    v2_etag: Option<HeaderValue>,
}

impl ExtensionServer {
    /// Fetches the server's OpenAPI documents. If a document cannot be fetched, its version in
    /// `known` is kept.
    pub(crate) async fn fetch_open_api(
        &self,
        services: &dyn FindEndpoint,
        known: &ExtensionOpenApi,
    ) -> ExtensionOpenApi {
        let (mut found, root) = (known.clone(), self.root());
        let (v3, v2) = tokio::join!(
            self.get(services, "/openapi/v3", JSON, None),
            self.get(services, "/openapi/v2", JSON, known.v2_etag.as_ref()),
        );
        let is_conclusive = |code| matches!(code, StatusCode::OK | StatusCode::NOT_FOUND);
        if let Some(response) = v3.filter(|response| is_conclusive(response.status())) {
            let index: Value = serde_json::from_slice(response.body()).unwrap_or_default();
            let url = index["paths"][&root[1..]]["serverRelativeURL"].as_str();
            let own = format!("/openapi/v3{root}");
            found.v3_url = url.filter(|url| url.split('?').next() == Some(&own)).map(str::to_owned);
        }
        if let Some(response) = v2.filter(|response| is_conclusive(response.status())) {
            let document = serde_json::from_slice(response.body()).unwrap_or_default();
            found.v2 = extract_under(&root, &document).unwrap_or_default();
            found.v2_etag = response.headers().get(ETAG).cloned();
        }
        found
    }
}

/// Returns the local v3 index with the extension servers' documents added, or `None` if no
/// extension server has a v3 document.
pub(crate) fn merged_index(local: &[u8], extensions: &Extensions) -> Option<Value> {
    extensions.values().find(|it| it.findings.open_api.v3_url.is_some())?;
    let mut index: Value = serde_json::from_slice(local).ok()?;
    for extension in extensions.values() {
        if let Some(url) = &extension.findings.open_api.v3_url {
            index["paths"][&extension.server.root()[1..]] = json!({"serverRelativeURL": url});
        }
    }
    Some(index)
}

/// Returns the local v2 document with the extension servers' paths and definitions added, or `None`
/// if there is nothing to add.
pub(crate) fn merged_v2(local: &[u8], extensions: &Extensions) -> Option<Value> {
    let parts = || extensions.values().map(|it| &it.findings.open_api.v2);
    parts().find(|part| part.is_object())?;
    let mut document: Value = serde_json::from_slice(local).ok()?;
    for section in ["paths", "definitions"] {
        let merged = document[section].as_object_mut()?;
        for (name, value) in parts().filter_map(|part| part[section].as_object()).flatten() {
            merged.entry(name).or_insert_with(|| value.clone());
        }
    }
    Some(document)
}

/// Extracts the paths under `root` from a v2 document, together with the definitions that those
/// paths refer to.
fn extract_under(root: &str, document: &Value) -> Option<Value> {
    let (mut paths, mut definitions, mut needed) = (Map::new(), Map::new(), Vec::new());
    let prefix = format!("{root}/");
    for (path, item) in document["paths"].as_object()? {
        if path.starts_with(&prefix) {
            let mut item = item.clone();
            inline_parameters(&mut item, &document["parameters"]);
            collect_references(&item, &mut needed);
            paths.insert(path.clone(), item);
        }
    }
    while let Some(reference) = needed.pop() {
        let name = reference.strip_prefix("#/definitions/")?.replace("~1", "/");
        if !definitions.contains_key(&name) {
            let definition = document["definitions"].get(&name).filter(|it| it.is_object())?;
            collect_references(definition, &mut needed);
            definitions.insert(name, definition.clone());
        }
    }
    Some(json!({"paths": paths, "definitions": definitions}))
}

/// Replaces references to shared parameters with copies. Go servers share parameters between
/// operations, but the local document has no section for shared parameters.
fn inline_parameters(value: &mut Value, shared: &Value) {
    let name = value["$ref"].as_str().and_then(|it| it.strip_prefix("#/parameters/"));
    match (name.and_then(|name| shared.get(name)), value) {
        (Some(parameter), value) => {
            // Omit the description, which is long and would be repeated for every operation.
            let kept = ["name", "in", "type", "required", "uniqueItems", "schema"].into_iter();
            *value = kept.filter_map(|name| Some((name, parameter.get(name)?.clone()))).collect();
        }
        (_, Value::Object(map)) => map.values_mut().for_each(|it| inline_parameters(it, shared)),
        (_, Value::Array(list)) => list.iter_mut().for_each(|it| inline_parameters(it, shared)),
        _ => {}
    }
}

fn collect_references(value: &Value, found: &mut Vec<String>) {
    found.extend(value["$ref"].as_str().map(str::to_owned));
    match value {
        Value::Object(map) => map.values().for_each(|it| collect_references(it, found)),
        Value::Array(list) => list.iter().for_each(|it| collect_references(it, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extension_contributes_only_its_own_paths_and_their_definitions() {
        let to = |name: &str| json!({"$ref": format!("#/definitions/{name}")});
        let mut document = json!({
            "paths": {
                "/apis/a/v1/trees": {"parameters": [{"$ref": "#/parameters/p"}], "get": to("Tree")},
                "/apis/a/v10/others": {"get": to("Other")},
            },
            "parameters": {"p": {"name": "pretty", "in": "query"}},
            "definitions": {"Tree": {"items": to("Leaf")}, "Leaf": to("Tree"), "Other": {}},
        });
        let trees = json!({"parameters": [{"name": "pretty", "in": "query"}], "get": to("Tree")});
        let definitions = json!({"Tree": {"items": to("Leaf")}, "Leaf": to("Tree")});
        let part = json!({"paths": {"/apis/a/v1/trees": trees}, "definitions": definitions});
        assert_eq!(extract_under("/apis/a/v1", &document), Some(part));

        document["definitions"]["Leaf"] = to("Missing");
        assert_eq!(extract_under("/apis/a/v1", &document), None);
    }
}
