//! The resource quota controller, which writes the hard limits and the current usage to the status
//! of each ResourceQuota.
//!
//! The API server charges a quota when an object is created. This controller recounts when an
//! object is removed, when the quota changes, and periodically.
//!
//! Invariants: a status is written only if the quota still has the version from which the status
//! was computed, so no charge is lost. A charge is kept while its object is not in the cache yet.
//!
//! *Source*: kube-controller-manager 1.37, for what is counted and when.

mod charges;
mod ledger;
mod object_counts;

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::{Api, parse};
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, every, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::{Change, Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim};
use kube::api::PostParams;
use kube::{Client, ResourceExt};
use serde::Serialize;
use serde_json::{Value, json};
use values::quantity::Quantity;
use values::usage::{Amounts, QuotaMeasure, charged_to_pod, pod_of_claim};

use charges::{RecentCharges, UNTIL_SEEN};
use ledger::UsageLedger;
use object_counts::ObjectCounts;

/// The minimum interval between two recounts of a quota. It batches changes, because the objects of
/// a namespace tend to change together.
const PACE: Duration = Duration::from_millis(200);

/// Runs the resource quota controller until shutdown. It recounts all quotas after each
/// `recount_period`, unless that is 0.
pub async fn run(context: Context, recount_period: Duration) {
    let wake = QuotaWaker { quotas: context.informer(), queue: Queue::paced(PACE) };
    let controller = Arc::new(QuotaCounter {
        clock: context.clock,
        client: context.client.clone(),
        wake: wake.clone(),
        pods: UsageLedger::new(context.informer()),
        services: UsageLedger::new(context.informer()),
        claims: UsageLedger::new(context.informer()),
        device_claims: context.informer(),
        device_classes: context.informer(),
        numbers: ObjectCounts::new(context.clone(), wake.clone()),
        recent: RecentCharges::default(),
    });
    if !all_synced!(
        context,
        wake.quotas,
        controller.pods.objects,
        controller.services.objects,
        controller.claims.objects
    ) {
        return;
    }
    on_change(&wake.quotas, &controller, QuotaCounter::quota_changed);
    wake.follow(&controller.pods.objects, pod_uses_less);
    wake.follow(&controller.services.objects, |old, new| old.spec != new.spec);
    wake.follow(&controller.claims.objects, |old, new| {
        old.spec != new.spec || old.status != new.status
    });
    wake.follow(&controller.device_claims, |_, _| false);
    on_change(&controller.device_classes, &controller, |it, _| it.wake.all());

    let recount = async {
        if !recount_period.is_zero() {
            every(&context, recount_period, || wake.all()).await;
        }
    };
    let quotas = reconcile_keys(
        &context,
        "resourcequota",
        context.workers,
        &wake.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    );
    tokio::join!(quotas, recount);
}

/// A handle that queues quotas for recounting. It is cheap to clone.
#[derive(Clone)]
struct QuotaWaker {
    quotas: Informer<ResourceQuota>,
    queue: Queue<ObjectKey>,
}

impl QuotaWaker {
    fn all(&self) {
        self.quotas.list().iter().for_each(|quota| self.queue.add(ObjectKey::of(&**quota)));
    }

    fn namespace(&self, namespace: &str) {
        let quotas = self.quotas.in_namespace(namespace);
        quotas.iter().for_each(|quota| self.queue.add(ObjectKey::of(&**quota)));
    }

    /// Queues the quotas of a namespace whenever one of these objects in it is deleted or may use
    /// less.
    fn follow<K: InformerKind>(
        &self,
        objects: &Informer<K>,
        uses_less: impl Fn(&K, &K) -> bool + Send + Sync + 'static,
    ) {
        on_change(objects, &Arc::new(self.clone()), move |wake, change| {
            let namespace = change.object().meta().namespace.as_deref().unwrap_or_default();
            if !wake.quotas.has_any_in(namespace) {
                return;
            }
            let is_less = match change {
                Change::Added(_) => false,
                Change::Deleted(_) => true,
                Change::Updated { old, new } => {
                    old.meta().uid != new.meta().uid || uses_less(old, new)
                }
            };
            if is_less {
                wake.namespace(namespace);
            }
        });
    }
}

/// Returns whether a pod update may free resources or move the pod to a different quota scope.
fn pod_uses_less(old: &Pod, new: &Pod) -> bool {
    let is_over = |pod: &Pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        matches!(phase, Some("Succeeded" | "Failed"))
    };
    let deadline = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.active_deadline_seconds);
    let resources = |pod: &Pod| {
        let status = pod.status.clone().unwrap_or_default();
        let reports = status.container_statuses.into_iter().chain(status.init_container_statuses);
        let reported = reports.flatten().map(|it| (it.name, it.resources, it.allocated_resources));
        reported.collect::<Vec<_>>()
    };
    is_over(old) != is_over(new)
        || deadline(old).is_some() != deadline(new).is_some()
        || resources(old) != resources(new)
}

struct QuotaCounter {
    client: Client,
    wake: QuotaWaker,
    pods: UsageLedger<Pod>,
    services: UsageLedger<Service>,
    claims: UsageLedger<PersistentVolumeClaim>,
    device_claims: Informer<ResourceClaim>,
    device_classes: Informer<DeviceClass>,
    numbers: ObjectCounts,
    recent: RecentCharges,
    clock: Clock,
}

impl QuotaCounter {
    fn quota_changed(&self, change: &Change<ResourceQuota>) {
        let key = ObjectKey::of(&**change.object());
        let Change::Updated { old, new } = change else { return self.wake.queue.add(key) };
        if old.spec != new.spec {
            self.wake.queue.add(key.clone());
        }
        let used = |quota: &ResourceQuota| Amounts::from_json(&json(&quota.status)["used"]);
        let (before, now) = (used(old), used(new));
        // Order: schedule another recount for the time by which the charged object must be in the
        // cache.
        if before != now && self.recent.record(&key, now.growth_from(&before)) {
            self.wake.queue.add_after(key, UNTIL_SEEN);
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(quota) = self.wake.quotas.get(key) else {
            self.pods.forget(key);
            self.services.forget(key);
            self.claims.forget(key);
            return Ok(None);
        };
        let (spec, status) = (json(&quota.spec), json(&quota.status));
        let hard = Amounts::from_json(&spec["hard"]);
        let reported = Amounts::from_json(&status["used"]);
        let counted = self.count(key, &spec, &hard).await?;
        // Order: read the recent charges after the quota, so that they include every charge in that
        // copy of the quota.
        let recent = self.recent.total(key);
        let mut used = reported.only(|name| hard.get(name).is_some());
        charges::apply_recount(&mut used, &counted, recent.as_ref().unwrap_or(&Amounts::default()));
        if used != reported || Amounts::from_json(&status["hard"]) != hard {
            self.write_status(&quota, &hard, &used).await?;
        }
        Ok(recent.map(|_| UNTIL_SEEN))
    }

    /// Counts the usage of the resources that a quota limits. Resources whose usage is not known
    /// yet are omitted.
    async fn count(
        &self,
        quota: &ObjectKey,
        spec: &Value,
        hard: &Amounts,
    ) -> Result<Amounts, Error> {
        let namespace = &quota.namespace;
        let recount = QuotaRecount { quota, spec, hard, now: self.clock.now() };
        let mut used = recount.sum("pods", &self.pods);
        used.add(&recount.sum("services", &self.services));
        used.add(&recount.sum("persistentvolumeclaims", &self.claims));
        used.add(&self.count_devices(&recount)?);
        let mut served = None;
        for name in hard.names() {
            let Some((group, resource)) = QuotaMeasure::counted_resource(name) else { continue };
            let measure =
                QuotaMeasure::for_resource(group, resource).filter(|_| used.get(name).is_none());
            let Some(measure) = measure else { continue };
            if !measure.is_in_scope(spec, &Value::Null) {
                used.set(name, Quantity::from(0));
            } else if let Some(number) =
                self.numbers.count_objects(group, resource, namespace, &mut served).await?
            {
                used.set(name, Quantity::from(number));
            }
        }
        Ok(used)
    }

    /// Counts the devices that ResourceClaims use. Only quotas that limit devices wait for these
    /// informers, because older API servers do not serve these kinds.
    fn count_devices(&self, recount: &QuotaRecount<'_>) -> Result<Amounts, Error> {
        let classes: Vec<_> =
            self.device_classes.list().iter().map(|class| json(&**class)).collect();
        let measure = QuotaMeasure::for_devices(&classes);
        let limited = recount.hard.names().filter(|name| measure.matches_name(name));
        let mut used: Amounts = limited.map(|name| (name.to_owned(), Quantity::from(0))).collect();
        if used.is_empty() || !measure.is_in_scope(recount.spec, &Value::Null) {
            return Ok(used);
        }
        if !self.device_claims.is_synced() {
            return Err(Error::Behind("resourceclaims are being listed".to_owned()));
        }
        let claims = self.device_claims.in_namespace(&recount.quota.namespace);
        let claims: Vec<_> = claims.iter().map(|claim| json(&**claim)).collect();
        for claim in &claims {
            let mut usage = measure.usage(claim, recount.now).only(|name| used.get(name).is_some());
            let key =
                pod_of_claim(claim).map(|(name, _)| ObjectKey::new(&recount.quota.namespace, name));
            if let Some(pod) = key.and_then(|key| self.pods.objects.get(&key)) {
                usage.reduce(&charged_to_pod(claim, &json(&*pod), &claims, recount.now));
            }
            used.add(&usage);
        }
        Ok(used)
    }

    async fn write_status(
        &self,
        quota: &ResourceQuota,
        hard: &Amounts,
        used: &Amounts,
    ) -> Result<(), Error> {
        let status = json!({"hard": hard.to_json(), "used": used.to_json()});
        let status = parse(&status.to_string())?;
        let new = ResourceQuota { status: Some(status), ..quota.clone() };
        let namespace = quota.namespace().unwrap_or_default();
        let api = Api::<ResourceQuota>::namespaced(self.client.clone(), &namespace);
        let params = PostParams::default();
        ignore_not_found(api.replace_status(&quota.name_any(), &params, &new).await)?;
        Ok(())
    }
}

/// The inputs for counting the usage of one quota in its namespace.
struct QuotaRecount<'a> {
    quota: &'a ObjectKey,
    /// The quota's spec.
    spec: &'a Value,
    hard: &'a Amounts,
    now: Timestamp,
}

impl QuotaRecount<'_> {
    /// Returns how much of the quota's limited resources the objects of one core resource use.
    fn sum<K: InformerKind + Serialize>(&self, resource: &str, ledger: &UsageLedger<K>) -> Amounts {
        let Some(measure) = QuotaMeasure::for_resource("", resource) else {
            return Amounts::default();
        };
        let limited = self.hard.only(|name| measure.matches_name(name));
        if limited.is_empty() {
            ledger.forget(self.quota);
            return limited;
        }
        let nothing = limited.names().map(|name| (name.to_owned(), Quantity::from(0)));
        let mut used: Amounts = nothing.collect();
        used.add(&ledger.total(self.quota, self.spec, &|object| {
            let object = json(object);
            let is_in_scope = measure.is_in_scope(self.spec, &object);
            measure.usage(&object, self.now).only(|name| is_in_scope && limited.get(name).is_some())
        }));
        used
    }
}

/// Converts a typed object to untyped JSON.
fn json(object: &impl Serialize) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finishing_or_resizing_a_pod_frees_quota() {
        let pod = |phase: &str, cpu: &str| -> Pod {
            let report = json!({"name": "c", "image": "i", "imageID": "", "ready": true,
                "restartCount": 0, "resources": {"requests": {"cpu": cpu}}});
            let status = json!({"phase": phase, "containerStatuses": [report]});
            serde_json::from_value(json!({"status": status})).expect("a pod")
        };
        let running = pod("Running", "2");
        assert!(!pod_uses_less(&pod("Pending", "2"), &running));
        assert!(pod_uses_less(&running, &pod("Succeeded", "2")));
        assert!(pod_uses_less(&running, &pod("Running", "1")));
    }
}
