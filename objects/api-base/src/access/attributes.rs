//! The attributes of a request: its user, verb and resource.
//!
//! Invariant: the attributes are computed once per request. Authorizers, metrics and handlers read
//! the same value, so they cannot disagree about the resource or the verb.

use std::borrow::Cow;
use std::sync::Arc;

use http::Method;
use schema::types::ResourceFacts;

use super::action::{ActedOn, Action, ActionDetails, ActionObject};
use super::path::{Path, ResourcePath, path_segment_error};
use super::user::User;
use crate::selector::{FieldSelector, FieldTerm};

/// The operation that a request performs on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Reads one object.
    Get,
    /// Reads a collection.
    List,
    /// Streams the changes of a collection.
    Watch,
    /// Creates an object.
    Create,
    /// Replaces an object.
    Update,
    /// Changes parts of an object.
    Patch,
    /// Deletes one object.
    Delete,
    /// Deletes the selected objects of a collection.
    DeleteCollection,
}

impl Verb {
    /// Returns the verb's name as used in discovery and in RBAC rules.
    fn name(self) -> &'static str {
        match self {
            Verb::Get => "get",
            Verb::List => "list",
            Verb::Watch => "watch",
            Verb::Create => "create",
            Verb::Update => "update",
            Verb::Patch => "patch",
            Verb::Delete => "delete",
            Verb::DeleteCollection => "deletecollection",
        }
    }

    /// Maps an HTTP method and path to a verb, whether or not the resource supports that verb.
    fn from_request(method: &Method, path: &ResourcePath, watch: bool) -> Option<Self> {
        let is_named = path.name.is_some();
        Some(match *method {
            Method::GET | Method::HEAD if path.watch => Verb::Watch,
            Method::GET | Method::HEAD if is_named => Verb::Get,
            Method::GET | Method::HEAD if watch => Verb::Watch,
            Method::GET | Method::HEAD => Verb::List,
            Method::POST => Verb::Create,
            Method::PUT => Verb::Update,
            Method::PATCH => Verb::Patch,
            Method::DELETE if is_named => Verb::Delete,
            Method::DELETE => Verb::DeleteCollection,
            _ => return None,
        })
    }

    /// Returns whether this verb is valid for the HTTP method and the shape of the path.
    fn is_valid_for(self, method: &Method, path: &ResourcePath) -> bool {
        let is_named = path.name.is_some();
        match self {
            Verb::Get | Verb::List | Verb::Watch => *method == Method::GET,
            Verb::Create => is_named == path.subresource.is_some(),
            Verb::Update | Verb::Patch => is_named,
            Verb::Delete | Verb::DeleteCollection => true,
        }
    }
}

/// The query parameters that affect a request's attributes.
#[derive(Debug, Clone, Copy, Default)]
pub struct QuerySelection<'a> {
    /// The `watch` parameter.
    pub watch: bool,
    /// The `fieldSelector` parameter.
    pub fields: &'a str,
    /// The `labelSelector` parameter.
    pub labels: &'a str,
}

/// A function that looks up a served resource by group, version and plural name.
pub type FindServed<'a> = &'a dyn Fn(&str, &str, &str) -> Option<Arc<ResourceFacts>>;

/// The user, target and verb of a request.
#[derive(Debug, Clone)]
pub struct Attributes {
    /// The user on whose behalf the request runs.
    pub user: Arc<User>,
    /// The parsed path: either group, version, resource, subresource, namespace and name, or a
    /// non-resource path.
    pub path: Path,
    /// The resource that the path names. `None` for non-resource paths and for resources that are
    /// not served.
    pub facts: Option<Arc<ResourceFacts>>,
    /// The requested verb. `None` if the resource does not support the verb.
    pub verb: Option<Verb>,
    /// The verb that the user must be authorized for, whether or not the resource is served.
    authorization_verb: Cow<'static, str>,
    /// The terms of the request's field selector.
    fields: Vec<FieldTerm>,
    /// The text of the request's label selector.
    labels: String,
}

impl Attributes {
    /// Computes the attributes of a request.
    pub fn new(
        user: Arc<User>,
        method: &Method,
        path: Path,
        selected: QuerySelection<'_>,
        find: FindServed<'_>,
    ) -> Self {
        let Path::Resource(resource_path) = &path else {
            let authorization_verb = match *method {
                Method::GET => Cow::Borrowed("get"),
                _ => Cow::Owned(method.as_str().to_ascii_lowercase()),
            };
            return Attributes {
                user,
                path,
                facts: None,
                verb: None,
                authorization_verb,
                fields: Vec::new(),
                labels: String::new(),
            };
        };
        let facts = find_served_resource(find, resource_path);
        let verb = Verb::from_request(method, resource_path, selected.watch);
        let is_collection = matches!(verb, Some(Verb::List | Verb::Watch | Verb::DeleteCollection));
        let fields = match selected.fields {
            text if text.is_empty() || !is_collection || resource_path.watch => Vec::new(),
            // An invalid selector restricts nothing here; the handler rejects it later.
            text => FieldSelector::terms_of(text).unwrap_or_default(),
        };
        let has_labels = is_collection && !resource_path.watch;
        let labels = if has_labels { selected.labels.to_owned() } else { String::new() };
        let authorization_verb = Cow::Borrowed(verb.map_or("", Verb::name));
        let verb = verb.filter(|verb| {
            verb.is_valid_for(method, resource_path)
                && facts.as_ref().is_some_and(|facts| supports_verb(facts, resource_path, *verb))
        });
        Attributes { user, path, facts, verb, authorization_verb, fields, labels }
    }

    /// Returns the action that the user must be authorized to perform.
    pub fn action(&self) -> Action<'_> {
        let object = match &self.path {
            Path::Page(path) => ActionObject::Page(path),
            Path::Resource(path) => ActionObject::Resource(self.acted_on(path)),
        };
        Action { user: &self.user, verb: &self.authorization_verb, object }
    }

    /// Returns the further attributes of the action, for webhooks.
    pub fn details(&self) -> ActionDetails<'_> {
        match &self.path {
            Path::Page(_) => ActionDetails::default(),
            Path::Resource(path) => ActionDetails { version: &path.version, labels: &self.labels },
        }
    }

    fn acted_on<'a>(&'a self, path: &'a ResourcePath) -> ActedOn<'a> {
        let subresource = path.subresource.as_deref().unwrap_or_default();
        ActedOn {
            group: &path.group,
            resource: &path.resource,
            subresource: subresource.split('/').next().unwrap_or_default(),
            namespace: path.scope(),
            name: path.name.as_deref().unwrap_or_else(|| self.selected_name()),
            fields: &self.fields,
        }
    }

    /// Returns the object name from the field selector, if any. Compat: permission for one object
    /// also covers lists and watches that select the object by name.
    fn selected_name(&self) -> &str {
        let is_name = |term: &&FieldTerm| term.equal && term.field == "metadata.name";
        let reads = ["list", "watch"].contains(&&*self.authorization_verb);
        let name = self.fields.iter().find(is_name).filter(|_| reads).map(|term| &*term.value);
        let fits = |name: &&str| !name.contains('/') && path_segment_error(name).is_none();
        name.filter(fits).unwrap_or_default()
    }
}

/// Looks up the resource that a path names. Returns `None` if the path does not match the
/// resource's scope or subresources.
fn find_served_resource(find: FindServed<'_>, path: &ResourcePath) -> Option<Arc<ResourceFacts>> {
    let facts = find(&path.group, &path.version, &path.resource)?;
    // Compat: an empty namespace segment counts as a namespace here. A later step reports the
    // namespace as missing.
    let shape = (facts.namespaced, path.in_namespace, &path.name);
    let fits = !matches!(shape, (false, true, _) | (true, false, Some(_)));
    let subresource = match path.subresource.as_deref() {
        None => true,
        Some(name) => {
            let first = name.split('/').next().unwrap_or_default();
            let is_proxy = first == "proxy" && facts.subresource("proxy").is_some();
            facts.subresource(name).is_some() || is_proxy
        }
    };
    (fits && subresource).then_some(facts)
}

fn supports_verb(facts: &ResourceFacts, path: &ResourcePath, verb: Verb) -> bool {
    let listed = match path.subresource.as_deref() {
        None => facts.has_verb(verb.name()),
        Some(name) => {
            let name = name.split('/').next().unwrap_or_default();
            facts.subresource(name).is_some_and(|sub| sub.has_verb(verb.name()))
        }
    };
    // Compat: a request across all namespaces can only list or watch.
    let all_namespaces = facts.namespaced && !path.in_namespace;
    listed && (!all_namespaces || matches!(verb, Verb::List | Verb::Watch))
}

/// Looks up a built-in resource.
#[cfg(test)]
pub(super) fn builtin(group: &str, version: &str, plural: &str) -> Option<Arc<ResourceFacts>> {
    schema::types::Schema::builtin().resource(group, version, plural).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the resource and the verb that a request resolves to, if any.
    fn resolve(method: &Method, path: &str, watch: bool) -> (Option<String>, Option<Verb>) {
        let path = Path::parse(path).expect("valid escapes");
        let selected = QuerySelection { watch, ..QuerySelection::default() };
        let user = Arc::new(User::anonymous());
        let attributes = Attributes::new(user, method, path, selected, &builtin);
        (attributes.facts.map(|facts| facts.plural.to_string()), attributes.verb)
    }

    #[test]
    fn method_and_path_determine_the_resource_and_verb() {
        let object_path = "/apis/apps/v1/namespaces/a/deployments/web";
        let collection_path = "/apis/apps/v1/deployments";
        let deployments = || Some("deployments".to_owned());
        for (method, path, watch, verb) in [
            (&Method::GET, object_path, false, Some(Verb::Get)),
            // A GET of a named object is a get, even with `watch` in the query.
            (&Method::GET, object_path, true, Some(Verb::Get)),
            (&Method::GET, collection_path, false, Some(Verb::List)),
            (&Method::GET, collection_path, true, Some(Verb::Watch)),
            (&Method::PATCH, object_path, false, Some(Verb::Patch)),
            // These are unsupported: a delete across all namespaces, an update without a name, and
            // the OPTIONS method.
            (&Method::DELETE, collection_path, false, None),
            (&Method::PUT, collection_path, false, None),
            (&Method::OPTIONS, object_path, false, None),
        ] {
            assert_eq!(resolve(method, path, watch), (deployments(), verb), "{method} {path}");
        }
    }

    /// Formats the action to authorize as `verb group resource subresource namespace name`, or as
    /// `verb path`.
    fn format_action(method: &Method, path: &str, watch: bool, fields: &str) -> String {
        let path = Path::parse(path).expect("valid escapes");
        let selected = QuerySelection { watch, fields, labels: "" };
        let user = Arc::new(User::anonymous());
        let attributes = Attributes::new(user, method, path, selected, &builtin);
        let Action { verb, object, .. } = attributes.action();
        match object {
            ActionObject::Page(path) => format!("{verb} {path}"),
            ActionObject::Resource(on) => {
                let parts = [on.group, on.resource, on.subresource, on.namespace, on.name];
                format!("{verb} {}", parts.join("|"))
            }
        }
    }

    #[test]
    fn requests_require_the_same_permissions_as_in_kubernetes() {
        let pods = "/api/v1/namespaces/a/pods";
        let table = [
            (&Method::GET, "/healthz/", "", "get /healthz/"),
            (&Method::POST, "/nope", "", "post /nope"),
            (&Method::GET, "/api/v1/pods", "", "list |pods|||"),
            (&Method::DELETE, pods, "", "deletecollection |pods||a|"),
            (&Method::POST, pods, "", "create |pods||a|"),
            (&Method::GET, "/api/v1/namespaces/a/pods/p/proxy/x/y", "", "get |pods|proxy|a|p"),
            (&Method::PUT, "/api/v1/namespaces/a", "", "update |namespaces||a|a"),
            (&Method::GET, "/api/v1/watch/namespaces/a/pods/p", "", "watch |pods||a|p"),
            // Requests for resources that are not served need authorization too.
            (&Method::GET, "/apis/x/v1/things/t", "", "get x|things|||t"),
            (&Method::PUT, pods, "", "update |pods||a|"),
            (&Method::GET, pods, "metadata.name=p", "list |pods||a|p"),
            (&Method::GET, pods, "metadata.name!=p", "list |pods||a|"),
            (&Method::GET, pods, "metadata.name=a/b", "list |pods||a|"),
            (&Method::DELETE, pods, "metadata.name=p", "deletecollection |pods||a|"),
        ];
        for (method, path, fields, wanted) in table {
            assert_eq!(format_action(method, path, false, fields), wanted, "{method} {path}");
        }
        assert_eq!(format_action(&Method::GET, pods, true, "metadata.name=p"), "watch |pods||a|p");
    }

    #[test]
    fn unserved_paths_resolve_to_no_resource_or_verb() {
        for path in [
            "/apis/apps/v1/deployment",
            "/apis/apps/v1/deployments/web",
            "/apis/apps/v1/namespaces/a/deployments/web/nothing",
            "/api/v1/namespaces/a/nodes",
            "/version",
        ] {
            assert_eq!(resolve(&Method::GET, path, false), (None, None), "{path}");
        }
    }
}
