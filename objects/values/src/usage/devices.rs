//! Computes the quota usage of a ResourceClaim: the number of devices per class.
//!
//! Pods can request the devices of every class as an extended resource. A claim then also counts
//! under that resource name, minus the amount already charged to the pod for which the claim was
//! created.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::Value;

use super::quota::usage_of_pod;
use super::{Amounts, items, text};
use crate::quantity::Quantity;

const DEVICE_CLASS_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// The start of the quota name for the extended resource that every class provides.
const IMPLICIT_PREFIX: &str = "requests.deviceclass.resource.kubernetes.io/";
/// The maximum number of devices in a claim. A request for all devices is charged this number.
const DEVICES_MAX: u32 = 32;
const EXTENDED_RESOURCE_CLAIM: &str = "resource.kubernetes.io/extended-resource-claim";

/// The quota resource name of each device class that names an extended resource, by class name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DeviceNames(BTreeMap<String, String>);

impl DeviceNames {
    pub(super) fn of(classes: &[Value]) -> Self {
        let names = classes.iter().filter_map(|class| {
            let resource = class["spec"]["extendedResourceName"].as_str()?;
            Some((text(&class["metadata"]["name"]).to_owned(), format!("requests.{resource}")))
        });
        Self(names.collect())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        name.ends_with(DEVICE_CLASS_SUFFIX)
            || name.starts_with(IMPLICIT_PREFIX)
            || self.0.values().any(|other| other == name)
    }

    pub(super) fn usage(&self, claim: &Value) -> Amounts {
        let mut usage = Amounts::default();
        for request in items(&claim["spec"]["devices"]["requests"]) {
            // Any alternative may be chosen, so each class is charged for its largest alternative.
            let mut largest = Amounts::default();
            for choice in items(&request["firstAvailable"]).chain(request.get("exactly")) {
                largest.raise_to(&self.usage_of_choice(choice));
            }
            usage.add(&largest);
        }
        usage
    }

    fn usage_of_choice(&self, choice: &Value) -> Amounts {
        let count = match text(&choice["allocationMode"]) {
            "All" => Quantity::from(DEVICES_MAX),
            _ => {
                Quantity::parse(&choice["count"].to_string()).unwrap_or_else(|_| Quantity::from(1))
            }
        };
        let class = text(&choice["deviceClassName"]);
        let names = [format!("{class}{DEVICE_CLASS_SUFFIX}"), format!("{IMPLICIT_PREFIX}{class}")];
        let names = names.into_iter().chain(self.0.get(class).cloned());
        names.map(|name| (name, count.clone())).collect()
    }
}

/// Returns the name and UID of the pod for whose extended resources the scheduler created this
/// claim.
pub fn pod_of_claim(claim: &Value) -> Option<(&str, &str)> {
    let metadata = &claim["metadata"];
    let owner = items(&metadata["ownerReferences"]).find(|owner| owner["controller"] == true)?;
    let is_for_pod =
        metadata["annotations"][EXTENDED_RESOURCE_CLAIM] == "true" && owner["kind"] == "Pod";
    is_for_pod.then(|| (text(&owner["name"]), text(&owner["uid"])))
}

/// Returns the usage already charged to `pod` that offsets a claim. A pod offsets only one claim:
/// the claim that its status names, or else its oldest claim in `claims`.
pub fn charged_to_pod(claim: &Value, pod: &Value, claims: &[Value], now: Timestamp) -> Amounts {
    let owner = Some((text(&pod["metadata"]["name"]), text(&pod["metadata"]["uid"])));
    let age =
        |it: &Value| ["creationTimestamp", "name"].map(|key| text(&it["metadata"][key]).to_owned());
    let is_chosen = match pod["status"]["extendedResourceClaimStatus"]["resourceClaimName"].as_str()
    {
        Some(name) => claim["metadata"]["name"] == name,
        None => claims.iter().all(|other| pod_of_claim(other) != owner || age(other) >= age(claim)),
    };
    if is_chosen && pod_of_claim(claim) == owner {
        usage_of_pod(pod, now)
    } else {
        Amounts::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_quota_charge_offsets_only_one_of_its_claims() {
        let claims = ["a", "b"].map(|name| {
            json!({"metadata": {"name": name, "annotations": {EXTENDED_RESOURCE_CLAIM: "true"},
                "ownerReferences": [{"kind": "Pod", "name": "p", "uid": "u", "controller": true}]}})
        });
        let mut pod = json!({"metadata": {"name": "p", "uid": "u"},
            "spec": {"containers": [{"resources": {"requests": {"a.test/gpu": "2"}}}]}});
        let pays = |pod: &Value| {
            let paid = claims
                .each_ref()
                .map(|claim| charged_to_pod(claim, pod, &claims, Timestamp::UNIX_EPOCH));
            paid.map(|amounts| amounts.get("requests.a.test/gpu").is_some())
        };
        assert_eq!(pays(&pod), [true, false]);
        pod["status"] = json!({"extendedResourceClaimStatus": {"resourceClaimName": "b"}});
        assert_eq!(pays(&pod), [false, true]);
    }
}
