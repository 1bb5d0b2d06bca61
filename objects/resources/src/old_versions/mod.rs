//! Lists the other API versions in which a store may hold an object of a served kind, with their
//! conversions to the current version.
//!
//! *Source*: the versions that kube-apiserver 1.37 installs in its schemes (`pkg/apis/*/install`,
//! apiextensions-apiserver, kube-aggregator), with their defaults and conversions.
//!
//! A conversion receives an object that is normalized in its own version. It applies the defaults
//! that differ from the current version's, and moves fields. The reader then drops the old fields
//! and applies the current defaults.

mod definitions;
mod moved_fields;
mod policies;
#[cfg(test)]
mod tests;
mod workloads;

use registry::kind::{Kind, OldVersion};
use schema::Value;

use super::autoscaling::horizontal_pod_autoscaler;
use super::events;

const ADMISSION_ALPHA: &str = "admissionregistration.k8s.io/v1alpha1";
const ADMISSION_BETA: &str = "admissionregistration.k8s.io/v1beta1";
const EXTENSIONS: &str = "extensions/v1beta1";
const FLOW_BETA1: &str = "flowcontrol.apiserver.k8s.io/v1beta1";
const FLOW_BETA2: &str = "flowcontrol.apiserver.k8s.io/v1beta2";
const FLOW_BETA3: &str = "flowcontrol.apiserver.k8s.io/v1beta3";
const RBAC_ALPHA: &str = "rbac.authorization.k8s.io/v1alpha1";
const RBAC_BETA: &str = "rbac.authorization.k8s.io/v1beta1";

/// All old API versions with their conversions, ordered by API group.
pub(super) const ALL: &[OldVersion] = &[
    alike(ADMISSION_ALPHA, "MutatingAdmissionPolicy"),
    alike(ADMISSION_BETA, "MutatingAdmissionPolicy"),
    old(ADMISSION_ALPHA, "MutatingAdmissionPolicyBinding", policies::policy_binding),
    alike(ADMISSION_BETA, "MutatingAdmissionPolicyBinding"),
    old(ADMISSION_BETA, "MutatingWebhookConfiguration", policies::webhooks),
    alike(ADMISSION_ALPHA, "ValidatingAdmissionPolicy"),
    alike(ADMISSION_BETA, "ValidatingAdmissionPolicy"),
    old(ADMISSION_ALPHA, "ValidatingAdmissionPolicyBinding", policies::policy_binding),
    alike(ADMISSION_BETA, "ValidatingAdmissionPolicyBinding"),
    old(ADMISSION_BETA, "ValidatingWebhookConfiguration", policies::webhooks),
    written(old("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", definitions::convert)),
    alike("apiregistration.k8s.io/v1beta1", "APIService"),
    alike("apps/v1beta1", "ControllerRevision"),
    alike("apps/v1beta2", "ControllerRevision"),
    old(EXTENSIONS, "DaemonSet", workloads::extensions_daemon_set),
    alike("apps/v1beta2", "DaemonSet"),
    old(EXTENSIONS, "Deployment", workloads::extensions_deployment),
    old("apps/v1beta1", "Deployment", workloads::beta_deployment),
    alike("apps/v1beta2", "Deployment"),
    old(EXTENSIONS, "ReplicaSet", workloads::default_from_template),
    alike("apps/v1beta2", "ReplicaSet"),
    old("apps/v1beta1", "StatefulSet", workloads::beta_stateful_set),
    alike("apps/v1beta2", "StatefulSet"),
    old("autoscaling/v1", "HorizontalPodAutoscaler", autoscaler),
    alike("batch/v1beta1", "CronJob"),
    old("certificates.k8s.io/v1beta1", "CertificateSigningRequest", policies::signing_request),
    alike("certificates.k8s.io/v1alpha1", "ClusterTrustBundle"),
    written(alike("certificates.k8s.io/v1beta1", "ClusterTrustBundle")),
    written(alike("certificates.k8s.io/v1beta1", "PodCertificateRequest")),
    alike("coordination.k8s.io/v1beta1", "Lease"),
    old("discovery.k8s.io/v1beta1", "EndpointSlice", moved_fields::endpoint_slice),
    old("events.k8s.io/v1beta1", "Event", event),
    old("events.k8s.io/v1", "Event", event),
    alike(FLOW_BETA1, "FlowSchema"),
    alike(FLOW_BETA2, "FlowSchema"),
    alike(FLOW_BETA3, "FlowSchema"),
    old(FLOW_BETA1, "PriorityLevelConfiguration", policies::assured_shares),
    old(FLOW_BETA2, "PriorityLevelConfiguration", policies::assured_shares),
    old(FLOW_BETA3, "PriorityLevelConfiguration", policies::zero_shares),
    old(EXTENSIONS, "Ingress", moved_fields::ingress),
    old("networking.k8s.io/v1beta1", "Ingress", moved_fields::ingress),
    alike("networking.k8s.io/v1beta1", "IngressClass"),
    alike("networking.k8s.io/v1beta1", "IPAddress"),
    alike(EXTENSIONS, "NetworkPolicy"),
    alike("networking.k8s.io/v1beta1", "ServiceCIDR"),
    old("node.k8s.io/v1alpha1", "RuntimeClass", moved_fields::runtime_class),
    alike("node.k8s.io/v1beta1", "RuntimeClass"),
    old("policy/v1beta1", "PodDisruptionBudget", policies::disruption_budget),
    alike(RBAC_ALPHA, "ClusterRole"),
    alike(RBAC_BETA, "ClusterRole"),
    old(RBAC_ALPHA, "ClusterRoleBinding", policies::role_binding),
    alike(RBAC_BETA, "ClusterRoleBinding"),
    alike(RBAC_ALPHA, "Role"),
    alike(RBAC_BETA, "Role"),
    old(RBAC_ALPHA, "RoleBinding", policies::role_binding),
    alike(RBAC_BETA, "RoleBinding"),
    alike("resource.k8s.io/v1beta1", "DeviceClass"),
    alike("resource.k8s.io/v1beta2", "DeviceClass"),
    alike("resource.k8s.io/v1alpha3", "DeviceTaintRule"),
    written(alike("resource.k8s.io/v1beta2", "DeviceTaintRule")),
    old("resource.k8s.io/v1beta1", "ResourceClaim", moved_fields::claim),
    alike("resource.k8s.io/v1beta2", "ResourceClaim"),
    old("resource.k8s.io/v1beta1", "ResourceClaimTemplate", moved_fields::claim_template),
    alike("resource.k8s.io/v1beta2", "ResourceClaimTemplate"),
    old("resource.k8s.io/v1beta1", "ResourceSlice", moved_fields::resource_slice),
    alike("resource.k8s.io/v1beta2", "ResourceSlice"),
    alike("scheduling.k8s.io/v1beta1", "PriorityClass"),
    alike("storage.k8s.io/v1beta1", "CSIDriver"),
    alike("storage.k8s.io/v1beta1", "CSINode"),
    alike("storage.k8s.io/v1alpha1", "CSIStorageCapacity"),
    alike("storage.k8s.io/v1beta1", "CSIStorageCapacity"),
    alike("storage.k8s.io/v1beta1", "StorageClass"),
    alike("storage.k8s.io/v1alpha1", "VolumeAttachment"),
    alike("storage.k8s.io/v1beta1", "VolumeAttachment"),
    alike("storage.k8s.io/v1alpha1", "VolumeAttributesClass"),
    alike("storage.k8s.io/v1beta1", "VolumeAttributesClass"),
    written(alike("storagemigration.k8s.io/v1beta1", "StorageVersionMigration")),
];

const fn old(api_version: &'static str, kind: &'static str, convert: fn(&mut Value)) -> OldVersion {
    OldVersion { api_version, kind, convert, is_still_written: false }
}

/// Describes an old version that has the same fields and defaults as the current version.
const fn alike(api_version: &'static str, kind: &'static str) -> OldVersion {
    old(api_version, kind, |_| {})
}

/// Marks a version that kube-apiserver 1.37 itself writes.
const fn written(version: OldVersion) -> OldVersion {
    OldVersion { is_still_written: true, ..version }
}

fn autoscaler(object: &mut Value) {
    convert_served(&horizontal_pod_autoscaler::KIND, object);
}

/// Converts an Event of `events.k8s.io` to the stored form. Both versions of that group have the
/// same fields.
fn event(object: &mut Value) {
    convert_served(&events::event::KIND, object);
}

/// Converts an object with the conversion of the kind's only served version that differs from the
/// stored form.
fn convert_served(kind: &Kind, object: &mut Value) {
    if let (Some(conversion), Some(members)) = (kind.conversions.first(), object.as_object_mut()) {
        (conversion.to_stored)(members);
    }
}

/// Removes a field and returns its value, or `None` if the value is null.
fn take(object: &mut Value, field: &str) -> Option<Value> {
    object.as_object_mut()?.remove(field).filter(|value| !value.is_null())
}

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(value) = take(object, from) {
        object[to] = value;
    }
}
