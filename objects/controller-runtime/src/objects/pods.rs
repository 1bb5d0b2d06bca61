//! Helpers that read a pod's status and build pods, shared by several controllers.

use std::collections::{HashMap, HashSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    ContainerStatus, ObjectReference, Pod, PodCondition, PodTemplateSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Resource;

use crate::objects::ownership::is_being_deleted;
use crate::times::saturating_add;

/// Returns the pod's phase, or an empty string if it has none yet.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default()
}

/// Returns whether the pod has succeeded or failed, and so will never run again.
pub fn is_finished(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Returns whether the pod has not finished and is not being deleted.
pub fn is_active(pod: &Pod) -> bool {
    !is_finished(pod) && !is_being_deleted(&pod.metadata)
}

/// Returns whether the pod is being deleted but may still be running.
pub fn is_terminating(pod: &Pod) -> bool {
    !is_finished(pod) && is_being_deleted(&pod.metadata)
}

/// Returns the pod's condition of the given type.
pub fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_deref());
    conditions.unwrap_or_default().iter().find(|c| c.type_ == type_)
}

/// Returns the time since which the pod has been ready, or `None` if it is not ready.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|c| c.status == "True")?;
    Some(ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |t| t.0))
}

/// Returns whether the pod's `Ready` condition is `True`.
pub fn is_ready(pod: &Pod) -> bool {
    ready_since(pod).is_some()
}

/// Returns the time until the pod counts as available. The result is zero if it is available, and
/// `None` if it is not ready.
pub fn until_available(
    pod: &Pod,
    min_ready_seconds: i32,
    now: Timestamp,
) -> Option<std::time::Duration> {
    let since = ready_since(pod)?;
    let at = saturating_add(since, SignedDuration::from_secs(min_ready_seconds.max(0).into()));
    Some(at.duration_since(now).max(SignedDuration::ZERO).unsigned_abs())
}

/// Returns the statuses of the pod's regular, init and ephemeral containers, keyed by name.
pub fn container_statuses(pod: &Pod) -> HashMap<&str, &ContainerStatus> {
    let lists = pod.status.iter().flat_map(|it| {
        [&it.ephemeral_container_statuses, &it.init_container_statuses, &it.container_statuses]
    });
    lists.flatten().flatten().map(|status| (status.name.as_str(), status)).collect()
}

/// Returns the statuses of the pod's sidecars, which are init containers that keep running.
pub fn sidecar_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let sidecars = containers.filter(|it| it.restart_policy.as_deref() == Some("Always"));
    let names: HashSet<&String> = sidecars.map(|it| &it.name).collect();
    let statuses = pod.status.iter().flat_map(|it| it.init_container_statuses.iter().flatten());
    statuses.filter(move |status| names.contains(&status.name))
}

/// Returns the name of the pod's node, if the pod is scheduled.
pub fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
}

/// Builds a pod from a template, with a generated name based on `owner` and the given owner
/// reference.
pub fn from_template<K: Resource>(
    owner: &K,
    reference: OwnerReference,
    template: &PodTemplateSpec,
) -> Pod {
    let of_template = template.metadata.clone().unwrap_or_default();
    Pod {
        metadata: ObjectMeta {
            generate_name: Some(name_prefix(owner.meta().name.as_deref().unwrap_or_default())),
            namespace: owner.meta().namespace.clone(),
            labels: of_template.labels,
            annotations: of_template.annotations,
            finalizers: of_template.finalizers,
            owner_references: Some(vec![reference]),
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

/// Returns the prefix for generated pod names: the owner's name plus a dash, unless the dash would
/// make it too long.
fn name_prefix(owner: &str) -> String {
    // A pod's name has at most 253 bytes. The server truncates the prefix to fit its five random
    // characters.
    if owner.len() >= 253 { owner.to_owned() } else { format!("{owner}-") }
}

/// Builds a pod reference from a namespace and name, for events about pods that are known only by
/// name.
pub fn reference(namespace: &str, name: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Pod".into()),
        namespace: Some(namespace.into()),
        name: Some(name.into()),
        ..ObjectReference::default()
    }
}
