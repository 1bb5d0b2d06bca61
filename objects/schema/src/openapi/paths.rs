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
pub(super) fn one(
    path: &str,
    operation_id: &str,
    kind: &str,
    roots: &mut Roots<'_>,
) -> Map<String, Value> {
    let answer = roots.kind("", "v1", kind).unwrap_or_default();
    let operation = operations::discovery(operation_id.to_owned(), &answer);
    [(path.to_owned(), json!({"get": operation}))].into_iter().collect()
}

/// Builds the discovery path of a group, such as `/apis/apps/`.
pub(super) fn of_group(group: &str, roots: &mut Roots<'_>) -> Map<String, Value> {
    let operation_id = format!("get{}APIGroup", words(group, ""));
    one(&format!("/apis/{group}/"), &operation_id, "APIGroup", roots)
}

/// Builds the paths of these resources, which share one group version and one schema.
pub(super) fn of_group_version<'facts>(
    schema: &Schema,
    group: &str,
    version: &str,
    rows: impl Iterator<Item = &'facts ResourceFacts>,
    roots: &mut Roots<'_>,
) -> Map<String, Value> {
    let root = root(group, version);
    let mut paths = Paths { schema, roots, words: words(group, version), paths: Map::new() };
    paths.discovery(&root);
    rows.for_each(|row| paths.resource(&root, row));
    paths.paths
}

/// Returns the group version as it appears in operation IDs: `AppsV1`, `CoreV1`,
/// `FlowcontrolApiserverV1`.
fn words(group: &str, version: &str) -> String {
    let group = group.trim_end_matches(".k8s.io").split('.').map(capitalised).collect::<String>();
    let group = if group.is_empty() { "Core".to_owned() } else { group };
    group + &capitalised(version)
}

fn capitalised(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

struct Paths<'build, 'schema> {
    schema: &'build Schema,
    roots: &'build mut Roots<'schema>,
    words: String,
    paths: Map<String, Value>,
}

impl Paths<'_, '_> {
    fn discovery(&mut self, root: &str) {
        let operation_id = format!("get{}APIResources", self.words);
        self.paths.append(&mut one(root, &operation_id, "APIResourceList", self.roots));
    }

    fn add(&mut self, path: &str, method: &str, operation: Value) {
        let item = self.paths.entry(path).or_insert_with(
            || json!({"parameters": operations::of_path(path, !path.contains("/proxy"))}),
        );
        item[method] = operation;
    }

    fn resource(&mut self, root: &str, row: &ResourceFacts) {
        let kind = gvk(&row.group, &row.version, &row.kind);
        let (within, scope) = if row.namespaced {
            (format!("{root}namespaces/{{namespace}}/{}", row.plural), "Namespaced")
        } else {
            (root.to_owned() + &row.plural, "")
        };
        let one = format!("{within}/{{name}}");
        let (words, name) = (self.words.clone(), &row.kind);
        let ways: [(&str, &str, &str, OperationAction, String); 7] = [
            ("list", &within, "get", OperationAction::List, format!("list{words}{scope}{name}")),
            (
                "create",
                &within,
                "post",
                OperationAction::Create,
                format!("create{words}{scope}{name}"),
            ),
            (
                "deletecollection",
                &within,
                "delete",
                OperationAction::DeleteCollection,
                format!("delete{words}Collection{scope}{name}"),
            ),
            ("get", &one, "get", OperationAction::Get, format!("read{words}{scope}{name}")),
            (
                "update",
                &one,
                "put",
                OperationAction::Replace,
                format!("replace{words}{scope}{name}"),
            ),
            ("patch", &one, "patch", OperationAction::Patch, format!("patch{words}{scope}{name}")),
            (
                "delete",
                &one,
                "delete",
                OperationAction::Delete,
                format!("delete{words}{scope}{name}"),
            ),
        ];
        for (verb, path, method, action, id) in ways {
            if row.has_verb(verb) {
                let mut spoken = self.spoken(action, &kind);
                if action == OperationAction::Delete && row.returns_deleted {
                    spoken.answer = self.spoken(OperationAction::Get, &kind).answer;
                }
                self.add(path, method, operations::operation(action, id, &kind, spoken));
            }
        }
        if row.namespaced && row.has_verb("list") {
            let id = format!("list{words}{name}ForAllNamespaces");
            let spoken = self.spoken(OperationAction::List, &kind);
            let operation = operations::operation(OperationAction::List, id, &kind, spoken);
            self.add(&(root.to_owned() + &row.plural), "get", operation);
        }
        if row.has_verb("watch") {
            // Include `WatchEvent` explicitly: no path refers to it, but every watch returns it.
            self.roots.kind("", "v1", "WatchEvent");
        }
        for sub in &row.subresources {
            self.subresource(&one, &format!("{scope}{name}"), sub);
            self.read_options(row, &format!("{one}/{}", sub.name), sub);
        }
    }

    fn subresource(&mut self, one: &str, words: &str, sub: &SubresourceFacts) {
        let kind = gvk(&sub.group, &sub.version, &sub.kind);
        let path = format!("{one}/{}", sub.name);
        let words = format!("{words}{}", capitalised(&sub.name));
        if sub.kind.ends_with("Options") {
            self.connected(&path, &words, &kind, sub);
            return;
        }
        let ways = [
            ("get", "get", OperationAction::Get, "read"),
            ("create", "post", OperationAction::Create, "create"),
            ("update", "put", OperationAction::Replace, "replace"),
            ("patch", "patch", OperationAction::Patch, "patch"),
        ];
        for (verb, method, action, word) in ways {
            if sub.has_verb(verb) {
                let id = format!("{word}{}{words}", self.words);
                let spoken = self.spoken(action, &kind);
                self.add(&path, method, operations::operation(action, id, &kind, spoken));
            }
        }
    }

    /// Adds the query parameters of a subresource that has its own options kind, such as logs.
    fn read_options(&mut self, row: &ResourceFacts, path: &str, sub: &SubresourceFacts) {
        let kind = format!("{}{}Options", row.kind, capitalised(&sub.name));
        if kind == sub.kind {
            return;
        }
        let Some(id) = self.schema.kind(&row.group, &row.version, &kind) else { return };
        let options = operations::options(self.schema.get(id));
        operations::answer_text(&mut self.paths[path]["get"]);
        if let Some(parameters) = self.paths[path]["parameters"].as_array_mut() {
            parameters.extend(options);
        }
    }

    /// Adds the paths of a streaming or proxy subresource, whose kind is its options type.
    fn connected(&mut self, path: &str, words: &str, kind: &Gvk, sub: &SubresourceFacts) {
        let options = self.schema.kind(&kind.group, &kind.version, &kind.kind);
        let options = options.map(|id| operations::options(self.schema.get(id)));
        let proxy = sub.name == "proxy";
        let methods: &[&str] = if proxy { PROXIED } else { &["get", "post"] };
        let ways = [(path.to_owned(), ""), (format!("{path}/{{path}}"), "WithPath")];
        for (path, ending) in ways.into_iter().take(if proxy { 2 } else { 1 }) {
            for method in methods {
                let id = format!("connect{}{}{words}{ending}", self.words, capitalised(method));
                let answer = json!({"type": "string"});
                let spoken = OperationSchemas { request: None, answer, is_custom: false };
                self.add(
                    &path,
                    method,
                    operations::operation(OperationAction::Connect, id, kind, spoken),
                );
            }
            let mut parameters = operations::of_path(&path, false);
            parameters.extend(options.iter().flatten().cloned());
            self.paths[&path]["parameters"] = parameters.into();
        }
    }

    fn spoken(&mut self, action: OperationAction, kind: &Gvk) -> OperationSchemas {
        let Gvk { group, version, kind } = kind;
        let object = self.roots.kind(group, version, kind).unwrap_or_default();
        let list = || match self.schema.custom(version, kind) {
            Some(custom) => custom.list_kind.to_string(),
            None => format!("{kind}List"),
        };
        let (request, answer) = match action {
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
        OperationSchemas { request, answer, is_custom: !self.schema.custom.is_empty() }
    }
}

fn gvk(group: &str, version: &str, kind: &str) -> Gvk {
    Gvk { group: group.to_owned(), version: version.to_owned(), kind: kind.to_owned() }
}
