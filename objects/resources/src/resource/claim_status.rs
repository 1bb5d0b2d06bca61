//! The status of a ResourceClaim: its allocation, its consumers, and what drivers report.
//!
//! Invariant: `status.devices` lists only allocated devices, each once. The permission checks of
//! [`super::claim_access`] rely on that.

use std::collections::{HashMap, HashSet};

use api_base::status::{BadValue, FieldErrors, json_html};
use api_base::validation::at::At;
use api_base::validation::{checks, conditions, edit, ip};
use schema::Value;
use values::formats;

use super::devices::{self, LIST_MAX, RequestNames};
use super::{go_json, names};
use crate::core::pod::scheduling::validate_node_selector;
use crate::core::volumes::validate_driver_name;

/// The limits of a claim's status. *Source*: the limits of the Kubernetes API.
const CONSUMERS_MAX: usize = 256;
const CONDITIONS_MAX: usize = 8;
const ADDRESSES_MAX: usize = 16;
const INTERFACE_NAME_BYTES_MAX: usize = 256;
const HARDWARE_ADDRESS_BYTES_MAX: usize = 128;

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
        let [driver, pool, device, share] =
            [self.driver, self.pool, self.device, self.share].map(|it| json_html(&it.into()));
        BadValue::Raw(format!(
            r#"{{"Driver":{driver},"Pool":{pool},"Device":{device},"ShareID":{share}}}"#
        ))
    }
}

fn allocated_devices(status: &Value) -> HashSet<DeviceId<'_>> {
    let results = status["allocation"]["devices"]["results"].as_array();
    results.into_iter().flatten().map(DeviceId::of).collect()
}

/// Drops the status of devices that this update deallocates, as older clients leave it in place.
pub(super) fn drop_deallocated(new: &mut Value, old: &Value) {
    let after = allocated_devices(&new["status"]);
    let mut deallocated = allocated_devices(&old["status"]);
    deallocated.retain(|id| !after.contains(id));
    if let Some(Value::Array(entries)) = edit::find(new, "status.devices") {
        entries.retain(|entry| !deallocated.contains(&DeviceId::of(entry)));
    }
}

/// Validates an update of a ResourceClaim's status.
pub(super) fn validate(new: &At, old: &At, errors: &mut FieldErrors) {
    let (status, was) = (new.at("status"), old.at("status"));
    let consumers = status.at("reservedFor");
    validate_consumers(&consumers, errors);
    validate_devices(&status, &was, errors);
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
    if allocation.is_set() && !was.has("allocation") {
        validate_allocation(
            &allocation,
            &RequestNames::of(&new.at("spec.devices.requests")),
            errors,
        );
    } else if allocation.is_set() && allocation.value != was.at("allocation").value {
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
    devices::check_unique_by(consumers, "ResourceClaimConsumerReference", "uid", errors);
}

fn validate_allocation(allocation: &At, requests: &RequestNames<'_>, errors: &mut FieldErrors) {
    let results = allocation.at("devices.results");
    if devices::check_max_items(&results, LIST_MAX, errors) {
        for result in results.items() {
            requests.validate_reference(&result.at("request"), errors);
            names::validate_declared_driver(&result.at("driver"), errors);
            names::validate_declared_pool(&result.at("pool"), errors);
            checks::format(&result.at("device"), errors, formats::dns_label);
            devices::validate_binding_conditions(&result, errors);
            devices::validate_tolerations(&result, errors);
            names::validate_share_id(&result.at("shareID"), errors);
        }
    }
    // The configuration comes from the claim and from its classes.
    let configs = allocation.at("devices.config");
    if devices::check_max_items(&configs, 2 * LIST_MAX, errors) {
        for config in configs.items() {
            checks::required_one_of(&config.at("source"), errors, &["FromClaim", "FromClass"]);
            requests.validate_references(&config.at("requests"), errors);
            devices::validate_config(&config, errors);
        }
    }
    if allocation.has("nodeSelector") {
        validate_node_selector(&allocation.at("nodeSelector"), errors);
    }
}

fn validate_devices(status: &At, was: &At, errors: &mut FieldErrors) {
    let (allocated, mut seen) = (allocated_devices(status.value), HashSet::new());
    let stored: HashMap<_, _> =
        was.at("devices").items().map(|it| (DeviceId::of(it.value), it.value)).collect();
    for entry in status.at("devices").items() {
        let id = DeviceId::of(entry.value);
        // An invalid entry that an earlier release stored must not block other writers.
        if stored.get(&id) != Some(&entry.value) {
            validate_device(&entry, errors);
        }
        if !allocated.contains(&id) {
            entry.invalid_as(errors, id.to_bad_value(), "must be an allocated device in the claim");
        }
        if !seen.insert(id) {
            let shown = go_json::format_versioned("AllocatedDeviceStatus", entry.value);
            entry.duplicate_as(errors, shown);
        }
    }
}

fn validate_device(entry: &At, errors: &mut FieldErrors) {
    validate_driver_name(&entry.at("driver"), errors);
    names::validate_pool(&entry.at("pool"), errors);
    checks::format(&entry.at("device"), errors, formats::dns_label);
    names::validate_share_id(&entry.at("shareID"), errors);
    devices::check_max_items(&entry.at("conditions"), CONDITIONS_MAX, errors);
    conditions::conditions(&entry.at("conditions"), errors);
    if entry.has("data") {
        devices::validate_driver_data(&entry.at("data"), errors);
    }
    let network = entry.at("networkData");
    names::check_max_bytes(&network.at("interfaceName"), INTERFACE_NAME_BYTES_MAX, errors);
    names::check_max_bytes(&network.at("hardwareAddress"), HARDWARE_ADDRESS_BYTES_MAX, errors);
    let addresses = network.at("ips");
    if devices::check_max_items(&addresses, ADDRESSES_MAX, errors) {
        addresses.items().for_each(|address| validate_interface_address(&address, errors));
        devices::check_unique_texts(&addresses, errors);
    }
}

/// Validates an address with the prefix length of its network, in canonical form.
fn validate_interface_address(at: &At, errors: &mut FieldErrors) {
    let Some(network) = ip::parse_network(at.text()) else {
        let message = "must be a valid address in CIDR form, (e.g. 10.9.8.7/24 or 2001:db8::1/64)";
        return at.invalid(errors, message);
    };
    let (address, mut bits) = (network.addr().to_canonical(), network.prefix_len());
    if address.is_ipv4() && bits > 32 {
        // The prefix of an IPv4-mapped address includes the 96 bits of the mapping.
        bits = bits.saturating_sub(96);
    }
    let canonical = format!("{address}/{bits}");
    if canonical != at.text() {
        at.invalid(errors, format!("must be in canonical form (\"{canonical}\")"));
    }
}
