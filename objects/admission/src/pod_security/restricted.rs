//! The additional checks of the `restricted` Pod Security level.

use std::collections::BTreeSet;

use schema::Value;

use super::baseline::{self, adds_forbidden_capabilities, must_not_add};
use super::checks::{Pod, Violation, items, plural, quoted_list, text};

/// The allowed volume types.
const VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// The forbidden volume types, in the order in which they are checked.
const OTHER_VOLUMES: [&str; 21] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "gitRepo",
    "nfs",
    "iscsi",
    "glusterfs",
    "rbd",
    "flexVolume",
    "cinder",
    "cephfs",
    "flocker",
    "fc",
    "azureFile",
    "vsphereVolume",
    "quobyte",
    "azureDisk",
    "photonPersistentDisk",
    "portworxVolume",
    "scaleIO",
    "storageos",
];

pub(super) fn privilege_escalation(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    if minor >= 25 && pod.is_windows() {
        return None;
    }
    let may = |one: &Value| one["securityContext"]["allowPrivilegeEscalation"] != false;
    let containers = pod.containers_that(may)?;
    let message = "must set securityContext.allowPrivilegeEscalation=false";
    let detail = format!("{} {message}", containers.text);
    Some(Violation { reason: "allowPrivilegeEscalation != false", detail })
}

pub(super) fn capabilities(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    if minor >= 25 && pod.is_windows() {
        return None;
    }
    let keeps = |container: &Value| {
        let mut dropped = items(&container["securityContext"]["capabilities"]["drop"]);
        !dropped.any(|name| name == "ALL")
    };
    let keeping = pod.containers_that(keeps).map(|containers| {
        format!("{} must set securityContext.capabilities.drop=[\"ALL\"]", containers.text)
    });
    let mut added = BTreeSet::new();
    let adding = pod
        .containers_that(|one| adds_forbidden_capabilities(one, &["NET_BIND_SERVICE"], &mut added));
    let adding = adding.map(|containers| must_not_add(&containers, &added));
    let faults: Vec<String> = keeping.into_iter().chain(adding).collect();
    (!faults.is_empty())
        .then(|| Violation { reason: "unrestricted capabilities", detail: faults.join("; ") })
}

/// Applies the baseline `procMount` check without its exception for pods in a user namespace.
pub(super) fn proc_mount(pod: Pod<'_>, _: u64) -> Option<Violation> {
    baseline::proc_mount(pod, 0)
}

pub(super) fn volumes(pod: Pod<'_>, _: u64) -> Option<Violation> {
    let (mut names, mut sources) = (Vec::new(), BTreeSet::new());
    for volume in items(&pod.spec["volumes"]) {
        let has = |source: &&str| !volume[*source].is_null();
        if VOLUMES.iter().any(has) {
            continue;
        }
        names.push(text(&volume["name"]));
        sources.insert(OTHER_VOLUMES.into_iter().find(has).unwrap_or("unknown"));
    }
    let count = names.len();
    let message = plural(sources.len(), "restricted volume type", "restricted volume types");
    (count > 0).then(|| Violation {
        reason: "restricted volume types",
        detail: format!(
            "{} {} {} {message} {}",
            plural(count, "volume", "volumes"),
            quoted_list(&names),
            plural(count, "uses", "use"),
            quoted_list(&sources)
        ),
    })
}

pub(super) fn non_root(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    if minor >= 35 && pod.has_user_namespace() {
        return None;
    }
    let run_as_non_root = |context: &Value| context["runAsNonRoot"].as_bool();
    let setters = pod.setters(|context| run_as_non_root(context) == Some(false));
    let detail = if !setters.is_empty() {
        format!("{} must not set securityContext.runAsNonRoot=false", setters.join(" and "))
    } else if run_as_non_root(pod.context()) == Some(true) {
        return None;
    } else {
        let unset =
            pod.containers_that(|one| run_as_non_root(&one["securityContext"]).is_none())?;
        format!("pod or {} must set securityContext.runAsNonRoot=true", unset.text)
    };
    Some(Violation { reason: "runAsNonRoot != true", detail })
}

pub(super) fn user(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    if minor >= 35 && pod.has_user_namespace() {
        return None;
    }
    let setters = pod.setters(|context| context["runAsUser"] == 0);
    (!setters.is_empty()).then(|| Violation {
        reason: "runAsUser=0",
        detail: format!("{} must not set runAsUser=0", setters.join(" and ")),
    })
}

pub(super) fn seccomp(pod: Pod<'_>, minor: u64) -> Option<Violation> {
    if minor >= 25 && pod.is_windows() {
        return None;
    }
    if let Some(violation) = baseline::seccomp(pod, minor) {
        return Some(violation);
    }
    let is_unset = |context: &Value| context["seccompProfile"].is_null();
    if !is_unset(pod.context()) {
        return None;
    }
    let unset = pod.containers_that(|one| is_unset(&one["securityContext"]))?;
    let detail = format!(
        "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \
         \"Localhost\"",
        unset.text
    );
    Some(Violation { reason: "seccompProfile", detail })
}
