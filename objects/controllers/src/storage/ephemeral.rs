//! Creates a claim for each ephemeral volume. The claim is owned by the pod and is deleted with it.
//!
//! Invariant: a claim of the same name that does not belong to the pod is never adopted.

use std::sync::Arc;

use controller_runtime::api::requests::create;
use controller_runtime::context::Context;
use controller_runtime::controller::{
    all_synced, on_change, queue_all, queue_changes, reconcile_keys,
};
use controller_runtime::error::{Error, ReconcileResult, is_already_exists, message_of};
use controller_runtime::informer::lookup::Lookup;
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{
    controller_reference, is_being_deleted, is_controlled_by,
};
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;

use super::pod_claims::{claim_key, claim_names, volumes_of};

/// Runs the ephemeral volume controller until shutdown.
pub async fn run(context: Context) {
    let pods = context.informer::<Pod>();
    let controller = Arc::new(EphemeralVolumes {
        client: context.client.clone(),
        recorder: context.recorder("ephemeral_volume"),
        pods_by_claim: Lookup::new(&pods, |pod| {
            if has_ephemeral_volume(pod) { claim_names(pod) } else { Vec::new() }
        }),
        pods,
        claims: context.informer(),
        queue: Queue::new(),
    });
    if !all_synced!(context, controller.pods, controller.claims) {
        return;
    }
    let (queue, workers) = (&controller.queue, context.workers);
    queue_changes(&controller.pods, queue, |change| has_ephemeral_volume(change.object()));
    on_change(&controller.claims, &controller, |it, change| {
        if let Change::Deleted(claim) = change {
            queue_all(&it.queue, it.pods_by_claim.get(&ObjectKey::of(&**claim).to_string()));
        }
    });
    reconcile_keys(&context, "ephemeral-volume", workers, queue, &controller, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

fn has_ephemeral_volume(pod: &Pod) -> bool {
    volumes_of(pod).iter().any(|volume| volume.ephemeral.is_some())
}

struct EphemeralVolumes {
    client: Client,
    recorder: Recorder,
    pods: Informer<Pod>,
    pods_by_claim: Lookup<Pod>,
    claims: Informer<PersistentVolumeClaim>,
    queue: Queue<ObjectKey>,
}

impl EphemeralVolumes {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let pod = self.pods.get(key).filter(|pod| !is_being_deleted(&pod.metadata));
        let Some(pod) = pod else { return Ok(None) };
        for volume in volumes_of(&pod) {
            let Some(claim) = claim_for(&pod, volume) else { continue };
            let name = ObjectKey::of(&claim);
            let reason = match self.claims.get(&name) {
                Some(existing) if is_controlled_by(&existing.metadata, &*pod) => continue,
                Some(_) => format!("PVC {name} was not created for pod {key} (pod is not owner)"),
                None => match create(&self.client, &claim).await {
                    Ok(_) => continue,
                    Err(error) if is_already_exists(&error) => {
                        return Err(Error::Behind(name.name));
                    }
                    Err(error) => format!("create PVC {}: {}", name.name, message_of(&error)),
                },
            };
            let message = format!("ephemeral volume {}: {reason}", volume.name);
            self.recorder.warning(&*pod, "FailedBinding", &message);
            return Err(Error::Object(message));
        }
        Ok(None)
    }
}

fn claim_for(pod: &Pod, volume: &Volume) -> Option<PersistentVolumeClaim> {
    let template = volume.ephemeral.as_ref()?.volume_claim_template.clone()?;
    let ObjectMeta { labels, annotations, .. } = template.metadata.unwrap_or_default();
    let key = claim_key(pod, volume)?;
    let metadata = ObjectMeta {
        namespace: Some(key.namespace),
        name: Some(key.name),
        labels,
        annotations,
        owner_references: Some(vec![controller_reference(pod)]),
        ..ObjectMeta::default()
    };
    Some(PersistentVolumeClaim { metadata, spec: Some(template.spec), status: None })
}
