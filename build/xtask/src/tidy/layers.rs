//! The rules on which crates may depend on each other. They name folders, so a new crate is covered
//! by the rules of the folder that it is in.
//!
//! The rules also cover indirect dependencies, and the dependencies of tests.

use std::collections::{BTreeSet, VecDeque};

use super::crates::Crate;
use super::{Findings, Rule};

const TOP_LEVEL_FOLDERS_MAX: usize = 12;

/// The crates that use the Kubernetes API as clients.
pub(super) const API_CLIENTS: &[&str] = &[
    "objects/controller-runtime",
    "objects/controllers",
    "objects/scheduler",
    "objects/simulated-nodes",
];
/// The crates that the tests of any crate may use.
const TEST_SUPPORT: &[&str] = &["jepsen-like-tests/"];
const PRODUCT: &[&str] = &[
    "cluster-tools/",
    "engram/",
    "objects/",
    "platform/",
    "proto/",
    "raft/",
    "server/",
    "store/",
    "watch/",
];

/// A limit on the dependencies of some crates. `store/` stands for every crate in that folder, and
/// `store` only for the crate at its top.
pub(super) struct LayerRule {
    statement: &'static str,
    pub(super) crates: &'static [&'static str],
    pub(super) may_use: &'static [&'static str],
}

/// A dependency must be allowed by every rule that covers its crate.
pub(super) const RULES: &[LayerRule] = &[
    LayerRule { statement: "The product uses no test crate.", crates: PRODUCT, may_use: PRODUCT },
    LayerRule {
        statement: "`platform/` and `proto/` use neither the store nor the control plane.",
        crates: &["platform/", "proto/"],
        may_use: &["platform/", "proto/"],
    },
    LayerRule {
        statement: "The crates in `store/` know nothing about consensus, watchers or Kubernetes.",
        crates: &["store/"],
        may_use: &["platform/", "proto/", "store/"],
    },
    LayerRule {
        statement: "`raft` builds on `store`, and does not use `watch`.",
        crates: &["raft/"],
        may_use: &["platform/", "proto/", "store", "raft/"],
    },
    LayerRule {
        statement: "`watch` builds on `store`, and does not use `raft`.",
        crates: &["watch/"],
        may_use: &["platform/", "proto/", "store", "watch/"],
    },
    LayerRule {
        statement: "`server` uses nothing in `objects/` or `cluster-tools/`.",
        crates: &["server/"],
        may_use: &["platform/", "proto/", "store/", "raft/", "watch/", "server/"],
    },
    LayerRule {
        statement: "`engram server` and the store's tools contain no Kubernetes code.",
        crates: &["cluster-tools/member", "cluster-tools/ctl"],
        may_use: &["platform/", "proto/", "store/", "raft/", "watch/", "server/", "cluster-tools/"],
    },
    LayerRule {
        statement: "The control plane knows the store only by its public API and its backups.",
        crates: &["objects/"],
        may_use: &[
            "platform/",
            "proto/messages",
            "proto/services",
            "store/archive",
            "store/bbolt",
            "objects/",
        ],
    },
    LayerRule {
        statement: "The controllers, the scheduler and the simulated nodes are only API clients.",
        crates: API_CLIENTS,
        may_use: &[
            "platform/",
            "objects/values",
            "objects/cel",
            "objects/controller-runtime",
            "objects/scheduler",
            "objects/simulated-nodes",
        ],
    },
    LayerRule {
        statement: "The rig, the checkers and the harnesses test the servers from outside.",
        crates: &[
            "jepsen-like-tests/rig",
            "jepsen-like-tests/checkers",
            "jepsen-like-tests/store/harness",
            "jepsen-like-tests/kubernetes",
        ],
        may_use: &["platform/", "proto/", "objects/values", "objects/schema", "jepsen-like-tests/"],
    },
];

/// Reports the shortest chain of dependencies by which a crate breaks a rule.
pub(super) fn check(crates: &[Crate], findings: &mut Findings) {
    for rule in RULES {
        for krate in crates.iter().filter(|it| covers(rule.crates, &it.folder)) {
            if let Some(chain) = find_forbidden_chain(rule, krate, crates) {
                let message = format!("{chain} breaks this rule: {}", rule.statement);
                findings.add(Rule::Layer, &krate.manifest(), 0, message);
            }
        }
    }
}

/// Checks the number of top-level folders that hold source files.
pub(super) fn check_folders(sources: &[(String, String)], findings: &mut Findings) {
    let folders = sources.iter().filter_map(|(path, _)| Some(path.split_once('/')?.0));
    let folders: BTreeSet<&str> = folders.collect();
    if folders.len() > TOP_LEVEL_FOLDERS_MAX {
        let message = format!("more than {TOP_LEVEL_FOLDERS_MAX} top-level folders: {folders:?}");
        findings.add(Rule::Layer, ".", 0, message);
    }
}

/// Renders the list of rules for `docs/ARCHITECTURE.md`.
pub(super) fn list() -> String {
    RULES.iter().flat_map(|rule| ["- ", rule.statement, "\n"]).collect()
}

fn find_forbidden_chain(rule: &LayerRule, start: &Crate, crates: &[Crate]) -> Option<String> {
    let mut seen = BTreeSet::from([&start.folder]);
    let mut queue = VecDeque::from([(start, start.folder.clone())]);
    while let Some((krate, chain)) = queue.pop_front() {
        for dependency in &krate.dependencies {
            let Some(folder) = &dependency.folder else { continue };
            let is_exempt = dependency.is_for_tests
                && (krate.folder != start.folder || covers(TEST_SUPPORT, folder));
            if is_exempt || !seen.insert(folder) {
                continue;
            }
            let chain = format!("{chain} → {folder}");
            if !covers(rule.may_use, folder) {
                return Some(chain);
            }
            queue.extend(crates.iter().find(|it| it.folder == *folder).map(|it| (it, chain)));
        }
    }
    None
}

fn covers(patterns: &[&str], folder: &str) -> bool {
    let inside = format!("{folder}/");
    patterns.iter().any(|it| *it == folder || it.ends_with('/') && inside.starts_with(it))
}
