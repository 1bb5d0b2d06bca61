//! Device taints: which devices a rule selects, and which tolerations match a taint.

use std::fmt;

use k8s_openapi::api::resource::v1::{
    Device, DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule, DeviceToleration,
    ResourceSlice,
};

/// Identifies a device in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DeviceId {
    /// The driver that publishes the device.
    pub driver: String,
    /// The pool of the device.
    pub pool: String,
    /// The name of the device in its pool.
    pub name: String,
}

impl DeviceId {
    /// Identifies an allocated device.
    pub fn of(result: &DeviceRequestAllocationResult) -> Self {
        Self {
            driver: result.driver.clone(),
            pool: result.pool.clone(),
            name: result.device.clone(),
        }
    }

    /// Identifies a device that a slice publishes.
    pub fn in_slice(slice: &ResourceSlice, device: &Device) -> Self {
        let (driver, pool) = (slice.spec.driver.clone(), slice.spec.pool.name.clone());
        Self { driver, pool, name: device.name.clone() }
    }
}

impl fmt::Display for DeviceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.driver, self.pool, self.name)
    }
}

/// Returns whether the rule selects the device. A rule without a selector selects no device, and an
/// empty selector selects all.
pub fn rule_selects(rule: &DeviceTaintRule, id: &DeviceId) -> bool {
    rule.spec.device_selector.as_ref().is_some_and(|it| {
        let pairs = [(&it.driver, &id.driver), (&it.pool, &id.pool), (&it.device, &id.name)];
        pairs.into_iter().all(|(wanted, name)| wanted.as_ref().is_none_or(|wanted| wanted == name))
    })
}

/// Reports whether a toleration matches a taint.
pub fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    let covers = |given: &Option<String>, is: &str| {
        given.as_ref().is_none_or(|it| it.is_empty() || it == is)
    };
    covers(&toleration.effect, &taint.effect)
        && covers(&toleration.key, &taint.key)
        && (toleration.operator.as_deref() == Some("Exists") || toleration.value == taint.value)
}
