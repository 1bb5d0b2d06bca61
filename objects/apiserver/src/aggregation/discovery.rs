//! Fetches the resources of an extension server, from its aggregated discovery or from the legacy
//! resource list.
//!
//! Invariant: the result conforms to the types of the discovery API. A single invalid value would
//! make the merged document unreadable for every client.

use api_base::calls::FindEndpoint;
use api_base::tables::read::{items, text};
use bytes::Bytes;
use http::{Response, StatusCode};
use schema::types::Schema;
use schema::{Value, typed};
use serde_json::json;

use super::server::{ExtensionServer, JSON};

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

impl ExtensionServer {
    /// Fetches the server's resources in aggregated discovery format. Returns `None` if the server
    /// does not report them.
    pub(crate) async fn fetch_resources(&self, services: &dyn FindEndpoint) -> Option<Value> {
        let all = self.get(services, "/apis", AGGREGATED, None).await.and_then(parse_response);
        let version = match all.as_ref().and_then(|all| self.find_own_version(all)) {
            Some(version) => version.clone(),
            None => {
                let list = parse_response(self.get(services, &self.root(), JSON, None).await?)?;
                let list = normalize_as("meta/v1.APIResourceList", list)?;
                json!({"resources": from_legacy_list(&list)})
            }
        };
        let version = normalize_as("apidiscovery/v2.APIVersionDiscovery", version)?;
        let mut resources = items(&version, "resources").to_vec();
        resources.iter_mut().for_each(fill_kind);
        Some(resources.into())
    }

    fn find_own_version<'a>(&self, all: &'a Value) -> Option<&'a Value> {
        let group =
            items(all, "items").iter().find(|it| text(it, "metadata.name") == self.group)?;
        items(group, "versions").iter().find(|it| text(it, "version") == self.version)
    }
}

fn parse_response(response: Response<Bytes>) -> Option<Value> {
    serde_json::from_slice(response.body()).ok().filter(|_| response.status() == StatusCode::OK)
}

fn normalize_as(name: &str, value: Value) -> Option<Value> {
    let schema = Schema::builtin();
    typed::normalize(schema, schema.named(name)?, value).ok()
}

/// Adds an empty `responseKind` where it is missing. Compat: old clients crash on a resource
/// without that field.
fn fill_kind(resource: &mut Value) {
    if resource["responseKind"].is_null() {
        resource["responseKind"] = json!({"group": "", "version": "", "kind": ""});
    }
    let subresources = resource.get_mut("subresources").and_then(Value::as_array_mut);
    subresources.into_iter().flatten().for_each(fill_kind);
}

/// Converts a legacy `APIResourceList` to aggregated discovery format. The legacy list has the
/// subresource `a/b` next to `a`, while the aggregated format nests it inside `a`.
fn from_legacy_list(list: &Value) -> Vec<Value> {
    let mut resources: Vec<Value> = Vec::new();
    let mut indexes = std::collections::HashMap::new();
    let mut entries: Vec<&Value> = items(list, "resources").iter().collect();
    entries.sort_by_key(|legacy| text(legacy, "name").contains('/'));
    for legacy in entries {
        let name = text(legacy, "name");
        let (name, subresource) = name.split_once('/').unwrap_or((name, ""));
        let index = *indexes.entry(name).or_insert_with(|| {
            let scope = if legacy["namespaced"] == true { "Namespaced" } else { "Cluster" };
            resources.push(json!({"resource": name, "scope": scope, "subresources": []}));
            resources.len() - 1
        });
        let resource = &mut resources[index];
        let kind =
            json!({"group": legacy["group"], "version": legacy["version"], "kind": legacy["kind"]});
        if subresource.is_empty() {
            resource["responseKind"] = kind;
            resource["singularResource"] = legacy["singularName"].clone();
            for field in ["verbs", "shortNames", "categories"] {
                resource[field] = legacy[field].clone();
            }
        } else if let Some(all) = resource["subresources"].as_array_mut() {
            let verbs = &legacy["verbs"];
            all.push(json!({"subresource": subresource, "responseKind": kind, "verbs": verbs}));
        }
    }
    resources
}
