//! Instructs a volume's node to create the volume's folder, and to remove the folder when the
//! volume is reclaimed.
//!
//! Invariant: a folder is deleted only for a Released volume whose policy is Delete.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::api::requests::{delete, patch, update};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kube::ResourceExt;
use serde_json::json;

use super::{
    CREATE, DELETE, DONE, FINALIZER, FolderProvisioner, NODE, PENDING, TASK_PREFIX, tasks,
};
use crate::storage::fields::VolumeFields;

/// The retry interval after a failure that only an administrator can fix.
pub(super) const RETRY_PERIOD: Duration = Duration::from_secs(15);

impl FolderProvisioner {
    pub(super) async fn reconcile_volume(&self, key: &ObjectKey) -> ReconcileResult {
        let mut volume = self.volumes.try_get(key)?.map(Arc::unwrap_or_clone).unwrap_or_default();
        let Some((task, node_name)) = task_for(&volume).zip(volume.annotations().get(NODE)) else {
            for node in self.nodes.list().iter().filter(|node| task_on(node, key).is_some()) {
                self.set_task(node, key, None).await?;
            }
            return self.remove_finalizer(volume).await;
        };
        let reason = if task == CREATE { "ProvisioningFailed" } else { "VolumeFailedDelete" };
        let Some(node) = self.nodes.try_get(&ObjectKey::new("", node_name))? else {
            if Api::<Node>::all(self.node_client.clone()).find_metadata(node_name).await?.is_some()
            {
                return Err(Error::Behind(node_name.clone()));
            }
            let message =
                format!("node {node_name:?} is gone; delete this volume if it will not return");
            self.recorder.warning(&volume, reason, message);
            return self.remove_finalizer(volume).await.map(|_| Some(RETRY_PERIOD));
        };
        let outcome = task_on(&node, key).and_then(|text| text.strip_prefix(task));
        match outcome.map(|text| text.trim_start_matches(": ")) {
            None => {
                // The volume may have been bound again, or its policy changed to Retain.
                let live = Api::<PersistentVolume>::all(self.client.clone()).get_opt(&key.name);
                if live.await?.as_ref().and_then(task_for) != Some(task) {
                    return Err(Error::Behind(key.to_string()));
                }
                self.set_task(&node, key, Some(task)).await?;
            }
            Some("") => {}
            Some(DONE) if task == CREATE => {
                volume.annotations_mut().remove(PENDING);
                update(&self.client, &volume).await?;
            }
            Some(DONE) if is_being_deleted(&volume.metadata) => {
                return self.remove_finalizer(volume).await;
            }
            Some(DONE) => delete(&self.client, &volume).await?,
            Some(error) => {
                let message = format!("node {node_name:?} cannot {task} the folder: {error}");
                match volume.claim_key().and_then(|claim| self.claims.get(&claim)) {
                    Some(claim) if task == CREATE => {
                        self.recorder.warning(&*claim, reason, message)
                    }
                    _ => self.recorder.warning(&volume, reason, message),
                }
            }
        }
        Ok(None)
    }

    async fn set_task(
        &self,
        node: &Node,
        volume: &ObjectKey,
        task: Option<&str>,
    ) -> Result<(), Error> {
        let annotations = json!({format!("{TASK_PREFIX}{volume}"): task});
        Ok(patch(&self.node_client, node, json!({"metadata": {"annotations": annotations}}))
            .await?)
    }

    /// Removes the finalizer of a deleted volume that no claim uses.
    async fn remove_finalizer(&self, mut volume: PersistentVolume) -> ReconcileResult {
        let is_kept = volume.finalizers().iter().any(|name| name == FINALIZER);
        if is_kept && is_being_deleted(&volume.metadata) && volume.phase() != "Bound" {
            volume.finalizers_mut().retain(|name| name != FINALIZER);
            update(&self.client, &volume).await?;
        }
        Ok(None)
    }
}

fn task_for(volume: &PersistentVolume) -> Option<&'static str> {
    match volume.phase() {
        "Released" => (volume.reclaim_policy() == "Delete").then_some(DELETE),
        _ => volume.annotations().contains_key(PENDING).then_some(CREATE),
    }
}

fn task_on<'a>(node: &'a Node, volume: &ObjectKey) -> Option<&'a str> {
    tasks(node).find(|(name, _)| *name == volume.name).map(|(_, task)| task)
}
