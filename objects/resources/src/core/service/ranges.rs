//! The IP ranges from which cluster IPs are allocated: the range in the server's flag, and the
//! ServiceCIDRs.

use std::net::IpAddr;

use api_base::status::Status;
use registry::{Cidr, Registry};
use schema::Value;

const GROUP: &str = "networking.k8s.io";

/// Returns the available ranges of the family of `configured`, with that range first. Skips
/// ServiceCIDRs that are being deleted or are not ready.
pub(super) async fn open_ranges(
    registry: &Registry,
    configured: Cidr,
) -> Result<Vec<Cidr>, Status> {
    let objects = registry.list_cached((GROUP, "v1", "servicecidrs"), None).await?;
    let range_of = |object: &Value| {
        let texts = object["spec"]["cidrs"].as_array()?.iter();
        let mut ranges = texts.filter_map(|text| Cidr::parse(text.as_str()?).ok());
        ranges.find(|range| range.family() == configured.family())
    };
    let mut ranges: Vec<_> = objects.iter().filter(|it| is_open(it)).filter_map(range_of).collect();
    // The first Services may be created before the ServiceCIDR for the configured range exists.
    if objects.iter().all(|object| range_of(object) != Some(configured)) {
        ranges.push(configured);
    }
    ranges.sort_by_key(|range| *range != configured);
    Ok(ranges)
}

/// Returns every address in the ranges. Addresses that the cache shows as allocated come last,
/// because each attempt costs a write to the store. They are still tried, because one may have just
/// been freed.
pub(super) fn candidates<'a>(
    registry: &'a Registry,
    ranges: &'a [Cidr],
) -> Box<dyn Iterator<Item = IpAddr> + Send + 'a> {
    let random = registry.seams().entropy.next();
    let all = move || ranges.iter().flat_map(move |range| range.candidates(random));
    let resource = registry.resource(GROUP, "v1", "ipaddresses");
    let looks_free = move |address: &IpAddr| {
        resource.as_ref().is_none_or(|resource| {
            registry.cache(resource).peek(None, &address.to_string()).is_none()
        })
    };
    Box::new(all().filter(looks_free).chain(all()))
}

fn is_open(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    object["metadata"]["deletionTimestamp"].is_null()
        && conditions.all(|it| it["type"] != "Ready" || it["status"] == "True")
}
