//! `NodeDeclaredFeatures`: a pod that uses a new feature needs a node that declares it.

use super::{Cycle, PreFilter, RejectionReason, per_node, unsuitable_if};

pub(super) fn filter<'a>(cycle: &'a Cycle<'a>) -> PreFilter<'a> {
    let (pod, mut needed) = (cycle.pod, Vec::new());
    let mut rules = pod.containers().flat_map(|it| it.restart_policy_rules.iter().flatten());
    if rules.any(|rule| rule.action == "RestartAllContainers") {
        needed.push("RestartAllContainersOnContainerExits");
    }
    if pod.spec().host_network == Some(true) && pod.spec().host_users == Some(false) {
        needed.push("UserNamespacesHostNetworkSupport");
    }
    let mut mounts = pod.containers().flat_map(|it| it.volume_mounts.iter().flatten());
    if mounts.any(|mount| mount.bind_mount_options.as_ref().is_some_and(|it| !it.is_empty())) {
        needed.push("VolumeBindMountOptions");
    }
    if needed.is_empty() {
        return Ok(None);
    }
    per_node(move |view| {
        let status = view.node.object.status.as_ref();
        let declared = status.and_then(|it| it.declared_features.as_deref()).unwrap_or_default();
        let has_all = needed.iter().all(|feature| declared.iter().any(|name| name == feature));
        unsuitable_if(!has_all, RejectionReason::MissingFeatures)
    })
}
