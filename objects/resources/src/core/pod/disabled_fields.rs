//! Drops the fields of pods and pod templates whose feature gate is off in Kubernetes 1.37.

use api_base::validation::edit;
use schema::Value;

/// Lists each field once for every kind of container.
macro_rules! in_containers {
    ($($path:literal),+) => {
        &[$(
            concat!("spec.containers.", $path),
            concat!("spec.initContainers.", $path),
            concat!("spec.ephemeralContainers.", $path),
        )+]
    };
}

const STOP_SIGNALS: &[&str] = in_containers!("lifecycle.stopSignal");

/// The fields of a pod's spec, grouped by feature gate.
const SPEC_FIELDS: [&[&str]; 8] = [
    &["spec.schedulingGroup"],
    &["spec.evictionResponders"],
    &["spec.volumes.emptyDir.mode"],
    &[
        "spec.volumes.secret.defaultUser",
        "spec.volumes.secret.items.user",
        "spec.volumes.configMap.defaultUser",
        "spec.volumes.configMap.items.user",
        "spec.volumes.downwardAPI.defaultUser",
        "spec.volumes.downwardAPI.items.user",
        "spec.volumes.projected.defaultUser",
        "spec.volumes.projected.sources.secret.items.user",
        "spec.volumes.projected.sources.configMap.items.user",
        "spec.volumes.projected.sources.downwardAPI.items.user",
        "spec.volumes.projected.sources.serviceAccountToken.user",
        "spec.volumes.projected.sources.clusterTrustBundle.user",
        "spec.volumes.projected.sources.podCertificate.user",
    ],
    in_containers!("volumeMounts.bindMountOptions"),
    in_containers!("livenessProbe.grpc.mode", "readinessProbe.grpc.mode", "startupProbe.grpc.mode"),
    in_containers!(
        "livenessProbe.httpGet.protocol",
        "readinessProbe.httpGet.protocol",
        "startupProbe.httpGet.protocol",
        "lifecycle.postStart.httpGet.protocol",
        "lifecycle.preStop.httpGet.protocol"
    ),
    STOP_SIGNALS,
];

/// The fields of a pod's status, grouped by feature gate.
const STATUS_FIELDS: [&[&str]; 3] = [
    &["nodeAllocatableResourceClaimStatuses"],
    &["volumeHealth"],
    &[
        "containerStatuses.volumeMounts.volumeStatus",
        "initContainerStatuses.volumeMounts.volumeStatus",
        "ephemeralContainerStatuses.volumeMounts.volumeStatus",
    ],
];

/// The annotations that held init containers before Kubernetes 1.8.
const INIT_CONTAINER_ANNOTATIONS: [&str; 4] = [
    "pod.alpha.kubernetes.io/init-containers",
    "pod.alpha.kubernetes.io/init-container-statuses",
    "pod.beta.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
];

/// Drops the disabled fields of a pod.
pub(super) fn drop_from_pod(new: &mut Value, old: &Value) {
    drop_from_template(new, old, "");
    for paths in STATUS_FIELDS {
        edit::drop_disabled(new, old, "status", paths);
    }
}

/// Drops the disabled fields of an object's `spec.template`.
pub(crate) fn drop_from_workload(new: &mut Value, old: &Value) {
    drop_from_template(new, old, "spec.template");
}

/// Drops the disabled fields of the pod template at `path`, unless the old template uses them.
pub(crate) fn drop_from_template(new: &mut Value, old: &Value, path: &'static str) {
    let Some(new) = (if path.is_empty() { Some(new) } else { edit::find(new, path) }) else {
        return;
    };
    let old = path.split_terminator('.').fold(old, |value, name| &value[name]);
    if !edit::has_any(old, STOP_SIGNALS) {
        edit::with(new, "spec", drop_lifecycles_with_only_a_signal);
    }
    for paths in SPEC_FIELDS {
        edit::drop_disabled(new, old, "", paths);
    }
    edit::with(new, "metadata.annotations", |annotations| {
        INIT_CONTAINER_ANNOTATIONS.iter().for_each(|key| edit::remove(annotations, key));
    });
}

fn drop_lifecycles_with_only_a_signal(spec: &mut Value) {
    for list in super::CONTAINER_LISTS {
        edit::each(spec, list, |container| {
            let lifecycle = container["lifecycle"].as_object();
            if lifecycle.is_some_and(|it| it.len() == 1 && it.contains_key("stopSignal")) {
                edit::remove(container, "lifecycle");
            }
        });
    }
}
