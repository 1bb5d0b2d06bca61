//! Checks that the generic parts of the API server name no Kubernetes kinds, so that adding a kind
//! takes one file in the crate `resources`.
//!
//! Invariant: the names searched for are the resources and kinds in the fact file that the server
//! is built from.

use std::collections::HashSet;
use std::sync::LazyLock;

/// The generic crates of the API server, below `objects/`: all but `resources` and `admission`.
const CRATES: &[&str] = &["api-base/src/", "api-storage/src/", "registry/src/", "apiserver/src/"];
pub(super) const FACTS: &str = include_str!("../../../../objects/schema/facts/kubernetes");

/// Files and folders of these crates that may name kinds.
const MAY_NAME: &[&str] = &[
    // Impersonating a service account or a node is authorized against that resource.
    "access/impersonation.rs",
    // Request paths put `namespaces` before namespaced resources.
    "access/path.rs",
    // One field of an audit rule has the same name as a resource.
    "audit/policy.rs",
    // These parts of the server read specific objects.
    "authenticators/",
    "authorizers/",
    "controllers/",
    "past/",
    "resource_metrics/",
    // These files handle resources that are evaluated immediately and never stored.
    "rest/component_statuses.rs",
    "rest/reviews.rs",
    "rest/verbs.rs",
    // Logs, exec and proxies lead to pods, services and nodes.
    "rest/streams/",
    // The objects that every cluster begins with.
    "serve/bootstrap/",
    // The finalization of a namespace reads the definitions that the catalogue may still lack.
    "unserved.rs",
    // Validation forbids an Event as an owner.
    "validation/metadata.rs",
];

/// The files and folders that may import from the crate `resources`.
const MAY_USE: &[&str] = &[
    "authorizers/",
    "controllers/",
    // Requests that match no flow schema get one of the default schemas.
    "fairness/mod.rs",
    // A fork reads the objects of its source before the server starts.
    "past/fork.rs",
    // An undeleted Service gives up a port that is taken.
    "past/undelete/kinds.rs",
    "resource_metrics/",
    // These handlers connect to Services, pods and nodes.
    "rest/proxy.rs",
    "rest/streams/",
    // Startup passes the kinds to the registry.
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
    name.starts_with("resources::") && is_outside(path, MAY_USE)
}
