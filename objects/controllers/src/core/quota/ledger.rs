//! Keeps running totals of how much of each quota the objects of one kind use.
//!
//! Invariant: a namespace is scanned once per version of a quota's spec. After that, only changed
//! objects are measured again, along with terminating objects, whose usage expires with time.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use kube::ResourceExt;
use parking_lot::Mutex;
use serde_json::Value;
use values::quantity::Quantity;
use values::usage::Amounts;

/// The names of the objects to measure again, keyed by namespace and quota name.
type StaleNames = HashMap<String, HashMap<String, HashSet<String>>>;

pub(super) struct UsageLedger<K> {
    pub(super) objects: Informer<K>,
    stale: Arc<Mutex<StaleNames>>,
    /// The running total of each quota. Only one worker handles a quota at a time, and it removes
    /// the entry while it measures.
    sums: Mutex<HashMap<ObjectKey, UsageSum>>,
}

#[derive(Default)]
struct UsageSum {
    spec: Value,
    by_object: HashMap<String, Vec<(String, Quantity)>>,
    /// Separate totals for decimal amounts such as `1G` and binary amounts such as `1Gi`, so that a
    /// sum is not printed in the units of a deleted object.
    totals: [Amounts; 2],
}

impl<K: InformerKind> UsageLedger<K> {
    /// Creates a ledger that tracks changes to the objects. Order: call this before subscribing the
    /// handlers that queue quotas.
    pub(super) fn new(objects: Informer<K>) -> Self {
        let stale = Arc::<Mutex<StaleNames>>::default();
        let target = stale.clone();
        objects.subscribe(move |change| {
            let (object, mut stale) = (change.object(), target.lock());
            let quotas = stale.get_mut(object.meta().namespace.as_deref().unwrap_or_default());
            for (_, names) in quotas.into_iter().flatten() {
                names.insert(object.name_any());
            }
        });
        Self { objects, stale, sums: Mutex::default() }
    }

    /// Returns the sum of `measure` over all objects in the quota's namespace.
    pub(super) fn total(
        &self,
        quota: &ObjectKey,
        spec: &Value,
        measure: &dyn Fn(&K) -> Amounts,
    ) -> Amounts {
        let mut names = self.with_stale(quota, std::mem::take);
        let known = self.sums.lock().remove(quota).filter(|sum| sum.spec == *spec);
        let mut sum = known.unwrap_or_else(|| {
            names
                .extend(self.objects.in_namespace(&quota.namespace).iter().map(|it| it.name_any()));
            UsageSum { spec: spec.clone(), ..UsageSum::default() }
        });
        for name in names {
            let object = self.objects.get(&ObjectKey::new(&quota.namespace, &name));
            sum.set(&name, &object.as_deref().map(measure).unwrap_or_default());
            if object.is_some_and(|object| is_being_deleted(object.meta())) {
                self.with_stale(quota, |names| names.insert(name));
            }
        }
        let mut total = sum.totals[0].clone();
        total.add(&sum.totals[1]);
        self.sums.lock().insert(quota.clone(), sum);
        total
    }

    pub(super) fn forget(&self, quota: &ObjectKey) {
        self.sums.lock().remove(quota);
        let mut stale = self.stale.lock();
        let quotas = stale.get_mut(&quota.namespace);
        if quotas.is_some_and(|it| it.remove(&quota.name).is_some() && it.is_empty()) {
            stale.remove(&quota.namespace);
        }
    }

    fn with_stale<T>(&self, quota: &ObjectKey, edit: impl FnOnce(&mut HashSet<String>) -> T) -> T {
        let mut stale = self.stale.lock();
        let quotas = stale.entry(quota.namespace.clone()).or_default();
        edit(quotas.entry(quota.name.clone()).or_default())
    }
}

impl UsageSum {
    fn set(&mut self, object: &str, usage: &Amounts) {
        let units = |amount: &Quantity| usize::from(amount.to_string().ends_with('i'));
        for share in self.by_object.remove(object).unwrap_or_default() {
            self.totals[units(&share.1)].reduce(&Amounts::from_iter([share]));
        }
        let shares: Vec<_> = usage.iter().map(|(name, it)| (name.to_owned(), it.clone())).collect();
        for share in &shares {
            self.totals[units(&share.1)].add(&Amounts::from_iter([share.clone()]));
        }
        if !shares.is_empty() {
            self.by_object.insert(object.to_owned(), shares);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use k8s_openapi::api::core::v1::ConfigMap;
    use serde_json::json;

    use super::*;
    use controller_runtime::informer::reflector::Update;

    #[test]
    fn after_the_first_sum_only_changed_objects_are_measured() {
        let object = |name: u32, memory: &str| -> ConfigMap {
            let metadata = json!({"namespace": "n", "name": name.to_string()});
            serde_json::from_value(json!({"metadata": metadata, "data": {"m": memory}})).unwrap()
        };
        let ledger = UsageLedger::<ConfigMap>::new(Informer::detached());
        let total = |spec: &str| {
            let calls = Cell::new(0);
            let total = ledger.total(&ObjectKey::new("n", "quota"), &json!(spec), &|it| {
                calls.set(calls.get() + 1);
                Amounts::from_json(&json!(it.data))
            });
            format!("{} from {}", total.get("m").unwrap(), calls.get())
        };
        ledger.objects.apply(Update::Applied(object(100, "1G")));
        assert_eq!(total("a"), "1G from 1");
        ledger.objects.apply(Update::Restarted((0..100).map(|it| object(it, "1Gi")).collect()));
        assert_eq!(total("a"), "100Gi from 100");
        ledger.objects.apply(Update::Deleted(object(1, "1Gi")));
        ledger.objects.apply(Update::Applied(object(2, "5Gi")));
        assert_eq!(total("a"), "103Gi from 1");
        assert_eq!(total("b"), "103Gi from 99");
        ledger.forget(&ObjectKey::new("n", "quota"));
        assert!(ledger.stale.lock().is_empty() && ledger.sums.lock().is_empty());
    }
}
