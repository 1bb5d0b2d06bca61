//! Protects a claim from deletion while a pod uses it. Also maintains the condition `Unused`, which
//! shows since when no pod has used a bound claim.
//!
//! Invariant: a claim's finalizer is removed only after listing the pods from the server, because
//! the informer may not know the newest pod yet. The queue's keys are namespaces, so one list
//! serves all claims of a namespace that are deleted together. The condition needs no list: it is
//! corrected when a late pod appears.

mod usage;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::lookup::{Lookup, both_states};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;

use crate::storage::pod_claims::{claim_key, claim_names, volumes_of};
use usage::ClaimUsage;

const FINALIZER: &str = "kubernetes.io/pvc-protection";
const UNUSED: &str = "Unused";
const PAGE_PODS: u32 = 500;
/// The minimum interval between two reconciles of a namespace, because many of its pods are often
/// created or deleted together.
const PACE: Duration = Duration::from_millis(100);

/// Runs the claim protection controller until shutdown.
pub async fn run(context: Context) {
    let controller = Arc::new(ClaimProtection {
        clock: context.clock,
        client: context.client.clone(),
        claims: context.informer(),
        pods: context.informer(),
        pods_by_claim: Lookup::new(&context.informer(), claim_names),
        changed: Mutex::default(),
        queue: Queue::paced(PACE),
    });
    if !all_synced!(context, controller.claims, controller.pods) {
        return;
    }
    on_change(&controller.claims, &controller, |it, change| {
        if needs_reconcile(change.object()) {
            it.queue_claim(ObjectKey::of(&**change.object()));
        }
    });
    on_change(&controller.pods, &controller, |it, change| {
        for pod in both_states(change).filter(|_| changes_usage(change)) {
            let claims = volumes_of(pod).iter().filter_map(|volume| claim_key(pod, volume));
            claims.for_each(|claim| it.queue_claim(claim));
        }
    });
    let name = "persistentvolumeclaim-protection";
    reconcile_keys(
        &context,
        name,
        context.workers,
        &controller.queue,
        &controller,
        |it, namespace| it.reconcile(namespace).boxed(),
    )
    .await;
}

/// Returns whether the claim's finalizer or condition may need an update.
fn needs_reconcile(claim: &PersistentVolumeClaim) -> bool {
    let meta = &claim.metadata;
    super::is_held_by(FINALIZER, meta) || super::lacks(FINALIZER, meta) || is_bound(claim)
}

/// Returns whether a change of a pod may change which claims are in use.
fn changes_usage(change: &Change<Pod>) -> bool {
    let Change::Updated { old, new } = change else { return true };
    // A different UID means that the pod was replaced, which frees the claims of the old pod.
    old.metadata.uid != new.metadata.uid || usage::stage(old) != usage::stage(new)
}

struct ClaimProtection {
    client: Client,
    claims: Informer<PersistentVolumeClaim>,
    pods: Informer<Pod>,
    pods_by_claim: Lookup<Pod>,
    /// The claims to reconcile, by namespace.
    changed: Mutex<HashMap<String, BTreeSet<ObjectKey>>>,
    /// The namespaces to reconcile.
    queue: Queue<String>,
    clock: Clock,
}

impl ClaimProtection {
    fn queue_claim(&self, claim: ObjectKey) {
        self.changed.lock().entry(claim.namespace.clone()).or_default().insert(claim.clone());
        self.queue.add(claim.namespace);
    }

    async fn reconcile(&self, namespace: &str) -> ReconcileResult {
        let keys = self.changed.lock().remove(namespace).unwrap_or_default();
        let result = self.check(namespace, &keys).await;
        result
            .inspect_err(|_| self.changed.lock().entry(namespace.into()).or_default().extend(keys))
    }

    async fn check(&self, namespace: &str, keys: &BTreeSet<ObjectKey>) -> ReconcileResult {
        let claims: Vec<_> = keys.iter().filter_map(|key| self.claims.get(key)).collect();
        let users = keys.iter().flat_map(|key| self.pods_by_claim.get(&key.to_string()));
        let known: HashMap<_, _> = users.map(|pod| (pod.name_any(), pod)).collect();
        let mut usage = ClaimUsage::default();
        usage.count(known.values().map(|pod| &**pod));
        let mut changes = claims.iter().filter_map(|claim| next_change(claim, &usage));
        if changes.any(|change| change == ClaimUpdate::RemoveFinalizer) {
            self.check_pods_readable(namespace).await?;
            let api = Api::<Pod>::namespaced(self.client.clone(), namespace);
            let mut params = ListParams::default().limit(PAGE_PODS);
            loop {
                let page = api.list(&params).await?;
                usage.count(page.items());
                params.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
                if params.continue_token.is_none() {
                    break;
                }
            }
        }
        let mut failure = None;
        for claim in &claims {
            if let Some(change) = next_change(claim, &usage)
                && let Err(error) = self.apply_change(namespace, claim, change).await
            {
                failure = Some(error);
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Fails if the namespace has a pod that the server cannot decode. A server of 0.3.0 omits
    /// such a pod from a normal list, and includes it without a UID in a list of metadata.
    async fn check_pods_readable(&self, namespace: &str) -> Result<(), Error> {
        let api = Api::<PartialObjectMeta<Pod>>::namespaced(self.client.clone(), namespace);
        let pods = api.list(&ListParams::default()).await?;
        match pods.items().iter().find(|pod| pod.metadata.uid.is_none()) {
            Some(pod) => Err(Error::Object(format!("the pod {} cannot be read", pod.name_any()))),
            None => Ok(()),
        }
    }

    async fn apply_change(
        &self,
        namespace: &str,
        claim: &PersistentVolumeClaim,
        change: ClaimUpdate,
    ) -> Result<(), Error> {
        let api = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), namespace);
        match change {
            ClaimUpdate::AddFinalizer => super::add(&api, claim, FINALIZER).await,
            ClaimUpdate::RemoveFinalizer => super::remove(&api, claim, FINALIZER).await,
            ClaimUpdate::MarkUsed | ClaimUpdate::MarkUnused => {
                let conditions = claim.status.as_ref().and_then(|it| it.conditions.clone());
                let mut conditions = conditions.unwrap_or_default();
                conditions.retain(|condition| condition.type_ != UNUSED);
                conditions.push(condition(change == ClaimUpdate::MarkUnused, self.clock.now()));
                let fields = json!({
                    "metadata": {
                        "uid": claim.metadata.uid,
                        "resourceVersion": claim.metadata.resource_version,
                    },
                    "status": {"conditions": conditions},
                });
                ignore_not_found(
                    api.update_fields(&claim.name_any(), Some("status"), &fields).await,
                )?;
                Ok(())
            }
        }
    }
}

/// The next update to write to a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClaimUpdate {
    AddFinalizer,
    RemoveFinalizer,
    /// The condition `Unused` becomes false.
    MarkUsed,
    /// The condition `Unused` becomes true.
    MarkUnused,
}

/// Returns the next update for a claim. Any further update is found after the informer shows this
/// update.
fn next_change(claim: &PersistentVolumeClaim, usage: &ClaimUsage) -> Option<ClaimUpdate> {
    let meta = &claim.metadata;
    if is_being_deleted(meta) {
        let is_free = super::is_held_by(FINALIZER, meta) && !usage.protects(claim);
        return is_free.then_some(ClaimUpdate::RemoveFinalizer);
    }
    if super::lacks(FINALIZER, meta) {
        return Some(ClaimUpdate::AddFinalizer);
    }
    // Only the volume binder writes the status of unbound claims.
    if !is_bound(claim) {
        return None;
    }
    let reported = unused_condition(claim).map(|condition| condition.status == "True");
    match usage.is_in_use(claim) {
        true => (reported != Some(false)).then_some(ClaimUpdate::MarkUsed),
        false => (reported != Some(true)).then_some(ClaimUpdate::MarkUnused),
    }
}

fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
}

fn unused_condition(claim: &PersistentVolumeClaim) -> Option<&PersistentVolumeClaimCondition> {
    let conditions = claim.status.as_ref()?.conditions.as_deref()?;
    conditions.iter().find(|condition| condition.type_ == UNUSED)
}

fn condition(is_unused: bool, now: Timestamp) -> PersistentVolumeClaimCondition {
    let (status, reason, message) = match is_unused {
        true => ("True", "NoPodsUsingPVC", "No pods are currently referencing this PVC"),
        false => ("False", "PodUsingPVC", "A pod is currently referencing this PVC"),
    };
    PersistentVolumeClaimCondition {
        type_: UNUSED.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(Time(now)),
        last_probe_time: None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn claim(meta: Value, phase: &str, unused: Option<&str>) -> PersistentVolumeClaim {
        let conditions = unused.map(|status| json!([{"type": UNUSED, "status": status}]));
        let mut claim = json!({
            "metadata": meta,
            "status": {"phase": phase, "conditions": conditions},
        });
        claim["metadata"]["name"] = json!("c");
        serde_json::from_value(claim).expect("a claim")
    }

    fn used() -> ClaimUsage {
        let pod = json!({
            "metadata": {"name": "p"},
            "spec": {"containers": [], "nodeName": "node",
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]},
            "status": {"phase": "Running"},
        });
        let mut usage = ClaimUsage::default();
        usage.count([&serde_json::from_value(pod).expect("a pod")]);
        usage
    }

    #[test]
    fn a_deleted_claim_loses_the_finalizer_once_no_pod_uses_it() {
        let finalizers = json!([FINALIZER, "example.com/other"]);
        let there = json!({"finalizers": finalizers});
        let deleted =
            json!({"finalizers": finalizers, "deletionTimestamp": "2026-01-01T00:00:00Z"});
        let left = json!({"finalizers": ["example.com/other"],
            "deletionTimestamp": "2026-01-01T00:00:00Z"});
        let (used, unused) = (used(), ClaimUsage::default());
        let table = [
            (&deleted, &unused, Some(ClaimUpdate::RemoveFinalizer)),
            (&deleted, &used, None),
            (&left, &unused, None),
            (&there, &unused, None),
            (&json!({}), &used, Some(ClaimUpdate::AddFinalizer)),
        ];
        for (meta, usage, expected) in table {
            let claim = claim(meta.clone(), "Pending", None);
            assert_eq!(next_change(&claim, usage), expected, "{meta}");
        }
    }

    #[test]
    fn unused_condition_of_a_bound_claim_tracks_pod_usage() {
        let (used, unused) = (used(), ClaimUsage::default());
        let table = [
            (None, &unused, Some(ClaimUpdate::MarkUnused)),
            (Some("False"), &unused, Some(ClaimUpdate::MarkUnused)),
            (Some("True"), &unused, None),
            (None, &used, Some(ClaimUpdate::MarkUsed)),
            (Some("True"), &used, Some(ClaimUpdate::MarkUsed)),
            (Some("False"), &used, None),
        ];
        for (reported, usage, expected) in table {
            let meta = json!({"finalizers": [FINALIZER]});
            assert_eq!(
                next_change(&claim(meta.clone(), "Bound", reported), usage),
                expected,
                "{reported:?}"
            );
            assert_eq!(next_change(&claim(meta, "Pending", reported), usage), None, "not bound");
        }
    }
}
