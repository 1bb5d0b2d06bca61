//! Handles claims without a matching volume: assigns the default storage class, and sets the
//! annotations that provisioners act on.

use std::cmp::Reverse;

use controller_runtime::api::requests::update;
use controller_runtime::error::{Error, is_conflict, message_of};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::migrated_volumes::driver_for;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods::node_name;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt;

use super::VolumeBinder;
use crate::storage::fields::{ClaimFields, VolumeFields};

pub(super) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
pub(super) const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";
/// The finalizer that keeps a volume of an in-tree plugin until the binder has reclaimed it.
pub(super) const BINDER_FINALIZER: &str = "kubernetes.io/pv-controller";
/// The name prefix of in-tree plugins, which no external provisioner serves.
pub(super) const BUILT_IN: &str = "kubernetes.io/";
const HOST_PATH: &str = "kubernetes.io/host-path";
const PROVISIONER_FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";
const PROVISIONER: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];
/// The claim annotation that the scheduler sets when it has chosen a node for the claim's first
/// consumer.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The reason why a storage class has no usable provisioner. The messages are those of Kubernetes.
#[derive(Debug, thiserror::Error)]
enum ProvisionerError {
    #[error("storageclass.storage.k8s.io {class:?} not found")]
    NoClass { class: String },
    #[error(
        "Failed to create provisioner: provisioning in volume plugin {HOST_PATH:?} is disabled"
    )]
    Disabled,
    #[error(
        "plugin {HOST_PATH:?} is not a CSI plugin. Only CSI plugin can provision a claim with a \
         datasource"
    )]
    DataSource,
    #[error(
        "Mount options are not supported by the provisioner but StorageClass {class:?} has mount \
         options [{options}]"
    )]
    MountOptions { class: String, options: String },
    #[error("no provisionable volume plugin matched")]
    CannotProvision,
    #[error("no volume plugin matched name: {plugin}")]
    UnknownPlugin { plugin: String },
}

impl VolumeBinder {
    /// Takes the next step to provision a volume for the claim, or records an event that explains
    /// what the claim waits for.
    pub(super) async fn request_volume(
        &self,
        mut claim: PersistentVolumeClaim,
    ) -> Result<(), Error> {
        if claim.class().is_none()
            && let Some(default) = self.default_class()
        {
            claim.spec.get_or_insert_default().storage_class_name = Some(default);
            update(&self.client, &claim).await?;
            return Ok(());
        }
        let class = claim.class().unwrap_or_default();
        if class.is_empty() {
            let message =
                "no persistent volumes available for this claim and no storage class is set";
            self.recorder.normal(&claim, "FailedBinding", message);
        } else if self.waits_for_consumer(class) && !claim.annotations().contains_key(SELECTED_NODE)
        {
            self.report_wait_for_consumer(&claim);
        } else if self.settings.provisions {
            match self.provisioner_of(class, &claim) {
                Ok(provisioner) => {
                    self.assign_provisioner(&provisioner, &mut claim).await?;
                    self.report_wait_for_provisioner(&provisioner, &claim);
                }
                Err(error) => {
                    if let ProvisionerError::Disabled | ProvisionerError::MountOptions { .. } =
                        error
                    {
                        self.assign_provisioner(HOST_PATH, &mut claim).await?;
                    }
                    self.recorder.warning(&claim, "ProvisioningFailed", error.to_string())
                }
            }
        }
        Ok(())
    }

    /// Returns the name of the newest default storage class.
    fn default_class(&self) -> Option<String> {
        let defaults = self.classes.list().into_iter().filter(|class| is_default(class));
        let newest = defaults.map(|it| (Reverse(it.creation_timestamp()), it.name_any())).min();
        newest.map(|(_, name)| name)
    }

    fn report_wait_for_consumer(&self, claim: &PersistentVolumeClaim) {
        let users = self.users_of(&ObjectKey::of(claim));
        let unplaced = users.iter().filter(|pod| node_name(pod).is_none());
        let names: Vec<_> = unplaced.map(|pod| pod.name_any()).collect();
        if names.is_empty() {
            let message = "waiting for first consumer to be created before binding";
            return self.recorder.normal(claim, "WaitForFirstConsumer", message);
        }
        let noun = if names.len() == 1 { "pod" } else { "pods" };
        let message = format!("waiting for {noun} {} to be scheduled", names.join(","));
        self.recorder.normal(claim, "WaitForPodScheduled", message);
    }

    fn provisioner_of(
        &self,
        class: &str,
        claim: &PersistentVolumeClaim,
    ) -> Result<String, ProvisionerError> {
        let missing = || ProvisionerError::NoClass { class: class.to_owned() };
        let class = self.classes.get(&ObjectKey::new("", class)).ok_or_else(missing)?;
        let name = driver_for(&class.provisioner).unwrap_or(&class.provisioner);
        match name.strip_prefix(BUILT_IN) {
            None => Ok(name.to_owned()),
            Some("host-path") => Err(explain_host_path_failure(&class, claim)),
            Some("nfs") => Err(ProvisionerError::CannotProvision),
            Some(_) => Err(ProvisionerError::UnknownPlugin { plugin: name.to_owned() }),
        }
    }

    async fn assign_provisioner(
        &self,
        provisioner: &str,
        claim: &mut PersistentVolumeClaim,
    ) -> Result<(), Error> {
        if claim.annotations().get(PROVISIONER[0]).is_none_or(|named| named != provisioner) {
            claim.annotations_mut().extend(PROVISIONER.map(|key| (key.into(), provisioner.into())));
            update(&self.client, &*claim).await.inspect_err(|error| {
                if !is_conflict(error) {
                    let message = format!("Error saving claim: {}", message_of(error));
                    self.recorder.warning(&*claim, "ProvisioningFailed", message);
                }
            })?;
        }
        Ok(())
    }

    fn report_wait_for_provisioner(&self, provisioner: &str, claim: &PersistentVolumeClaim) {
        let message = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' \
             or manually by the system administrator. If volume creation is delayed, please verify \
             that the provisioner is running and correctly registered."
        );
        self.recorder.normal(claim, "ExternalProvisioning", message);
    }
}

/// Returns the first reason why the host path plugin, which is disabled, provisions no volume.
fn explain_host_path_failure(
    class: &StorageClass,
    claim: &PersistentVolumeClaim,
) -> ProvisionerError {
    if claim.spec.as_ref().is_some_and(|spec| spec.data_source.is_some()) {
        return ProvisionerError::DataSource;
    }
    match class.mount_options.as_deref().unwrap_or_default() {
        [] => ProvisionerError::Disabled,
        options => {
            ProvisionerError::MountOptions { class: class.name_any(), options: options.join(" ") }
        }
    }
}

pub(super) fn is_default(class: &StorageClass) -> bool {
    let keys = [
        "storageclass.kubernetes.io/is-default-class",
        "storageclass.beta.kubernetes.io/is-default-class",
    ];
    keys.iter().any(|key| class.annotations().get(*key).is_some_and(|value| value == "true"))
}

/// Returns the claim with the CSI migration annotation that its provisioner needs, or `None` if no
/// change is needed.
pub(super) fn with_claim_marks(claim: &PersistentVolumeClaim) -> Option<PersistentVolumeClaim> {
    let provisioner = PROVISIONER.iter().find_map(|key| claim.annotations().get(*key))?;
    let mut marked = claim.clone();
    set_migrated_to(&mut marked, provisioner);
    (marked.annotations() != claim.annotations()).then_some(marked)
}

/// Returns the volume with the CSI migration annotation and the finalizers that its provisioner
/// needs, or `None` if no change is needed.
pub(super) fn with_volume_marks(volume: &PersistentVolume) -> Option<PersistentVolume> {
    let provisioner = volume.annotations().get(PROVISIONED_BY)?;
    let mut marked = volume.clone();
    set_migrated_to(&mut marked, provisioner);
    let finalizers = marked.finalizers_mut();
    if driver_for(provisioner).is_some() {
        finalizers.retain(|name| name != BINDER_FINALIZER);
    } else if provisioner.starts_with(BUILT_IN) {
        let deletes = volume.reclaim_policy() == "Delete";
        finalizers.retain(|it| it != PROVISIONER_FINALIZER && (deletes || it != BINDER_FINALIZER));
        let is_missing = finalizers.iter().all(|name| name != BINDER_FINALIZER);
        if deletes && is_missing && !is_being_deleted(&volume.metadata) {
            finalizers.push(BINDER_FINALIZER.to_owned());
        }
    }
    let differs =
        marked.annotations() != volume.annotations() || marked.finalizers() != volume.finalizers();
    differs.then_some(marked)
}

fn set_migrated_to(object: &mut impl ResourceExt, provisioner: &str) {
    match driver_for(provisioner) {
        Some(driver) => object.annotations_mut().insert(MIGRATED_TO.into(), driver.into()),
        None => object.annotations_mut().remove(MIGRATED_TO),
    };
}
