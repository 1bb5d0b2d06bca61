//! In-place resize of a running pod. A resize is granted immediately if the node has enough free
//! capacity, and deferred otherwise.

use controller_runtime::objects::pods::{container_statuses, is_active};
use controller_runtime::recorder::Severity;
use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, Node, Pod, PodStatus, ResourceRequirements,
};
use serde_json::json;

use super::status::set_condition;
use super::{Effects, PodEnvironment};
use crate::capacity::NodeResources;
use crate::program::after;

const PENDING: &str = "PodResizePending";
/// The delay before a deferred resize is retried.
const RETRY_SECONDS: i64 = 5;

/// The reason why a resize is deferred.
#[derive(Debug)]
pub(crate) struct ResizeDeferral {
    resource: &'static str,
    message: String,
}

/// Returns whether the spec requests different resources than the pod currently has.
pub(crate) fn is_requested(pod: &Pod) -> bool {
    let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return false };
    let differs = |granted: &Option<ResourceRequirements>, requested: &Option<_>| {
        granted
            .as_ref()
            .zip(requested.as_ref())
            .is_some_and(|(granted, requested)| granted != requested)
    };
    let statuses = container_statuses(pod);
    let container_differs =
        spec.init_containers.iter().flatten().chain(&spec.containers).any(|it| {
            statuses.get(it.name.as_str()).is_some_and(|status| {
                let has_ended = status.state.as_ref().is_some_and(|it| it.terminated.is_some());
                !has_ended && differs(&status.resources, &it.resources)
            })
        });
    is_active(pod) && (container_differs || differs(&status.resources, &spec.resources))
}

/// Returns the reason why the node, with these pods on it, cannot grant the pod's resize, or `None`
/// if it can.
pub(crate) fn find_deferral(pod: &Pod, node: &Node, pods: &[Pod]) -> Option<ResizeDeferral> {
    let others = pods.iter().filter(|it| it.metadata.uid != pod.metadata.uid);
    let amounts = [
        NodeResources::requested(pod.spec.as_ref()),
        NodeResources::granted(pod),
        NodeResources::free(node, others),
        NodeResources::free(node, []),
    ];
    [("cpu", 1), ("memory", 1000)].into_iter().find_map(|(resource, unit)| {
        let [requested, granted, free, capacity] =
            amounts.each_ref().map(|it| it.get(resource) / unit);
        let used = capacity.saturating_sub(free);
        let message = format!(
            "Node didn't have enough resource: {resource}, requested: {requested}, used: {used}, \
             capacity: {capacity}"
        );
        (requested > free.max(granted)).then_some(ResizeDeferral { resource, message })
    })
}

/// Returns whether the resize changes a resource for which the container's resize policy requires a
/// restart.
pub(crate) fn needs_restart(container: &Container, status: &ContainerStatus) -> bool {
    let (Some(requested), Some(granted)) = (&container.resources, &status.resources) else {
        return false;
    };
    container.resize_policy.iter().flatten().any(|policy| {
        let [requested, granted] = [requested, granted].map(|resources| {
            [&resources.requests, &resources.limits]
                .map(|it| it.as_ref()?.get(&policy.resource_name))
        });
        policy.restart_policy == "RestartContainer" && requested != granted
    })
}

/// Adds the pod-level resources and the resize condition to the status, and records the resize
/// events.
pub(crate) fn report(
    pod: &Pod,
    environment: &PodEnvironment,
    status: &mut PodStatus,
    effects: &Effects,
) {
    let Some(spec) = &pod.spec else { return };
    let summary = || {
        let containers =
            spec.containers.iter().map(|it| json!({"name": it.name, "resources": it.resources}));
        json!({"containers": containers.collect::<Vec<_>>(), "generation": pod.metadata.generation})
    };
    if let Some(ResizeDeferral { resource, message }) = &environment.resize_deferral {
        effects.is_due(after(environment.now, RETRY_SECONDS), environment.now);
        if set_condition(
            status,
            PENDING,
            true,
            Some(("Deferred", message.clone())),
            environment.now,
        ) {
            let mut summary = summary();
            summary["error"] = json!(message);
            let message = format!("Pod resize OutOf{resource}: {summary}");
            effects.record(None, Severity::Warning, "ResizeDeferred", message);
        }
        return;
    }
    status.conditions.get_or_insert_default().retain(|it| it.type_ != PENDING);
    if let Some(resources) = &spec.resources {
        status.allocated_resources.clone_from(&resources.requests);
        status.resources = Some(resources.clone());
    }
    if is_requested(pod) {
        for (reason, verb) in [("ResizeStarted", "started"), ("ResizeCompleted", "completed")] {
            effects.record(
                None,
                Severity::Normal,
                reason,
                format!("Pod resize {verb}: {}", summary()),
            );
        }
    }
}
