//! The kinds of Kubernetes are named in one folder of the API server, so that one more costs one
//! file there.
//!
//! Invariant: the words looked for are the resources and kinds of the facts that the server is made
//! by.

use std::collections::HashSet;
use std::sync::LazyLock;

const CRATE: &str = "objects/apiserver/src/";
const FACTS: &str = include_str!("../../../objects/schema/facts/kubernetes-1.37");

/// Files and folders of the crate that may name kinds.
const MAY_NAME: &[&str] = &[
    // The right to act as an account or a node is one to that kind.
    "access/impersonation.rs",
    // The grammar of paths: a namespace stands before what is in it.
    "access/path.rs",
    // The members of a rule, one of which is called like a resource.
    "audit/policy.rs",
    "resources/",
    // These are answered at once and never stored.
    "rest/reviews.rs",
    "rest/verbs.rs",
    // The objects that every cluster begins with.
    "serve/bootstrap/",
    // An event owns nothing.
    "validation/metadata.rs",
];

/// Folders that may use the folder of the kinds. The second passes the kinds to the registry.
const MAY_USE: &[&str] = &["resources/", "serve/"];

static WORDS: LazyLock<HashSet<&str>> = LazyLock::new(|| {
    let resources = FACTS.lines().filter_map(|line| line.strip_prefix("resource "));
    // `apps/v1 deployments deployment Deployment …`
    let words = resources.flat_map(|line| {
        let mut words = line.split(' ');
        [words.nth(1), words.nth(1)]
    });
    words.flatten().collect()
});

fn is_outside(path: &str, folders: &[&str]) -> bool {
    let file = path.strip_prefix(CRATE);
    file.is_some_and(|file| !folders.iter().any(|folder| file.starts_with(folder)))
}

/// Whether a text in the code of a file is a kind or resource that the file must not know.
pub(super) fn is_foreign(path: &str, text: &str) -> bool {
    is_outside(path, MAY_NAME) && WORDS.contains(text)
}

/// Whether a file uses the folder of the kinds, and must not.
pub(super) fn uses_kinds(path: &str, name: &str) -> bool {
    let names_it = name == "crate::resources" || name.starts_with("crate::resources::");
    names_it && is_outside(path, MAY_USE)
}
