//! Maintains the endpoints of the `kubernetes` Service, which list all live API servers.
//!
//! Each server renews a key with its address that expires after a TTL, and writes the addresses of
//! all such keys into the endpoints. Compat: the keys are those of kube-apiserver's `lease`
//! endpoint reconciler, so that Engram and kube-apiserver find each other.
//!
//! Invariant: the address of a crashed server expires, and a server that stops removes its own
//! address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api_base::status::{Reason, Status};
use api_storage::storage::{PageRequest, Revision, StorageError};
use registry::{
    CreateOptions, DeleteOptions, Input, IpFamily, Registry, Target, UpdateOptions, object,
};
use schema::{Value, typed};
use serde_json::json;
use tokio::time::Instant;

use super::{BootstrapObject, context};

const KEYS: &str = "/masterleases/";
/// How long a server counts as alive after it renewed its key.
///
/// *Source*: `DefaultEndpointReconcilerTTL`.
const LEASE_TTL: Duration = Duration::from_secs(15);
/// The TTL of the key of a sole server with heartbeats. A new server does not wait for
/// it, because that server counts missed heartbeats.
const SOLE_TTL: Duration = Duration::from_secs(120);
const MISSED_HEARTBEATS_MAX: u32 = 3;
const ALL_KEYS: PageRequest<'_> =
    PageRequest { prefix: KEYS, start: None, limit: 0, revision: Revision::NONE };

/// For the key of each server, its last revision and the heartbeats that it has missed since then.
type HeartbeatCounts = HashMap<String, (Revision, u32)>;

/// Announces this server at every interval, and removes servers that have stopped doing so.
///
/// Only the rounds in which this server reaches the store are counted, so a pause of the store
/// removes no server. A short TTL would lack this property, and restarts after every election.
///
/// A sole server only renews its key before that expires. It still reads the keys in each round, so
/// it resumes its heartbeats before a new server has missed three of them.
pub(super) async fn send_heartbeats(
    registry: &Registry,
    ip: IpAddr,
    port: u16,
    interval: Duration,
) {
    let mut counts = HeartbeatCounts::new();
    let own = format!("{KEYS}{ip}");
    let mut quiet_until = None;
    loop {
        let round = async {
            // This server is alive, even if its key is unchanged.
            counts.remove(&own);
            remove_silent_servers(registry, &mut counts).await?;
            if !counts.keys().eq([&own]) {
                quiet_until = None;
                return announce(registry, ip, port).await;
            }
            let now = Instant::now();
            if quiet_until.is_some_and(|until| now < until) {
                return reconcile_endpoints(registry, IpFamily::of(ip), port, false).await;
            }
            announce_for(registry, ip, port, SOLE_TTL).await?;
            quiet_until = Some(now + SOLE_TTL.saturating_sub(LEASE_TTL));
            Ok(())
        };
        match round.await {
            // A conflict means that another server has just updated the endpoints.
            Err(status) if status.reason != Reason::Conflict => {
                tracing::debug!(error = status.message, "failed to send a heartbeat");
                counts.clear();
            }
            _ => {}
        }
        tokio::time::sleep(interval).await;
    }
}

async fn remove_silent_servers(
    registry: &Registry,
    counts: &mut HeartbeatCounts,
) -> Result<(), Status> {
    let (storage, previous) = (registry.store_for(KEYS), std::mem::take(counts));
    for server in storage.page(ALL_KEYS).await.map_err(failed)?.items {
        let (key, revision) = (server.key, server.revision);
        let missed = previous.get(&key).filter(|it| it.0 == revision).map_or(0, |it| it.1 + 1);
        if missed >= MISSED_HEARTBEATS_MAX {
            tracing::info!(key, "removing a silent API server from the kubernetes Service");
            storage.delete_if(&key, revision).await.map_err(failed)?;
        }
        counts.insert(key, (revision, missed));
    }
    Ok(())
}

/// Renews the key of the server at this address, and updates the endpoints to list all live
/// servers.
pub(crate) async fn announce(registry: &Registry, ip: IpAddr, port: u16) -> Result<(), Status> {
    announce_for(registry, ip, port, LEASE_TTL).await
}

async fn announce_for(
    registry: &Registry,
    ip: IpAddr,
    port: u16,
    ttl: Duration,
) -> Result<(), Status> {
    let (storage, key) = (registry.store_for(KEYS), format!("{KEYS}{ip}"));
    let existing = storage.get(&key).await.map_err(failed)?.stored;
    let value = json!({
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": {},
        "subsets": [{"addresses": [{"ip": ip}]}],
    });
    let value = value.to_string().into_bytes().into();
    let revision = existing.map_or(Revision::NONE, |existing| existing.revision);
    // A conflict is harmless: another process with the same address has just renewed the key.
    match storage.replace(&key, revision, value, Some(ttl)).await {
        // The server must become ready, because deleting objects is the way to free space. No
        // server can renew its key, so the endpoints stay as they are.
        Err(StorageError::NoSpace) => return Ok(()),
        renewed => renewed.map_err(failed)?,
    };
    reconcile_endpoints(registry, IpFamily::of(ip), port, false).await
}

/// Removes the address of a stopping server from the endpoints.
pub(crate) async fn withdraw(registry: &Registry, ip: IpAddr, port: u16) -> Result<(), Status> {
    let (storage, key) = (registry.store_for(KEYS), format!("{KEYS}{ip}"));
    let Some(existing) = storage.get(&key).await.map_err(failed)?.stored else { return Ok(()) };
    storage.delete_if(&key, existing.revision).await.map_err(failed)?;
    reconcile_endpoints(registry, IpFamily::of(ip), port, true).await
}

fn failed(error: StorageError) -> Status {
    Status::unavailable(format!("the API servers of this cluster are not known: {error}"))
}

async fn reconcile_endpoints(
    registry: &Registry,
    family: IpFamily,
    port: u16,
    is_stopping: bool,
) -> Result<(), Status> {
    // Order: read the objects before the keys, so that a write from outdated keys has a conflict.
    let existing = [
        read(registry, "", "endpoints").await?,
        read(registry, "discovery.k8s.io", "endpointslices").await?,
    ];
    let living = registry.store_for(KEYS).page(ALL_KEYS).await.map_err(failed)?;
    // List the addresses in key order, as kube-apiserver does.
    let mut ips: Vec<&str> =
        living.items.iter().filter_map(|it| it.key.strip_prefix(KEYS)).collect();
    ips.retain(|ip| IpFamily::of_text(ip) == Some(family));
    // Even this server's key has expired, so the store was slow and the servers may all be alive.
    if ips.is_empty() && !is_stopping {
        return Err(Status::unavailable("the keys of all API servers have expired"));
    }
    for (wanted, existing) in endpoints(&ips, family, port).into_iter().zip(existing) {
        write(registry, wanted, existing).await?;
    }
    Ok(())
}

/// Returns the object `default/kubernetes` of a resource, or null if it does not exist.
async fn read(registry: &Registry, group: &str, plural: &str) -> Result<Value, Status> {
    let Some(resource) = registry.resource(group, "v1", plural) else { return Ok(Value::Null) };
    let found = registry.get_latest(&resource, "default", "kubernetes").await?;
    let Some(mut found) = found else { return Ok(Value::Null) };
    object::set(&mut found.value, "resourceVersion", found.revision.to_string().into());
    Ok(found.value)
}

fn endpoints(ips: &[&str], family: IpFamily, port: u16) -> [BootstrapObject; 2] {
    let ports = json!([{"name": "https", "port": port, "protocol": "TCP"}]);
    let ready = |ip: &&str| json!({"addresses": [ip], "conditions": {"ready": true}});
    let mut slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": "kubernetes",
            "namespace": "default",
            "labels": {"kubernetes.io/service-name": "kubernetes"},
        },
        "addressType": family.name(),
        "endpoints": ips.iter().map(ready).collect::<Vec<_>>(),
        "ports": ports,
    });
    let addresses: Vec<Value> = ips.iter().map(|ip| json!({"ip": ip})).collect();
    let mut endpoints = json!({
        "apiVersion": "v1",
        "kind": "Endpoints",
        "metadata": {
            "name": "kubernetes",
            "namespace": "default",
            "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
        },
        "subsets": [{"addresses": addresses, "ports": ports}],
    });
    if ips.is_empty() {
        // A subset without addresses is invalid, and so are ports without endpoints.
        endpoints["subsets"] = Value::Null;
        slice["ports"] = Value::Null;
    }
    [
        BootstrapObject { group: "", plural: "endpoints", object: endpoints },
        BootstrapObject { group: "discovery.k8s.io", plural: "endpointslices", object: slice },
    ]
}

/// Creates the object, or updates the endpoints, ports and labels of the existing object.
async fn write(
    registry: &Registry,
    wanted: BootstrapObject,
    mut existing: Value,
) -> Result<(), Status> {
    let Some(resource) = registry.resource(wanted.group, "v1", wanted.plural) else {
        return Ok(());
    };
    let (schema, type_id) = (Arc::clone(&resource.schema), resource.type_id);
    let input = |value| {
        let value = typed::normalize(&schema, type_id, value).map_err(Status::internal)?;
        Ok::<_, Status>(Input { value, ..Input::default() })
    };
    let mut target = Target {
        resource,
        namespace: "default".to_owned(),
        name: "kubernetes".to_owned(),
        subresource: None,
    };
    // The family of an EndpointSlice is immutable.
    if !existing.is_null() && existing["addressType"] != wanted.object["addressType"] {
        let mut options = DeleteOptions::default();
        options.preconditions.uid = Some(object::text(&existing, "uid").to_owned());
        registry.delete(&context(), &target, &options).await?;
        existing = Value::Null;
    }
    if existing.is_null() {
        target.name.clear();
        let (input, options) = (input(wanted.object)?, CreateOptions::default());
        return registry.create(&context(), &target, input, &options).await.map(drop);
    }
    let mut new = existing.clone();
    for part in ["subsets", "endpoints", "ports"] {
        if let Some(value) = wanted.object.get(part) {
            new[part] = value.clone();
        }
    }
    for (name, value) in wanted.object["metadata"]["labels"].as_object().into_iter().flatten() {
        new["metadata"]["labels"][name] = value.clone();
    }
    if new == existing {
        return Ok(());
    }
    registry.update(&context(), &target, input(new)?, &UpdateOptions::default()).await.map(drop)
}
