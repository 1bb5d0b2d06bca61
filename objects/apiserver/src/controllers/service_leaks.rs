//! Frees cluster IPs and node ports that no Service uses. They leak when a server or the store
//! fails between writing a Service and writing its `IPAddress` or node ports. Also restores the
//! allocations that a Service lacks, for example after a user has deleted its `IPAddress`.
//!
//! Invariant: an address is freed only after it has had no Service for the maximum duration of a
//! request, and only after the store has confirmed this. The clocks of other servers are never
//! used.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api_base::status::Status;
use api_storage::storage::Revision;
use registry::{Registry, errors, object};
use resources::core::service::addresses::{ServiceAddresses, claim};
use resources::core::service::node_ports::{replace_ports_at, taken_ports};
use schema::Value;

const PERIOD: Duration = Duration::from_secs(30);
/// The number of consecutive passes in which an allocation must be unused before it is freed. The
/// first and last pass are one minute apart, which is the timeout of a write.
const PASSES_UNUSED: u32 = 3;
const SERVICES: (&str, &str, &str) = ("", "v1", "services");
const ADDRESSES: (&str, &str, &str) = ("networking.k8s.io", "v1", "ipaddresses");

/// Periodically frees leaked cluster IPs and node ports, until the future is dropped.
pub(crate) async fn free_leaked_addresses(registry: Arc<Registry>) {
    let (mut addresses, mut ports) = (UnusedAddresses::default(), UnusedPorts::default());
    registry.ready().await;
    loop {
        if let Err(error) = addresses.pass(&registry).await {
            tracing::warn!(error = error.message, "failed to look for leaked cluster addresses");
        }
        if let Err(error) = ports.pass(&registry).await {
            tracing::warn!(error = error.message, "failed to look for leaked node ports");
        }
        tokio::time::sleep(PERIOD).await;
    }
}

/// The number of consecutive passes in which each `IPAddress` had no Service, keyed by its UID.
#[derive(Default)]
pub(crate) struct UnusedAddresses(HashMap<String, u32>);

impl UnusedAddresses {
    /// Compares the `IPAddress` objects with the Services, and frees the addresses that stayed
    /// unused.
    pub(crate) async fn pass(&mut self, registry: &Registry) -> Result<(), Status> {
        let before = std::mem::take(&mut self.0);
        let services = registry.list_cached(SERVICES, None).await?;
        let used: HashSet<String> =
            services.iter().flat_map(|it| ServiceAddresses::of(it).addresses).collect();
        let addresses = registry.list_cached(ADDRESSES, None).await?;
        let allocated: HashSet<_> = addresses.iter().map(|it| object::text(it, "name")).collect();
        for service in &services {
            if ServiceAddresses::of(service).addresses.iter().any(|it| !allocated.contains(&**it)) {
                restore_addresses(registry, service).await?;
            }
        }
        for address in addresses {
            let manager = &address["metadata"]["labels"]["ipaddress.kubernetes.io/managed-by"];
            if manager != "ipallocator.k8s.io" || used.contains(object::text(&address, "name")) {
                continue;
            }
            let uid = object::text(&address, "uid");
            let passes = before.get(uid).map_or(1, |passes| passes + 1);
            if passes < PASSES_UNUSED {
                self.0.insert(uid.to_owned(), passes);
            } else {
                free_if_unused(registry, &address).await?;
            }
        }
        Ok(())
    }
}

/// Creates the missing `IPAddress` objects of a Service. Reads the Service from the store again,
/// because the cache may be stale.
async fn restore_addresses(registry: &Registry, cached: &Value) -> Result<(), Status> {
    let Some(services) = registry.resource("", "v1", "services") else { return Ok(()) };
    let (namespace, name) = (object::text(cached, "namespace"), object::text(cached, "name"));
    let Some(service) = registry.get_latest(&services, namespace, name).await? else {
        return Ok(());
    };
    for address in ServiceAddresses::of(&service.value).addresses {
        if claim(registry, &service.value, &address).await? {
            tracing::info!(address, "restored the allocation of a cluster address");
        }
    }
    Ok(())
}

/// Deletes an `IPAddress` if its Service does not use it. Reads both objects from the store again,
/// because the caches may be stale.
async fn free_if_unused(registry: &Registry, address: &Value) -> Result<(), Status> {
    let addresses = registry.resource(ADDRESSES.0, ADDRESSES.1, ADDRESSES.2);
    let (Some(addresses), Some(services)) = (addresses, registry.resource("", "v1", "services"))
    else {
        return Ok(());
    };
    let name = object::text(address, "name");
    let Some(current) = registry.get_latest(&addresses, "", name).await? else { return Ok(()) };
    let parent = |field: &str| address["spec"]["parentRef"][field].as_str().unwrap_or_default();
    let service = registry.get_latest(&services, parent("namespace"), parent("name")).await?;
    let is_used = service
        .is_some_and(|it| ServiceAddresses::of(&it.value).addresses.iter().any(|it| it == name));
    if is_used || object::text(&current.value, "uid") != object::text(address, "uid") {
        return Ok(());
    }
    let deleted = registry
        .store_for(&addresses.folder)
        .delete_if(&addresses.key("", name), current.revision)
        .await;
    deleted.map_err(|error| errors::from_storage_error(&addresses, "delete", &error))?;
    tracing::info!(address = name, "freed a cluster address that no Service has");
    Ok(())
}

/// The revision of the node port allocation, and the number of consecutive passes that saw it. A
/// port has no UID, so only an unchanged revision shows that no request is about to store a Service
/// with that port.
#[derive(Default)]
pub(crate) struct UnusedPorts(Option<(Revision, u32)>);

impl UnusedPorts {
    /// Frees the node ports that no Service uses, once the allocation has been unchanged for a
    /// minute. Restores missing ports at once.
    pub(crate) async fn pass(&mut self, registry: &Registry) -> Result<(), Status> {
        let Some(resource) = registry.resource(SERVICES.0, SERVICES.1, SERVICES.2) else {
            return Ok(());
        };
        let (taken, revision) = taken_ports(registry, &resource).await?;
        let passes = self.0.filter(|(known, _)| *known == revision).map_or(1, |it| it.1 + 1);
        self.0 = Some((revision, passes.min(PASSES_UNUSED)));
        let wanted_for = |services: Vec<Value>| -> BTreeSet<u16> {
            let used = services.iter().flat_map(|it| ServiceAddresses::of(it).ports);
            used.chain(taken.iter().copied().filter(|_| passes < PASSES_UNUSED)).collect()
        };
        if wanted_for(registry.list_cached(SERVICES, None).await?) == taken {
            return Ok(());
        }
        let wanted = wanted_for(registry.list_latest(SERVICES).await?);
        let (unused, missing) =
            (Vec::from_iter(&taken - &wanted), Vec::from_iter(&wanted - &taken));
        if wanted == taken || !replace_ports_at(registry, &resource, wanted, revision).await? {
            return Ok(());
        }
        if !unused.is_empty() {
            tracing::info!(ports = ?unused, "freed node ports that no Service has");
        }
        if !missing.is_empty() {
            tracing::info!(ports = ?missing, "restored the allocation of node ports");
        }
        Ok(())
    }
}
