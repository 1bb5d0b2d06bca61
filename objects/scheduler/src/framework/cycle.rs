//! One scheduling cycle: filters the nodes, then scores the feasible nodes or looks for pods to
//! preempt.
//!
//! Invariant: a cycle changes no state. Its only network calls go to extenders.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::resource::v1::ResourceClaim;

use super::config::SchedulerProfile;
use super::extender::{Extender, ExtenderError};
use super::objects::ClusterObjects;
use super::plugins::default_preemption::{self, Preemption};
use super::plugins::volume_binding::VolumeReservations;
use super::plugins::{NodeFilter, SchedulerPlugin, dynamic_resources, node_affinity};
use super::rejection::{Rejection, RejectionKind, RejectionReason, summary};
use crate::devices::inventory::DeviceInventory;
use crate::queue::Trigger;
use crate::snapshot::{NodeInfo, NodeView, PodInfo, Snapshot, UnseenWrites};

/// The minimum number of feasible nodes to search for, regardless of the percentage of nodes to
/// score.
const FEASIBLE_MIN: usize = 100;

/// Everything that plugins may read during one scheduling cycle.
pub(crate) struct Cycle<'a> {
    pub(crate) now: Timestamp,
    pub(crate) pod: &'a PodInfo,
    pub(crate) profile: &'a SchedulerProfile,
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) objects: &'a ClusterObjects,
    pub(crate) volumes: &'a VolumeReservations,
    pub(crate) devices: &'a DeviceInventory,
    pub(crate) unseen: Option<&'a UnseenWrites>,
    /// The extenders that are interested in the pod.
    pub(crate) extenders: Vec<&'a Extender>,
}

/// The reason why a pod could not be scheduled, and the actions to take.
#[derive(Debug, Default)]
pub(crate) struct SchedulingFailure {
    pub(crate) message: String,
    /// The cluster events that may make the pod schedulable. Empty if the attempt ended with an
    /// error.
    pub(crate) triggers: Vec<Trigger>,
    pub(crate) preemption: Option<Preemption>,
    /// A claim to deallocate, because its allocation prevents the pod from running on some nodes.
    pub(crate) claim_to_free: Option<Arc<ResourceClaim>>,
}

impl<E: std::error::Error> From<E> for SchedulingFailure {
    fn from(error: E) -> Self {
        Self { message: error.to_string(), ..Self::default() }
    }
}

/// An error that ends the search for feasible nodes.
#[derive(Debug, thiserror::Error)]
enum SearchError {
    #[error("no nodes available to schedule pods")]
    NoNodes,
    #[error("running {plugin:?} filter plugin: {rejection}")]
    Filter { plugin: &'static str, rejection: Rejection },
    #[error(transparent)]
    Extender(#[from] ExtenderError),
}

/// The filters that have something to check for a pod.
pub(crate) struct FilterChain<'a> {
    pod: &'a PodInfo,
    filters: Vec<(&'static SchedulerPlugin, NodeFilter<'a>)>,
}

/// The result of the search for feasible nodes.
#[derive(Default)]
pub(crate) struct NodeSearch<'a> {
    pub(crate) feasible: Vec<&'a NodeInfo>,
    pub(crate) rejections: Vec<(&'a NodeInfo, Rejection)>,
    pub(crate) triggers: BTreeSet<Trigger>,
}

impl<'a> Cycle<'a> {
    /// Returns the best node for the pod. The search begins at index `start` and advances it, so
    /// that all nodes are considered over time.
    pub(crate) async fn decide(
        &'a self,
        start: &mut usize,
    ) -> Result<&'a NodeInfo, SchedulingFailure> {
        let total = self.snapshot.node_count();
        if total == 0 {
            let triggers = vec![Trigger::Node];
            return Err(SchedulingFailure { triggers, ..SearchError::NoNodes.into() });
        }
        let mut chain = FilterChain { pod: self.pod, filters: Vec::new() };
        for plugin in &self.profile.filters {
            match plugin.filter.map_or(Ok(None), |prepare| prepare(self)) {
                Ok(filter) => chain.filters.extend(filter.map(|filter| (*plugin, filter))),
                Err(rejection) => return Err(self.early_failure(plugin, &rejection, &chain).await),
            }
        }
        // A return to the node of a failed binding needs no further placeholder.
        if let Some(node) = self.snapshot.nomination(&self.pod.uid).or(self.earlier_node())
            && !self.search(&chain, vec![node]).await?.feasible.is_empty()
        {
            return Ok(node);
        }
        let names = node_affinity::named_nodes(self.pod);
        let (nodes, default_reason) =
            match names.filter(|_| self.profile.filters_by("NodeAffinity")) {
                Some(names) => (
                    names.iter().filter_map(|name| self.snapshot.node(name)).collect(),
                    Some(RejectionReason::NodeNotNamed),
                ),
                None => (self.snapshot.nodes_from(*start).collect(), None),
            };
        let search = self.search(&chain, nodes).await?;
        *start = (*start + search.feasible.len() + search.rejections.len()) % total;
        if let Some(best) = self.best_node(&search.feasible).await {
            return Ok(best);
        }
        let message = summary(
            total,
            search.rejections.iter().map(|(_, rejection)| rejection),
            default_reason,
        );
        Err(self.failure(message, &chain, search).await)
    }

    /// Returns the node of the pod's last binding whose outcome is unknown, if that node exists.
    pub(crate) fn earlier_node(&self) -> Option<&'a NodeInfo> {
        self.snapshot.node(self.unseen?.nodes.last()?)
    }

    async fn search(
        &self,
        chain: &FilterChain<'_>,
        nodes: Vec<&'a NodeInfo>,
    ) -> Result<NodeSearch<'a>, SearchError> {
        let percentage = match self.profile.percentage_to_score {
            0 => 50_usize.saturating_sub(nodes.len() / 125).max(5),
            given => given,
        };
        let enough = (nodes.len() * percentage / 100).max(FEASIBLE_MIN);
        let mut search = NodeSearch::default();
        for node in nodes {
            match chain.check(node, &[]) {
                Ok(()) => search.feasible.push(node),
                Err((plugin, rejection)) if rejection.kind == RejectionKind::Error => {
                    return Err(SearchError::Filter { plugin: plugin.name, rejection });
                }
                Err((plugin, rejection)) => {
                    search.triggers.extend(plugin.triggers);
                    search.rejections.push((node, rejection));
                }
            }
            if search.feasible.len() == enough {
                break;
            }
        }
        for extender in &self.extenders {
            extender.filter(self.pod, &mut search).await?;
        }
        Ok(search)
    }

    /// Returns the node with the highest score. Ties go to the node with the fewest pods.
    async fn best_node(&self, nodes: &[&'a NodeInfo]) -> Option<&'a NodeInfo> {
        if nodes.len() <= 1 {
            return nodes.first().copied();
        }
        let mut totals = vec![0_i64; nodes.len()];
        let mut add = |scores: Option<Vec<i64>>, weight: i64| {
            for (total, score) in totals.iter_mut().zip(scores.unwrap_or_default()) {
                *total = total.saturating_add(score.saturating_mul(weight));
            }
        };
        for (plugin, weight) in &self.profile.scores {
            add(plugin.score.and_then(|score| score(self, nodes)), *weight);
        }
        for extender in &self.extenders {
            add(extender.score(self.pod, nodes).await, extender.weight.into());
        }
        let ranked = nodes.iter().copied().zip(totals);
        let best =
            ranked.min_by_key(|(node, total)| (Reverse(*total), node.pods.len(), &node.name));
        best.map(|(node, _)| node)
    }

    /// Builds the failure for a plugin that rejected all nodes at once.
    async fn early_failure(
        &self,
        plugin: &SchedulerPlugin,
        rejection: &Rejection,
        chain: &FilterChain<'_>,
    ) -> SchedulingFailure {
        let total = self.snapshot.node_count();
        let message = format!("0/{total} nodes are available: {rejection}.");
        let mut search = NodeSearch::default();
        search.triggers.extend(plugin.triggers);
        let mut failure = self.failure(message.clone(), chain, search).await;
        let mut later = self.profile.filters.iter().skip_while(|it| it.name != plugin.name).skip(1);
        if self.profile.frees_claims && later.any(|it| it.name == "DynamicResources") {
            // Compat: in kube-scheduler, `DynamicResources` then fails to find its cycle state and
            // appends "not found" to the message.
            failure.message = format!("{message} not found");
            failure.preemption = default_preemption::keep_nomination(self);
        }
        failure
    }

    async fn failure(
        &self,
        mut message: String,
        chain: &FilterChain<'_>,
        mut search: NodeSearch<'_>,
    ) -> SchedulingFailure {
        search.triggers.insert(Trigger::Node);
        let (mut notes, mut preemption, mut claim_to_free) = (Vec::new(), None, None);
        if self.profile.frees_claims
            && let Some((claim, note)) = dynamic_resources::claim_to_free(self, &search)
        {
            notes.push(note.to_owned());
            claim_to_free = Some(claim);
        }
        if self.profile.preempts {
            let (found, note) = default_preemption::attempt(self, chain, &search).await;
            notes.push(format!("preemption: {note}"));
            preemption = found;
        } else if self.profile.frees_claims {
            preemption = default_preemption::keep_nomination(self);
        }
        if !notes.is_empty() {
            message = format!("{message} {}", notes.join(", "));
        }
        let triggers = search.triggers.into_iter().collect();
        SchedulingFailure { message, triggers, preemption, claim_to_free }
    }
}

impl FilterChain<'_> {
    /// Checks whether the pod fits on the node without the pods in `removed`. The pod must fit both
    /// with and without the nominated pods of equal or higher priority, because those pods may
    /// never arrive.
    pub(crate) fn check(
        &self,
        node: &NodeInfo,
        removed: &[&Arc<PodInfo>],
    ) -> Result<(), (&'static SchedulerPlugin, Rejection)> {
        let run = |added: &[&Arc<PodInfo>]| {
            let view = NodeView { node, added, removed };
            let mut filters = self.filters.iter();
            filters.try_for_each(|(plugin, filter)| {
                filter(&view).map_err(|rejection| (*plugin, rejection))
            })
        };
        if !node.nominees.is_empty() {
            let others = node.nominees.iter().filter(|other| other.uid != self.pod.uid);
            run(&others.filter(|other| other.priority >= self.pod.priority).collect::<Vec<_>>())?;
        }
        run(&[])
    }
}
