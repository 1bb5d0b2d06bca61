//! Hands claims that request more than their current capacity to the resizer of their CSI driver.
//!
//! *Source*: kube-controller-manager 1.37, which has no in-tree plugin left that expands volumes.

use std::sync::Arc;

use controller_runtime::api::requests::update_status;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::migrated_volumes::MigratedVolume;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::{Client, ResourceExt};

use super::fields::{ClaimFields, SIZE_BEFORE_RESIZE, VolumeFields};

const RESIZER: &str = "volume.kubernetes.io/storage-resizer";

/// Runs the volume expansion controller until shutdown.
pub async fn run(context: Context) {
    let expander = Arc::new(VolumeExpander {
        client: context.client.clone(),
        recorder: context.recorder("volume_expand"),
        claims: context.informer(),
        volumes: context.informer(),
    });
    if !all_synced!(context, expander.claims, expander.volumes) {
        return;
    }
    let queue = Queue::new();
    queue_changes(&expander.claims, &queue, |change| match change {
        Change::Updated { old, new } => {
            new.requested_size() > old.requested_size() || new.granted_size() > old.granted_size()
        }
        _ => true,
    });
    reconcile_keys(&context, "persistentvolume-expander", 1, &queue, &expander, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

struct VolumeExpander {
    client: Client,
    recorder: Recorder,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
}

impl VolumeExpander {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let claim = self.claims.get(key).filter(|claim| claim.phase() == "Bound");
        let Some(claim) = claim else { return Ok(None) };
        let volume = claim.volume_key().and_then(|key| self.volumes.get(&key));
        let volume = volume.filter(|volume| volume.is_bound_to(&claim));
        let volume = volume.ok_or_else(|| Error::Behind(format!("the volume of {key}")))?;
        let is_growing = volume.annotations().contains_key(SIZE_BEFORE_RESIZE);
        if claim.requested_size() <= claim.granted_size() && !is_growing {
            return Ok(None);
        }
        let message = match MigratedVolume::from_volume(&volume) {
            None => "waiting for an external controller to expand this PVC".to_owned(),
            Some(MigratedVolume { plugin, driver, .. }) => {
                let mut marked = PersistentVolumeClaim::clone(&claim);
                marked.annotations_mut().insert(RESIZER.into(), driver.into());
                // The controller's service account may write only the status subresource, which
                // also updates annotations.
                update_status(&self.client, &marked).await?;
                format!(
                    "CSI migration enabled for {plugin}; waiting for external resizer to expand \
                     the pvc"
                )
            }
        };
        self.recorder.normal(&*claim, "ExternalExpanding", message);
        Ok(None)
    }
}
