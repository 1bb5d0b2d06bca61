//! Builds the OpenAPI paths of a group version from its resources.
//!
//! Compat: Kubernetes' documents also have the deprecated `watch/` paths. They are omitted, because
//! no client looks them up. Must not know: what schemas look like.

use serde_json::{Map, json};

use super::operations::{self, OperationAction, OperationSchemas};
use super::schemas::Roots;
use crate::Value;
use crate::types::{Gvk, ResourceFacts, Schema, SubresourceFacts};

/// The HTTP methods of a proxy subresource.
const PROXIED: &[&str] = &["delete", "get", "head", "options", "patch", "post", "put"];

/// Returns the root path of a group version, such as `/api/v1/` or `/apis/apps/v1/`.
pub(super) fn root(group: &str, version: &str) -> String {
    if group.is_empty() { format!("/api/{version}/") } else { format!("/apis/{group}/{version}/") }
}

/// Builds a single discovery path whose GET operation returns `kind`.
pub(super) fn discovery_path(
    path: &str,
    operation_id: &str,
    kind: &str,
    roots: &mut Roots<'_>,
) -> Map<String, Value> {
    let response = roots.kind("", "v1", kind).unwrap_or_default();
    let operation = operations::discovery(operation_id.to_owned(), &response);
    [(path.to_owned(), json!({"get": operation}))].into_iter().collect()
}

/// Builds the discovery path of a group, such as `/apis/apps/`.
pub(super) fn group_paths(group: &str, roots: &mut Roots<'_>) -> Map<String, Value> {
    let operation_id = format!("get{}APIGroup", operation_id_stem(group, ""));
    discovery_path(&format!("/apis/{group}/"), &operation_id, "APIGroup", roots)
}

/// Builds the paths of these resources, which share one group version and one schema.
pub(super) fn group_version_paths<'facts>(
    schema: &Schema,
    group: &str,
    version: &str,
    resources: impl Iterator<Item = &'facts ResourceFacts>,
    roots: &mut Roots<'_>,
) -> Map<String, Value> {
    let root = root(group, version);
    let mut paths =
        Paths { schema, roots, id_stem: operation_id_stem(group, version), paths: Map::new() };
    paths.discovery(&root);
    resources.for_each(|resource| paths.resource(&root, resource));
    paths.paths
}

/// Returns the group version as it appears in operation IDs: `AppsV1`, `CoreV1`,
/// `FlowcontrolApiserverV1`.
fn operation_id_stem(group: &str, version: &str) -> String {
    let group = group.trim_end_matches(".k8s.io").split('.').map(capitalize).collect::<String>();
    let group = if group.is_empty() { "Core".to_owned() } else { group };
    group + &capitalize(version)
}

fn capitalize(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

struct Paths<'build, 'schema> {
    schema: &'build Schema,
    roots: &'build mut Roots<'schema>,
    id_stem: String,
    paths: Map<String, Value>,
}

impl Paths<'_, '_> {
    fn discovery(&mut self, root: &str) {
        let operation_id = format!("get{}APIResources", self.id_stem);
        self.paths.append(&mut discovery_path(root, &operation_id, "APIResourceList", self.roots));
    }

    fn add(&mut self, path: &str, method: &str, operation: Value) {
        let item = self.paths.entry(path).or_insert_with(
            || json!({"parameters": operations::path_parameters(path, !path.contains("/proxy"))}),
        );
        item[method] = operation;
    }

    fn resource(&mut self, root: &str, resource: &ResourceFacts) {
        let kind = gvk(&resource.group, &resource.version, &resource.kind);
        let (within, scope) = if resource.namespaced {
            (format!("{root}namespaces/{{namespace}}/{}", resource.plural), "Namespaced")
        } else {
            (root.to_owned() + &resource.plural, "")
        };
        let one = format!("{within}/{{name}}");
        let (id_stem, name) = (self.id_stem.clone(), &resource.kind);
        let id = |verb: &str| format!("{verb}{id_stem}{scope}{name}");
        let collection_id = format!("delete{id_stem}Collection{scope}{name}");
        let variants: [(&str, &str, &str, OperationAction, String); 7] = [
            ("list", &within, "get", OperationAction::List, id("list")),
            ("create", &within, "post", OperationAction::Create, id("create")),
            (
                "deletecollection",
                &within,
                "delete",
                OperationAction::DeleteCollection,
                collection_id,
            ),
            ("get", &one, "get", OperationAction::Get, id("read")),
            ("update", &one, "put", OperationAction::Replace, id("replace")),
            ("patch", &one, "patch", OperationAction::Patch, id("patch")),
            ("delete", &one, "delete", OperationAction::Delete, id("delete")),
        ];
        for (verb, path, method, action, id) in variants {
            if resource.has_verb(verb) {
                let mut schemas = self.operation_schemas(action, &kind);
                if action == OperationAction::Delete && resource.returns_deleted {
                    schemas.response = self.operation_schemas(OperationAction::Get, &kind).response;
                }
                self.add(path, method, operations::operation(action, id, &kind, schemas));
            }
        }
        if resource.namespaced && resource.has_verb("list") {
            let id = format!("list{id_stem}{name}ForAllNamespaces");
            let schemas = self.operation_schemas(OperationAction::List, &kind);
            let operation = operations::operation(OperationAction::List, id, &kind, schemas);
            self.add(&(root.to_owned() + &resource.plural), "get", operation);
        }
        if resource.has_verb("watch") {
            // Include `WatchEvent` explicitly: no path refers to it, but every watch returns it.
            self.roots.kind("", "v1", "WatchEvent");
        }
        for sub in &resource.subresources {
            self.subresource(&one, &format!("{scope}{name}"), sub);
            self.read_options(resource, &format!("{one}/{}", sub.name), sub);
        }
    }

    fn subresource(&mut self, one: &str, id_stem: &str, sub: &SubresourceFacts) {
        let kind = gvk(&sub.group, &sub.version, &sub.kind);
        let path = format!("{one}/{}", sub.name);
        let id_stem = format!("{id_stem}{}", capitalize(&sub.name));
        if sub.kind.ends_with("Options") {
            self.add_connect_paths(&path, &id_stem, &kind, sub);
            return;
        }
        let variants = [
            ("get", "get", OperationAction::Get, "read"),
            ("create", "post", OperationAction::Create, "create"),
            ("update", "put", OperationAction::Replace, "replace"),
            ("patch", "patch", OperationAction::Patch, "patch"),
        ];
        for (verb, method, action, word) in variants {
            if sub.has_verb(verb) {
                let id = format!("{word}{}{id_stem}", self.id_stem);
                let schemas = self.operation_schemas(action, &kind);
                self.add(&path, method, operations::operation(action, id, &kind, schemas));
            }
        }
    }

    /// Adds the query parameters of a subresource that has its own options kind, such as logs.
    fn read_options(&mut self, resource: &ResourceFacts, path: &str, sub: &SubresourceFacts) {
        let kind = format!("{}{}Options", resource.kind, capitalize(&sub.name));
        if kind == sub.kind {
            return;
        }
        let Some(id) = self.schema.kind(&resource.group, &resource.version, &kind) else { return };
        let options = operations::options(self.schema.get(id));
        operations::set_text_response(&mut self.paths[path]["get"]);
        if let Some(parameters) = self.paths[path]["parameters"].as_array_mut() {
            parameters.extend(options);
        }
    }

    /// Adds the paths of a streaming or proxy subresource, whose kind is its options type.
    fn add_connect_paths(&mut self, path: &str, id_stem: &str, kind: &Gvk, sub: &SubresourceFacts) {
        let options = self.schema.kind(&kind.group, &kind.version, &kind.kind);
        let options = options.map(|id| operations::options(self.schema.get(id)));
        let proxy = sub.name == "proxy";
        let methods: &[&str] = if proxy { PROXIED } else { &["get", "post"] };
        let variants = [(path.to_owned(), ""), (format!("{path}/{{path}}"), "WithPath")];
        for (path, ending) in variants.into_iter().take(if proxy { 2 } else { 1 }) {
            for method in methods {
                let id = format!("connect{}{}{id_stem}{ending}", self.id_stem, capitalize(method));
                let response = json!({"type": "string"});
                let schemas = OperationSchemas { request: None, response, is_custom: false };
                self.add(
                    &path,
                    method,
                    operations::operation(OperationAction::Connect, id, kind, schemas),
                );
            }
            let mut parameters = operations::path_parameters(&path, false);
            parameters.extend(options.iter().flatten().cloned());
            self.paths[&path]["parameters"] = parameters.into();
        }
    }

    fn operation_schemas(&mut self, action: OperationAction, kind: &Gvk) -> OperationSchemas {
        let Gvk { group, version, kind } = kind;
        let object = self.roots.kind(group, version, kind).unwrap_or_default();
        let list = || match self.schema.custom(version, kind) {
            Some(custom) => custom.list_kind.to_string(),
            None => format!("{kind}List"),
        };
        let (request, response) = match action {
            OperationAction::Get | OperationAction::Connect => (None, object),
            OperationAction::List => {
                let list = list();
                (None, self.roots.kind(group, version, &list).unwrap_or_default())
            }
            OperationAction::Create | OperationAction::Replace => (Some(object.clone()), object),
            OperationAction::Patch => (Some(self.roots.patch()), object),
            OperationAction::Delete | OperationAction::DeleteCollection => (
                self.roots.kind("", "v1", "DeleteOptions"),
                self.roots.kind("", "v1", "Status").unwrap_or_default(),
            ),
        };
        OperationSchemas { request, response, is_custom: !self.schema.custom.is_empty() }
    }
}

fn gvk(group: &str, version: &str, kind: &str) -> Gvk {
    Gvk { group: group.to_owned(), version: version.to_owned(), kind: kind.to_owned() }
}
