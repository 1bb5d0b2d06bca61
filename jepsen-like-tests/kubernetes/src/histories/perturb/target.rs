//! Reads from a request's method and URL which resource it addresses, and how.
//!
//! Must not know: the list of resources, so that every controller is perturbed alike.

use http::{Method, Uri};

/// The verb of a request to a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verb {
    Get,
    List,
    Watch,
    Create,
    /// An update or a patch.
    Update,
    Delete,
}

/// The object or collection of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) verb: Verb,
    /// The resource with its subresource, such as `pods` or `pods/binding`.
    pub(crate) resource: String,
    /// Empty for an object without a namespace, and for a request to all namespaces.
    pub(crate) namespace: String,
    /// Empty for a collection, and so for most creations.
    pub(crate) name: String,
}

impl Target {
    /// Returns `None` for a request that addresses no resource, such as discovery.
    pub(crate) fn parse(method: &Method, uri: &Uri) -> Option<Self> {
        let segments = Vec::from_iter(uri.path().split('/').filter(|it| !it.is_empty()));
        let (["api", _, path @ ..] | ["apis", _, _, path @ ..]) = segments.as_slice() else {
            return None;
        };
        let (namespace, path) = match path {
            ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => ("", path),
            ["namespaces", namespace, rest @ ..] => (*namespace, rest),
            _ => ("", path),
        };
        let (resource, name) = match path {
            [] => return None,
            [resource] => ((*resource).to_owned(), ""),
            [resource, name] => ((*resource).to_owned(), *name),
            [resource, name, subresource, ..] => (format!("{resource}/{subresource}"), *name),
        };
        let verb = match method.as_str() {
            "POST" => Verb::Create,
            "PUT" | "PATCH" => Verb::Update,
            "DELETE" => Verb::Delete,
            _ if matches!(find_parameter(uri, "watch"), Some("true" | "1")) => Verb::Watch,
            _ if name.is_empty() => Verb::List,
            _ => Verb::Get,
        };
        Some(Self { verb, resource, namespace: namespace.to_owned(), name: name.to_owned() })
    }

    /// Returns the verb and the resource, by which faults choose writes.
    pub(super) fn kind(&self) -> String {
        format!("{:?} {}", self.verb, self.resource)
    }

    /// Returns whether the request is a step of a leader election.
    pub(super) fn is_election(&self) -> bool {
        self.resource == "leases" && self.namespace == "kube-system"
    }
}

fn find_parameter<'a>(uri: &'a Uri, name: &str) -> Option<&'a str> {
    uri.query()?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// Rewrites a list so that it returns the state at `revision`, as a lagging server would. Returns
/// `None` if the list does not allow that: it is consistent, or requires a later revision.
pub(super) fn list_at(uri: &Uri, revision: u64) -> Option<Uri> {
    let oldest: u64 = find_parameter(uri, "resourceVersion")?.parse().ok()?;
    if oldest > revision || find_parameter(uri, "resourceVersionMatch") == Some("Exact") {
        return None;
    }
    let others = uri.query()?.split('&').filter(|pair| !pair.starts_with("resourceVersion"));
    let exact = format!("resourceVersion={revision}&resourceVersionMatch=Exact");
    let query = Vec::from_iter(others.chain([exact.as_str()])).join("&");
    format!("{}?{query}", uri.path()).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_classified_by_verb_resource_and_object() {
        let table = [
            ("GET", "/api/v1/pods?limit=5&watch=true", "Watch pods /"),
            ("GET", "/api/v1/namespaces", "List namespaces /"),
            ("GET", "/api/v1/namespaces/a", "Get namespaces /a"),
            ("PUT", "/api/v1/namespaces/a/finalize", "Update namespaces/finalize /a"),
            ("POST", "/api/v1/namespaces/a/pods?", "Create pods a/"),
            ("POST", "/api/v1/namespaces/a/pods/b/binding", "Create pods/binding a/b"),
            ("DELETE", "/apis/batch/v1/namespaces/a/jobs/b", "Delete jobs a/b"),
            ("GET", "/apis/batch/v1", ""),
            ("GET", "/healthz", ""),
        ];
        for (method, uri, expected) in table {
            let target = Target::parse(&method.parse().unwrap(), &uri.parse().unwrap());
            let text = target.map(|it| format!("{} {}/{}", it.kind(), it.namespace, it.name));
            assert_eq!(text.unwrap_or_default(), expected, "{uri}");
        }
    }

    #[test]
    fn only_a_list_that_allows_an_older_state_gets_one() {
        let older = "/p?limit=5&resourceVersion=7&resourceVersionMatch=Exact";
        let table = [
            ("/p?limit=5&resourceVersion=0", Some(older)),
            ("/p?resourceVersion=6&resourceVersionMatch=NotOlderThan&limit=5", Some(older)),
            ("/p?resourceVersion=8", None),
            ("/p?resourceVersion=6&resourceVersionMatch=Exact", None),
            ("/p?resourceVersion=", None),
            ("/p?limit=5", None),
        ];
        for (uri, expected) in table {
            let rewritten = list_at(&uri.parse().unwrap(), 7).map(|it| it.to_string());
            assert_eq!(rewritten.as_deref(), expected, "{uri}");
        }
    }
}
