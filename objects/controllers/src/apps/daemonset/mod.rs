//! The DaemonSet controller, which runs one pod on each node that the template fits.
//!
//! Invariants: no pod is created or deleted until the cache shows the earlier creations and
//! deletions. The scheduler binds the pods; each has an affinity to its one node. A change of a
//! node queues only the sets whose fit it changes.

mod hosts;
mod plan;
mod restarts;
mod template;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::requests;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetStatus};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;
use serde_json::json;
use tokio::time::Instant;

use super::history::{OwnerRevisions, REVISION_LABEL, TemplateHistory, has_template};
use super::workload::{self, Availability, RECHECK, label, unless_zero};
use crate::own_writes::OwnWrites;
use crate::pod_control::claim::claim_all;
use crate::pod_control::{OwnedPods, PodDemand};
use hosts::DaemonHosts;
use plan::DaemonLayout;
use restarts::RestartDelays;
use template::{DaemonTemplate, NodeFit, taints, target_node};

/// The maximum number of pod creations, and of pod deletions, in one reconciliation of a set.
const BURST: usize = 250;

/// Runs the DaemonSet controller until shutdown.
pub async fn run(context: Context) {
    let own = workload::follow::<DaemonSet>(&context, "daemonset-controller");
    let queue = own.queue.clone();
    let controller = Arc::new(DaemonSets {
        clock: context.clock,
        sets: context.informer(),
        pods: context.informer(),
        nodes: context.informer(),
        history: TemplateHistory::new::<DaemonSet>(&context, queue.clone(), REVISION_LABEL),
        restarts: RestartDelays::default(),
        hosts: DaemonHosts::default(),
        statuses: OwnWrites::default(),
        own,
    });
    let DaemonSets { sets, pods, nodes, history, .. } = &*controller;
    if !all_synced!(context, sets, pods, nodes, history.revisions) {
        return;
    }
    on_change(nodes, &controller, DaemonSets::node_changed);
    let workers = context.workers;
    reconcile_keys(&context, "daemonset", workers, &queue, &controller, |it, key| {
        Box::pin(it.reconcile(key))
    })
    .await;
}

struct DaemonSets {
    sets: Informer<DaemonSet>,
    pods: Informer<Pod>,
    nodes: Informer<Node>,
    history: TemplateHistory,
    restarts: RestartDelays,
    hosts: DaemonHosts,
    statuses: OwnWrites,
    own: Arc<OwnedPods>,
    clock: Clock,
}

impl DaemonSets {
    fn node_changed(&self, change: &Change<Node>) {
        let old = if let Change::Updated { old, .. } = change { Some(old) } else { None };
        let node = change.object();
        if old.is_some_and(|old| old.labels() == node.labels() && taints(old) == taints(node)) {
            return;
        }
        for set in self.sets.list() {
            let template = DaemonTemplate::new(&set, "");
            if old.map_or(NodeFit::Unfit, |old| template.fit(old)) != template.fit(node) {
                self.hosts.add(&ObjectKey::of(&*set), node);
                self.own.queue.add(ObjectKey::of(&*set));
            }
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        // Order: check the status before reading the set, which is then no older than the check.
        let is_behind = self.statuses.unseen(key, |key| self.sets.get(key)).is_some();
        let Some(set) = self.sets.try_get(key)?.filter(|set| !is_being_deleted(&set.metadata))
        else {
            self.own.expectations.forget(key);
            self.statuses.forget(key);
            self.history.forget(key);
            self.restarts.forget(key);
            self.hosts.forget(key);
            return Ok(None);
        };
        if is_behind {
            return Ok(Some(RECHECK));
        }
        let mut status = set.status.clone().unwrap_or_default();
        let collisions = status.collision_count.unwrap_or_default();
        let revisions = self.history.record(&*set, &set.spec.template, collisions).await?;
        status.collision_count = unless_zero(revisions.collisions).or(status.collision_count);
        // Order: check the expectations before reading the pods, so that the pods include every
        // expected change.
        let may_act = self.own.is_current(&*set, &set.spec.selector, &self.pods).await?;
        let pods = claim_all(&self.own.client, &*set, &set.spec.selector, &self.pods).await?;
        let template = DaemonTemplate::new(&set, hash_of(&revisions.newest));
        let nodes = self.hosts.nodes_for(&template, &self.nodes, &pods);
        let availability = Availability::at(self.clock.now(), set.spec.min_ready_seconds);
        let layout = DaemonLayout::new(&template, &nodes, &pods, availability);
        let mut outcome = Ok(Some(RECHECK));
        if may_act {
            let relabelled = self.merge_duplicates(&set, &pods, &revisions).await;
            // A pod that still has the label of a duplicate only looks outdated.
            let may_update = matches!(relabelled, Ok(0));
            outcome = relabelled.and(self.sync_pods(&template, &layout, may_update).await);
            status.observed_generation = set.metadata.generation;
            outcome = self.truncate_history(&set, &pods, &revisions).await.and(outcome);
        }
        self.write_status(&set, layout.status(status)).await?;
        Ok(outcome?.into_iter().chain(availability.next_change(&pods)).min())
    }

    async fn sync_pods(
        &self,
        template: &DaemonTemplate<'_>,
        layout: &DaemonLayout<'_>,
        may_update: bool,
    ) -> ReconcileResult {
        let (set, key) = (template.set, ObjectKey::of(template.set));
        let (mut plan, mut delays) = (layout.upkeep(), Vec::new());
        for pod in layout.finished() {
            match self.delay_replacement(set, &pod) {
                Some(delay) => delays.push(delay),
                None => plan.delete.push(pod),
            }
        }
        if may_update && plan.create.is_empty() && plan.delete.is_empty() {
            plan = layout.update();
        }
        plan.delete.truncate(BURST);
        let demand = PodDemand::replicas(self.nodes.count().try_into().unwrap_or(i32::MAX));
        let count = self.own.limit_creations(set, demand, plan.create.len()).min(BURST);
        let build_pod = |at: usize| template.pod_for(plan.create[at]);
        let created = self.own.create(&key, set, &set.spec.template, count, &build_pod).await;
        self.own.delete(&key, set, &plan.delete).await?;
        created.map(|()| delays.into_iter().min())
    }

    /// Returns how long to wait before replacing a finished pod. If it can be deleted now, records
    /// an event and returns `None`.
    fn delay_replacement(&self, set: &DaemonSet, pod: &Pod) -> Option<Duration> {
        let node = target_node(pod).unwrap_or_default();
        let found = format!("daemon pod {} on node {node}", ObjectKey::of(pod));
        if pods::phase(pod) == "Succeeded" {
            let message = format!("Found succeeded {found}, will try to delete it");
            self.own.recorder.normal(set, "SucceededDaemonPod", message);
            return None;
        }
        let delay = self.restarts.try_restart(set, node, Instant::now()).err();
        if delay.is_none() {
            let message = format!("Found failed {found}, will try to kill it");
            self.own.recorder.warning(set, "FailedDaemonPod", message);
        }
        delay
    }

    /// Moves the pods of revisions that repeat the current template to the newest revision, and
    /// deletes those revisions once no pod is left to move. Returns the number of moved pods.
    async fn merge_duplicates(
        &self,
        set: &DaemonSet,
        pods: &[Arc<Pod>],
        revisions: &OwnerRevisions,
    ) -> Result<usize, Error> {
        let mut duplicates = revisions.older.clone();
        duplicates.retain(|it| has_template(it, &set.spec.template));
        let newest = hash_of(&revisions.newest);
        let mut moved = 0;
        for hash in duplicates.iter().map(|it| hash_of(it)).filter(|it| *it != newest) {
            for pod in pods.iter().filter(|pod| label(&pod.metadata, REVISION_LABEL) == hash) {
                let metadata = json!({"uid": pod.uid(), "labels": {REVISION_LABEL: newest}});
                requests::patch(&self.own.client, &**pod, json!({"metadata": metadata})).await?;
                moved += 1;
            }
        }
        // Order: while the cache shows a pod's old label, only the revision proves it current.
        if moved == 0 {
            duplicates.retain(|it| !is_being_deleted(&it.metadata));
            self.history.delete(&duplicates).await?;
        }
        Ok(moved)
    }

    /// Deletes old revisions beyond the history limit. Revisions that pods still use count against
    /// the limit, but are kept.
    async fn truncate_history(
        &self,
        set: &DaemonSet,
        pods: &[Arc<Pod>],
        revisions: &OwnerRevisions,
    ) -> Result<(), Error> {
        let limit = usize::try_from(set.spec.revision_history_limit.unwrap_or(10)).unwrap_or(0);
        let used: HashSet<_> =
            pods.iter().map(|pod| label(&pod.metadata, REVISION_LABEL)).collect();
        let mut unused = revisions.older.clone();
        unused.retain(|revision| !used.contains(hash_of(revision)));
        unused.truncate(revisions.older.len().saturating_sub(limit));
        self.history.delete(&unused).await
    }

    async fn write_status(&self, set: &DaemonSet, status: DaemonSetStatus) -> Result<(), Error> {
        if set.status.as_ref() != Some(&status) {
            let set = DaemonSet { status: Some(status), ..set.clone() };
            let written = requests::update_status(&self.own.client, &set).await;
            if let Some(stored) = ignore_not_found(written)? {
                self.statuses.wrote(&ObjectKey::of(&set), &stored);
            }
        }
        Ok(())
    }
}

/// Returns the revision label value that the pods of this revision carry.
fn hash_of(revision: &ControllerRevision) -> &str {
    match label(&revision.metadata, REVISION_LABEL) {
        "" => revision.metadata.name.as_deref().unwrap_or_default(),
        hash => hash,
    }
}
