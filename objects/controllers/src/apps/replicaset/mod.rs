//! The controller for ReplicaSets and ReplicationControllers, which keeps the desired number of
//! pods running.
//!
//! Invariants: until the cache shows the controller's earlier creations and deletions, it makes no
//! more, so that a slow cache never causes an extra pod or an extra deletion. `observedGeneration`
//! does not advance either, because the status does not count all pods yet. Finished and
//! terminating pods are not counted.

mod kinds;
mod ranking;
mod status;

use std::sync::Arc;

use controller_runtime::api::requests;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{
    controller_of, controller_reference, is_being_deleted,
};
use controller_runtime::objects::pods;
use controller_runtime::objects::selector::is_empty;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetStatus};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use kube::api::ObjectMeta;

use super::workload::{self, Availability, RECHECK};
use crate::own_writes::OwnWrites;
use crate::pod_control::claim::claim_all;
use crate::pod_control::{OwnedPods, PodDemand};
use kinds::ReplicaKind;

/// The maximum number of pods created or deleted in one reconciliation of a ReplicaSet.
const BURST: usize = 500;

/// Runs the controller of ReplicaSets until shutdown.
pub async fn run(context: Context) {
    run_for::<ReplicaSet>(context, "replicaset", "replicaset-controller").await;
}

/// Runs the controller of ReplicationControllers until shutdown.
pub async fn run_replication_controllers(context: Context) {
    run_for::<ReplicationController>(context, "replication", "replication-controller").await;
}

async fn run_for<K: ReplicaKind>(context: Context, name: &'static str, component: &'static str) {
    let own = workload::follow::<K>(&context, component);
    let controller = Arc::new(ReplicaSets::<K> {
        clock: context.clock,
        sets: context.informer(),
        pods: context.informer(),
        statuses: OwnWrites::default(),
        own,
    });
    if all_synced!(context, controller.sets, controller.pods) {
        let (workers, queue) = (context.workers, &controller.own.queue);
        reconcile_keys(&context, name, workers, queue, &controller, |it, key| {
            Box::pin(it.reconcile(key))
        })
        .await;
    }
}

struct ReplicaSets<K> {
    sets: Informer<K>,
    pods: Informer<Pod>,
    statuses: OwnWrites,
    own: Arc<OwnedPods>,
    clock: Clock,
}

impl<K: ReplicaKind> ReplicaSets<K> {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        // Order: check the status before reading the set, which is then no older than the check.
        let is_behind = self.statuses.unseen(key, |key| self.sets.get(key)).is_some();
        let Some(owner) = self.sets.try_get(key)? else {
            self.own.expectations.forget(key);
            self.statuses.forget(key);
            return Ok(None);
        };
        if is_behind {
            return Ok(Some(RECHECK));
        }
        let set = owner.as_replica_set();
        let spec = &set.spec;
        if is_empty(&spec.selector) {
            return Ok(None);
        }
        let all_seen = self.own.is_current(&*owner, &spec.selector, &self.pods).await?;
        let may_act = all_seen && !is_being_deleted(&set.metadata);
        let claimed = claim_all(&self.own.client, &*owner, &spec.selector, &self.pods).await?;
        let terminating = claimed.iter().filter(|pod| pods::is_terminating(pod)).count();
        let active: Vec<_> = claimed.into_iter().filter(|pod| pods::is_active(pod)).collect();
        let acted = if may_act { self.scale(key, &owner, &set, &active).await } else { Ok(()) };
        let now = self.clock.now();
        let failure = acted.as_ref().err().map(Error::message);
        // A failure stays reported during the wait for the next attempt.
        let failure = if all_seen { failure } else { status::reported_failure(&set) };
        let wanted = ReplicaSetStatus {
            observed_generation: status::observed_generation(&set, all_seen),
            ..status::compute(&set, &active, terminating, failure.as_deref(), now)
        };
        if let Some(changed) = owner.with_status(wanted) {
            let written = requests::update_status(&self.own.client, &changed).await;
            if let Some(stored) = ignore_not_found(written)? {
                self.statuses.wrote(key, &stored);
            }
        }
        let next = Availability::at(now, spec.min_ready_seconds).next_change(&active);
        acted.map(|()| next.or(self.own.expectations.pending_until(&*owner).map(|_| RECHECK)))
    }

    async fn scale(
        &self,
        key: &ObjectKey,
        owner: &K,
        set: &ReplicaSet,
        active: &[Arc<Pod>],
    ) -> Result<(), Error> {
        let wanted = set.spec.replicas.unwrap_or(1);
        let demand = PodDemand::replicas(wanted);
        let wanted = usize::try_from(wanted).unwrap_or_default();
        if active.len() < wanted {
            let template = set.spec.template.clone().unwrap_or_default();
            let build_pod = |_| pods::from_template(set, controller_reference(owner), &template);
            let count = self.own.limit_creations(owner, demand, wanted - active.len()).min(BURST);
            self.own.create(key, owner, &template, count, &build_pod).await
        } else if active.len() > wanted {
            let count = (active.len() - wanted).min(BURST);
            let victims =
                ranking::pods_to_delete(active, &self.related_pods(set), count, self.clock.now());
            self.own.delete(key, owner, &victims).await
        } else {
            Ok(())
        }
    }

    /// Returns the pods of all ReplicaSets with the same owner. A scale-down prefers to delete pods
    /// from nodes that run several of these pods.
    fn related_pods(&self, set: &ReplicaSet) -> Vec<Arc<Pod>> {
        let Some(owner) = controller_of(&set.metadata) else {
            return self.pods.controlled_by(&set.metadata);
        };
        let owner = ObjectMeta {
            namespace: set.metadata.namespace.clone(),
            uid: Some(owner.uid.clone()),
            ..ObjectMeta::default()
        };
        let siblings = self.sets.controlled_by(&owner);
        siblings.iter().flat_map(|sibling| self.pods.controlled_by(sibling.meta())).collect()
    }
}
