//! Warnings about pod fields that are deprecated or have no effect.

use api_base::validation::at::At;
use registry::add_warnings;
use values::formats;

use crate::core::node;

const NULL_SELECTOR_WARNING: &str = "a null labelSelector results in matching no pod";

/// The volume sources that have been or will be removed. Each entry has the field name, the field
/// name as the warning spells it, and the warning text.
pub(crate) const DEPRECATED_SOURCES: [(&str, &str, &str); 9] = [
    (
        "photonPersistentDisk",
        "photonPersistentDisk",
        "deprecated in v1.11, non-functional in v1.16+",
    ),
    ("gitRepo", "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// The pod annotations that were replaced by fields, each with its warning text.
const REPLACED_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    (
        "security.alpha.kubernetes.io/sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
    (
        "security.alpha.kubernetes.io/unsafe-sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
];

const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// The prefix of a container's seccomp annotation. The container's name follows the prefix.
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// Adds warnings for pod annotations that have no effect in current Kubernetes.
pub(super) fn warn_annotations(annotations: &At, warnings: &mut Vec<String>) {
    for (name, message) in REPLACED_ANNOTATIONS {
        let annotation = annotations.key(name);
        if annotation.is_set() {
            warnings.push(format!("{}: {message}", annotation.path()));
        }
    }
}

/// Adds a warning if a pod has the seccomp annotation but no `seccompProfile` field.
pub(super) fn warn_pod_seccomp(pod: &At, warnings: &mut Vec<String>) {
    warn_seccomp(pod, SECCOMP_POD, &pod.at("spec"), warnings);
}

/// Adds a warning if a container has a seccomp annotation but no `seccompProfile` field.
pub(super) fn warn_container_seccomp(pod: &At, container: &At, warnings: &mut Vec<String>) {
    let name = format!("{SECCOMP_CONTAINER}{}", container.text_of("name"));
    warn_seccomp(pod, &name, container, warnings);
}

fn warn_seccomp(pod: &At, name: &str, owner: &At, warnings: &mut Vec<String>) {
    let annotations = pod.at("metadata.annotations");
    let annotation = annotations.key(name);
    if annotation.is_set() && !owner.has("securityContext.seccompProfile") {
        let message = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
        warnings.push(format!("{}: {message}", annotation.path()));
    }
}

/// Adds warnings for deprecated node labels and invalid label values in a pod's node affinity.
pub(super) fn warn_node_affinity(spec: &At, warnings: &mut Vec<String>) {
    let affinity = spec.at("affinity.nodeAffinity");
    let required = "requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";
    for term in affinity.at(required).items() {
        warn_node_term(&term, false, warnings);
    }
    for term in affinity.at("preferredDuringSchedulingIgnoredDuringExecution").items() {
        warn_node_term(&term.at("preference"), true, warnings);
    }
}

/// Adds warnings for deprecated node labels, and optionally for invalid label values, in one node
/// selector term.
pub(crate) fn warn_node_term(term: &At, checks_values: bool, warnings: &mut Vec<String>) {
    for expression in term.at("matchExpressions").items() {
        let key = expression.at("key");
        if let Some(message) = node::deprecated_label_warning(key.text()) {
            warnings.push(format!("{}: {} is {message}", key.path(), key.text()));
        }
        for value in expression.at("values").items().filter(|_| checks_values) {
            // A value of one byte has a warning of several hundred.
            if warnings.len() >= registry::WARNINGS_MAX {
                return;
            }
            for fault in formats::label_value(value.text()) {
                warnings.push(format!("{}: {} is invalid, {fault}", value.path(), value.text()));
            }
        }
    }
}

/// Adds warnings for pod affinity and anti-affinity terms that match no pod.
pub(super) fn warn_pod_affinity(spec: &At, warnings: &mut Vec<String>) {
    for side in ["affinity.podAffinity", "affinity.podAntiAffinity"] {
        let affinity = spec.at(side);
        for term in affinity.at("requiredDuringSchedulingIgnoredDuringExecution").items() {
            warn_null_selector(&term, warnings);
        }
        for term in affinity.at("preferredDuringSchedulingIgnoredDuringExecution").items() {
            warn_null_selector(&term.at("podAffinityTerm"), warnings);
        }
    }
}

/// Adds a warning if an affinity term or spread constraint has no label selector, and therefore
/// matches no pod.
pub(super) fn warn_null_selector(term: &At, warnings: &mut Vec<String>) {
    let selector = term.at("labelSelector");
    if !selector.is_set() {
        add_warnings(warnings, [format!("{}: {NULL_SELECTOR_WARNING}", selector.path())]);
    }
}
