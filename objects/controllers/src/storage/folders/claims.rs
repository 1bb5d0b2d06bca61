//! Creates the PersistentVolume for a claim whose pod has been assigned a node.

use controller_runtime::api::requests::{create, update};
use controller_runtime::error::{ReconcileResult, is_already_exists};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::recorder::reference_to;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt;
use serde_json::json;

use super::volumes::RETRY_PERIOD;
use super::{FINALIZER, FolderProvisioner, NODE, PENDING, PROVISIONER, ROOT};
use crate::storage::fields::ClaimFields;

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const HOSTNAME: &str = "kubernetes.io/hostname";

/// The reason why no folder can be provisioned for a claim.
#[derive(Debug, thiserror::Error)]
enum FolderClaimError {
    #[error("the claim's class does not exist, or has another provisioner")]
    NoClass,
    #[error("a folder on one node does not support {feature}")]
    Unsupported { feature: &'static str },
    #[error("the class needs volumeBindingMode: WaitForFirstConsumer")]
    NoSelectedNode,
    #[error("node {0:?} does not exist")]
    UnknownNode(String),
    #[error("node {0:?} cannot create folders: it does not run `engram node`")]
    UnsuitableNode(String),
    #[error(transparent)]
    InvalidVolume(serde_json::Error),
}

pub(super) fn needs_folder(claim: &PersistentVolumeClaim) -> bool {
    let provisioner = claim.annotations().get("volume.kubernetes.io/storage-provisioner");
    provisioner.is_some_and(|name| name == PROVISIONER)
        && claim.volume_key().is_none()
        && !is_being_deleted(&claim.metadata)
}

impl FolderProvisioner {
    pub(super) async fn reconcile_claim(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(claim) = self.claims.get(key).filter(|claim| needs_folder(claim)) else {
            return Ok(None);
        };
        let error = match self.volume_for(&claim) {
            Ok(volume) => {
                return match create(&self.client, &volume).await {
                    Err(error) if !is_already_exists(&error) => Err(error.into()),
                    _ => Ok(None),
                };
            }
            Err(error) => error,
        };
        self.recorder.warning(&*claim, "ProvisioningFailed", error.to_string());
        let mut claim = PersistentVolumeClaim::clone(&claim);
        let node = claim.annotations_mut().remove(SELECTED_NODE);
        if node.is_some_and(|name| self.nodes.get(&ObjectKey::new("", name)).is_none()) {
            // Removing the selected-node annotation makes the scheduler choose another node.
            update(&self.client, &claim).await?;
        }
        Ok(Some(RETRY_PERIOD))
    }

    fn volume_for(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> Result<PersistentVolume, FolderClaimError> {
        let class = self.classes.get(&ObjectKey::new("", claim.class().unwrap_or_default()));
        let class = class.filter(|class| class.provisioner == PROVISIONER);
        let class = class.ok_or(FolderClaimError::NoClass)?;
        if let Some(feature) = unsupported_feature(claim, &class) {
            return Err(FolderClaimError::Unsupported { feature });
        }
        let node_name = claim.annotations().get(SELECTED_NODE);
        let node_name = node_name.ok_or(FolderClaimError::NoSelectedNode)?;
        let node = self.nodes.get(&ObjectKey::new("", node_name));
        let node = node.ok_or_else(|| FolderClaimError::UnknownNode(node_name.clone()))?;
        let place = node.annotations().get(ROOT).zip(node.labels().get(HOSTNAME));
        let (root, host) =
            place.ok_or_else(|| FolderClaimError::UnsuitableNode(node_name.clone()))?;
        let name = format!("pvc-{}", claim.uid().unwrap_or_default());
        let spec = claim.spec.clone().unwrap_or_default();
        let size = spec.resources.and_then(|it| it.requests?.remove("storage"));
        let on_host = json!({"key": HOSTNAME, "operator": "In", "values": [host]});
        let nodes = json!({"nodeSelectorTerms": [{"matchExpressions": [on_host]}]});
        let annotations =
            json!({"pv.kubernetes.io/provisioned-by": PROVISIONER, NODE: node_name, PENDING: ""});
        let volume = json!({
            "metadata": {"name": name, "annotations": annotations, "finalizers": [FINALIZER]},
            "spec": {
                "accessModes": spec.access_modes,
                "capacity": {"storage": size},
                "claimRef": reference_to(claim),
                "local": {"path": format!("{root}/{name}")},
                "mountOptions": class.mount_options,
                "nodeAffinity": {"required": nodes},
                "persistentVolumeReclaimPolicy": class.reclaim_policy,
                "storageClassName": class.metadata.name,
            },
        });
        // Parse from text, because the binary already contains that decoder.
        serde_json::from_str(&volume.to_string()).map_err(FolderClaimError::InvalidVolume)
    }
}

fn unsupported_feature(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
) -> Option<&'static str> {
    let spec = claim.spec.as_ref()?;
    let has_mode = |mode: &str| spec.access_modes.iter().flatten().any(|it| it == mode);
    let features = [
        ("ReadWriteMany", has_mode("ReadWriteMany")),
        ("ReadOnlyMany", has_mode("ReadOnlyMany")),
        ("volumeMode: Block", spec.volume_mode.as_deref() == Some("Block")),
        ("a selector", spec.selector.is_some()),
        ("a data source", spec.data_source.is_some() || spec.data_source_ref.is_some()),
        ("volume attributes", spec.volume_attributes_class_name.iter().any(|it| !it.is_empty())),
        ("parameters in its class", class.parameters.iter().any(|all| !all.is_empty())),
    ];
    features.into_iter().find_map(|(name, is_used)| is_used.then_some(name))
}
