//! Taints of devices: which devices a rule taints, and what tolerates a taint.

use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceTaintRule, DeviceToleration};

use super::pool::DeviceId;

/// A rule without a selector selects no device; an empty selector selects all.
pub(super) fn rule_selects(rule: &DeviceTaintRule, id: &DeviceId) -> bool {
    rule.spec.device_selector.as_ref().is_some_and(|it| {
        let pairs = [(&it.driver, &id.driver), (&it.pool, &id.pool), (&it.device, &id.name)];
        pairs.into_iter().all(|(wanted, name)| wanted.as_ref().is_none_or(|wanted| wanted == name))
    })
}

pub(super) fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    let covers = |given: &Option<String>, is: &str| {
        given.as_ref().is_none_or(|it| it.is_empty() || it == is)
    };
    covers(&toleration.effect, &taint.effect)
        && covers(&toleration.key, &taint.key)
        && (toleration.operator.as_deref() == Some("Exists") || toleration.value == taint.value)
}
