//! Binds claims to volumes, and reclaims the volumes of deleted claims.
//!
//! Invariants: the volume names its claim before the claim names its volume, and each write carries
//! a resource version. So no volume is given to two claims, and the next binder can complete an
//! interrupted binding. A volume is released, or a claim marked as lost, only after the server
//! itself has confirmed that its counterpart is gone.
//!
//! *Source*: phases, annotations and events of kube-controller-manager 1.37.

mod claims;
mod matching;
mod provisioning;
mod recycling;
mod volumes;

use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, every, on_change, queue_all, reconcile_keys};
use controller_runtime::informer::lookup::{Lookup, both_states};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Client, ResourceExt};

use super::fields::{ClaimFields, VolumeFields};
use super::{VolumeSettings, pod_claims};

/// The annotation on a claim whose binding has been completed.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The annotation on a claim or volume that was bound by a controller rather than by a user.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// Runs the volume binder until shutdown.
pub async fn run(context: Context, settings: VolumeSettings) {
    let binder = Arc::new(VolumeBinder::new(&context, settings.clone()));
    if !all_synced!(context, binder.claims, binder.volumes, binder.classes, binder.pods) {
        return;
    }
    on_change(&binder.volumes, &binder, VolumeBinder::volume_changed);
    on_change(&binder.claims, &binder, VolumeBinder::claim_changed);
    on_change(&binder.classes, &binder, VolumeBinder::class_changed);
    on_change(&binder.pods, &binder, VolumeBinder::recycler_changed);
    let (name, workers) = ("persistentvolume-binder", context.workers);
    binder.claim_queue.report_as("claims");
    binder.volume_queue.report_as("volumes");
    // Claims get a single worker, because several workers would all choose the same volume.
    let claims = reconcile_keys(&context, name, 1, &binder.claim_queue, &binder, |it, key| {
        it.reconcile_claim(key).boxed()
    });
    let volumes =
        reconcile_keys(&context, name, workers, &binder.volume_queue, &binder, |it, key| {
            it.reconcile_volume(key).boxed()
        });
    let retries = every(&context, settings.retry_period, || {
        queue_all(&binder.claim_queue, binder.pending_claims.all());
        queue_all(&binder.volume_queue, binder.released_volumes.get("Recycle"));
    });
    tokio::join!(claims, volumes, retries);
}

struct VolumeBinder {
    client: Client,
    recorder: Recorder,
    settings: VolumeSettings,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    pods: Informer<Pod>,
    /// The pending claims, by storage class.
    pending_claims: Lookup<PersistentVolumeClaim>,
    /// The volumes without a claim, by storage class.
    free_volumes: Lookup<PersistentVolume>,
    /// The released or failed volumes, by reclaim policy.
    released_volumes: Lookup<PersistentVolume>,
    claims_by_volume: Lookup<PersistentVolumeClaim>,
    volumes_by_claim: Lookup<PersistentVolume>,
    pods_by_claim: Lookup<Pod>,
    claim_queue: Queue<ObjectKey>,
    volume_queue: Queue<ObjectKey>,
}

impl VolumeBinder {
    fn new(context: &Context, settings: VolumeSettings) -> Self {
        let claims = context.informer::<PersistentVolumeClaim>();
        let volumes = context.informer::<PersistentVolume>();
        let pods = context.informer();
        Self {
            client: context.client.clone(),
            recorder: context.recorder("persistentvolume-controller"),
            settings,
            pending_claims: Lookup::new(&claims, |claim| {
                let class = || claim.class().unwrap_or_default().to_owned();
                Vec::from_iter((claim.phase() == "Pending").then(class))
            }),
            // Order: a volume enters this lookup before it leaves `free_volumes`.
            volumes_by_claim: Lookup::new(&volumes, |volume| {
                Vec::from_iter(volume.claim_key().map(|key| key.to_string()))
            }),
            free_volumes: Lookup::new(&volumes, |volume| {
                Vec::from_iter(volume.claim_key().is_none().then(|| volume.class().to_owned()))
            }),
            released_volumes: Lookup::new(&volumes, |volume| {
                let policy = || volume.reclaim_policy().to_owned();
                Vec::from_iter(volumes::is_released(volume).then(policy))
            }),
            claims_by_volume: Lookup::new(&claims, |claim| {
                Vec::from_iter(claim.volume_key().map(|key| key.name))
            }),
            pods_by_claim: Lookup::new(&pods, pod_claims::claim_names),
            claims,
            volumes,
            classes: context.informer(),
            pods,
            claim_queue: Queue::new(),
            volume_queue: Queue::new(),
        }
    }

    fn volume_changed(&self, change: &Change<PersistentVolume>) {
        let volume = &**change.object();
        self.volume_queue.add(ObjectKey::of(volume));
        queue_all(&self.claim_queue, self.claims_by_volume.get(&volume.name_any()));
        both_states(change)
            .filter_map(VolumeFields::claim_key)
            .for_each(|key| self.claim_queue.add(key));
        if volume.claim_key().is_none() && !self.waits_for_consumer(volume.class()) {
            let mut claims = self.pending_claims.get(volume.class());
            claims.retain(|claim| matching::mismatch(volume, claim).is_none());
            claims.sort_by_key(|claim| claim.creation_timestamp());
            queue_all(&self.claim_queue, claims);
        }
    }

    fn claim_changed(&self, change: &Change<PersistentVolumeClaim>) {
        let key = ObjectKey::of(&**change.object());
        queue_all(&self.volume_queue, self.volumes_by_claim.get(&key.to_string()));
        self.claim_queue.add(key);
    }

    fn class_changed(&self, change: &Change<StorageClass>) {
        queue_all(&self.claim_queue, self.pending_claims.get(&change.object().name_any()));
        if provisioning::is_default(change.object()) {
            queue_all(&self.claim_queue, self.pending_claims.get(""));
        }
    }

    /// Returns whether the scheduler, rather than the binder, chooses the volumes of this class.
    fn waits_for_consumer(&self, class: &str) -> bool {
        let class = self.classes.get(&ObjectKey::new("", class));
        class.is_some_and(|it| it.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"))
    }

    /// Returns the pods that reference a claim and have not stopped.
    fn users_of(&self, claim: &ObjectKey) -> Vec<Arc<Pod>> {
        let mut pods = self.pods_by_claim.get(&claim.to_string());
        pods.retain(|pod| !pod_claims::has_stopped(pod));
        pods
    }
}
