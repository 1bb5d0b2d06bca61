//! Frees cluster IPs and node ports that no Service uses. They leak when a server or the store
//! fails between writing a Service and writing its `IPAddress` or node ports. Also restores the
//! allocations that a Service lacks, for example after a user has deleted or changed its
//! `IPAddress`.
//!
//! Invariant: the address of a Service is freed only after it has been unused for the maximum
//! duration of a request, and only after the store has confirmed this. The clocks of other servers
//! are never used.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use api_base::status::Status;
use api_storage::cache::{CacheError, ListQuery};
use api_storage::storage::Revision;
use futures::future::join_all;
use registry::{Registry, object};
use resources::core::service::addresses::{
    ServiceAddresses, claim, free, has_service_parent, is_allocation_of, is_managed, reclaim,
};
use resources::core::service::node_ports::{change_ports, replace_ports_at, taken_ports};
use schema::Value;

use super::first_pass::FirstPass;

const PERIOD: Duration = Duration::from_secs(30);
/// The number of consecutive passes in which an allocation must be unused before it is freed. The
/// first and last pass are at least as far apart as the timeout of a write.
const PASSES_UNUSED: u32 = 3;
/// The number of Services whose addresses are restored at the same time.
const RESTORES_MAX: usize = 64;
/// The `resourceVersion` that accepts the state of the cache.
const CACHED: Option<&str> = Some("0");
const SERVICES: (&str, &str, &str) = ("", "v1", "services");
const ADDRESSES: (&str, &str, &str) = ("networking.k8s.io", "v1", "ipaddresses");

/// Periodically frees leaked cluster IPs and node ports, until the future is dropped.
///
/// Readiness waits for the first pass, so that a new Service does not get an address whose
/// allocation was missing.
pub(crate) async fn free_leaked_addresses(
    registry: &Registry,
    request_timeout: Duration,
    mut first_pass: FirstPass<'_>,
) {
    let (mut addresses, mut ports) = (UnusedAddresses::default(), UnusedPorts::default());
    registry.ready().await;
    loop {
        let of_addresses = addresses.pass(registry).await.inspect_err(|error| {
            tracing::warn!(error = error.message, "failed to look for leaked cluster addresses");
        });
        let of_ports = ports.pass(registry).await.inspect_err(|error| {
            tracing::warn!(error = error.message, "failed to look for leaked node ports");
        });
        let mut pause = PERIOD.max(request_timeout / (PASSES_UNUSED - 1));
        if let Some(short) = first_pass.record(of_addresses.is_ok() && of_ports.is_ok()) {
            // Passes that are this close together must not count towards freeing anything.
            (addresses, ports) = Default::default();
            pause = short;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Lists the readable objects of a resource, and returns whether those are all of its objects.
async fn list_readable(
    registry: &Registry,
    resource: (&str, &str, &str),
    resource_version: Option<&str>,
) -> Result<(Vec<Value>, bool), Status> {
    let resource_version = resource_version.map(str::to_owned);
    let query = ListQuery { resource_version, ..ListQuery::default() };
    let error = match registry.list_values(resource, query.clone()).await {
        Ok(all) => return Ok((all, true)),
        Err(status) => status.message,
    };
    let query = ListQuery { skips_unreadable: true, ..query };
    let readable = registry.list_values(resource, query).await?;
    tracing::warn!(
        resource = resource.2,
        error,
        "the repair of allocations got an incomplete list"
    );
    Ok((readable, false))
}

/// The number of consecutive passes in which each `IPAddress` had no Service, keyed by its UID.
#[derive(Default)]
pub(crate) struct UnusedAddresses(HashMap<String, u32>);

impl UnusedAddresses {
    /// Compares the `IPAddress` objects with the Services, and frees the addresses that stayed
    /// unused. Frees none while a Service is unreadable, because it may have any of them.
    pub(crate) async fn pass(&mut self, registry: &Registry) -> Result<(), Status> {
        let before = std::mem::take(&mut self.0);
        // The count starts over after an outage, which may have delayed the write of a Service.
        registry
            .store_for("/services/specs/")
            .current_revision()
            .await
            .map_err(Status::unavailable)?;
        let (services, is_complete) = list_readable(registry, SERVICES, CACHED).await?;
        let used: HashSet<String> =
            services.iter().flat_map(|it| ServiceAddresses::of(it).addresses).collect();
        let (addresses, _) = list_readable(registry, ADDRESSES, CACHED).await?;
        let allocated: HashMap<_, _> =
            addresses.iter().map(|it| (object::text(it, "name"), it)).collect();
        let is_damaged = |service: &&Value| {
            let is_intact = |address: &String| match allocated.get(address.as_str()) {
                Some(allocation) => is_allocation_of(allocation, service),
                None => has_unreadable_allocation(registry, address),
            };
            !ServiceAddresses::of(service).addresses.iter().all(is_intact)
        };
        let damaged: Vec<_> = services.iter().filter(is_damaged).collect();
        restore_all(registry, &damaged).await?;
        if !is_complete {
            return Ok(());
        }
        for address in addresses {
            if !is_managed(&address) || used.contains(object::text(&address, "name")) {
                continue;
            }
            let [name, uid] = ["name", "uid"].map(|field| object::text(&address, field));
            let passes = before.get(uid).map_or(1, |passes| passes + 1);
            // No request can be about to store a Service for an address with another parent.
            if passes < PASSES_UNUSED && has_service_parent(&address) {
                self.0.insert(uid.to_owned(), passes);
            } else if free(registry, name, |it| object::text(it, "uid") == uid).await? {
                tracing::info!(address = name, "freed a cluster address that no Service has");
            }
        }
        Ok(())
    }
}

/// Returns whether the `IPAddress` of an address is unreadable. It cannot be corrected, but it
/// still reserves the address.
fn has_unreadable_allocation(registry: &Registry, address: &str) -> bool {
    registry.resource(ADDRESSES.0, ADDRESSES.1, ADDRESSES.2).is_some_and(|resource| {
        let cached = registry.cache(&resource).try_peek(None, address);
        cached.is_err_and(|error| !matches!(error, CacheError::NotReady))
    })
}

/// Restores the addresses of each Service, even if that fails for others. Returns the first error.
/// Stops when a whole batch fails, as it does in a full or unavailable store.
async fn restore_all(registry: &Registry, services: &[&Value]) -> Result<(), Status> {
    let mut outcome = Ok(());
    for batch in services.chunks(RESTORES_MAX) {
        let outcomes = join_all(batch.iter().map(|it| restore_addresses(registry, it))).await;
        let has_all_failed = outcomes.iter().all(Result::is_err);
        outcome = outcomes.into_iter().fold(outcome, Result::and);
        if has_all_failed {
            break;
        }
    }
    outcome
}

/// Creates or corrects the `IPAddress` objects of a Service. Reads the Service from the store
/// again, because the cache may be stale.
async fn restore_addresses(registry: &Registry, cached: &Value) -> Result<(), Status> {
    let Some(services) = registry.resource("", "v1", "services") else { return Ok(()) };
    let (namespace, name) = (object::text(cached, "namespace"), object::text(cached, "name"));
    let Some(service) = registry.get_latest(&services, namespace, name).await? else {
        return Ok(());
    };
    for address in ServiceAddresses::of(&service.value).addresses {
        if has_unreadable_allocation(registry, &address) {
            continue;
        }
        if claim(registry, &service.value, &address).await?
            || reclaim(registry, &service.value, &address).await?
        {
            tracing::info!(address, "restored the allocation of a cluster address");
        }
    }
    Ok(())
}

/// The number of consecutive passes in which each node port had no Service, keyed by the revision
/// of the allocation and the port. A port has no UID, so only an unchanged revision shows that no
/// request is about to store a Service with that port.
#[derive(Default)]
pub(crate) struct UnusedPorts(HashMap<(Revision, u16), u32>);

impl UnusedPorts {
    /// Frees the node ports that no Service has used for a minute, if the allocation has been
    /// unchanged for that long and all Services are readable. Restores missing ports at once.
    pub(crate) async fn pass(&mut self, registry: &Registry) -> Result<(), Status> {
        let Some(resource) = registry.resource(SERVICES.0, SERVICES.1, SERVICES.2) else {
            return Ok(());
        };
        let before = std::mem::take(&mut self.0);
        // Order: a Service that is listed both before and after the read of the allocation had its
        // ports in between.
        let earlier = port_owners(list_readable(registry, SERVICES, CACHED).await?.0);
        let (taken, revision) = taken_ports(registry, &resource).await?;
        if earlier.keys().eq(&taken) {
            return Ok(());
        }
        let (services, is_complete) = list_readable(registry, SERVICES, None).await?;
        let owners = port_owners(services);
        let mut wanted: BTreeSet<u16> = owners.keys().copied().collect();
        if !is_complete {
            wanted.extend(&taken);
        }
        for port in &taken - &wanted {
            let passes = before.get(&(revision, port)).map_or(1, |passes| passes + 1);
            if passes < PASSES_UNUSED {
                self.0.insert((revision, port), passes);
                wanted.insert(port);
            }
        }
        let (mut unused, mut missing) = (&taken - &wanted, &wanted - &taken);
        if wanted != taken && !replace_ports_at(registry, &resource, wanted, revision).await? {
            // Other writes delay the freeing of ports, but must not delay a restore.
            unused.clear();
            missing.retain(|port| owners.get(port) == earlier.get(port));
            let restore = |ports: &mut BTreeSet<u16>| {
                ports.extend(&missing);
                Ok(())
            };
            change_ports(registry, &resource, false, restore).await?;
        }
        if !unused.is_empty() {
            tracing::info!(ports = ?Vec::from_iter(unused), "freed node ports that no Service has");
        }
        if !missing.is_empty() {
            let ports = Vec::from_iter(missing);
            tracing::info!(?ports, "restored the allocation of node ports");
        }
        Ok(())
    }
}

/// Returns the UID of the Service that has each node port.
fn port_owners(services: Vec<Value>) -> BTreeMap<u16, String> {
    let mut owners = BTreeMap::new();
    for service in &services {
        for port in ServiceAddresses::of(service).ports {
            owners.insert(port, object::text(service, "uid").to_owned());
        }
    }
    owners
}
