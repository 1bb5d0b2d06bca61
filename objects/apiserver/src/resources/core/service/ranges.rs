//! The ranges from which services get addresses: that of the server's flag, and the ServiceCIDRs.

use std::net::Ipv4Addr;

use schema::Value;

use crate::registry::{Cidr, Registry};
use crate::status::Status;

const GROUP: &str = "networking.k8s.io";

/// The IPv4 ranges that give addresses now, `configured` first. A ServiceCIDR that is being deleted
/// or is not ready gives none.
pub(super) async fn open_ranges(
    registry: &Registry,
    configured: Cidr,
) -> Result<Vec<Cidr>, Status> {
    let objects = registry.all_cached((GROUP, "v1", "servicecidrs"), None).await?;
    let mut ranges: Vec<_> = objects.iter().filter(|it| is_open(it)).filter_map(range_of).collect();
    // The first services may be created before the ServiceCIDR of the flag.
    if objects.iter().all(|object| range_of(object) != Some(configured)) {
        ranges.push(configured);
    }
    ranges.sort_by_key(|range| *range != configured);
    Ok(ranges)
}

/// Every address of the ranges. Those that the cache shows as taken come last: each try is a write
/// to the store, but one of them may have been freed a moment ago.
pub(super) fn candidates<'a>(
    registry: &'a Registry,
    ranges: &'a [Cidr],
) -> Box<dyn Iterator<Item = Ipv4Addr> + Send + 'a> {
    let random = registry.seams().entropy.next();
    let all = move || ranges.iter().flat_map(move |range| range.candidates(random));
    let row = registry.resource(GROUP, "v1", "ipaddresses");
    let looks_free = move |address: &Ipv4Addr| {
        row.as_ref()
            .is_none_or(|row| registry.cache(row).peek(None, &address.to_string()).is_none())
    };
    Box::new(all().filter(looks_free).chain(all()))
}

fn is_open(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    object["metadata"]["deletionTimestamp"].is_null()
        && conditions.all(|it| it["type"] != "Ready" || it["status"] == "True")
}

fn range_of(object: &Value) -> Option<Cidr> {
    object["spec"]["cidrs"].as_array()?.iter().find_map(|text| Cidr::parse(text.as_str()?).ok())
}
