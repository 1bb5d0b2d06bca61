//! The page `/metrics/resources`: the requests and limits of each pod that has not finished.
//! Compat: the names and labels are kube-scheduler's.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use controller_runtime::informer::Informer;
use controller_runtime::metrics::{Family, encode};
use k8s_openapi::api::core::v1::Pod;

use crate::snapshot::{declared_limits, declared_requests};

const LABELS: [&str; 7] = ["namespace", "node", "pod", "priority", "resource", "scheduler", "unit"];

/// The pods of the scheduler that runs in this process, if any does.
static PODS: Mutex<Weak<Informer<Pod>>> = Mutex::new(Weak::new());

/// Reports these pods until the result is dropped.
pub(crate) fn publish(pods: &Informer<Pod>) -> Arc<Informer<Pod>> {
    let pods = Arc::new(pods.clone());
    *PODS.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(&pods);
    pods
}

/// Returns the page in Prometheus' text format. It is empty unless this process runs the leading
/// scheduler. The time grows with the number of pods, so call this on a thread that may block.
pub fn render_pod_metrics() -> String {
    let pods = PODS.lock().unwrap_or_else(PoisonError::into_inner).upgrade();
    let requests = Family::float_gauge("kube_pod_resource_request", "A pod's request.", LABELS);
    let limits = Family::float_gauge("kube_pod_resource_limit", "A pod's limit.", LABELS);
    for pod in pods.iter().flat_map(|it| it.list()) {
        let Some(spec) = &pod.spec else { continue };
        let phase = pod.status.as_ref().and_then(|it| it.phase.as_deref());
        let [namespace, name, node, scheduler] =
            [&pod.metadata.namespace, &pod.metadata.name, &spec.node_name, &spec.scheduler_name]
                .map(|it| it.as_deref().unwrap_or_default());
        if matches!(phase, Some("Succeeded" | "Failed")) {
            continue;
        }
        let priority = spec.priority.map(|it| it.to_string()).unwrap_or_default();
        for (family, amounts) in
            [(&requests, declared_requests(spec)), (&limits, declared_limits(spec))]
        {
            for (resource, amount) in amounts.iter() {
                let (unit, divisor) = match resource {
                    "cpu" => ("cores", 1000.0),
                    "memory" | "ephemeral-storage" => ("bytes", 1.0),
                    _ if resource.starts_with("hugepages-") => ("bytes", 1.0),
                    _ => ("", 1.0),
                };
                let labels = [namespace, node, name, &priority, resource, scheduler, unit];
                family.series(labels).set(amount as f64 / divisor);
            }
        }
    }
    encode(&Vec::from_iter([limits, requests].iter().filter_map(Family::collect_if_used)))
}
