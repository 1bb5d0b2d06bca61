//! The StatefulSet controller, which manages numbered pods with stable names and volume claims.
//!
//! Invariants: the controller makes no decision until the cache shows its earlier writes. A pod's
//! claims exist before the pod does, and have the owner that the retention policy requires before a
//! scale-down deletes the pod. The controller never deletes a claim; the garbage collector does.

mod claims;
mod identity;
mod plan;
mod writes;

use std::collections::HashSet;
use std::sync::Arc;

use controller_runtime::api::requests;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetStatus};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::history::{OwnerRevisions, REVISION_LABEL, TemplateHistory, template_of};
use super::workload::{self, Availability, RECHECK, label};
use crate::own_writes::OwnWrites;
use crate::pod_control::claim::claim_eligible;
use crate::pod_control::{OwnedPods, PodDemand, creations_max, slow_start};
use plan::{NumberedPods, StatefulPlan};

/// Runs the StatefulSet controller until shutdown.
pub async fn run(context: Context) {
    let own = workload::follow::<StatefulSet>(&context, "statefulset-controller");
    let queue = own.queue.clone();
    let controller = Arc::new(StatefulSets {
        clock: context.clock,
        sets: context.informer(),
        pods: context.informer(),
        claims: context.informer(),
        history: TemplateHistory::new::<StatefulSet>(
            &context,
            queue.clone(),
            "controller.kubernetes.io/hash",
        ),
        statuses: OwnWrites::default(),
        own,
    });
    let StatefulSets { sets, pods, claims, history, .. } = &*controller;
    if !all_synced!(context, sets, pods, claims, history.revisions) {
        return;
    }
    on_change(claims, &controller, StatefulSets::claim_changed);
    let workers = context.workers;
    reconcile_keys(&context, "statefulset", workers, &queue, &controller, |it, key| {
        Box::pin(it.reconcile(key))
    })
    .await;
}

struct StatefulSets {
    sets: Informer<StatefulSet>,
    pods: Informer<Pod>,
    claims: Informer<PersistentVolumeClaim>,
    history: TemplateHistory,
    statuses: OwnWrites,
    own: Arc<OwnedPods>,
    clock: Clock,
}

impl StatefulSets {
    /// Queues the StatefulSets that may be waiting for a claim's deletion. Claims are named
    /// `TEMPLATE-SET-ORDINAL` and both names may contain dashes, so every possible split is queued.
    fn claim_changed(&self, change: &Change<PersistentVolumeClaim>) {
        let Change::Deleted(claim) = change else { return };
        let claim = ObjectKey::of(&**claim);
        let Some((names, _)) = claim.name.rsplit_once('-') else { return };
        for (dash, _) in names.match_indices('-') {
            self.own.queue.add(ObjectKey::new(&claim.namespace, &names[dash + 1..]));
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        // Order: check for unobserved status writes before reading the StatefulSet. Otherwise the
        // copy that is used could be older than the copy that was checked.
        let is_behind = self.statuses.unseen(key, |key| self.sets.get(key)).is_some();
        let Some(set) = self.sets.try_get(key)? else {
            self.own.expectations.forget(key);
            self.statuses.forget(key);
            self.history.forget(key);
            return Ok(None);
        };
        if is_behind || !self.own.is_current(&*set, &set.spec.selector, &self.pods).await? {
            return Ok(Some(RECHECK));
        }
        let is_member = |pod: &Pod| identity::ordinal(&set, pod).is_some();
        let (client, spec) = (&self.own.client, &set.spec);
        let pods =
            claim_eligible(client, &*set, &spec.selector, &self.pods, None, &is_member).await?;
        let availability = Availability::at(self.clock.now(), spec.min_ready_seconds);
        let numbered = NumberedPods::new(&set, &pods, availability);
        let mut status = set.status.clone().unwrap_or_default();
        if is_being_deleted(&set.metadata) {
            return self.write_status(&set, numbered.status(status, &[])).await.map(|()| None);
        }
        let collisions = status.collision_count.unwrap_or_default();
        let revisions = self.history.record(&*set, &spec.template, collisions).await?;
        status.collision_count = Some(revisions.collisions);
        status.update_revision = revisions.newest.metadata.name.clone();
        if !revisions.older.iter().any(|it| it.metadata.name == status.current_revision) {
            status.current_revision = status.update_revision.clone();
        }
        let plan = numbered.plan(&revisions.newest.name_any());
        let outcome = self.execute(&set, &plan, &revisions).await;
        let deleted = if outcome.is_ok() { &plan.delete[..] } else { &[] };
        self.write_status(&set, numbered.status(status, deleted)).await?;
        self.truncate_history(&set, &pods, revisions).await?;
        outcome.map(|()| availability.next_change(&pods))
    }

    async fn execute(
        &self,
        set: &StatefulSet,
        plan: &StatefulPlan,
        revisions: &OwnerRevisions,
    ) -> Result<(), Error> {
        let upkeep = self.maintain_pods(set, plan).await;
        // In a parallel set, a pod that cannot be repaired must not keep another from returning.
        if upkeep.is_err() && plan::is_ordered(set) {
            return upkeep;
        }
        let demand = PodDemand::replicas(set.spec.replicas.unwrap_or(1));
        let ordinals = &plan.create[..self.own.limit_creations(set, demand, plan.create.len())];
        self.create_pods(set, ordinals, revisions).await.and(upkeep)?;
        for pod in &plan.surplus {
            self.set_claim_owners(set, pod).await?;
        }
        self.delete_pods(set, &plan.delete).await
    }

    async fn maintain_pods(&self, set: &StatefulSet, plan: &StatefulPlan) -> Result<(), Error> {
        self.delete_pods(set, &plan.finished).await?;
        for pod in &plan.pending {
            self.create_claims(set, pod).await?;
            self.set_claim_owners(set, pod).await?;
        }
        for pod in &plan.repair {
            self.repair_pod(set, pod).await?;
        }
        Ok(())
    }

    async fn create_pods(
        &self,
        set: &StatefulSet,
        ordinals: &[i64],
        revisions: &OwnerRevisions,
    ) -> Result<(), Error> {
        let is_current =
            |it: &&Arc<ControllerRevision>| it.metadata.name.as_deref() == current_revision(set);
        let current = revisions.older.iter().find(is_current).unwrap_or(&revisions.newest);
        let held_back = ordinals.partition_point(|it| plan::stays_on_current_revision(set, *it));
        let (lower, higher) = ordinals.split_at(held_back);
        for (revision, ordinals) in [(current, lower), (&revisions.newest, higher)] {
            if ordinals.is_empty() {
                continue;
            }
            let name = revision.name_any();
            let invalid = || Error::Object(format!("revision {name} has no pod template"));
            let template = template_of(revision).ok_or_else(invalid)?;
            let create = |at: usize| {
                self.create_pod(set, identity::new_pod(set, ordinals[at], &template, &name))
            };
            slow_start(0..ordinals.len(), creations_max(&template), create).await.1?;
        }
        Ok(())
    }

    async fn write_status(
        &self,
        set: &StatefulSet,
        status: StatefulSetStatus,
    ) -> Result<(), Error> {
        if set.status.as_ref() != Some(&status) {
            let set = StatefulSet { status: Some(status), ..set.clone() };
            if let Some(stored) =
                ignore_not_found(requests::update_status(&self.own.client, &set).await)?
            {
                self.statuses.wrote(&ObjectKey::of(&set), &stored);
            }
        }
        Ok(())
    }

    /// Deletes the oldest revisions beyond `revisionHistoryLimit`. Revisions in use do not count
    /// against the limit, and a negative limit keeps all revisions.
    async fn truncate_history(
        &self,
        set: &StatefulSet,
        pods: &[Arc<Pod>],
        revisions: OwnerRevisions,
    ) -> Result<(), Error> {
        let limit = usize::try_from(set.spec.revision_history_limit.unwrap_or(10));
        let mut used: HashSet<_> =
            pods.iter().map(|pod| label(&pod.metadata, REVISION_LABEL)).collect();
        used.extend(current_revision(set));
        let mut unused = revisions.older;
        unused.retain(|revision| !used.contains(revision.name_any().as_str()));
        unused.truncate(unused.len().saturating_sub(limit.unwrap_or(usize::MAX)));
        self.history.delete(&unused).await
    }
}

/// Returns the revision that all pods had when the last update completed.
fn current_revision(set: &StatefulSet) -> Option<&str> {
    set.status.as_ref()?.current_revision.as_deref()
}
