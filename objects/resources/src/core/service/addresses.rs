//! Allocates cluster IPs and node ports for Services, uniquely across all API servers.
//!
//! A cluster IP is allocated by creating the `IPAddress` object with that name. A node port is
//! allocated by setting its bit in the single `RangeAllocation`, with compare-and-swap. Both are
//! stored where kube-apiserver stores them.
//!
//! Invariant: every address of a stored Service is allocated. Between the two writes an allocated
//! address has no Service; if a server crashes at that point, `leaks` frees the address. The
//! address of the `kubernetes` Service is never freed, and a new Service of that name reuses it.

use api_base::status::{FieldErrors, FieldPath, Reason, Status, quoted};
use api_base::tables::read::{items, text};
use api_base::validation::ip;
use api_storage::storage::WriteOutcome;
use registry::state::Current;
use registry::{Cidr, IpFamily, Registry, ServedResource, ServiceRanges, errors, object};
use schema::Value;
use serde_json::json;

use super::node_ports::change_ports;
use super::port_choice::PortChoice;
use super::ranges::{candidates, open_ranges};
use super::service_type::{may_have_ports, wants_health_port};
use super::{ip_families, reject};

const FAMILY_LABEL: &str = "ipaddress.kubernetes.io/ip-family";
const MANAGER_LABEL: &str = "ipaddress.kubernetes.io/managed-by";
const MANAGER: &str = "ipallocator.k8s.io";

/// The cluster addresses and node ports of a service.
#[derive(Debug, Default, PartialEq)]
pub struct ServiceAddresses {
    /// The cluster IPs in canonical form, which are the names of their `IPAddress` objects.
    pub addresses: Vec<String>,
    /// The node ports.
    pub ports: Vec<u16>,
}

impl ServiceAddresses {
    /// Reads the addresses and ports from a Service.
    pub fn of(service: &Value) -> Self {
        let spec = &service["spec"];
        let list = spec["clusterIPs"].as_array().into_iter().flatten().take(2);
        let texts = [&spec["clusterIP"]].into_iter().chain(list);
        let parsed = texts.filter_map(|text| ip::parse(text.as_str()?));
        let mut addresses: Vec<String> = parsed.map(|it| it.to_canonical().to_string()).collect();
        addresses.dedup();
        let list = spec["ports"].as_array().filter(|_| may_have_ports(service));
        let list = list.into_iter().flatten();
        let health = spec["healthCheckNodePort"].as_u64().filter(|_| wants_health_port(service));
        let ports = list.filter_map(|port| port["nodePort"].as_u64()).chain(health);
        let mut ports: Vec<u16> =
            ports.filter_map(|port| u16::try_from(port).ok()).filter(|port| *port != 0).collect();
        ports.sort_unstable();
        ports.dedup();
        Self { addresses, ports }
    }

    fn without(self, other: &Self) -> Self {
        Self {
            addresses: self
                .addresses
                .into_iter()
                .filter(|address| !other.addresses.contains(address))
                .collect(),
            ports: self.ports.into_iter().filter(|port| !other.ports.contains(port)).collect(),
        }
    }
}

/// Allocates the cluster IPs and node ports for one write of a Service.
pub(crate) struct Allocator<'a> {
    pub(crate) registry: &'a Registry,
    /// The `services` resource, used to build error responses.
    pub(crate) resource: &'a ServedResource,
    pub(crate) dry_run: bool,
}

impl Allocator<'_> {
    /// Allocates the cluster IPs and node ports that a Service needs and does not have yet.
    ///
    /// *Errors*: 422 if an address or port is already allocated or out of range; nothing is
    /// allocated in that case.
    pub(crate) async fn take(
        &self,
        service: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let Some(ranges) = self.registry.service_ranges() else { return Ok(()) };
        let mut taken = ServiceAddresses::default();
        let mut outcome = self.take_addresses(ranges, service, old, &mut taken.addresses).await;
        if outcome.is_ok() && may_have_ports(service) {
            outcome = self.take_ports(service, old).await;
        }
        if outcome.as_ref().is_err_and(|it| it.reason != Reason::OutcomeUnknown) && !self.dry_run {
            release_addresses(self.registry, service, taken).await;
        }
        outcome
    }

    /// Allocates an address for each family that the Service gains. Validation rejects any other
    /// change of the addresses.
    async fn take_addresses(
        &self,
        ranges: ServiceRanges,
        service: &mut Value,
        old: Option<&Value>,
        taken: &mut Vec<String>,
    ) -> Result<(), Status> {
        let families =
            ip_families::assign(service, old, ranges).map_err(|it| reject(service, it))?;
        let held = old.map_or(0, |old| items(old, "spec.clusterIPs").len());
        let is_headless = |it: &Value| it["spec"]["clusterIP"] == "None";
        if families.len() <= held || is_headless(service) || old.is_some_and(is_headless) {
            return Ok(());
        }
        // Compat: errors show an empty string for each address that the server chooses.
        let mut list = items(service, "spec.clusterIPs").to_vec();
        list.resize(families.len(), "".into());
        service["spec"]["clusterIPs"] = list.clone().into();
        let configured = families.iter().filter_map(|family| ranges.get(*family));
        for (entry, range) in list.iter_mut().zip(configured).skip(held) {
            let open = open_ranges(self.registry, range).await?;
            let requested = entry.as_str().unwrap_or_default();
            if requested.is_empty() {
                let address = self.take_any(&open, service).await?;
                *entry = address.as_str().into();
                taken.push(address);
            } else {
                taken.push(self.take_named(&open, service, requested).await?);
            }
        }
        service["spec"]["clusterIP"] = list[0].clone();
        service["spec"]["clusterIPs"] = list.into();
        Ok(())
    }

    /// Allocates a requested address, and returns its canonical form. Compat: a dry run only checks
    /// the range.
    async fn take_named(
        &self,
        open: &[Cidr],
        service: &Value,
        text: &str,
    ) -> Result<String, Status> {
        let fail = |reason: &str| {
            Err(reject_addresses(service, format!("failed to allocate IP {text}: {reason}")))
        };
        let parsed = ip::parse(text).ok_or_else(|| Status::internal("an invalid cluster IP"))?;
        if !open.iter().any(|range| range.contains(parsed)) {
            return match open.first().filter(|_| self.dry_run) {
                Some(range) => fail(&format!(
                    "the provided IP ({parsed}) is not in the valid range. The range of valid IPs \
                     is {range}"
                )),
                None => fail("the provided network does not match the current range"),
            };
        }
        let address = parsed.to_string();
        if let Some(reason) = missing_parent_error(service, &address).filter(|_| !self.dry_run) {
            return fail(&reason);
        }
        if self.dry_run || claim(self.registry, service, &address).await? {
            return Ok(address);
        }
        if is_reserved_for(self.registry, identity_of(service), &address)
            && self.may_reuse(service, &address).await?
        {
            return Ok(address);
        }
        fail("provided IP is already allocated")
    }

    /// Returns whether an address is allocated to a Service of this name, but is not in use.
    async fn may_reuse(&self, service: &Value, address: &str) -> Result<bool, Status> {
        let unused = find_unused(self.registry, address).await?;
        Ok(unused.is_some_and(|it| owner_of(&it.value) == identity_of(service)))
    }

    /// Allocates a free address. Compat: a dry run gets the network address as a placeholder.
    async fn take_any(&self, open: &[Cidr], service: &Value) -> Result<String, Status> {
        if let Some(range) = open.first().filter(|_| self.dry_run) {
            return Ok(range.network().to_string());
        }
        for address in candidates(self.registry, open) {
            let address = address.to_string();
            if let Some(reason) = missing_parent_error(service, &address) {
                return Err(reject_addresses(service, format!("failed to allocate IP: {reason}")));
            }
            if claim(self.registry, service, &address).await? {
                return Ok(address);
            }
        }
        let name = quoted(object::text(service, "name"));
        Err(Status::internal(format!(
            "failed to allocate a serviceIP for Service {name}: range is full"
        )))
    }

    /// Allocates all node ports of the Service in one write.
    async fn take_ports(&self, service: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let (range, random) = (self.registry.node_ports(), self.registry.seams().entropy.next());
        let mut assigned = Value::Null;
        change_ports(self.registry, self.resource, self.dry_run, |taken| {
            assigned = PortChoice::new(range, taken, random, self.dry_run).assign(service, old)?;
            Ok(())
        })
        .await?;
        *service = assigned;
        Ok(())
    }
}

fn reject_addresses(service: &Value, message: String) -> Status {
    let (mut errors, path) = (FieldErrors::new(), FieldPath::new("spec").child("clusterIPs"));
    errors.invalid(&path, service["spec"]["clusterIPs"].clone(), message);
    reject(service, errors)
}

/// Creates the `IPAddress` object for an address in canonical form. Returns false if the object
/// already exists.
pub async fn claim(registry: &Registry, service: &Value, address: &str) -> Result<bool, Status> {
    let Some(resource) = registry.resource("networking.k8s.io", "v1", "ipaddresses") else {
        return Ok(true);
    };
    let key = resource.key("", address);
    let failed = |error| errors::from_storage_error(&resource, "create", &error);
    let bytes = encode_allocation(registry, &resource, service, address)?;
    let written =
        registry.store_for(&key).create(&key, bytes.into(), None).await.map_err(failed)?;
    Ok(matches!(written, WriteOutcome::Done { .. }))
}

/// Returns the stored form of a new `IPAddress` object.
fn encode_allocation(
    registry: &Registry,
    resource: &ServedResource,
    service: &Value,
    address: &str,
) -> Result<Vec<u8>, Status> {
    let object = json!({
        "apiVersion": resource.stored_api_version(),
        "kind": resource.kind(),
        "metadata": {
            "name": address,
            "uid": registry.seams().uid(),
            "creationTimestamp": registry.seams().now_text(),
            "labels": {
                FAMILY_LABEL: IpFamily::of_text(address).map(IpFamily::name),
                MANAGER_LABEL: MANAGER,
            },
        },
        "spec": {"parentRef": {
            "resource": "services",
            "namespace": object::text(service, "namespace"),
            "name": object::text(service, "name"),
        }},
    });
    serde_json::to_vec(&object).map_err(Status::internal)
}

/// Rewrites the `IPAddress` object of a Service's address if it has the wrong labels or parent.
/// Returns whether it was rewritten. An address that another Service also uses stays with that one.
pub async fn reclaim(registry: &Registry, service: &Value, address: &str) -> Result<bool, Status> {
    let addresses = registry.resource("networking.k8s.io", "v1", "ipaddresses");
    let Some((resource, services)) = addresses.zip(registry.resource("", "v1", "services")) else {
        return Ok(false);
    };
    // Order: read the allocation before the Services. If the Service has just released the address,
    // the allocation may belong to another Service that is not stored yet.
    let Some(current) = registry.get_latest(&resource, "", address).await? else {
        return Ok(false);
    };
    let uses_address = async |(namespace, name): (&str, &str)| {
        let found = registry.get_latest(&services, namespace, name).await?;
        let used = found.map(|it| ServiceAddresses::of(&it.value)).unwrap_or_default();
        Ok::<_, Status>(used.addresses.iter().any(|it| it == address))
    };
    let (owner, own) = (owner_of(&current.value), identity_of(service));
    if is_allocation_of(&current.value, service)
        || !uses_address(own).await?
        || (has_service_parent(&current.value) && owner != own && uses_address(owner).await?)
    {
        return Ok(false);
    }
    let key = resource.key("", address);
    let bytes = encode_allocation(registry, &resource, service, address)?;
    let written = registry.store_for(&key).replace(&key, current.revision, bytes.into(), None);
    let written =
        written.await.map_err(|it| errors::from_storage_error(&resource, "update", &it))?;
    Ok(matches!(written, WriteOutcome::Done { .. }))
}

/// Returns whether an `IPAddress` has the parent and the labels that [`claim`] gives it.
pub fn is_allocation_of(allocation: &Value, service: &Value) -> bool {
    let family = IpFamily::of_text(object::text(allocation, "name")).map(IpFamily::name);
    has_service_parent(allocation)
        && owner_of(allocation) == identity_of(service)
        && is_managed(allocation)
        && allocation["metadata"]["labels"][FAMILY_LABEL].as_str() == family
}

/// Returns whether an `IPAddress` is labelled as an allocation of the API servers.
pub fn is_managed(allocation: &Value) -> bool {
    allocation["metadata"]["labels"][MANAGER_LABEL] == MANAGER
}

/// Returns whether the parent of an `IPAddress` is a Service, which need not exist.
pub fn has_service_parent(allocation: &Value) -> bool {
    text(allocation, "spec.parentRef.group").is_empty()
        && text(allocation, "spec.parentRef.resource") == "services"
}

/// Releases the cluster IPs and node ports of the Service `gone`, except those that the Service
/// `stays` still uses.
pub(crate) async fn release(registry: &Registry, gone: &Value, stays: Option<&Value>) {
    if registry.service_ranges().is_none() {
        return;
    }
    let stays = stays.map(ServiceAddresses::of).unwrap_or_default();
    release_addresses(registry, gone, ServiceAddresses::of(gone).without(&stays)).await;
}

async fn release_addresses(registry: &Registry, service: &Value, held: ServiceAddresses) {
    for address in &held.addresses {
        let is_own = |allocation: &Value| owner_of(allocation) == identity_of(service);
        if let Err(error) = free(registry, address, is_own).await {
            tracing::warn!(address, error = error.message, "failed to release a cluster address");
        }
    }
    let resource = registry.resource("", "v1", "services").filter(|_| !held.ports.is_empty());
    let Some(resource) = resource else { return };
    let freed = change_ports(registry, &resource, false, |taken| {
        for port in &held.ports {
            taken.remove(port);
        }
        Ok(())
    });
    if let Err(error) = freed.await {
        tracing::warn!(error = error.message, "failed to release node ports");
    }
}

/// Deletes the `IPAddress` object of an address if `is_meant` accepts the object and its Service
/// does not use the address. Returns whether the object was deleted.
pub async fn free(
    registry: &Registry,
    address: &str,
    is_meant: impl FnOnce(&Value) -> bool + Send,
) -> Result<bool, Status> {
    let resource = registry.resource("networking.k8s.io", "v1", "ipaddresses");
    let Some((resource, unused)) = resource.zip(find_unused(registry, address).await?) else {
        return Ok(false);
    };
    if !is_meant(&unused.value) || is_reserved_for(registry, owner_of(&unused.value), address) {
        return Ok(false);
    }
    let key = resource.key("", address);
    let deleted = registry.store_for(&key).delete_if(&key, unused.revision).await;
    let deleted =
        deleted.map_err(|error| errors::from_storage_error(&resource, "delete", &error))?;
    Ok(matches!(deleted, WriteOutcome::Done { .. }))
}

/// Returns the `IPAddress` object of an address that its Service does not use. Reads both objects
/// from the store.
async fn find_unused(registry: &Registry, address: &str) -> Result<Option<Current>, Status> {
    let addresses = registry.resource("networking.k8s.io", "v1", "ipaddresses");
    let Some((addresses, services)) = addresses.zip(registry.resource("", "v1", "services")) else {
        return Ok(None);
    };
    let Some(current) = registry.get_latest(&addresses, "", address).await? else {
        return Ok(None);
    };
    let (namespace, name) = owner_of(&current.value);
    let service = registry.get_latest(&services, namespace, name).await?;
    let used = service.map(|it| ServiceAddresses::of(&it.value)).unwrap_or_default();
    Ok(used.addresses.iter().all(|it| it != address).then_some(current))
}

/// Returns whether these are the `kubernetes` Service and its address. No server becomes ready
/// without that Service, so its creation must not have to wait for the repair of a leak.
fn is_reserved_for(registry: &Registry, service: (&str, &str), address: &str) -> bool {
    service == ("default", "kubernetes")
        && registry
            .service_ranges()
            .is_some_and(|it| ip::parse(address) == Some(it.primary.first()))
}

/// Returns the namespace and the name of the Service to which an `IPAddress` belongs.
fn owner_of(allocation: &Value) -> (&str, &str) {
    (text(allocation, "spec.parentRef.namespace"), text(allocation, "spec.parentRef.name"))
}

fn identity_of(service: &Value) -> (&str, &str) {
    (object::text(service, "namespace"), object::text(service, "name"))
}

/// Returns an error message if the Service has no name, because its `IPAddress` would have no
/// parent.
///
/// Compat: kube-apiserver allocates addresses before it validates names.
fn missing_parent_error(service: &Value, address: &str) -> Option<String> {
    object::text(service, "name").is_empty().then(|| {
        let object = format!("IPAddress.networking.k8s.io {address:?}");
        format!("{object} is invalid: spec.parentRef.name: Required value")
    })
}
