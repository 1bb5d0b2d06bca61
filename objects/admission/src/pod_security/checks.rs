//! The checks of the Pod Security Standards, and the levels and Kubernetes versions at which each
//! applies.
//!
//! *Source*: Kubernetes 1.37, `pod-security-admission/policy`, including its messages and their
//! order.

use std::collections::BTreeSet;
use std::ops::Range;

use schema::Value;

use super::policy::{PolicyVersion, SecurityLevel, Standard};
use super::{baseline, restricted};

/// The annotations and spec of a pod or pod template.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pod<'a> {
    pub(super) annotations: &'a Value,
    pub(super) spec: &'a Value,
}

/// A pod's violation of one Pod Security check.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Violation {
    /// A short summary of the violation, in a few words.
    pub(super) reason: &'static str,
    /// A description of where the violation is and how to fix it.
    pub(super) detail: String,
}

/// A Pod Security check. Its function receives the minor version of the policy.
struct SecurityCheck {
    /// The minor versions in which the check applies at the `baseline` level.
    baseline: Range<u64>,
    /// The minor versions in which the check applies at the `restricted` level.
    restricted: Range<u64>,
    find: fn(Pod<'_>, u64) -> Option<Violation>,
}

const ALWAYS: Range<u64> = 0..u64::MAX;
const NEVER: Range<u64> = 0..0;

const fn since(minor: u64) -> Range<u64> {
    minor..u64::MAX
}

const fn both(find: fn(Pod<'_>, u64) -> Option<Violation>) -> SecurityCheck {
    SecurityCheck { baseline: ALWAYS, restricted: ALWAYS, find }
}

/// Builds a baseline check that a stricter check replaces at the `restricted` level, from the minor
/// version `until` on.
const fn weak(until: u64, find: fn(Pod<'_>, u64) -> Option<Violation>) -> SecurityCheck {
    SecurityCheck { baseline: ALWAYS, restricted: 0..until, find }
}

const fn strict(from: u64, find: fn(Pod<'_>, u64) -> Option<Violation>) -> SecurityCheck {
    SecurityCheck { baseline: NEVER, restricted: since(from), find }
}

/// The last minor version that changed a check. Later versions use its checks.
const NEWEST: u64 = values::release::MINOR;

/// All checks, in the order in which violations are reported.
const CHECKS: [SecurityCheck; 19] = [
    both(baseline::app_armor),
    weak(22, baseline::capabilities),
    both(baseline::host_namespaces),
    weak(0, baseline::host_paths),
    both(baseline::host_ports),
    SecurityCheck { baseline: since(34), restricted: since(34), find: baseline::probe_hosts },
    both(baseline::privileged),
    weak(35, baseline::proc_mount),
    both(baseline::selinux),
    weak(19, baseline::seccomp),
    both(baseline::sysctls),
    both(baseline::host_process),
    strict(8, restricted::privilege_escalation),
    strict(22, restricted::capabilities),
    strict(35, restricted::proc_mount),
    strict(0, restricted::volumes),
    strict(0, restricted::non_root),
    strict(23, restricted::user),
    strict(19, restricted::seccomp),
];

impl Standard {
    /// Returns the pod's violations of this standard.
    pub(super) fn violations(self, pod: Pod<'_>) -> Vec<Violation> {
        let minor = match self.version {
            PolicyVersion::Latest => NEWEST,
            PolicyVersion::Minor(minor) => minor.min(NEWEST),
        };
        let counts = |check: &&SecurityCheck| match self.level {
            SecurityLevel::Privileged => false,
            SecurityLevel::Baseline => check.baseline.contains(&minor),
            SecurityLevel::Restricted => check.restricted.contains(&minor),
        };
        CHECKS.iter().filter(counts).filter_map(|check| (check.find)(pod, minor)).collect()
    }

    /// Returns the pod's violations of this standard as one message, or `None` if there are none.
    pub(super) fn violation_message(self, pod: Pod<'_>) -> Option<String> {
        let found = self.violations(pod);
        let texts = found.iter().map(|Violation { reason, detail }| format!("{reason} ({detail})"));
        (!found.is_empty()).then(|| texts.collect::<Vec<_>>().join(", "))
    }
}

impl<'a> Pod<'a> {
    /// Borrows the annotations and spec of a pod or pod template.
    pub(super) fn of(object: &'a Value) -> Self {
        Pod { annotations: &object["metadata"]["annotations"], spec: &object["spec"] }
    }

    /// Returns the pod-level security context.
    pub(super) fn context(self) -> &'a Value {
        &self.spec["securityContext"]
    }

    /// Returns the init, regular and ephemeral containers, in that order.
    pub(super) fn containers(self) -> impl Iterator<Item = &'a Value> {
        ["initContainers", "containers", "ephemeralContainers"]
            .into_iter()
            .flat_map(move |list| items(&self.spec[list]))
    }

    /// Returns the names of the containers that match `predicate`, formatted as `container "a"`.
    /// *Shape*: `None` if no container matches.
    pub(super) fn containers_that(
        self,
        mut predicate: impl FnMut(&'a Value) -> bool,
    ) -> Option<ContainerNames> {
        let found = self.containers().filter(|container| predicate(container));
        ContainerNames::of(found.map(|container| text(&container["name"])).collect())
    }

    /// Lists the pod and the containers whose security context matches `predicate`, formatted for a
    /// message.
    pub(super) fn setters(self, mut predicate: impl FnMut(&'a Value) -> bool) -> Vec<String> {
        let pod = predicate(self.context()).then(|| "pod".to_owned());
        let containers = self.containers_that(|container| predicate(&container["securityContext"]));
        pod.into_iter().chain(containers.map(|found| found.text)).collect()
    }

    /// Returns whether the pod has its own user namespace, so that its root user has no privileges
    /// on the node.
    pub(super) fn has_user_namespace(self) -> bool {
        self.spec["hostUsers"] == false
    }

    /// Returns whether the pod runs on Windows, which lacks the Linux features that the restricted
    /// checks require.
    pub(super) fn is_windows(self) -> bool {
        self.spec["os"]["name"] == "windows"
    }
}

/// A list of container names, formatted for a violation message.
#[derive(Debug)]
pub(super) struct ContainerNames {
    /// The formatted list, such as `containers "a", "b"`.
    pub(super) text: String,
    /// The verb that agrees with the list: `use` or `uses`.
    pub(super) use_word: &'static str,
}

impl ContainerNames {
    fn of(names: Vec<&str>) -> Option<Self> {
        let word = plural(names.len(), "container", "containers");
        let use_word = plural(names.len(), "uses", "use");
        (!names.is_empty())
            .then(|| ContainerNames { text: format!("{word} {}", quoted_list(&names)), use_word })
    }

    /// Formats a sorted set of container names. Returns `None` if the set is empty.
    pub(super) fn sorted(names: BTreeSet<&str>) -> Option<Self> {
        Self::of(names.into_iter().collect())
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn plural(count: usize, one: &'static str, several: &'static str) -> &'static str {
    if count == 1 { one } else { several }
}

/// Quotes and joins strings, as in `"a", "b"`.
pub(super) fn quoted_list<'t>(
    texts: impl IntoIterator<Item = &'t (impl AsRef<str> + 't)>,
) -> String {
    let quoted = texts.into_iter().map(|text| format!("\"{}\"", text.as_ref()));
    quoted.collect::<Vec<_>>().join(", ")
}
