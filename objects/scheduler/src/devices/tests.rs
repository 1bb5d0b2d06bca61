//! Tests the device allocator on a node with one pool.

use std::sync::Arc;
use std::time::{Duration, Instant};

use controller_runtime::informer::Change;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::claims::{resolve, results};
use k8s_openapi::api::core::v1::{Pod, PodResourceClaim, PodResourceClaimStatus};
use serde::de::DeserializeOwned;

use super::allocator::allocate;
use super::inventory::DeviceInventory;
use super::requests::ClaimRequests;

const ONE: &str = "requests: [{name: r, exactly: {deviceClassName: gpu}}]";

fn object<K: DeserializeOwned>(name: &str, spec: &str) -> Arc<K> {
    let text = format!("{{metadata: {{name: {name}}}, spec: {{{spec}}}}}");
    Arc::new(serde_json::from_value(serde_saphyr::from_str(&text).unwrap()).unwrap())
}

fn pool(slices: &[&str]) -> DeviceInventory {
    let mut inventory = DeviceInventory::default();
    inventory.apply_class(&Change::Added(object("gpu", "")));
    for (at, slice) in slices.iter().enumerate() {
        let pool = format!("{{name: p, generation: 1, resourceSliceCount: {}}}", slices.len());
        let spec = format!("driver: gpu.test, nodeName: here, pool: {pool}, {slice}");
        inventory.apply_slice(&Change::Added(object(&format!("s{at}"), &spec)));
    }
    inventory
}

/// Allocates a claim, and returns the names of its devices or the error.
fn allocate_claim_within(
    inventory: &mut DeviceInventory,
    devices: &str,
    timeout: Duration,
) -> String {
    let name = format!("c{}", rand::random::<u64>());
    let claim = ClaimRequests::new(object(&name, &format!("devices: {{{devices}}}")), inventory);
    let node: Arc<k8s_openapi::api::core::v1::Node> = object("here", "");
    match allocate(inventory, &node, &[&claim.unwrap()], timeout) {
        Ok(found) => {
            inventory.set_pending(ObjectKey::new("", &name), found.first());
            inventory.set_allocation(ObjectKey::new("", &name), found.first());
            results(found.first()).iter().map(|it| it.device.as_str()).collect()
        }
        Err(error) => error.to_string(),
    }
}

fn allocate_claim(inventory: &mut DeviceInventory, devices: &str) -> String {
    allocate_claim_within(inventory, devices, Duration::ZERO)
}

fn request(more: &str) -> String {
    ONE.replace("gpu", &format!("gpu, {more}"))
}

#[test]
fn device_is_allocated_to_one_claim_but_stays_available_for_admin_access() {
    let it = &mut pool(&["devices: [{name: a}, {name: b}]"]);
    assert_eq!(allocate_claim(it, ONE), "a");
    assert!(allocate_claim(it, &request("allocationMode: All")).contains("cannot allocate"));
    assert_eq!(allocate_claim(it, &request("allocationMode: All, adminAccess: true")), "ab");
    assert_eq!(allocate_claim(it, ONE), "b");
    assert!(allocate_claim(it, ONE).contains("cannot allocate"));
}

#[test]
fn selectors_see_attributes_versions_and_quantities() {
    let devices = "devices: [{name: a, attributes: {v: {version: 1.0.0}}, capacity: {m: {value: 1Gi}}}, \
        {name: b, attributes: {v: {version: 2.0.0}, x.test/k: {int: 1}}, \
        capacity: {m: {value: 4Gi}}}]";
    for (expression, wanted) in [
        ("device.attributes['gpu.test'].v.isGreaterThan(semver('1.5.0'))", "b"),
        ("device.capacity['gpu.test'].m.compareTo(quantity('2Gi')) >= 0", "b"),
        ("has(device.attributes['x.test'].k)", "b"),
        ("'x.test' in device.attributes", "b"),
        ("device.attributes['x.test'].k == 1", "gpu.test/p/a: CEL runtime error: no such key: k"),
        ("device.attributes['x.test'].k == 1", "k. consider using CEL optional chaining"),
        ("device.colour", "CEL compile error"),
    ] {
        let selectors = format!("selectors: [{{cel: {{expression: {expression:?}}}}}]");
        let found = allocate_claim(&mut pool(&[devices]), &request(&selectors));
        assert!(found == wanted || (wanted.len() > 1 && found.contains(wanted)), "{found}");
    }
}

#[test]
fn error_quotes_only_the_start_of_a_long_text_from_a_selector() {
    let long = format!("'{0}'.replace('a', '{0}')", "a".repeat(200));
    for expression in [
        format!("dyn({long})"),
        format!("device.attributes['x.test'][{long}] == 1"),
        ["device.colour"; 50].join(" && "),
    ] {
        let selectors = format!("selectors: [{{cel: {{expression: {expression:?}}}}}]");
        let found = allocate_claim(&mut pool(&["devices: [{name: a}]"]), &request(&selectors));
        assert!((4096..5000).contains(&found.len()), "{} bytes: {found:.200}", found.len());
    }
}

#[test]
fn search_backtracks_to_satisfy_a_constraint() {
    let it = &mut pool(&["devices: [{name: a, attributes: {bus: {int: 1}}}, \
        {name: b, attributes: {bus: {int: 2}}}, {name: c, attributes: {bus: {int: 2}}}]"]);
    let pair = request("count: 2") + ", constraints: [{matchAttribute: gpu.test/bus}]";
    assert_eq!(allocate_claim(it, &pair), "bc");
}

#[test]
fn partitions_share_the_counters_of_their_pool() {
    let part = |name, size| {
        let counters = format!("{{counterSet: s, counters: {{m: {{value: {size}Gi}}}}}}");
        format!("{{name: {name}, consumesCounters: [{counters}]}}")
    };
    let devices = format!("devices: [{}, {}, {}]", part("a", 1), part("b", 2), part("c", 1));
    let it = &mut pool(&[&devices, "sharedCounters: [{name: s, counters: {m: {value: 2Gi}}}]"]);
    assert_eq!([allocate_claim(it, ONE), allocate_claim(it, ONE)], ["a", "c"]);
    assert!(allocate_claim(it, ONE).contains("cannot allocate"));
    assert!(allocate_claim(&mut pool(&[&devices]), ONE).contains("invalid resource pools"));
}

#[test]
fn capacity_requests_are_rounded_up_and_fail_once_capacity_is_exhausted() {
    let it = &mut pool(&["devices: [{name: a, allowMultipleAllocations: true, capacity: \
        {m: {value: 9Gi, requestPolicy: {default: 2Gi, validRange: {min: 2Gi, step: 2Gi}}}}}]"]);
    let three = request("capacity: {requests: {m: 3Gi}}");
    assert_eq!([allocate_claim(it, &three), allocate_claim(it, &three)], ["a", "a"]);
    assert!(allocate_claim(it, &three).contains("cannot allocate"));
}

#[test]
fn a_search_with_too_many_combinations_times_out() {
    let device = |at| format!("{{name: d{at}, attributes: {{bus: {{int: {}}}}}}}", at % 30);
    let it =
        &mut pool(&[&format!("devices: [{}]", Vec::from_iter((0..120).map(device)).join(","))]);
    let claim = request("count: 31") + ", constraints: [{distinctAttribute: gpu.test/bus}]";
    assert!(allocate_claim_within(it, &claim, Duration::from_millis(20)).contains("timed out"));
}

#[test]
fn resolving_the_claims_of_a_pod_takes_linear_time() {
    // The pod has so many entries that scanning the statuses for each one would take minutes.
    const COUNT: usize = 200_000;
    let entry = |at| PodResourceClaim { name: format!("e{at:06}"), ..PodResourceClaim::default() };
    let status = |at: usize| PodResourceClaimStatus {
        name: entry(at).name,
        resource_claim_name: at.is_multiple_of(2).then(|| format!("c{at}")),
    };
    let mut pod = Pod::default();
    pod.metadata.namespace = Some("n".to_owned());
    pod.spec.get_or_insert_default().resource_claims = Some((0..COUNT).map(entry).collect());
    let statuses = (1..COUNT).map(status).collect();
    pod.status.get_or_insert_default().resource_claim_statuses = Some(statuses);
    let began = Instant::now();
    let resolved = resolve(&pod);
    assert!(began.elapsed() < Duration::from_secs(30), "{:?}", began.elapsed());
    let first = resolved.into_iter().take(3).map(|it| (it.key, it.is_unneeded));
    let wanted = [(None, false), (None, true), (Some(ObjectKey::new("n", "c2")), false)];
    assert_eq!(first.collect::<Vec<_>>(), wanted);
}
