//! Applies cluster changes to the snapshot and the queue, and requeues the pods that a change may
//! make schedulable.

use std::sync::Arc;

use controller_runtime::health::supervise;
use controller_runtime::informer::Change;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::{claims, pods};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt;

use crate::Scheduler;
use crate::queue::Trigger;
use crate::snapshot::{PodInfo, nominated_node};
use crate::watches::SchedulerInput;

impl Scheduler {
    /// Applies the inputs from the initial lists. The lists are unordered, so pods are queued by
    /// creation time.
    pub(super) fn apply_first_lists(&mut self) {
        let mut inputs: Vec<_> = std::iter::from_fn(|| self.inbox.try_recv().ok()).collect();
        inputs.sort_by_key(|input| match input {
            SchedulerInput::Pod(Change::Added(pod)) => (false, pod.creation_timestamp()),
            _ => (true, None),
        });
        for input in inputs {
            self.apply_guarded(input);
        }
    }

    /// Applies an input, and skips it if that panics.
    pub(super) fn apply_guarded(&mut self, input: SchedulerInput) {
        let subject = match &input {
            SchedulerInput::Pod(change) => ObjectKey::of(&**change.object()),
            SchedulerInput::Node(change) => ObjectKey::of(&**change.object()),
            _ => ObjectKey::default(),
        };
        supervise::current().guard(&subject, || self.apply(input));
    }

    pub(super) fn apply(&mut self, input: SchedulerInput) {
        let trigger = match input {
            SchedulerInput::Pod(change) => return self.apply_pod(change),
            SchedulerInput::Node(change) => return self.apply_node(&change),
            SchedulerInput::BindingEnd(placement, outcome) => {
                return self.end_binding(&placement, outcome);
            }
            SchedulerInput::WritesSettled(placement) => {
                self.release_reservations(&placement);
                Trigger::Devices
            }
            SchedulerInput::Preempted { preemptor, victim, deletion } => {
                if self.queue.entry(&preemptor).is_some() {
                    self.unseen.entry(preemptor).or_default().victims.insert(victim, deletion);
                }
                return;
            }
            SchedulerInput::Park(uid, triggers) => return self.queue.park(&uid, &triggers),
            SchedulerInput::Wake(trigger) => trigger,
            SchedulerInput::Slice(change) => {
                self.devices.apply_slice(&change);
                Trigger::Devices
            }
            SchedulerInput::TaintRule(change) => {
                self.devices.apply_rule(&change);
                Trigger::Devices
            }
            SchedulerInput::ResourceClaim(key) => {
                let claim = self.writer.objects.resource_claims.get(&key);
                self.devices.set_allocation(key, claim.as_deref().and_then(claims::allocation));
                Trigger::Devices
            }
            // The next two inputs may also make an extended resource available that no node has.
            SchedulerInput::DeviceClass(change) => {
                self.devices.apply_class(&change);
                self.queue.wake(Trigger::Capacity);
                Trigger::Devices
            }
            SchedulerInput::DevicesComplete => {
                self.devices.is_complete = true;
                self.queue.wake(Trigger::Capacity);
                Trigger::Devices
            }
        };
        self.queue.wake(trigger);
        self.writer.announce_change();
    }

    fn apply_node(&mut self, change: &Change<Node>) {
        let (node, is_gone) = (change.object(), matches!(change, Change::Deleted(_)));
        self.snapshot.set_node(&node.name_any(), (!is_gone).then(|| node.clone()));
        match change {
            Change::Deleted(_) => {
                self.queue.wake(Trigger::Topology);
                self.writer.announce_change();
            }
            Change::Updated { old, new } if node_filter_inputs(old) == node_filter_inputs(new) => {}
            _ => self.queue.wake(Trigger::Node),
        }
    }

    fn apply_pod(&mut self, change: Change<Pod>) {
        match change {
            Change::Added(pod) => self.update_pod(None, PodInfo::new(pod)),
            Change::Deleted(pod) => self.forget(&PodInfo::new(pod)),
            Change::Updated { old, new } if old.metadata.uid == new.metadata.uid => {
                self.update_pod(Some(&old), PodInfo::new(new));
            }
            Change::Updated { old, new } => {
                self.forget(&PodInfo::new(old));
                self.update_pod(None, PodInfo::new(new));
            }
        }
    }

    fn update_pod(&mut self, old: Option<&Pod>, pod: Arc<PodInfo>) {
        let node = pods::node_name(&pod.object);
        if pods::is_finished(&pod.object) || (node.is_none() && pod.is_terminating()) {
            return self.forget(&pod);
        }
        if let Some(node) = node {
            self.dequeue(&pod);
            return self.place(pod.clone(), node);
        }
        let Some(profile) = self.config.profiles.get(pod.scheduler_name()) else { return };
        let has_gates = pod.spec().scheduling_gates.as_ref().is_some_and(|it| !it.is_empty());
        let is_gated = has_gates && profile.waits_for_gates;
        let may_fit_now =
            old.is_none_or(|old| pod_filter_inputs(old) != pod_filter_inputs(&pod.object));
        // Order: another component can nominate a node for a pod that still has gates.
        let nominated = nominated_node(&pod.object);
        if nominated != old.and_then(nominated_node) && !self.snapshot.is_placed(&pod.uid) {
            self.nominate(&pod, nominated);
        } else if may_fit_now && let Some(node) = self.snapshot.nomination(&pod.uid) {
            // The nomination must stand for the pod's new requests and labels.
            let node = node.name.clone();
            self.snapshot.nominate(&pod, Some(&node));
            self.queue.wake(Trigger::Capacity);
        }
        if is_gated {
            return self.queue.count_gated(&pod.uid);
        }
        self.queue.put(pod, may_fit_now);
    }

    /// Stops scheduling a pod that the watch shows as bound or gone.
    fn dequeue(&mut self, pod: &PodInfo) {
        self.queue.remove(&pod.uid);
        if let Some(unseen) = self.unseen.remove(&pod.uid).filter(|it| !it.nodes.is_empty()) {
            unseen.remove_placeholders(pod, &mut self.snapshot);
            self.queue.wake(Trigger::Capacity);
        }
    }

    fn forget(&mut self, pod: &Arc<PodInfo>) {
        self.dequeue(pod);
        self.nominate(pod, None);
        if let Some(binding) = self.slow_bindings.get(&pod.uid) {
            binding.abort.cancel();
        }
        if self.snapshot.remove(&pod.uid).is_some() {
            self.queue.wake(Trigger::Capacity);
        }
    }

    pub(super) fn place(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.nominate(&pod, None);
        let was_placed = self.snapshot.is_placed(&pod.uid);
        let old = self.snapshot.place(pod.clone(), node);
        if was_placed && old.as_ref().is_none_or(|old| old.requests != pod.requests) {
            self.queue.wake(Trigger::Capacity);
        }
        if old.is_none_or(|old| {
            old.labels() != pod.labels() || old.is_terminating() != pod.is_terminating()
        }) {
            self.queue.wake(Trigger::Topology);
        }
    }

    pub(super) fn nominate(&mut self, pod: &Arc<PodInfo>, node: Option<&str>) {
        if self.snapshot.nominate(pod, node) {
            self.queue.wake(Trigger::Capacity);
        }
    }
}

/// Returns the parts of a node that filters read. A heartbeat changes none of these parts.
fn node_filter_inputs(node: &Node) -> impl PartialEq {
    let status = node.status.as_ref().map(|it| (&it.allocatable, &it.declared_features));
    (&node.spec, node.labels(), status)
}

/// Returns the parts of a pod that filters read. The scheduler's own writes change none of these
/// parts.
fn pod_filter_inputs(pod: &Pod) -> impl PartialEq {
    (
        &pod.spec,
        pod.labels(),
        pod.status.as_ref().and_then(|it| it.resource_claim_statuses.as_ref()),
    )
}
