//! The kinds that informers cache, with their indexes and the fields that are dropped to save
//! memory.

use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use k8s_openapi::api::apps::v1::{
    ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet,
};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, ClusterTrustBundle, PodCertificateRequest,
};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
    ReplicationController, ResourceQuota, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{IPAddress, ServiceCIDR};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::api::resource::v1::{
    DeviceClass, DeviceTaintRule, ResourceClaim, ResourceClaimTemplate, ResourceSlice,
};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::{
    CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment, VolumeAttributesClass,
};
use k8s_openapi::api::storagemigration::v1::StorageVersionMigration;

use crate::informer::{InformerKind, pod_details};
use crate::objects::secrets::{is_bootstrap_token, is_token};
use crate::objects::selector::Labels;

impl InformerKind for Pod {
    fn drop_details(&mut self) {
        pod_details::drop_details(self);
    }

    /// Indexes pods by node name, with the empty string for unscheduled pods.
    fn index(&self) -> Option<&str> {
        Some(self.spec.as_ref().and_then(|s| s.node_name.as_deref()).unwrap_or_default())
    }
}

impl InformerKind for ControllerRevision {
    /// Keeps only the pod template, as text, because a tree of arbitrary JSON takes up to 90 times
    /// as much memory.
    fn trim(&mut self) {
        let template = self.data.0.pointer("/spec/template").map(ToString::to_string);
        self.data.0 = serde_json::json!({"spec": {"template": template}});
    }
}

impl InformerKind for ConfigMap {
    /// Drops the data of all ConfigMaps except `kube-root-ca.crt`, the only one that controllers
    /// read.
    fn trim(&mut self) {
        if self.metadata.name.as_deref() != Some("kube-root-ca.crt") {
            self.data = None;
        }
        self.binary_data = None;
    }
}

impl InformerKind for Secret {
    /// Drops the data of all Secrets except service account tokens and bootstrap tokens, the only
    /// ones that controllers read.
    fn trim(&mut self) {
        if !is_token(self) && !is_bootstrap_token(self) {
            self.data = None;
        }
    }
}

impl InformerKind for CSIStorageCapacity {
    fn index(&self) -> Option<&str> {
        Some(&self.storage_class_name)
    }
}

impl InformerKind for ResourceSlice {
    fn index(&self) -> Option<&str> {
        Some(&self.spec.pool.name)
    }
}

impl InformerKind for PersistentVolume {
    /// Indexes volumes by the name of their claim, with the empty string for unclaimed volumes.
    fn index(&self) -> Option<&str> {
        let claim = self.spec.as_ref()?.claim_ref.as_ref();
        Some(claim.and_then(|claim| claim.name.as_deref()).unwrap_or_default())
    }
}

impl InformerKind for VolumeAttachment {
    fn index(&self) -> Option<&str> {
        Some(&self.spec.node_name)
    }
}

static NO_LABELS: Labels = Labels::new();

macro_rules! with_selector {
    ($($kind:ty: |$it:ident| $labels:expr,)*) => {$(
        impl InformerKind for $kind {
            fn required_labels(&self) -> Option<&Labels> {
                let $it = self;
                Some($labels.as_ref().unwrap_or(&NO_LABELS))
            }
        }
    )*};
}

with_selector! {
    DaemonSet: |it| it.spec.selector.match_labels,
    Deployment: |it| it.spec.selector.match_labels,
    Job: |it| it.spec.as_ref()?.selector.as_ref()?.match_labels,
    PodDisruptionBudget: |it| it.spec.as_ref()?.selector.as_ref()?.match_labels,
    ReplicaSet: |it| it.spec.selector.match_labels,
    ReplicationController: |it| it.spec.as_ref()?.selector,
    Service: |it| it.spec.as_ref()?.selector,
    StatefulSet: |it| it.spec.selector.match_labels,
}

macro_rules! informed {
    ($($kind:ty),* $(,)?) => { $(impl InformerKind for $kind {})* };
}

informed!(
    CSIDriver,
    CSINode,
    CertificateSigningRequest,
    ClusterRole,
    ClusterTrustBundle,
    CronJob,
    DeviceClass,
    DeviceTaintRule,
    EndpointSlice,
    Endpoints,
    HorizontalPodAutoscaler,
    IPAddress,
    Lease,
    Namespace,
    Node,
    PersistentVolumeClaim,
    PodCertificateRequest,
    PriorityClass,
    ResourceClaim,
    ResourceClaimTemplate,
    ResourceQuota,
    ServiceAccount,
    ServiceCIDR,
    StorageClass,
    StorageVersionMigration,
    ValidatingAdmissionPolicy,
    VolumeAttributesClass,
);
