//! Defaults for pods and pod templates.
//!
//! *Source*: Kubernetes 1.37 `core/v1`, as observed from kube-apiserver. A template gets fewer
//! defaults than a pod, because the defaults that only [`default_pod`] sets would change the hash
//! of every stored template.

use api_base::validation::edit::{
    each, ensure_object, fill, fill_zero, find, is_zero, set, text, with,
};
use schema::Value;
use serde_json::json;

use super::image_name;
use crate::core::amounts;

/// Sets the defaults of a pod.
pub(crate) fn default_pod(object: &mut Value) {
    with(object, "status", default_status);
    let Some(spec) = ensure_object(object, "spec") else { return };
    if spec.get("terminationGracePeriodSeconds").and_then(Value::as_i64) < Some(0) {
        with(spec, "terminationGracePeriodSeconds", |seconds| *seconds = json!(1));
    }
    fill(spec, "enableServiceLinks", true);
    let host_network = spec.get("hostNetwork") == Some(&Value::Bool(true));
    for list in ["containers", "initContainers"] {
        each(spec, list, |container| {
            default_requests_from_limits(container);
            if host_network {
                each(container, "ports", |port| {
                    if let Some(number) = port.get("containerPort").cloned() {
                        fill_zero(port, "hostPort", number);
                    }
                });
            }
        });
    }
    default_pod_spec(spec);
}

/// Sets the defaults that the specs of pods and pod templates share.
pub(crate) fn default_pod_spec(spec: &mut Value) {
    let account = match text(spec, "serviceAccountName") {
        "" => text(spec, "serviceAccount").to_owned(),
        name => name.to_owned(),
    };
    if !account.is_empty() {
        set(spec, "serviceAccountName", account.as_str());
        set(spec, "serviceAccount", account);
    }
    fill_zero(spec, "dnsPolicy", "ClusterFirst");
    fill_zero(spec, "restartPolicy", "Always");
    fill(spec, "securityContext", json!({}));
    fill(spec, "terminationGracePeriodSeconds", 30);
    fill_zero(spec, "schedulerName", "default-scheduler");
    each(spec, "volumes", default_volume);
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        each(spec, list, default_container);
    }
    amounts::round_up(spec, "overhead");
    amounts::round_up_requirements(spec);
}

/// Sets the defaults of the pod template at the dot-separated path `fields`.
pub(crate) fn template(object: &mut Value, fields: &'static str) {
    if let Some(template) = find(object, fields)
        && let Some(spec) = ensure_object(template, "spec")
    {
        default_pod_spec(spec);
    }
}

fn default_container(container: &mut Value) {
    amounts::round_up_requirements(container);
    if is_zero(container.get("imagePullPolicy")) {
        let policy = pull_policy(text(container, "image"));
        set(container, "imagePullPolicy", policy);
    }
    fill_zero(container, "terminationMessagePath", "/dev/termination-log");
    fill_zero(container, "terminationMessagePolicy", "File");
    each(container, "ports", |port| fill_zero(port, "protocol", "TCP"));
    each(container, "env", |variable| {
        with(variable, "valueFrom.fieldRef", default_field_reference);
        with(variable, "valueFrom.fileKeyRef", |file| fill(file, "optional", false));
    });
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        with(container, name, default_probe);
    }
    for event in ["lifecycle.postStart.httpGet", "lifecycle.preStop.httpGet"] {
        with(container, event, default_http_get);
    }
}

fn default_probe(probe: &mut Value) {
    fill_zero(probe, "timeoutSeconds", 1);
    fill_zero(probe, "periodSeconds", 10);
    fill_zero(probe, "successThreshold", 1);
    fill_zero(probe, "failureThreshold", 3);
    with(probe, "httpGet", default_http_get);
    with(probe, "grpc", |grpc| fill(grpc, "service", ""));
}

fn default_http_get(action: &mut Value) {
    fill_zero(action, "path", "/");
    fill_zero(action, "scheme", "HTTP");
}

fn default_field_reference(reference: &mut Value) {
    fill_zero(reference, "apiVersion", "v1");
}

/// Returns the default image pull policy: `Always` if the tag is `latest`, explicitly or
/// implicitly, and `IfNotPresent` for other images and for an invalid image reference.
fn pull_policy(image: &str) -> &'static str {
    match image_name::tag(image) {
        Some("latest") => "Always",
        _ => "IfNotPresent",
    }
}

fn default_volume(volume: &mut Value) {
    let Some(fields) = volume.as_object() else { return };
    if !fields.iter().any(|(name, source)| name != "name" && !source.is_null()) {
        set(volume, "emptyDir", json!({}));
    }
    for source in ["secret", "configMap", "projected", "downwardAPI"] {
        with(volume, source, |source| fill(source, "defaultMode", 0o644));
    }
    each(volume, "downwardAPI.items", |item| with(item, "fieldRef", default_field_reference));
    each(volume, "projected.sources", |source| {
        with(source, "serviceAccountToken", |token| fill(token, "expirationSeconds", 3600));
        each(source, "downwardAPI.items", |item| with(item, "fieldRef", default_field_reference));
    });
    with(volume, "hostPath", |path| fill(path, "type", ""));
    with(volume, "image", |image| {
        let policy = pull_policy(text(image, "reference"));
        fill_zero(image, "pullPolicy", policy);
    });
    with(volume, "ephemeral.volumeClaimTemplate.spec", |claim| {
        fill(claim, "volumeMode", "Filesystem");
        amounts::round_up_requirements(claim);
    });
    default_network_volume(volume);
}

/// Sets the defaults of rarely used, vendor-specific network volume sources.
pub(crate) fn default_network_volume(volume: &mut Value) {
    with(volume, "iscsi", |iscsi| fill_zero(iscsi, "iscsiInterface", "default"));
    with(volume, "rbd", |rbd| {
        fill_zero(rbd, "pool", "rbd");
        fill_zero(rbd, "user", "admin");
        fill_zero(rbd, "keyring", "/etc/ceph/keyring");
    });
    with(volume, "azureDisk", |disk| {
        fill(disk, "cachingMode", "ReadWrite");
        fill(disk, "fsType", "ext4");
        fill(disk, "readOnly", false);
        fill(disk, "kind", "Shared");
    });
    with(volume, "scaleIO", |scale| {
        fill_zero(scale, "storageMode", "ThinProvisioned");
        fill_zero(scale, "fsType", "xfs");
    });
}

/// Defaults each missing resource request of a container to the corresponding limit.
fn default_requests_from_limits(container: &mut Value) {
    let Some(limits) = find(container, "resources.limits").cloned() else { return };
    let Some(resources) = find(container, "resources") else { return };
    if let (Some(requests), Value::Object(limits)) = (ensure_object(resources, "requests"), limits)
    {
        for (name, limit) in limits {
            fill(requests, &name, limit);
        }
    }
}

fn default_status(status: &mut Value) {
    for list in ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"] {
        each(status, list, |container| {
            amounts::round_up(container, "allocatedResources");
            amounts::round_up_requirements(container);
        });
    }
    let ip = text(status, "podIP").to_owned();
    let first = status.pointer("/podIPs/0/ip").and_then(Value::as_str).unwrap_or("").to_owned();
    if ip.is_empty() && !first.is_empty() {
        set(status, "podIP", first);
    } else if !ip.is_empty() && ip != first {
        set(status, "podIPs", json!([{ "ip": ip }]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_pull_policy_depends_on_the_image_tag() {
        for (image, policy) in [
            ("nginx", "Always"),
            ("nginx:latest", "Always"),
            ("nginx:1.2", "IfNotPresent"),
            ("host:5000/nginx", "Always"),
            ("host:5000/nginx:v1", "IfNotPresent"),
            ("nginx@sha256:00", "IfNotPresent"),
            ("", "IfNotPresent"),
            ("Nginx", "IfNotPresent"),
        ] {
            assert_eq!(pull_policy(image), policy, "{image}");
        }
    }
}
