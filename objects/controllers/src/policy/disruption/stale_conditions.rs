//! Resets the `DisruptionTarget` condition of pods that were marked for disruption but still exist
//! after a timeout.
//!
//! *Source*: kube-controller-manager 1.37, which leaves conditions set by the kubelet and those of
//! finished pods unchanged.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{on_change, reconcile_keys};
use controller_runtime::error::{ReconcileResult, ignore_not_found};
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::pods;
use controller_runtime::queue::Queue;
use controller_runtime::times::saturating_add;
use futures::FutureExt as _;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use kube::api::{Patch, PatchParams};
use serde_json::json;

const CONDITION: &str = "DisruptionTarget";
/// The condition reason that the kubelet sets. Such a condition never becomes stale.
const BY_NODE: &str = "TerminationByKubelet";
const STALE_AFTER: SignedDuration = SignedDuration::from_mins(2);

/// Resets stale conditions until shutdown.
pub(super) async fn run(context: &Context, pods: Informer<Pod>) {
    let client = context.client.clone();
    let it = Arc::new(StaleConditions { clock: context.clock, client, pods, queue: Queue::new() });
    on_change(&it.pods, &it, |it, change| {
        let pod = change.object();
        if let Some(wait) = stale_after(pod, it.clock.now()) {
            it.queue.revisit(ObjectKey::of(&**pod), wait);
        }
    });
    reconcile_keys(context, "stale-pod-disruption", 1, &it.queue, &it, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

/// Returns the time until the pod's `DisruptionTarget` condition is stale, or `None` if it has no
/// condition that can become stale.
fn stale_after(pod: &Pod, now: Timestamp) -> Option<Duration> {
    if is_being_deleted(&pod.metadata) || pods::is_finished(pod) {
        return None;
    }
    let condition = pods::condition(pod, CONDITION).filter(|c| c.status == "True")?;
    if condition.reason.as_deref() == Some(BY_NODE) {
        return None;
    }
    let since = condition.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |t| t.0);
    let left = saturating_add(since, STALE_AFTER).duration_since(now);
    Some(left.max(SignedDuration::ZERO).unsigned_abs())
}

struct StaleConditions {
    client: Client,
    pods: Informer<Pod>,
    queue: Queue<ObjectKey>,
    clock: Clock,
}

impl StaleConditions {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get(key) else { return Ok(None) };
        let now = self.clock.now();
        match stale_after(&pod, now) {
            None => return Ok(None),
            Some(wait) if !wait.is_zero() => return Ok(Some(wait)),
            Some(_) => {}
        }
        let patch = Patch::Strategic(json!({
            "metadata": {
                "uid": pod.metadata.uid,
                "resourceVersion": pod.metadata.resource_version,
            },
            "status": {"conditions": [{
                "type": CONDITION,
                "status": "False",
                "reason": null,
                "message": null,
                "lastTransitionTime": Time(now),
                "observedGeneration": pod.metadata.generation,
            }]},
        }));
        let api = Api::<Pod>::namespaced(self.client.clone(), &key.namespace);
        ignore_not_found(api.patch_status(&key.name, &PatchParams::default(), &patch).await)?;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn disruption_condition_becomes_stale_only_if_the_pod_keeps_running() {
        let now: Timestamp = "2026-01-01T00:10:00Z".parse().expect("a time");
        let target = |since: &str, reason: &str| {
            json!([{"type": CONDITION, "status": "True", "reason": reason,
                "lastTransitionTime": since}])
        };
        let (fresh, old) = ("2026-01-01T00:09:00Z", "2026-01-01T00:07:00Z");
        let evicted = "EvictionByEvictionAPI";
        let lifted = json!([{"type": CONDITION, "status": "False"}]);
        let table = [
            (target(fresh, evicted), "Running", Value::Null, Some(60)),
            (target(old, evicted), "Running", Value::Null, Some(0)),
            (target(old, BY_NODE), "Running", Value::Null, None),
            (target(old, evicted), "Failed", Value::Null, None),
            (target(old, evicted), "Running", json!(old), None),
            (lifted, "Running", Value::Null, None),
            (Value::Null, "Running", Value::Null, None),
        ];
        for (conditions, phase, deleted, expected) in table {
            let pod = json!({
                "metadata": {"name": "p", "deletionTimestamp": deleted},
                "status": {"phase": phase, "conditions": conditions},
            });
            let pod = serde_json::from_value(pod.clone()).expect("a pod");
            let wait = stale_after(&pod, now).map(|wait| wait.as_secs());
            assert_eq!(wait, expected, "{phase} {conditions} {deleted}");
        }
    }
}
