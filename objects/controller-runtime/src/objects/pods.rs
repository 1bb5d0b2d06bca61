//! What a pod's status says, as several controllers need it.

use std::collections::{HashMap, HashSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    ContainerStatus, ObjectReference, Pod, PodCondition, PodTemplateSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::Resource;

use crate::objects::ownership::is_being_deleted;
use crate::times::saturating_add;

/// The pod's phase; empty if it has none yet.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default()
}

/// Whether the pod will never run again.
pub fn is_finished(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether the pod runs or may still come to run, and is not on its way out.
pub fn is_active(pod: &Pod) -> bool {
    !is_finished(pod) && !is_being_deleted(&pod.metadata)
}

/// Whether the pod is on its way out and may still run.
pub fn is_terminating(pod: &Pod) -> bool {
    !is_finished(pod) && is_being_deleted(&pod.metadata)
}

/// A condition of the pod by its type.
pub fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_deref());
    conditions.unwrap_or_default().iter().find(|c| c.type_ == type_)
}

/// Since when the pod has been ready, if it is.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|c| c.status == "True")?;
    Some(ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |t| t.0))
}

/// Whether the pod serves.
pub fn is_ready(pod: &Pod) -> bool {
    ready_since(pod).is_some()
}

/// How long until the pod counts as available: zero if it does; none if it is not even ready.
pub fn until_available(
    pod: &Pod,
    min_ready_seconds: i32,
    now: Timestamp,
) -> Option<std::time::Duration> {
    let since = ready_since(pod)?;
    let at = saturating_add(since, SignedDuration::from_secs(min_ready_seconds.max(0).into()));
    Some(at.duration_since(now).max(SignedDuration::ZERO).unsigned_abs())
}

/// The statuses of the pod's containers of all roles, by name.
pub fn container_statuses(pod: &Pod) -> HashMap<&str, &ContainerStatus> {
    let lists = pod.status.iter().flat_map(|it| {
        [&it.ephemeral_container_statuses, &it.init_container_statuses, &it.container_statuses]
    });
    lists.flatten().flatten().map(|status| (status.name.as_str(), status)).collect()
}

/// The statuses of the init containers that run beside the others.
pub fn sidecar_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let containers = pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let sidecars = containers.filter(|it| it.restart_policy.as_deref() == Some("Always"));
    let names: HashSet<&String> = sidecars.map(|it| &it.name).collect();
    let statuses = pod.status.iter().flat_map(|it| it.init_container_statuses.iter().flatten());
    statuses.filter(move |status| names.contains(&status.name))
}

/// The pod's node, once it has one.
pub fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())
}

/// A pod by a template, named and managed by `owner`.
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

/// What generated pod names begin with: the owner's name and a dash, unless that is too long.
fn name_prefix(owner: &str) -> String {
    // A pod's name is at most 253 bytes, and the server cuts the prefix for its own five.
    if owner.len() >= 253 { owner.to_owned() } else { format!("{owner}-") }
}

/// A reference to a pod by its parts, for events about pods that are only known by name.
pub fn reference(namespace: &str, name: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Pod".into()),
        namespace: Some(namespace.into()),
        name: Some(name.into()),
        ..ObjectReference::default()
    }
}
