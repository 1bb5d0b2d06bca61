//! The status of a ResourceClaim: its allocation, its consumers, and what drivers report.
//!
//! Invariant: `status.devices` lists only allocated devices, each once. The permission checks of
//! [`super::claim_access`] rely on that.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors, quoted};
use api_base::validation::at::At;
use api_base::validation::{checks, edit};
use schema::Value;

use super::devices;

/// The maximum number of consumers of a claim. *Source*: the limits of the Kubernetes API.
const CONSUMERS_MAX: usize = 256;
const RESULTS_MAX: usize = 32;

/// Identifies a device, or a share of one, in an allocation and in `status.devices`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct DeviceId<'v> {
    pub(super) driver: &'v str,
    pool: &'v str,
    device: &'v str,
    share: &'v str,
}

impl<'v> DeviceId<'v> {
    pub(super) fn of(entry: &'v Value) -> Self {
        let [driver, pool, device, share] =
            ["driver", "pool", "device", "shareID"].map(|field| edit::text(entry, field));
        Self { driver, pool, device, share }
    }

    /// Formats the device ID for an error. Compat: kube-apiserver prints its internal type.
    fn to_bad_value(self) -> BadValue {
        let parts = [self.driver, self.pool, self.device, self.share];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        BadValue::Raw(quoted(&parts.join("/")))
    }
}

fn allocated_devices(status: &Value) -> HashSet<DeviceId<'_>> {
    let results = status["allocation"]["devices"]["results"].as_array();
    results.into_iter().flatten().map(DeviceId::of).collect()
}

/// Drops the status of devices that this update deallocates, as older clients leave it in place.
pub(super) fn drop_deallocated(new: &mut Value, old: &Value) {
    let status = new["status"].clone();
    let (before, after) = (allocated_devices(&old["status"]), allocated_devices(&status));
    if let Some(Value::Array(entries)) = edit::find(new, "status.devices") {
        entries.retain(|entry| {
            let id = DeviceId::of(entry);
            after.contains(&id) || !before.contains(&id)
        });
    }
}

/// Validates an update of a ResourceClaim's status.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    let (status, was) = (new.at("status"), old.at("status"));
    let consumers = status.at("reservedFor");
    validate_consumers(&consumers, errors);
    validate_devices(&status, errors);
    let allocation = status.at("allocation");
    if !consumers.is_empty() && !allocation.is_set() {
        consumers.forbidden(errors, "may not be specified when `allocated` is not set");
    } else if new.has("metadata.deletionTimestamp") && consumers.len() <= CONSUMERS_MAX {
        let before = was.at("reservedFor");
        if consumers.items().any(|one| before.items().all(|known| known.value != one.value)) {
            let message = "new entries may not be added while `deallocationRequested` or \
                           `deletionTimestamp` are set";
            consumers.forbidden(errors, message);
        }
    }
    if !allocation.is_set() || !was.has("allocation") {
        devices::check_max_items(&allocation.at("devices.results"), RESULTS_MAX, errors);
    } else if allocation.value != was.at("allocation").value {
        allocation.invalid_as(errors, Value::Null, "field cannot be modified once set");
    }
}

fn validate_consumers(consumers: &At, errors: &mut FieldErrors) {
    if !devices::check_max_items(consumers, CONSUMERS_MAX, errors) {
        return;
    }
    for consumer in consumers.items() {
        for field in ["resource", "name", "uid"] {
            checks::required(&consumer.at(field), errors);
        }
    }
    checks::unique(consumers.items().map(|it| it.text_of("uid")), errors, |index, errors, uid| {
        consumers.index(index).duplicate_as(errors, uid);
    });
}

fn validate_devices(status: &At, errors: &mut FieldErrors) {
    let (allocated, mut seen) = (allocated_devices(status.value), HashSet::new());
    for entry in status.at("devices").items() {
        let id = DeviceId::of(entry.value);
        if !allocated.contains(&id) {
            entry.invalid_as(errors, id.to_bad_value(), "must be an allocated device in the claim");
        } else if !seen.insert(id) {
            entry.duplicate_as(errors, id.to_bad_value());
        }
    }
}
