//! Checks that Kubernetes kinds are named in only one directory of the API server, so that adding a
//! kind takes one file there.
//!
//! Invariant: the names searched for are the resources and kinds in the fact file that the server
//! is built from.

use std::collections::HashSet;
use std::sync::LazyLock;

/// The crates of the API server, below `objects/`.
const CRATES: &[&str] = &["api-base/src/", "api-storage/src/", "apiserver/src/"];
const FACTS: &str = include_str!("../../../objects/schema/facts/kubernetes-1.37");

/// Files and folders of these crates that may name kinds.
const MAY_NAME: &[&str] = &[
    // Impersonating a service account or a node is authorized against that resource.
    "access/impersonation.rs",
    // Request paths put `namespaces` before namespaced resources.
    "access/path.rs",
    // Most admission plugins apply to specific resources.
    "admission/",
    // One field of an audit rule has the same name as a resource.
    "audit/policy.rs",
    // These parts of the server read specific objects.
    "authenticators/",
    "authorizers/",
    "controllers/",
    "resource_metrics/",
    "resources/",
    // These files handle resources that are evaluated immediately and never stored.
    "rest/component_statuses.rs",
    "rest/reviews.rs",
    "rest/verbs.rs",
    // Logs, exec and proxies lead to pods, services and nodes.
    "rest/streams/",
    // The objects that every cluster begins with.
    "serve/bootstrap/",
    // Validation forbids an Event as an owner.
    "validation/metadata.rs",
];

/// The folders that may import from `resources`. `serve/` passes the kinds to the registry.
const MAY_USE: &[&str] = &[
    "authorizers/",
    "fairness/mod.rs",
    "resource_metrics/",
    "rest/proxy.rs",
    "admission/",
    "controllers/",
    "resources/",
    "rest/streams/",
    "serve/",
];

static KIND_NAMES: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    let resources = FACTS.lines().filter_map(|line| line.strip_prefix("resource "));
    // A line looks like `apps/v1 deployments deployment Deployment …`.
    let words = resources.flat_map(|line| {
        let mut words = line.split(' ');
        [words.nth(1), words.nth(1)]
    });
    words.flatten().collect()
});

fn is_outside(path: &str, folders: &[&str]) -> bool {
    let file = path.strip_prefix("objects/");
    let file = file.and_then(|file| CRATES.iter().find_map(|folder| file.strip_prefix(folder)));
    file.is_some_and(|file| !folders.iter().any(|folder| file.starts_with(folder)))
}

/// Returns whether a string literal names a kind or resource that the file must not know.
pub(super) fn is_foreign(path: &str, text: &str) -> bool {
    is_outside(path, MAY_NAME) && KIND_NAMES.contains(text)
}

/// Returns whether a file imports from `resources` without being allowed to.
pub(super) fn uses_kinds(path: &str, name: &str) -> bool {
    let names_it = name == "crate::resources" || name.starts_with("crate::resources::");
    names_it && is_outside(path, MAY_USE)
}
