//! The device requests of a claim, with their classes resolved and their CEL selectors compiled.

use std::sync::{Arc, LazyLock};

use cel_rules::{Bindings, CompileError, Environment, Program, device, limits};
use controller_runtime::key::ObjectKey;
use controller_runtime::message::truncate;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceClass, DeviceSubRequest, ExactDeviceRequest, ResourceClaim,
};

use super::error::{AllocationError, QUOTE_BYTES_MAX, find_hint};
use super::inventory::DeviceInventory;
use super::pool::PoolDevice;

static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(device::environment);

pub(crate) struct ClaimRequests {
    pub(crate) claim: Arc<ResourceClaim>,
    pub(super) key: ObjectKey,
    pub(super) spec: DeviceClaim,
    /// The alternatives of each request, in order of preference.
    pub(crate) requests: Vec<Vec<RequestAlternative>>,
}

/// A request with `exactly`, or one entry of `firstAvailable`.
pub(crate) struct RequestAlternative {
    /// The name in the form `request` or `request/entry`.
    pub(crate) name: String,
    pub(super) spec: ExactDeviceRequest,
    pub(super) class: Arc<DeviceClass>,
    /// The compiled selectors, each with the label that identifies it in error messages.
    selectors: Vec<(String, Result<Program, CompileError>)>,
}

impl ClaimRequests {
    /// Resolves the classes of a claim's requests and compiles their selectors. *Errors*: a device
    /// class does not exist.
    pub(crate) fn new(
        claim: Arc<ResourceClaim>,
        inventory: &DeviceInventory,
    ) -> Result<Self, AllocationError> {
        let key = ObjectKey::of(&*claim);
        let spec = claim.spec.as_ref().and_then(|spec| spec.devices.clone()).unwrap_or_default();
        let mut requests = Vec::new();
        for request in spec.requests.iter().flatten() {
            let exact = request.exactly.iter().map(|it| (request.name.clone(), it.clone()));
            let listed = request.first_available.iter().flatten();
            let listed =
                listed.map(|it| (format!("{}/{}", request.name, it.name), as_exact(it.clone())));
            let compile = |(name, spec)| RequestAlternative::new(name, spec, &key, inventory);
            requests.push(exact.chain(listed).map(compile).collect::<Result<_, _>>()?);
        }
        Ok(Self { claim, key, spec, requests })
    }
}

impl RequestAlternative {
    fn new(
        name: String,
        spec: ExactDeviceRequest,
        claim: &ObjectKey,
        inventory: &DeviceInventory,
    ) -> Result<Self, AllocationError> {
        let class_name = &spec.device_class_name;
        let Some(class) = inventory.classes.get(class_name).cloned() else {
            return Err(AllocationError::UnknownClass { request: name, class: class_name.clone() });
        };
        let of_class = class.spec.as_ref().and_then(|spec| spec.selectors.as_ref());
        let mut selectors = Vec::new();
        for (source, list) in [
            (format!("class {class_name}"), of_class),
            (format!("claim {claim}"), spec.selectors.as_ref()),
        ] {
            for (at, selector) in list.into_iter().flatten().enumerate() {
                let text = selector.cel.as_ref().map_or("", |cel| &cel.expression);
                let program = Program::compile(text, &ENVIRONMENT);
                selectors.push((format!("{source}: selector #{at}"), program));
            }
        }
        Ok(Self { name, spec, class, selectors })
    }

    /// Builds a request for the class that provides an extended resource, if there is one.
    pub(crate) fn for_resource(resource: &str, inventory: &DeviceInventory) -> Option<Self> {
        let device_class_name = inventory.class_for(resource)?.to_owned();
        let spec = ExactDeviceRequest { device_class_name, ..ExactDeviceRequest::default() };
        Self::new(String::new(), spec, &ObjectKey::default(), inventory).ok()
    }

    /// Returns how many of a node's matching devices are in use, and how many there are.
    pub(crate) fn count_devices(&self, inventory: &DeviceInventory, node: &Node) -> (i128, i128) {
        let devices = inventory.pools_for(node).into_iter().flat_map(|pool| &pool.devices);
        devices
            .filter(|it| it.is_reachable_from(node) && self.selects(it).unwrap_or(false))
            .fold((0, 0), |(used, all), it| {
                (used + i128::from(inventory.uses(it).next().is_some()), all + 1)
            })
    }

    /// Returns the name without that of the enclosing request.
    pub(super) fn short_name(&self) -> String {
        self.name.rsplit('/').next().unwrap_or_default().to_owned()
    }

    pub(super) fn is_admin(&self) -> bool {
        self.spec.admin_access == Some(true)
    }

    /// Returns the number of devices that the request needs, or `None` if it needs all matching
    /// devices.
    pub(super) fn count(&self) -> Option<usize> {
        let count = usize::try_from(self.spec.count.unwrap_or(1)).unwrap_or_default().max(1);
        (self.spec.allocation_mode.as_deref() != Some("All")).then_some(count)
    }

    /// Returns whether a constraint or configuration that lists these request names applies to this
    /// request. An empty list applies to all requests.
    pub(super) fn is_among(&self, names: &Option<Vec<String>>) -> bool {
        let (names, parent) = (names.as_deref().unwrap_or_default(), self.name.split('/').next());
        names.is_empty() || names.iter().any(|name| *name == self.name || parent == Some(name))
    }

    pub(super) fn selects(&self, device: &PoolDevice) -> Result<bool, AllocationError> {
        for (label, program) in &self.selectors {
            let program = program.as_ref().map_err(|cause| AllocationError::InvalidSelector {
                selector: label.clone(),
                cause: truncate(cause, QUOTE_BYTES_MAX),
            })?;
            let bindings = Bindings::new().value("device", device.cel_value());
            let outcome = program.evaluate(&bindings, limits::CALL_COST_MAX).outcome;
            match outcome.as_ref().ok().and_then(|value| value.as_bool()) {
                Some(true) => continue,
                Some(false) => return Ok(false),
                None => {}
            }
            let (selector, device) = (label.clone(), Box::new(device.id.clone()));
            return Err(match outcome {
                Ok(value) => AllocationError::SelectorNotBoolean {
                    selector,
                    device,
                    value: truncate(value, QUOTE_BYTES_MAX),
                },
                Err(cause) => AllocationError::SelectorFailed {
                    selector,
                    device,
                    hint: find_hint(&cause),
                    cause: truncate(cause, QUOTE_BYTES_MAX),
                },
            });
        }
        Ok(true)
    }
}

fn as_exact(entry: DeviceSubRequest) -> ExactDeviceRequest {
    ExactDeviceRequest {
        allocation_mode: entry.allocation_mode,
        capacity: entry.capacity,
        count: entry.count,
        device_class_name: entry.device_class_name,
        selectors: entry.selectors,
        tolerations: entry.tolerations,
        ..ExactDeviceRequest::default()
    }
}
