//! Tracks the cluster's devices and the claims that use them, updated incrementally.
//!
//! Invariant: an allocation counts from the moment that the scheduler decides on it. While it is
//! both pending and stored, it counts only once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use controller_runtime::informer::Change;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::claims;
use controller_runtime::objects::device_taints::{DeviceId, rule_selects};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceClass, DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule,
    ResourceSlice,
};
use kube::{Resource, ResourceExt};

use super::pool::{DevicePool, PoolDevice};

/// The prefix of the implicit extended resource that every DeviceClass provides. The class name
/// follows the prefix.
const CLASS_RESOURCE_PREFIX: &str = "deviceclass.resource.kubernetes.io/";

/// The key of a pool: the driver's name and the pool's name.
type PoolName = (String, String);
type DeviceResults = Vec<DeviceRequestAllocationResult>;

#[derive(Default)]
pub(crate) struct DeviceInventory {
    /// Whether the initial lists have been applied. No device may be allocated before that.
    pub(crate) is_complete: bool,
    pub(super) classes: BTreeMap<String, Arc<DeviceClass>>,
    rules: BTreeMap<String, Arc<DeviceTaintRule>>,
    pools: HashMap<PoolName, DevicePool>,
    /// An index of pools by the node names that [`DevicePool::node_names`] returns.
    pools_by_node: BTreeSet<(String, PoolName)>,
    stored: HashMap<ObjectKey, DeviceResults>,
    pending: HashMap<ObjectKey, DeviceResults>,
    /// The allocations of each device. Allocations for admin access are excluded, because they do
    /// not consume the device.
    uses: HashMap<DeviceId, Vec<(ObjectKey, DeviceRequestAllocationResult)>>,
}

impl DeviceInventory {
    pub(crate) fn apply_class(&mut self, change: &Change<DeviceClass>) {
        apply(&mut self.classes, change);
    }

    pub(crate) fn apply_rule(&mut self, change: &Change<DeviceTaintRule>) {
        apply(&mut self.rules, change);
    }

    pub(crate) fn apply_slice(&mut self, change: &Change<ResourceSlice>) {
        let pool_of = |it: &ResourceSlice| (it.spec.driver.clone(), it.spec.pool.name.clone());
        let name = pool_of(change.object());
        if let Change::Updated { old, .. } = change
            && pool_of(old) != name
        {
            self.apply_slice(&Change::Deleted(old.clone()));
        }
        let mut old = self.pools.remove(&name).unwrap_or_default();
        for node in old.node_names() {
            self.pools_by_node.remove(&(node.to_owned(), name.clone()));
        }
        apply(&mut old.slices, change);
        let pool = DevicePool::new(old.slices);
        for node in pool.node_names() {
            self.pools_by_node.insert((node.to_owned(), name.clone()));
        }
        if !pool.slices.is_empty() {
            self.pools.insert(name, pool);
        }
    }

    /// Records the allocation that the API server has stored for a claim.
    pub(crate) fn set_allocation(&mut self, claim: ObjectKey, new: Option<&AllocationResult>) {
        self.set(claim, new, false);
    }

    /// Records an allocation that is being written, or with `None` that the write has ended.
    pub(crate) fn set_pending(&mut self, claim: ObjectKey, new: Option<&AllocationResult>) {
        self.set(claim, new, true);
    }

    pub(crate) fn is_pending(&self, claim: &ObjectKey) -> bool {
        self.pending.contains_key(claim)
    }

    fn set(&mut self, claim: ObjectKey, new: Option<&AllocationResult>, is_pending: bool) {
        for id in self.results_of(&claim).iter().map(DeviceId::of) {
            let Some(uses) = self.uses.get_mut(&id) else { continue };
            uses.retain(|(holder, _)| *holder != claim);
            if uses.is_empty() {
                self.uses.remove(&id);
            }
        }
        let table = if is_pending { &mut self.pending } else { &mut self.stored };
        match new {
            Some(_) => table.insert(claim.clone(), claims::results(new).to_vec()),
            None => table.remove(&claim),
        };
        for result in self.results_of(&claim) {
            if result.admin_access != Some(true) {
                self.uses.entry(DeviceId::of(&result)).or_default().push((claim.clone(), result));
            }
        }
    }

    fn results_of(&self, claim: &ObjectKey) -> DeviceResults {
        self.pending.get(claim).or(self.stored.get(claim)).cloned().unwrap_or_default()
    }

    /// Returns the device class that provides an extended resource. If several do, returns the
    /// newest.
    pub(crate) fn class_for(&self, resource: &str) -> Option<&str> {
        let classes = self.classes.iter().filter(|(name, class)| {
            let given = class.spec.as_ref().and_then(|spec| spec.extended_resource_name.as_deref());
            given == Some(resource) || resource.strip_prefix(CLASS_RESOURCE_PREFIX) == Some(name)
        });
        let (name, _) = classes.min_by_key(|(_, class)| Reverse(class.creation_timestamp()))?;
        self.is_complete.then_some(name)
    }

    /// Returns the pools that have slices for a node, ordered by name. Pools whose devices have
    /// binding conditions come last.
    pub(super) fn pools_for(&self, node: &Node) -> Vec<&DevicePool> {
        let mut names = BTreeSet::new();
        for place in [node.name_any(), String::new()] {
            let from = self.pools_by_node.range((place.clone(), PoolName::default())..);
            names.extend(from.take_while(|entry| entry.0 == place).map(|entry| &entry.1));
        }
        let mut pools: Vec<_> = names.into_iter().filter_map(|name| self.pools.get(name)).collect();
        pools.retain(|pool| pool.is_reachable_from(node));
        pools.sort_by_cached_key(|pool| pool.has_binding_conditions(node));
        pools
    }

    pub(super) fn uses(
        &self,
        device: &PoolDevice,
    ) -> impl Iterator<Item = &DeviceRequestAllocationResult> {
        self.uses.get(&device.id).into_iter().flatten().map(|(_, result)| result)
    }

    /// Returns the taints of a device, both from its driver and from DeviceTaintRules.
    pub(super) fn taints<'a>(
        &'a self,
        device: &'a PoolDevice,
    ) -> impl Iterator<Item = &'a DeviceTaint> {
        let rules = self.rules.values().filter(|rule| rule_selects(rule, &device.id));
        device.spec().taints.iter().flatten().chain(rules.map(|rule| &rule.spec.taint))
    }
}

fn apply<K: Resource>(objects: &mut BTreeMap<String, Arc<K>>, change: &Change<K>) {
    match change {
        Change::Deleted(object) => objects.remove(&object.name_any()),
        _ => objects.insert(change.object().name_any(), change.object().clone()),
    };
}
