//! Maintains the `EvictionInProgress` condition of a DeviceTaintRule, which reports the evictions
//! that the rule causes or would cause.

use std::collections::BTreeSet;

use controller_runtime::api::Api;
use controller_runtime::error::{ReconcileResult, ignore_not_found};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::claims;
use controller_runtime::objects::device_taints::{DeviceId, rule_selects};
use controller_runtime::objects::ownership::is_being_deleted;
use k8s_openapi::api::resource::v1::DeviceTaintRule;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::{DeviceEviction, NO_EXECUTE, deadline_by_rule};

const CONDITION: &str = "EvictionInProgress";
const PENDING: &str = "PodsPendingEviction";

impl DeviceEviction {
    pub(super) async fn update_rule_status(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(rule) = self.rules.get(key) else { return Ok(None) };
        let (reason, message) = self.describe(&rule);
        let generation = rule.metadata.generation;
        let is_current =
            rule.status.iter().flat_map(|it| it.conditions.iter().flatten()).any(|it| {
                it.type_ == CONDITION
                    && it.observed_generation == generation
                    && it.message == message
            });
        if !is_current {
            let condition = json!({
                "type": CONDITION,
                "status": if reason == PENDING { "True" } else { "False" },
                "reason": reason,
                "message": message,
                "observedGeneration": generation,
                "lastTransitionTime": values::time::text(self.clock.now()),
            });
            let patch = Patch::Strategic(json!({
                "metadata": { "uid": rule.uid() },
                "status": { "conditions": [condition] },
            }));
            let api = Api::<DeviceTaintRule>::all(self.client.clone());
            ignore_not_found(api.patch_status(&key.name, &PatchParams::default(), &patch).await)?;
        }
        Ok(None)
    }

    /// Returns the reason and message of the rule's condition.
    fn describe(&self, rule: &DeviceTaintRule) -> (&'static str, String) {
        let pods = self.affected_pods(rule);
        let namespaces: BTreeSet<_> = pods.iter().map(|pod| &pod.namespace).collect();
        let namespaces = pluralize(namespaces.len(), "namespace", "different namespaces");
        let evicted = self.evictions.lock().get(&rule.uid()).copied().unwrap_or_default();
        let (reason, mut message) = match rule.spec.taint.effect.as_str() {
            NO_EXECUTE if !pods.is_empty() => {
                let pods = pluralize(pods.len(), "pod needs", "pods need");
                (PENDING, format!("{pods} to be evicted in {namespaces}."))
            }
            NO_EXECUTE => (if evicted > 0 { "Completed" } else { "NotStarted" }, String::new()),
            "None" => {
                let (devices, pods) =
                    (self.selected_devices(rule), pluralize(pods.len(), "pod", "pods"));
                let message = format!(
                    "{devices} {pods} would be evicted in {namespaces} if the effect was \
                     NoExecute. This information will not be updated again. Recreate the \
                     DeviceTaintRule to trigger an update."
                );
                ("NoEffect", message)
            }
            _ => ("OtherEffect", "Eviction only happens for the NoExecute effect.".to_owned()),
        };
        if evicted > 0 {
            let pods = pluralize(evicted, "pod", "pods");
            message += &format!(" {pods} evicted since starting the controller.");
        }
        (reason, message.trim_start().to_owned())
    }

    fn affected_pods(&self, rule: &DeviceTaintRule) -> BTreeSet<ObjectKey> {
        let mut keys = BTreeSet::new();
        for claim in self.claims.list() {
            keys.extend(
                claims::consumers(&claim).iter().filter_map(|it| claims::pod_key(&claim, it)),
            );
        }
        keys.retain(|key| {
            let pod = self.pods.get(key).filter(|pod| !is_being_deleted(&pod.metadata));
            pod.is_some_and(|pod| deadline_by_rule(rule, &self.devices_of(&pod)).is_some())
        });
        keys
    }

    fn selected_devices(&self, rule: &DeviceTaintRule) -> String {
        let (mut published, mut allocated) = (0, 0);
        for slice in self.slices.list().into_iter().filter(|it| self.is_current(it)) {
            let ids = slice.spec.devices.iter().flatten().map(|it| DeviceId::in_slice(&slice, it));
            published += ids.filter(|id| rule_selects(rule, id)).count();
        }
        for claim in self.claims.list() {
            let ids = claims::results(claims::allocation(&claim)).iter().map(DeviceId::of);
            allocated += ids.filter(|id| rule_selects(rule, id)).count();
        }
        let published = pluralize(published, "published device", "published devices");
        let allocated = pluralize(allocated, "allocated device", "allocated devices");
        format!("{published} selected. {allocated} selected.")
    }
}

fn pluralize(count: usize, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
