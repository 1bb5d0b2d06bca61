//! Allocates cluster IPs and node ports for Services, uniquely across all API servers.
//!
//! A cluster IP is allocated by creating the `IPAddress` object with that name. A node port is
//! allocated by setting its bit in the single `RangeAllocation`, with compare-and-swap. Both are
//! stored where kube-apiserver stores them.
//!
//! Invariant: every address of a stored Service is allocated. Between the two writes an allocated
//! address has no Service; if a server crashes at that point, `leaks` frees the address.

use std::net::Ipv4Addr;

use api_base::status::{FieldErrors, FieldPath, Status};
use api_storage::storage::WriteOutcome;
use registry::{Cidr, Registry, ServedResource, errors, object};
use schema::Value;
use serde_json::json;

use super::node_ports::{NodePorts, PORT_MAX, PORT_MIN, change_ports};
use super::ranges::{candidates, open_ranges};
use super::service_type::{self, wants_address, wants_health_port, wants_ports};

/// The cluster addresses and node ports of a service.
#[derive(Debug, Default, PartialEq)]
pub struct ServiceAddresses {
    /// The cluster IPs.
    pub addresses: Vec<String>,
    /// The node ports.
    pub ports: Vec<u16>,
}

impl ServiceAddresses {
    /// Reads the addresses and ports from a Service.
    pub fn of(service: &Value) -> Self {
        let spec = &service["spec"];
        let list = spec["clusterIPs"].as_array().into_iter().flatten();
        let mut addresses: Vec<String> =
            list.filter_map(Value::as_str).map(str::to_owned).collect();
        if let Some(one) = spec["clusterIP"].as_str()
            && !addresses.iter().any(|known| known == one)
        {
            addresses.push(one.to_owned());
        }
        addresses.retain(|address| !address.is_empty() && address != "None");
        let list = spec["ports"].as_array().into_iter().flatten();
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
        match old {
            Some(old) => service_type::prepare_for_update(service, old),
            None => service_type::prepare_for_create(service),
        }
        let Some(addresses) = self.registry.addresses() else { return Ok(()) };
        let had = old.map(ServiceAddresses::of).unwrap_or_default();
        let requested = ServiceAddresses::of(service).without(&had);
        let mut taken = ServiceAddresses::default();
        let outcome = self.take_all(addresses, service, &requested, &mut taken).await;
        if outcome.is_err() && !self.dry_run {
            release_addresses(self.registry, service, taken).await;
        }
        outcome
    }

    async fn take_all(
        &self,
        range: Cidr,
        service: &mut Value,
        requested: &ServiceAddresses,
        taken: &mut ServiceAddresses,
    ) -> Result<(), Status> {
        // Validation rejects `clusterIPs` without `clusterIP`, so no address is allocated in that
        // case.
        let listed = service["spec"]["clusterIPs"].as_array().is_some_and(|list| !list.is_empty());
        let single = service["spec"]["clusterIP"].as_str().unwrap_or_default();
        if wants_address(service) && !(listed && single.is_empty()) {
            for address in &requested.addresses {
                self.take_named(range, service, address).await?;
                taken.addresses.push(address.clone());
            }
            if service["spec"]["clusterIP"].as_str().unwrap_or_default().is_empty() {
                let address = self.take_any(range, service).await?;
                service["spec"]["clusterIP"] = Value::from(address.clone());
                service["spec"]["clusterIPs"] = json!([address]);
                taken.addresses.push(address);
            }
            if service["spec"]["clusterIPs"].is_null() {
                service["spec"]["clusterIPs"] = json!([service["spec"]["clusterIP"]]);
            }
        }
        service_type::default_ip_families(service);
        self.take_ports(service, requested, taken).await
    }

    async fn take_named(&self, range: Cidr, service: &Value, address: &str) -> Result<(), Status> {
        let reject = |reason: &str| {
            let mut errors = FieldErrors::new();
            let path = FieldPath::new("spec").child("clusterIPs");
            let bad_value = service["spec"]["clusterIPs"].clone();
            let bad_value = if bad_value.is_null() { json!([address]) } else { bad_value };
            errors.invalid(&path, bad_value, format!("failed to allocate IP {address}: {reason}"));
            self.registry.invalid(self.resource, service, errors)
        };
        let Ok(parsed) = address.parse::<Ipv4Addr>() else { return Ok(()) };
        if !open_ranges(self.registry, range).await?.iter().any(|range| range.contains(parsed)) {
            return Err(reject("the provided network does not match the current range"));
        }
        if let Some(reason) = missing_parent_error(service, address).filter(|_| !self.dry_run) {
            return Err(reject(&reason));
        }
        if self.claim(service, address).await? {
            return Ok(());
        }
        Err(reject("provided IP is already allocated"))
    }

    async fn take_any(&self, range: Cidr, service: &Value) -> Result<String, Status> {
        let ranges = open_ranges(self.registry, range).await?;
        for address in candidates(self.registry, &ranges) {
            let address = address.to_string();
            if let Some(reason) = missing_parent_error(service, &address).filter(|_| !self.dry_run)
            {
                let mut errors = FieldErrors::new();
                let path = FieldPath::new("spec").child("clusterIPs");
                errors.invalid(&path, json!([""]), format!("failed to allocate IP: {reason}"));
                return Err(self.registry.invalid(self.resource, service, errors));
            }
            if self.claim(service, &address).await? {
                return Ok(address);
            }
        }
        Err(Status::internal("failed to allocate a serviceIP: range is full"))
    }

    /// Creates the `IPAddress` object for an address. Returns false if the object already exists.
    async fn claim(&self, service: &Value, address: &str) -> Result<bool, Status> {
        let Some(resource) = self.registry.resource("networking.k8s.io", "v1", "ipaddresses")
        else {
            return Ok(true);
        };
        let key = resource.key("", address);
        let failed = |error| errors::from_storage_error(&resource, "create", &error);
        if self.dry_run {
            let got = self.registry.storage().get(&key).await.map_err(failed)?;
            return Ok(got.stored.is_none());
        }
        let object = json!({
            "apiVersion": resource.stored_api_version(),
            "kind": resource.kind(),
            "metadata": {
                "name": address,
                "uid": self.registry.seams().uid(),
                "creationTimestamp": self.registry.seams().now_text(),
                "labels": {
                    "ipaddress.kubernetes.io/ip-family": "IPv4",
                    "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
                },
            },
            "spec": {"parentRef": {
                "resource": "services",
                "namespace": object::text(service, "namespace"),
                "name": object::text(service, "name"),
            }},
        });
        let bytes = serde_json::to_vec(&object).map_err(Status::internal)?;
        let written =
            self.registry.storage().create(&key, bytes.into(), None).await.map_err(failed)?;
        Ok(matches!(written, WriteOutcome::Done { .. }))
    }

    async fn take_ports(
        &self,
        service: &mut Value,
        requested: &ServiceAddresses,
        taken: &mut ServiceAddresses,
    ) -> Result<(), Status> {
        if !requested.ports.is_empty() {
            self.take_named_ports(service, &requested.ports).await?;
            taken.ports.extend(&requested.ports);
        }
        if !wants_ports(service) {
            return Ok(());
        }
        let count = service["spec"]["ports"].as_array().map_or(0, Vec::len);
        for at in 0..count {
            let port = &service["spec"]["ports"][at];
            if port["nodePort"].as_u64().unwrap_or(0) != 0 {
                continue;
            }
            let port = self.take_any_port().await?;
            service["spec"]["ports"][at]["nodePort"] = Value::from(port);
            taken.ports.push(port);
        }
        let health = service["spec"]["healthCheckNodePort"].as_i64().unwrap_or(0);
        if wants_health_port(service) && health == 0 {
            let port = self.take_any_port().await?;
            service["spec"]["healthCheckNodePort"] = Value::from(port);
            taken.ports.push(port);
        }
        Ok(())
    }

    async fn take_named_ports(&self, service: &Value, ports: &[u16]) -> Result<(), Status> {
        let list = service["spec"]["ports"].as_array().into_iter().flatten();
        let place = |wanted: u16| {
            let index =
                list.clone().position(|p| p["nodePort"].as_u64() == Some(u64::from(wanted)));
            let path = FieldPath::new("spec");
            match index {
                Some(index) => path.child("ports").index(index).child("nodePort"),
                None => path.child("healthCheckNodePort"),
            }
        };
        let reject = |port: u16, reason: &str| {
            let mut errors = FieldErrors::new();
            errors.invalid(&place(port), i64::from(port), reason);
            self.registry.invalid(self.resource, service, errors)
        };
        if let Some(port) = ports.iter().find(|port| !(PORT_MIN..=PORT_MAX).contains(port)) {
            let reason = format!(
                "provided port is not in the valid range. The range of valid ports is \
                 {PORT_MIN}-{PORT_MAX}"
            );
            return Err(reject(*port, &reason));
        }
        self.change_ports(|bits| {
            if let Some(port) = ports.iter().find(|port| bits.has(**port)) {
                return Err(reject(*port, "provided port is already allocated"));
            }
            ports.iter().for_each(|port| bits.set(*port, true));
            Ok(())
        })
        .await
    }

    async fn take_any_port(&self) -> Result<u16, Status> {
        let random = self.registry.seams().entropy.next();
        let mut found = 0;
        self.change_ports(|bits| {
            found = bits
                .free_from(random)
                .ok_or_else(|| Status::internal("failed to allocate a nodePort: range is full"))?;
            bits.set(found, true);
            Ok(())
        })
        .await?;
        Ok(found)
    }

    async fn change_ports<F>(&self, f: F) -> Result<(), Status>
    where
        F: FnMut(&mut NodePorts) -> Result<(), Status> + Send,
    {
        change_ports(self.registry, self.resource, self.dry_run, f).await
    }
}

/// Releases the cluster IPs and node ports of the Service `gone`, except those that the Service
/// `stays` still uses.
pub(crate) async fn release(registry: &Registry, gone: &Value, stays: Option<&Value>) {
    if registry.addresses().is_none() {
        return;
    }
    let stays = stays.map(ServiceAddresses::of).unwrap_or_default();
    release_addresses(registry, gone, ServiceAddresses::of(gone).without(&stays)).await;
}

async fn release_addresses(registry: &Registry, service: &Value, held: ServiceAddresses) {
    for address in &held.addresses {
        if let Err(error) = free(registry, service, address).await {
            tracing::warn!(address, error = error.message, "failed to release a cluster address");
        }
    }
    let resource = registry.resource("", "v1", "services").filter(|_| !held.ports.is_empty());
    let Some(resource) = resource else { return };
    let freed = change_ports(registry, &resource, false, |bits| {
        held.ports.iter().for_each(|port| bits.set(*port, false));
        Ok(())
    });
    if let Err(error) = freed.await {
        tracing::warn!(error = error.message, "failed to release node ports");
    }
}

/// Deletes the `IPAddress` object of an address if it belongs to this Service.
async fn free(registry: &Registry, service: &Value, address: &str) -> Result<(), Status> {
    let Some(resource) = registry.resource("networking.k8s.io", "v1", "ipaddresses") else {
        return Ok(());
    };
    let Some(current) = registry.get_latest(&resource, "", address).await? else { return Ok(()) };
    let parent = &current.value["spec"]["parentRef"];
    let is_owner = parent["name"] == object::text(service, "name")
        && parent["namespace"] == object::text(service, "namespace");
    if is_owner {
        let deleted =
            registry.storage().delete_if(&resource.key("", address), current.revision).await;
        deleted.map_err(|error| errors::from_storage_error(&resource, "delete", &error))?;
    }
    Ok(())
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
