//! Decides which daemon pods to create and to delete, and computes the status.
//!
//! Invariants: without a surge, a node gets its new pod only after the old one is gone, and an
//! update leaves at most `maxUnavailable` nodes without an available pod. With a surge, a ready pod
//! stays until its successor is available, on at most `maxSurge` nodes at a time.
//!
//! Must not know: the API.

use std::collections::BTreeMap;
use std::sync::Arc;

use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use k8s_openapi::api::apps::v1::{DaemonSetStatus, RollingUpdateDaemonSet};
use k8s_openapi::api::core::v1::{Node, Pod};

use super::template::{DaemonTemplate, NodeFit, target_node};
use crate::apps::deployment::arithmetic::resolve;
use crate::apps::workload::{Availability, count, unless_zero};

#[derive(Debug, Default)]
pub(super) struct DaemonPlan<'a> {
    /// The names of the nodes on which to create a pod.
    pub(super) create: Vec<&'a str>,
    pub(super) delete: Vec<Arc<Pod>>,
}

/// The pods of one set, by node.
pub(super) struct DaemonLayout<'a> {
    template: &'a DaemonTemplate<'a>,
    availability: Availability,
    /// The nodes that have a pod or should have one.
    hosts: BTreeMap<&'a str, DaemonHost<'a>>,
    /// Unscheduled pods whose target node no longer exists. The pod garbage collector deletes pods
    /// that were already bound.
    without_node: Vec<Arc<Pod>>,
}

struct DaemonHost<'a> {
    fit: NodeFit,
    /// The node's pods: bound pods first, then oldest first.
    pods: Vec<&'a Arc<Pod>>,
}

impl<'a> DaemonHost<'a> {
    fn staying(&self) -> impl Iterator<Item = &'a Arc<Pod>> {
        self.pods.iter().copied().filter(|pod| !is_being_deleted(&pod.metadata))
    }
}

impl<'a> DaemonLayout<'a> {
    pub(super) fn new(
        template: &'a DaemonTemplate<'a>,
        nodes: &'a [Arc<Node>],
        pods: &'a [Arc<Pod>],
        availability: Availability,
    ) -> Self {
        let (mut hosts, mut without_node) = (BTreeMap::new(), Vec::new());
        for node in nodes {
            let host = DaemonHost { fit: template.fit(node), pods: Vec::new() };
            hosts.insert(node.metadata.name.as_deref().unwrap_or_default(), host);
        }
        for pod in pods {
            let is_terminating = is_being_deleted(&pod.metadata);
            let Some(node) = target_node(pod) else { continue };
            match hosts.get_mut(node) {
                Some(host) if !(is_terminating && pods::is_finished(pod)) => host.pods.push(pod),
                None if !is_terminating && pods::node_name(pod).is_none() => {
                    without_node.push(pod.clone())
                }
                _ => {}
            }
        }
        hosts.retain(|_, host| host.fit == NodeFit::Fit || !host.pods.is_empty());
        for host in hosts.values_mut() {
            host.pods.sort_by_key(|&pod| {
                (
                    pods::node_name(pod).is_none(),
                    &pod.metadata.creation_timestamp,
                    &pod.metadata.name,
                )
            });
        }
        Self { template, availability, hosts, without_node }
    }

    /// Plans a pod for each node that lacks one, and the deletion of surplus pods.
    pub(super) fn upkeep(&self) -> DaemonPlan<'a> {
        let mut plan = DaemonPlan { create: Vec::new(), delete: self.without_node.clone() };
        let may_surge = self.surge(1) > 0;
        for (name, host) in &self.hosts {
            if host.fit == NodeFit::Unfit {
                plan.delete.extend(host.staying().cloned());
                continue;
            }
            let active: Vec<_> =
                host.staying().filter(|pod| pods::is_active(pod)).cloned().collect();
            // A failed pod blocks its replacement until its restart delay is over.
            let is_vacant = host.pods.is_empty() || (may_surge && host.staying().next().is_none());
            if is_vacant && host.fit == NodeFit::Fit {
                plan.create.push(name);
            }
            if !may_surge {
                plan.delete.extend(active.into_iter().skip(1));
                continue;
            }
            let (new, old): (Vec<_>, Vec<_>) =
                active.into_iter().partition(|pod| self.template.matches(pod));
            let pair = new.first().zip(old.first());
            let is_replaced = pair
                .is_some_and(|(new, old)| self.availability.includes(new) || !pods::is_ready(old));
            plan.delete.extend(new.into_iter().skip(1));
            plan.delete.extend(old.into_iter().skip(usize::from(!is_replaced)));
        }
        plan
    }

    /// Returns the pods that have terminated on nodes where they should be running.
    pub(super) fn finished(&self) -> Vec<Arc<Pod>> {
        let hosts = self.hosts.values().filter(|host| host.fit != NodeFit::Unfit);
        hosts.flat_map(DaemonHost::staying).filter(|pod| pods::is_finished(pod)).cloned().collect()
    }

    /// Plans the next step of a rolling update, once [`Self::upkeep`] has nothing to do. Outdated
    /// pods that are unavailable are replaced regardless of the limits.
    pub(super) fn update(&self) -> DaemonPlan<'a> {
        let mut plan = DaemonPlan::default();
        let Some(rolling) = self.rolling() else { return plan };
        let desired = count(self.fit_hosts());
        let is_served =
            |host: &&DaemonHost<'_>| host.staying().any(|pod| self.availability.includes(pod));
        let served = count(self.hosts.values().filter(is_served));
        let surge = self.surge(desired);
        let mut creations =
            surge - count(self.hosts.values().filter(|host| host.staying().count() > 1));
        let mut deletions = if surge > 0 {
            served - desired
        } else {
            let allowed = resolve(rolling.max_unavailable.as_ref(), desired, true);
            allowed.max(desired.min(1)) - (count(self.hosts.keys()) - served)
        };
        for (name, host) in &self.hosts {
            let mut staying = host.staying();
            let (Some(pod), None) = (staying.next(), staying.next()) else { continue };
            let creates_first = surge > 0 && host.fit == NodeFit::Fit;
            let budget = if creates_first { &mut creations } else { &mut deletions };
            let is_available = self.availability.includes(pod);
            if self.template.matches(pod) || (is_available && *budget <= 0) {
                continue;
            }
            *budget -= i32::from(is_available);
            if creates_first {
                plan.create.push(name);
            } else {
                plan.delete.push(pod.clone());
            }
        }
        plan
    }

    /// Computes the counts of the status. Only the first pod on each node is counted.
    pub(super) fn status(&self, status: DaemonSetStatus) -> DaemonSetStatus {
        let firsts = || self.fit_hosts().filter_map(|host| host.pods.first());
        let desired = count(self.fit_hosts());
        let available = count(firsts().filter(|pod| self.availability.includes(pod)));
        DaemonSetStatus {
            desired_number_scheduled: desired,
            current_number_scheduled: count(firsts()),
            number_misscheduled: count(self.hosts.keys()) - desired,
            number_ready: count(firsts().filter(|pod| pods::is_ready(pod))),
            number_available: unless_zero(available),
            number_unavailable: unless_zero(desired - available),
            updated_number_scheduled: unless_zero(count(
                firsts().filter(|pod| self.template.matches(pod)),
            )),
            ..status
        }
    }

    fn fit_hosts(&self) -> impl Iterator<Item = &DaemonHost<'a>> {
        self.hosts.values().filter(|host| host.fit == NodeFit::Fit)
    }

    fn rolling(&self) -> Option<&RollingUpdateDaemonSet> {
        let strategy = self.template.set.spec.update_strategy.as_ref()?;
        strategy.rolling_update.as_ref().filter(|_| strategy.type_.as_deref() != Some("OnDelete"))
    }

    fn surge(&self, desired: i32) -> i32 {
        resolve(self.rolling().and_then(|rolling| rolling.max_surge.as_ref()), desired, true)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use kube::ResourceExt;
    use serde_json::{Value, json};

    use super::*;
    use crate::apps::workload::test_pod;

    /// Returns the planned steps, as `+NODE` for a creation and `-POD` for a deletion. `states` has
    /// one word for each of the nodes a, b and c: its pods joined by `+`, or `-` for none. Node c
    /// has a taint with the given effect.
    fn steps(rolling: Value, effect: &str, states: &str) -> String {
        let set = json!({"spec": {"updateStrategy": {"rollingUpdate": rolling}}});
        let set = serde_json::from_value(set).unwrap();
        let (mut nodes, mut pods) = (Vec::new(), Vec::new());
        for (name, word) in ["a", "b", "c"].into_iter().zip(states.split(' ')) {
            let taints = (name == "c").then(|| json!([{"key": "k", "effect": effect}]));
            let node = json!({"metadata": {"name": name}, "spec": {"taints": taints}});
            nodes.push(Arc::new(serde_json::from_value(node).unwrap()));
            let states = word.split('+').filter(|state| *state != "-").enumerate();
            pods.extend(states.map(|(at, state)| test_pod(&format!("{name}{at}"), name, state)));
        }
        let template = DaemonTemplate::new(&set, "new");
        let layout = DaemonLayout::new(
            &template,
            &nodes,
            &pods,
            Availability::at(Timestamp::UNIX_EPOCH, None),
        );
        let text = |plan: DaemonPlan<'_>| -> String {
            let deleted = plan.delete.iter().map(|pod| format!("-{}", pod.name_any()));
            plan.create.iter().map(|node| format!("+{node}")).chain(deleted).collect()
        };
        let upkeep = text(layout.upkeep());
        if upkeep.is_empty() { text(layout.update()) } else { upkeep }
    }

    #[test]
    fn each_node_gets_one_pod_as_its_taints_allow() {
        assert_eq!(steps(json!({}), "PreferNoSchedule", "nr+nr nrt -"), "+c-a1");
        assert_eq!(steps(json!({}), "NoSchedule", "nft nr -"), "+a");
        assert_eq!(steps(json!({}), "NoSchedule", "nr nr nr"), "");
        assert_eq!(steps(json!({}), "NoExecute", "nr nr nr"), "-c0");
    }

    #[test]
    fn an_update_stops_at_max_unavailable() {
        for (states, expected) in
            [("or or or", "-a0-b0"), ("or or n", "-a0"), ("or ort n", ""), ("or o o", "-b0-c0")]
        {
            assert_eq!(steps(json!({"maxUnavailable": "40%"}), "", states), expected, "{states}");
        }
    }

    #[test]
    fn a_surge_keeps_the_old_pod_until_the_new_one_is_available() {
        for (states, expected) in [
            ("or or or", "+a"),
            ("or or+n or", ""),
            ("or+nr or or", "-a0"),
            ("or+n or o", "+c"),
            ("nf nr nr", ""),
        ] {
            assert_eq!(steps(json!({"maxSurge": 1}), "", states), expected, "{states}");
        }
        assert_eq!(steps(json!({"maxSurge": 1}), "NoSchedule", "nr n or"), "");
        assert_eq!(steps(json!({"maxSurge": 1}), "NoSchedule", "nr nr or"), "-c0");
    }
}
