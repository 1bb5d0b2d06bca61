//! A resource pool: the devices and counters that a driver publishes in one or more ResourceSlices.
//!
//! Invariant: only the slices of the highest generation are used.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cel_rules::{Value, device};
use controller_runtime::objects::device_taints::DeviceId;
use controller_runtime::objects::node_selector::selects_node;
use k8s_openapi::api::core::v1::{Node, NodeSelector};
use k8s_openapi::api::resource::v1::{Device, DeviceAttribute, ResourceSlice};

use crate::quantity::thousandths;

/// The key of a counter: the name of its counter set and its own name.
pub(super) type CounterName = (String, String);

#[derive(Default)]
pub(super) struct DevicePool {
    /// The pool's slices of all generations, keyed by name.
    pub(super) slices: BTreeMap<String, Arc<ResourceSlice>>,
    /// The driver's and the pool's name, joined by a slash.
    pub(super) name: String,
    /// The current slices without devices, which still show that the pool belongs to their nodes.
    empty_slices: Vec<Arc<ResourceSlice>>,
    pub(super) devices: Vec<PoolDevice>,
    /// The value of each shared counter, in thousandths.
    pub(super) counters: BTreeMap<CounterName, i128>,
    pub(super) is_incomplete: bool,
    /// Whether the pool is invalid, because a name occurs twice or a device consumes an undefined
    /// counter.
    pub(super) is_invalid: bool,
}

pub(super) struct PoolDevice {
    pub(super) id: DeviceId,
    /// The amount of each pool counter that the device consumes while it is allocated, in
    /// thousandths.
    pub(super) consumes: BTreeMap<CounterName, i128>,
    slice: Arc<ResourceSlice>,
    position: usize,
    cel_value: OnceCell<Value<'static>>,
}

impl DevicePool {
    pub(super) fn new(slices: BTreeMap<String, Arc<ResourceSlice>>) -> Self {
        let newest = slices.values().map(|slice| slice.spec.pool.generation).max();
        let current: Vec<_> =
            slices.values().filter(|it| Some(it.spec.pool.generation) == newest).collect();
        let (mut pool, mut sets, mut names) = (Self::default(), BTreeSet::new(), BTreeSet::new());
        for slice in &current {
            pool.name = format!("{}/{}", slice.spec.driver, slice.spec.pool.name);
            if slice.spec.devices.as_ref().is_none_or(Vec::is_empty)
                && slice.spec.per_device_node_selection != Some(true)
            {
                pool.empty_slices.push(Arc::clone(slice));
            }
            pool.is_incomplete |= slice.spec.pool.resource_slice_count != current.len() as i64;
            for set in slice.spec.shared_counters.iter().flatten() {
                pool.is_invalid |= !sets.insert(&set.name);
                for (name, counter) in &set.counters {
                    pool.counters
                        .insert((set.name.clone(), name.clone()), thousandths(&counter.value));
                }
            }
            for (position, device) in slice.spec.devices.iter().flatten().enumerate() {
                pool.is_invalid |= !names.insert(&device.name);
                pool.devices.push(PoolDevice::new(slice, position, device));
            }
        }
        let mut consumed = pool.devices.iter().flat_map(|device| device.consumes.keys());
        pool.is_invalid |= consumed.any(|name| !pool.counters.contains_key(name));
        pool.is_invalid &= !pool.is_incomplete;
        Self { slices, ..pool }
    }

    /// Returns the names of the nodes that the pool's devices are on. The empty name stands for
    /// devices that are not bound to a single node.
    pub(super) fn node_names(&self) -> BTreeSet<&str> {
        let others = self.empty_slices.iter().map(|slice| slice.spec.node_name.as_deref());
        self.devices
            .iter()
            .map(PoolDevice::node_name)
            .chain(others)
            .map(Option::unwrap_or_default)
            .collect()
    }

    pub(super) fn is_reachable_from(&self, node: &Node) -> bool {
        let mut others = self.empty_slices.iter().map(|slice| &slice.spec);
        self.devices.iter().any(|device| device.is_reachable_from(node))
            || others
                .any(|it| is_selected(node, it.node_name.as_deref(), it.node_selector.as_ref()))
    }

    /// Returns whether a slice that has a device for the node has a device with binding conditions.
    pub(super) fn has_binding_conditions(&self, node: &Node) -> bool {
        let mut slices = self.devices.chunk_by(|one, next| Arc::ptr_eq(&one.slice, &next.slice));
        slices.any(|devices| {
            devices.iter().any(|it| it.spec().binding_conditions.is_some())
                && devices.iter().any(|it| it.is_reachable_from(node))
        })
    }
}

impl PoolDevice {
    fn new(slice: &Arc<ResourceSlice>, position: usize, device: &Device) -> Self {
        let mut consumes = BTreeMap::new();
        for set in device.consumes_counters.iter().flatten() {
            for (name, counter) in &set.counters {
                consumes
                    .insert((set.counter_set.clone(), name.clone()), thousandths(&counter.value));
            }
        }
        let id = DeviceId::in_slice(slice, device);
        Self { id, consumes, slice: slice.clone(), position, cel_value: OnceCell::new() }
    }

    pub(super) fn spec(&self) -> &Device {
        &self.slice.spec.devices.as_deref().unwrap_or_default()[self.position]
    }

    pub(super) fn is_shareable(&self) -> bool {
        self.spec().allow_multiple_allocations == Some(true)
    }

    pub(super) fn node_name(&self) -> Option<&str> {
        self.slice.spec.node_name.as_deref().or(self.spec().node_name.as_deref())
    }

    pub(super) fn node_selector(&self) -> Option<&NodeSelector> {
        self.slice.spec.node_selector.as_ref().or(self.spec().node_selector.as_ref())
    }

    pub(super) fn is_reachable_from(&self, node: &Node) -> bool {
        is_selected(node, self.node_name(), self.node_selector())
    }

    /// Looks up an attribute by its fully qualified name. The slice may omit the domain if it is
    /// the driver's name.
    pub(super) fn attribute(&self, name: &str) -> Option<&DeviceAttribute> {
        let attributes = self.spec().attributes.as_ref()?;
        let short = || attributes.get(name.strip_prefix(&self.id.driver)?.strip_prefix('/')?);
        attributes.get(name).or_else(short)
    }

    pub(super) fn cel_value(&self) -> Value<'static> {
        let build = || {
            let attributes = self.spec().attributes.iter().flatten().filter_map(|(name, it)| {
                let text = it.string.as_deref().map(Value::text);
                let plain = it.bool.map(Value::Bool).or(it.int.map(Value::Int)).or(text);
                Some((name.as_str(), plain.or_else(|| device::version(it.version.as_ref()?))?))
            });
            let capacity = self.spec().capacity.iter().flatten();
            let capacity =
                capacity.filter_map(|(name, it)| Some((&**name, device::quantity(&it.value.0)?)));
            device::value(
                &self.id.driver,
                self.is_shareable(),
                attributes.collect(),
                capacity.collect(),
            )
        };
        self.cel_value.get_or_init(build).clone()
    }
}

fn is_selected(node: &Node, name: Option<&str>, selector: Option<&NodeSelector>) -> bool {
    name.is_none_or(|name| node.metadata.name.as_deref() == Some(name))
        && selector.is_none_or(|selector| selects_node(selector, node))
}
