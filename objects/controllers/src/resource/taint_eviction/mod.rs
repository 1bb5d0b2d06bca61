//! Deletes pods whose devices have a NoExecute taint that is not tolerated, or whose toleration has
//! expired.
//!
//! Invariant: the eviction time is derived from the taint's `timeAdded`, so a restart does not
//! change it.

mod rule_status;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::api::disrupt::delete_with_condition;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::device_taints::{DeviceId, rule_selects, tolerates};
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::{claims, pods};
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule, ResourceClaim, ResourceSlice,
};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;

const NAME: &str = "device-taint-eviction-controller";
const EVENT: &str = "DeviceTaintManagerEviction";
const NO_EXECUTE: &str = "NoExecute";
/// The delay for which pod changes are batched into one write of a rule's status.
const STATUS_DELAY: Duration = Duration::from_secs(1);
/// The maximum wait before an eviction time is rechecked. Taints use the wall clock, which may
/// jump, whereas timers do not.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Runs the device taint eviction controller until shutdown.
pub async fn run(context: Context) {
    let it = Arc::new(DeviceEviction {
        clock: context.clock,
        client: context.client.clone(),
        pods: context.informer(),
        claims: context.informer(),
        slices: context.informer(),
        rules: context.informer(),
        queue: Queue::new(),
        pending_evictions: Mutex::default(),
        evictions: Mutex::default(),
        recorder: context.recorder(NAME),
    });
    if !all_synced!(context, it.pods, it.claims, it.slices, it.rules) {
        return;
    }
    it.listen();
    reconcile_keys(&context, NAME, context.workers, &it.queue, &it, |it, key| {
        if key.namespace.is_empty() {
            it.update_rule_status(key).boxed()
        } else {
            it.reconcile(key).boxed()
        }
    })
    .await;
}

struct DeviceEviction {
    client: Client,
    pods: Informer<Pod>,
    claims: Informer<ResourceClaim>,
    slices: Informer<ResourceSlice>,
    rules: Informer<DeviceTaintRule>,
    /// The keys of the pods and rules to reconcile. The keys of rules have no namespace.
    queue: Queue<ObjectKey>,
    /// The pods that are scheduled for eviction. The value is the pod's UID once it has been
    /// evicted.
    pending_evictions: Mutex<HashMap<ObjectKey, Option<String>>>,
    /// The number of pods that each rule has evicted, keyed by the rule's UID.
    evictions: Mutex<HashMap<Option<String>, usize>>,
    recorder: Recorder,
    clock: Clock,
}

impl DeviceEviction {
    fn listen(self: &Arc<Self>) {
        queue_changes(&self.pods, &self.queue, |change| {
            !claims::entries(change.object()).is_empty()
        });
        on_change(&self.claims, self, |it, change| it.enqueue_consumers(change.object()));
        on_change(&self.slices, self, |it, change| {
            let had_taints = matches!(change, Change::Updated { old, .. } if has_taints(old));
            if had_taints || has_taints(change.object()) {
                it.claims.list().iter().for_each(|claim| it.enqueue_consumers(claim));
            }
        });
        on_change(&self.rules, self, |it, change| {
            match change {
                Change::Updated { old, new } if old.spec == new.spec && old.uid() == new.uid() => {
                    return;
                }
                Change::Deleted(rule) => drop(it.evictions.lock().remove(&rule.uid())),
                _ => it.queue.add(ObjectKey::of(&**change.object())),
            }
            it.claims.list().iter().for_each(|claim| it.enqueue_consumers(claim));
        });
    }

    fn enqueue_consumers(&self, claim: &ResourceClaim) {
        for key in claims::consumers(claim).iter().filter_map(|it| claims::pod_key(claim, it)) {
            self.queue.add(key);
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let pod = self.pods.get(key).filter(|pod| !is_being_deleted(&pod.metadata));
        let devices = pod.as_ref().map(|pod| self.devices_of(pod)).unwrap_or_default();
        let mut rules = self.rules.list();
        rules.retain(|rule| rule.spec.taint.effect == NO_EXECUTE);
        let by_rules = rules.iter().filter_map(|rule| deadline_by_rule(rule, &devices));
        let due = by_rules.chain(devices.iter().filter_map(|it| self.deadline_by_driver(it))).min();
        let previous_state = self.pending_evictions.lock().get(key).cloned();
        if previous_state.is_some() != due.is_some() {
            rules.iter().for_each(|it| self.queue.add_after(ObjectKey::of(&**it), STATUS_DELAY));
        }
        let (Some(pod), Some(due)) = (&pod, due) else {
            let pending = self.pending_evictions.lock().remove(key);
            if let (Some(None), Some(pod)) = (pending, &pod) {
                self.recorder.normal(&**pod, EVENT, "Cancelling deletion");
            }
            return Ok(None);
        };
        if previous_state == Some(pod.uid()) {
            return Ok(None);
        }
        self.pending_evictions.lock().insert(key.clone(), None);
        let left = due.duration_since(self.clock.now());
        if left.is_positive() {
            return Ok(Some(left.unsigned_abs().min(WAIT_MAX)));
        }
        // A pod that is already being deleted must not be reported as disrupted.
        let live = Api::<Pod>::namespaced(self.client.clone(), &key.namespace).get_opt(&key.name);
        if live.await?.is_none_or(|it| it.uid() != pod.uid() || is_being_deleted(&it.metadata)) {
            return Ok(None);
        }
        self.recorder.normal(&**pod, EVENT, "Marking for deletion");
        let cause = json!({
            "reason": "DeletionByDeviceTaintManager",
            "message": "Device Taint manager: deleting due to NoExecute taint",
        });
        delete_with_condition(&self.client, pod, cause, self.clock.now()).await?;
        self.pending_evictions.lock().insert(key.clone(), pod.uid());
        for rule in rules.iter().filter(|rule| deadline_by_rule(rule, &devices).is_some()) {
            *self.evictions.lock().entry(rule.uid()).or_default() += 1;
        }
        Ok(None)
    }

    /// Returns the devices of the claims that are reserved for the pod, if the pod is bound to a
    /// node.
    fn devices_of(&self, pod: &Pod) -> Vec<DeviceRequestAllocationResult> {
        let keys = claims::resolve(pod).into_iter().filter_map(|entry| entry.key);
        keys.filter_map(|key| self.claims.get(&key))
            .filter(|claim| pods::node_name(pod).is_some() && claims::is_reserved_for(claim, pod))
            .flat_map(|claim| claims::results(claims::allocation(&claim)).to_vec())
            .collect()
    }

    fn deadline_by_driver(&self, device: &DeviceRequestAllocationResult) -> Option<Timestamp> {
        let mut slices = self.slices.indexed(&device.pool);
        slices.retain(|slice| slice.spec.driver == device.driver);
        let newest = slices.iter().map(|slice| slice.spec.pool.generation).max()?;
        let current = slices.iter().filter(|slice| slice.spec.pool.generation == newest);
        let mut published = current.flat_map(|slice| slice.spec.devices.iter().flatten());
        let taints = published.find(|it| it.name == device.device)?.taints.iter().flatten();
        taints.filter(|it| it.effect == NO_EXECUTE).filter_map(|it| deadline(it, device)).min()
    }

    /// Returns whether a slice belongs to the newest generation of its pool.
    fn is_current(&self, slice: &ResourceSlice) -> bool {
        let own = &slice.spec;
        let others = self.slices.indexed(&own.pool.name);
        others.iter().all(|it| {
            it.spec.driver != own.driver || it.spec.pool.generation <= own.pool.generation
        })
    }
}

fn has_taints(slice: &ResourceSlice) -> bool {
    let mut taints = slice.spec.devices.iter().flatten().flat_map(|it| it.taints.iter().flatten());
    taints.any(|taint| taint.effect == NO_EXECUTE)
}

/// Returns the time at which the rule evicts a pod with these devices, or would if its effect were
/// NoExecute.
fn deadline_by_rule(
    rule: &DeviceTaintRule,
    devices: &[DeviceRequestAllocationResult],
) -> Option<Timestamp> {
    let taint = DeviceTaint { effect: NO_EXECUTE.to_owned(), ..rule.spec.taint.clone() };
    let selected = devices.iter().filter(|device| rule_selects(rule, &DeviceId::of(device)));
    selected.filter_map(|device| deadline(&taint, device)).min()
}

/// Returns the time at which the taint evicts the device's pod, or `None` if the taint is tolerated
/// indefinitely.
fn deadline(taint: &DeviceTaint, device: &DeviceRequestAllocationResult) -> Option<Timestamp> {
    let tolerations = device.tolerations.iter().flatten();
    // Compat: a toleration without an effect allows the allocation, but does not stop the eviction.
    let matching =
        tolerations.filter(|it| it.effect.as_deref() == Some(NO_EXECUTE) && tolerates(it, taint));
    let seconds = matching.map(|it| it.toleration_seconds).min().unwrap_or(Some(0))?;
    let since = taint.time_added.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    since.checked_add(Duration::from_secs(seconds.try_into().unwrap_or(0))).ok()
}
