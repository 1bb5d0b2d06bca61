//! Derives the CEL shapes of kinds from the API server's discovery and OpenAPI documents.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use cel_rules::Shape;
use controller_runtime::api::paths::version_path;
use controller_runtime::error::{Error, ignore_not_found};
use kube::Client;
use serde_json::{Value, json};

/// The group, version and name of a kind.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KindName {
    group: String,
    version: String,
    kind: String,
}

impl KindName {
    pub(super) fn new(group: &str, version: &str, kind: &str) -> Self {
        Self { group: group.to_owned(), version: version.to_owned(), kind: kind.to_owned() }
    }
}

impl fmt::Display for KindName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}, Kind={}", self.group, self.version, self.kind)
    }
}

/// Looks up kinds and their shapes, fetching each document only once.
pub(super) struct KindShapes {
    client: Client,
    /// The fetched documents by URL path; null for a document that does not exist.
    documents: HashMap<String, Value>,
}

impl KindShapes {
    pub(super) fn new(client: Client) -> Self {
        Self { client, documents: HashMap::new() }
    }

    /// Returns the kind of a resource; `None` if the resource is not served.
    pub(super) async fn kind(
        &mut self,
        group: &str,
        version: &str,
        resource: &str,
    ) -> Result<Option<KindName>, Error> {
        let resources = self.document("", group, version).await?["resources"].as_array();
        let found = resources.into_iter().flatten().find(|it| it["name"] == resource);
        Ok(found.and_then(|it| it["kind"].as_str()).map(|kind| KindName::new(group, version, kind)))
    }

    /// Returns the shape of a kind; `None` if it has no schema.
    pub(super) async fn shape(&mut self, name: &KindName) -> Result<Option<Arc<Shape>>, Error> {
        let KindName { group, version, kind } = name;
        let all = &self.document("/openapi/v3", group, version).await?["components"]["schemas"];
        let wanted = json!({"group": group, "version": version, "kind": kind});
        let found = all.as_object().into_iter().flatten().find(|(_, schema)| {
            schema["x-kubernetes-group-version-kind"]
                .as_array()
                .is_some_and(|it| it.contains(&wanted))
        });
        Ok(found.and_then(|(type_name, schema)| {
            Shape::from_schema(&inline(schema, all, &mut Vec::new()), type_name, true)
        }))
    }

    async fn document(&mut self, root: &str, group: &str, version: &str) -> Result<&Value, Error> {
        let Ok(path) = version_path(&format!("{group}/{version}")) else { return Ok(&Value::Null) };
        let path = format!("{root}{path}");
        if !self.documents.contains_key(&path) {
            let request = http::Request::get(&path).header("Accept", "application/json");
            let request = request.body(Vec::new()).map_err(|it| Error::Object(it.to_string()))?;
            let document = ignore_not_found(self.client.request::<Value>(request).await)?;
            self.documents.insert(path.clone(), document.unwrap_or_default());
        }
        Ok(&self.documents[&path])
    }
}

/// Returns a schema with its references inlined. `open` holds the references being expanded: a
/// recursive reference becomes an object without fields.
fn inline<'a>(schema: &'a Value, all: &'a Value, open: &mut Vec<&'a str>) -> Value {
    if let Some(reference) = schema["$ref"].as_str().or(schema["allOf"][0]["$ref"].as_str()) {
        if open.contains(&reference) {
            return json!({"type": "object"});
        }
        open.push(reference);
        let inlined =
            inline(&all[reference.trim_start_matches("#/components/schemas/")], all, open);
        open.pop();
        return inlined;
    }
    if schema["format"] == "int-or-string" {
        return json!({"x-kubernetes-int-or-string": true});
    }
    let Some(members) = schema.as_object() else { return schema.clone() };
    let members = members.iter().map(|(name, member)| match (name.as_str(), member) {
        ("items" | "additionalProperties", _) => (name, inline(member, all, open)),
        ("properties", Value::Object(fields)) => {
            (name, fields.iter().map(|(field, it)| (field, inline(it, all, open))).collect())
        }
        _ => (name, member.clone()),
    });
    members.collect()
}
