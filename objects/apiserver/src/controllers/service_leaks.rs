//! Frees cluster IPs and node ports that no Service uses. They leak when a server or the store
//! fails between writing a Service and writing its `IPAddress` or node ports. Also restores the
//! allocations that a Service lacks, for example after a user has deleted or changed its
//! `IPAddress`.
//!
//! Invariant: the address of a Service is freed only after it has been unused for the maximum
//! duration of a request, and only after the store has confirmed this. The clocks of other servers
//! are never used.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use api_base::status::Status;
use api_storage::storage::Revision;
use registry::{Registry, object};
use resources::core::service::addresses::{
    ServiceAddresses, claim, free, has_service_parent, is_allocation_of, is_managed, reclaim,
};
use resources::core::service::node_ports::{replace_ports_at, taken_ports};
use schema::Value;

use crate::rest::StartupStep;

const PERIOD: Duration = Duration::from_secs(30);
/// The number of consecutive passes in which an allocation must be unused before it is freed. The
/// first and last pass are at least as far apart as the timeout of a write.
const PASSES_UNUSED: u32 = 3;
const SERVICES: (&str, &str, &str) = ("", "v1", "services");
const ADDRESSES: (&str, &str, &str) = ("networking.k8s.io", "v1", "ipaddresses");

/// Periodically frees leaked cluster IPs and node ports, until the future is dropped.
///
/// The first pass completes `step`, so that a new Service does not get an address whose allocation
/// was missing. It does so even if it fails, because a full store or an unreadable object would
/// otherwise keep away the clients that can fix it.
pub(crate) async fn free_leaked_addresses(
    registry: &Registry,
    request_timeout: Duration,
    step: &StartupStep,
) {
    let (mut addresses, mut ports) = (UnusedAddresses::default(), UnusedPorts::default());
    registry.ready().await;
    loop {
        if let Err(error) = addresses.pass(registry).await {
            tracing::warn!(error = error.message, "failed to look for leaked cluster addresses");
        }
        if let Err(error) = ports.pass(registry).await {
            tracing::warn!(error = error.message, "failed to look for leaked node ports");
        }
        step.done();
        tokio::time::sleep(PERIOD.max(request_timeout / (PASSES_UNUSED - 1))).await;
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
        // The count starts over after an outage, which may have delayed the write of a Service.
        registry
            .store_for("/services/specs/")
            .current_revision()
            .await
            .map_err(Status::unavailable)?;
        let services = registry.list_cached(SERVICES, None).await?;
        let used: HashSet<String> =
            services.iter().flat_map(|it| ServiceAddresses::of(it).addresses).collect();
        let addresses = registry.list_cached(ADDRESSES, None).await?;
        let allocated: HashMap<_, _> =
            addresses.iter().map(|it| (object::text(it, "name"), it)).collect();
        for service in &services {
            let is_intact = |address: &String| {
                allocated.get(address.as_str()).is_some_and(|it| is_allocation_of(it, service))
            };
            if !ServiceAddresses::of(service).addresses.iter().all(is_intact) {
                restore_addresses(registry, service).await?;
            }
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

/// Creates or corrects the `IPAddress` objects of a Service. Reads the Service from the store
/// again, because the cache may be stale.
async fn restore_addresses(registry: &Registry, cached: &Value) -> Result<(), Status> {
    let Some(services) = registry.resource("", "v1", "services") else { return Ok(()) };
    let (namespace, name) = (object::text(cached, "namespace"), object::text(cached, "name"));
    let Some(service) = registry.get_latest(&services, namespace, name).await? else {
        return Ok(());
    };
    for address in ServiceAddresses::of(&service.value).addresses {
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
    /// unchanged for that long. Restores missing ports at once.
    pub(crate) async fn pass(&mut self, registry: &Registry) -> Result<(), Status> {
        let Some(resource) = registry.resource(SERVICES.0, SERVICES.1, SERVICES.2) else {
            return Ok(());
        };
        let before = std::mem::take(&mut self.0);
        let (taken, revision) = taken_ports(registry, &resource).await?;
        let ports_of = |services: Vec<Value>| -> BTreeSet<u16> {
            services.iter().flat_map(|it| ServiceAddresses::of(it).ports).collect()
        };
        if ports_of(registry.list_cached(SERVICES, None).await?) == taken {
            return Ok(());
        }
        let mut wanted = ports_of(registry.list_latest(SERVICES).await?);
        for port in &taken - &wanted {
            let passes = before.get(&(revision, port)).map_or(1, |passes| passes + 1);
            if passes < PASSES_UNUSED {
                self.0.insert((revision, port), passes);
                wanted.insert(port);
            }
        }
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
