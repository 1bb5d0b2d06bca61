//! Frees cluster addresses that no Service has: a server or the store failed between the write of
//! a Service and that of its `IPAddress`.
//!
//! Invariant: an address is freed only after it had no Service for as long as a request may take,
//! and only after the store has confirmed that. No clock of another server is read.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use schema::Value;

use super::addresses::ServiceAddresses;
use crate::registry::{Registry, object, refusals};
use crate::status::Status;

const PERIOD: Duration = Duration::from_secs(30);
/// The first and the last of these passes are a minute apart, the time limit of a write.
const PASSES_UNUSED: u32 = 3;
const ADDRESSES: (&str, &str, &str) = ("networking.k8s.io", "v1", "ipaddresses");

/// Runs until it is dropped.
pub(crate) async fn free_leaked_addresses(registry: Arc<Registry>) {
    let mut unused = UnusedAddresses::default();
    loop {
        tokio::time::sleep(PERIOD).await;
        if let Err(error) = unused.pass(&registry).await {
            tracing::warn!(error = error.message, "failed to look for leaked cluster addresses");
        }
    }
}

/// By the uid of an `IPAddress`, in how many passes in a row it had no Service.
#[derive(Default)]
pub(crate) struct UnusedAddresses(HashMap<String, u32>);

impl UnusedAddresses {
    /// Compares the addresses with the Services, and frees those that stayed unused.
    pub(crate) async fn pass(&mut self, registry: &Registry) -> Result<(), Status> {
        let before = std::mem::take(&mut self.0);
        let services = registry.all_cached(("", "v1", "services"), None).await?;
        let used: HashSet<String> =
            services.iter().flat_map(|it| ServiceAddresses::of(it).addresses).collect();
        for address in registry.all_cached(ADDRESSES, None).await? {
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

/// The caches may be behind, so both objects are read again from the store.
async fn free_if_unused(registry: &Registry, address: &Value) -> Result<(), Status> {
    let addresses = registry.resource(ADDRESSES.0, ADDRESSES.1, ADDRESSES.2);
    let (Some(addresses), Some(services)) = (addresses, registry.resource("", "v1", "services"))
    else {
        return Ok(());
    };
    let name = object::text(address, "name");
    let Some(current) = registry.newest(&addresses, "", name).await? else { return Ok(()) };
    let parent = |field: &str| address["spec"]["parentRef"][field].as_str().unwrap_or_default();
    let service = registry.newest(&services, parent("namespace"), parent("name")).await?;
    let is_used = service
        .is_some_and(|it| ServiceAddresses::of(&it.value).addresses.iter().any(|it| it == name));
    if is_used || object::text(&current.value, "uid") != object::text(address, "uid") {
        return Ok(());
    }
    let deleted = registry.storage().delete_if(&addresses.key("", name), current.revision).await;
    deleted.map_err(|error| refusals::of_storage(&addresses, "delete", &error))?;
    tracing::info!(address = name, "freed a cluster address that no Service has");
    Ok(())
}
