//! The resource quota controller, which writes the hard limits and the current usage to the status
//! of each ResourceQuota.
//!
//! The API server charges a quota when an object is created. This controller recounts when an
//! object comes or goes, when the quota changes, and periodically.
//!
//! Invariants: a status is written only if the quota still has the version from which the status
//! was computed, so no charge is lost. The usage falls only by what objects have released, or by
//! an overdue surplus (`charges`) after a list from the server has confirmed the caches.
//!
//! *Source*: kube-controller-manager 1.37, for what is counted.

mod charges;
mod ledger;
mod object_counts;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::{Api, parse};
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, every, on_change, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, is_rejected};
use controller_runtime::informer::{Change, Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim};
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use values::quantity::Quantity;
use values::usage::{Amounts, QuotaMeasure, charged_to_pod, pod_of_claim};

use crate::own_writes::version_of;
use charges::{QuotaCharges, WRITE_TIME_MAX};
use ledger::UsageLedger;
use object_counts::ObjectCounts;

/// The minimum interval between two recounts of a quota. It batches changes, because the objects of
/// a namespace tend to change together.
const PACE: Duration = Duration::from_millis(200);
/// The delay of the recount after a charge or a new object. By then the caches usually show both.
const GROWTH_DELAY: Duration = Duration::from_secs(1);

/// Runs the resource quota controller until shutdown. It recounts all quotas after each
/// `recount_period`, unless that is 0.
pub async fn run(context: Context, recount_period: Duration) {
    let wake = QuotaWaker {
        quotas: context.informer(),
        queue: Queue::paced(PACE),
        charges: Arc::default(),
        clock: context.clock,
    };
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
    wake.follow(&controller.pods.objects, core_measure::<Pod>, pod_uses_less);
    wake.follow(&controller.services.objects, core_measure::<Service>, |old, new| {
        old.spec != new.spec
    });
    wake.follow(&controller.claims.objects, core_measure::<PersistentVolumeClaim>, |old, new| {
        old.spec != new.spec || old.status != new.status
    });
    let classes = controller.device_classes.clone();
    wake.follow(&controller.device_claims, move || Some(device_measure(&classes)), |_, _| false);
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
    charges: Arc<Mutex<HashMap<ObjectKey, QuotaCharges>>>,
    clock: Clock,
}

impl QuotaWaker {
    fn all(&self) {
        self.quotas.list().iter().for_each(|quota| self.queue.add(ObjectKey::of(&**quota)));
    }

    fn with_charges<T>(&self, quota: &ObjectKey, edit: impl FnOnce(&mut QuotaCharges) -> T) -> T {
        edit(self.charges.lock().entry(quota.clone()).or_default())
    }

    fn object_added(&self, namespace: &str) {
        for quota in self.quotas.in_namespace(namespace) {
            self.queue.add_batched(ObjectKey::of(&*quota), GROWTH_DELAY);
        }
    }

    /// Queues the quotas of a namespace, with the amounts that `released` returns for their specs.
    fn release(&self, namespace: &str, released: impl Fn(&Value) -> Amounts) {
        for quota in self.quotas.in_namespace(namespace) {
            let (key, spec) = (ObjectKey::of(&*quota), json(&quota.spec));
            let amounts = released(&spec).only(|name| !spec["hard"][name].is_null());
            self.with_charges(&key, |it| it.released.add(&amounts));
            self.queue.add(key);
        }
    }

    /// Queues the quotas of a namespace whenever one of these objects in it is added or deleted, or
    /// may use less.
    fn follow<K: InformerKind + Serialize>(
        &self,
        objects: &Informer<K>,
        measure: impl Fn() -> Option<QuotaMeasure> + Send + Sync + 'static,
        uses_less: fn(&K, &K) -> bool,
    ) {
        on_change(objects, &Arc::new(self.clone()), move |wake, change| {
            let namespace = change.object().meta().namespace.as_deref().unwrap_or_default();
            if !wake.quotas.has_any_in(namespace) {
                return;
            }
            let (old, new) = match change {
                Change::Added(_) => return wake.object_added(namespace),
                Change::Deleted(old) => (json(&**old), None),
                Change::Updated { old, new } if old.uid() != new.uid() => (json(&**old), None),
                Change::Updated { old, new } if uses_less(old, new) => {
                    (json(&**old), Some(json(&**new)))
                }
                Change::Updated { .. } => return,
            };
            let Some(measure) = measure() else { return };
            // A pod past its grace period keeps its charge until that can be dropped as a surplus.
            let time = wake.clock.now().checked_sub(WRITE_TIME_MAX).unwrap_or(Timestamp::MIN);
            // The pod releases the extended resources that it shares with its claim.
            let is_shared =
                |name: &str| name.starts_with("requests.") && pod_of_claim(&old).is_some();
            wake.release(namespace, |spec| {
                let usage = |object: &Value| {
                    let is_in_scope = measure.is_in_scope(spec, object);
                    let usage = measure.usage(object, time);
                    usage.only(|name| is_in_scope && measure.matches_name(name) && !is_shared(name))
                };
                usage(&old).growth_from(&new.as_ref().map(usage).unwrap_or_default())
            });
        });
    }
}

fn core_measure<K: InformerKind>() -> Option<QuotaMeasure> {
    QuotaMeasure::for_resource("", &K::plural(&()))
}

fn device_measure(classes: &Informer<DeviceClass>) -> QuotaMeasure {
    QuotaMeasure::for_devices(&Vec::from_iter(classes.list().iter().map(|class| json(&**class))))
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
        || old.metadata.generation != new.metadata.generation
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
    clock: Clock,
}

impl QuotaCounter {
    fn quota_changed(&self, change: &Change<ResourceQuota>) {
        let key = ObjectKey::of(&**change.object());
        match change {
            Change::Updated { old, new } if old.uid() == new.uid() => {
                let used = |quota: &ResourceQuota| Amounts::from_json(&json(&quota.status)["used"]);
                let (before, after) = (used(old), used(new));
                self.wake.with_charges(&key, |it| it.recent.add(&after.growth_from(&before)));
                if old.spec != new.spec {
                    self.wake.queue.add(key);
                } else if before != after {
                    self.wake.queue.add_batched(key, GROWTH_DELAY);
                }
            }
            _ => {
                self.wake.charges.lock().remove(&key);
                self.wake.queue.add(key);
            }
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(quota) = self.wake.quotas.get(key) else {
            self.pods.forget(key);
            self.services.forget(key);
            self.claims.forget(key);
            self.wake.charges.lock().remove(key);
            return Ok(None);
        };
        let (spec, status) = (json(&quota.spec), json(&quota.status));
        let hard = Amounts::from_json(&spec["hard"]);
        let reported = Amounts::from_json(&status["used"]);
        let leaked = self.find_leak(key).await;
        // Order: read the releases before counting, so that the count lacks their objects.
        let released = self.wake.with_charges(key, |it| it.released.clone());
        let counted = self.count(key, &spec, &hard).await?;
        let mut charged = reported.only(|name| hard.get(name).is_some());
        charged.reduce(&released);
        let surplus = charged.growth_from(&counted).only(|name| counted.get(name).is_some());
        let leaked = self.wake.with_charges(key, |it| it.lasting_part(&leaked, &surplus));
        let recheck = self.wake.with_charges(key, |it| it.record_surplus(surplus));
        charged.reduce(&leaked);
        let mut used = counted;
        used.raise_to(&charged);
        // A release is always written, because this copy of the quota may still lack its charge.
        if used == reported && released.is_empty() && Amounts::from_json(&status["hard"]) == hard {
            return Ok(recheck);
        }
        let written = self.write_status(&quota, &hard, &used).await;
        // A write with an unknown outcome counts as stored, so that nothing is subtracted twice.
        if !written.as_ref().is_err_and(is_rejected) {
            self.wake.with_charges(key, |it| {
                it.released = it.released.growth_from(&released);
                it.surplus.take_if(|_| !leaked.is_empty());
            });
        }
        let api = Api::<ResourceQuota>::namespaced(self.client.clone(), &key.namespace);
        api.ignore_if_gone(&quota.metadata, written).await?;
        Ok(recheck)
    }

    /// Returns the part of a quota's overdue surplus for which the server has no objects.
    async fn find_leak(&self, quota: &ObjectKey) -> Amounts {
        let Some(mut leak) = self.wake.with_charges(quota, QuotaCharges::poll_overdue) else {
            return Amounts::default();
        };
        let namespace = &quota.namespace;
        let claims = core_measure::<PersistentVolumeClaim>();
        let devices = device_measure(&self.device_classes);
        self.confirm(&mut leak, namespace, &self.pods.objects, core_measure::<Pod>()).await;
        self.confirm(&mut leak, namespace, &self.services.objects, core_measure::<Service>()).await;
        self.confirm(&mut leak, namespace, &self.claims.objects, claims).await;
        self.confirm(&mut leak, namespace, &self.device_claims, Some(devices)).await;
        for name in Vec::from_iter(leak.names().map(str::to_owned)) {
            if self.numbers.may_lag(&name, namespace).await {
                leak = leak.only(|other| other != name);
            }
        }
        self.wake.with_charges(quota, |it| it.is_unconfirmed = leak.is_empty());
        leak
    }

    /// Removes the resources of one kind from `leak`, unless its cache has all stored objects.
    async fn confirm<K: InformerKind>(
        &self,
        leak: &mut Amounts,
        namespace: &str,
        cache: &Informer<K>,
        measure: Option<QuotaMeasure>,
    ) {
        let others = leak.only(|name| !measure.as_ref().is_some_and(|it| it.matches_name(name)));
        if others == *leak {
            return;
        }
        let api = Api::<K>::namespaced(self.client.clone(), namespace);
        let stored = api.list_metadata(&ListParams::default()).await;
        let is_cached = |live: &ObjectMeta| {
            let cached =
                cache.get(&ObjectKey::new(namespace, live.name.as_deref().unwrap_or_default()));
            cached.is_some_and(|it| version_of(it.meta()) >= version_of(live))
        };
        if !stored.is_ok_and(|all| all.iter().all(is_cached)) {
            *leak = others;
        }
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
        let measure = device_measure(&self.device_classes);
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
    ) -> kube::Result<()> {
        let status = json!({"hard": hard.to_json(), "used": used.to_json()});
        let status = parse(&status.to_string())?;
        let new = ResourceQuota { status: Some(status), ..quota.clone() };
        let namespace = quota.namespace().unwrap_or_default();
        let api = Api::<ResourceQuota>::namespaced(self.client.clone(), &namespace);
        let params = PostParams::default();
        api.replace_status(&quota.name_any(), &params, &new).await.map(drop)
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
