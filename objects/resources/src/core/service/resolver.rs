//! Finds a ready endpoint of a Service in the caches.
//!
//! Compat: the error messages and the choice of endpoint match kube-apiserver when it routes
//! directly to endpoints.

use std::sync::Weak;

use api_base::calls::{CallError, FindEndpoint, ServicePort};
use api_base::status::{Status, quoted};
use api_base::tables::read::{items, text};
use async_trait::async_trait;
use rand::seq::SliceRandom as _;
use registry::{IpFamily, Registry};
use schema::Value;

use crate::core::simulated::is_simulated_pod;

const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// Resolves Services with the objects of a registry.
#[derive(Debug, Clone, Copy)]
pub struct ServiceResolver<'a>(pub &'a Registry);

#[async_trait]
#[outline::bodies]
impl FindEndpoint for ServiceResolver<'_> {
    async fn endpoint(&self, service: &ServicePort) -> Result<(String, u16), CallError> {
        let registry = self.0;
        let ServicePort { namespace, name, port } = service;
        let found = registry.get_referenced(("", "v1", "services"), namespace, name).await;
        let found = found.map_err(|status| CallError::Service(status.message))?;
        let missing = || CallError::Service(format!("service {} not found", quoted(name)));
        let found = found.ok_or_else(missing)?;
        if text(&found, "spec.type") == "ExternalName" {
            return Ok((text(&found, "spec.externalName").to_owned(), *port));
        }
        let port = port_name(&found, (*port).into());
        let port = port.map_err(|error| CallError::Service(error.to_string()))?;
        let mut reason = no_endpoints(name);
        let family = found["spec"]["ipFamilies"][0].as_str().and_then(IpFamily::from_name);
        for endpoint in ready_endpoints(registry, namespace, name, port, family).await {
            let is_simulated = match endpoint.pod(registry).await {
                Ok(Some(pod)) => is_simulated_pod(registry, &pod).await,
                // The pod is gone, so it is unknown whether its address was real.
                Ok(None) if endpoint.target["kind"] == "Pod" => continue,
                other => other.map(|_| false),
            };
            match is_simulated {
                Ok(false) => return Ok((endpoint.host, endpoint.port)),
                Ok(true) => reason = format!("{}: its pods are simulated", no_endpoints(name)),
                Err(status) => reason = status.message,
            }
        }
        Err(CallError::Service(reason))
    }
}

/// A [`ServiceResolver`] for an admission plugin. Its reference is weak, because the registry owns
/// the plugin.
#[derive(Debug)]
pub struct WeakServiceResolver(Weak<Registry>);

impl From<Weak<Registry>> for WeakServiceResolver {
    fn from(registry: Weak<Registry>) -> Self {
        Self(registry)
    }
}

#[async_trait]
#[outline::bodies]
impl FindEndpoint for WeakServiceResolver {
    async fn endpoint(&self, service: &ServicePort) -> Result<(String, u16), CallError> {
        // The request under admission holds the registry, so this error is only a safeguard.
        let stopping = || CallError::Service("the server is stopping".to_owned());
        let registry = self.0.upgrade().ok_or_else(stopping)?;
        ServiceResolver(&registry).endpoint(service).await
    }
}

/// The address of a ready backend of a Service.
#[derive(Debug)]
pub struct ReadyEndpoint {
    /// The IP address or host name.
    pub host: String,
    /// The port number.
    pub port: u16,
    /// The endpoint's `targetRef`.
    target: Value,
}

impl ReadyEndpoint {
    /// Returns the pod that the endpoint refers to, if that pod exists.
    pub async fn pod(&self, registry: &Registry) -> Result<Option<Value>, Status> {
        match (text(&self.target, "namespace"), text(&self.target, "name")) {
            ("", _) | (_, "") => Ok(None),
            (namespace, name) => registry.get_referenced(("", "v1", "pods"), namespace, name).await,
        }
    }
}

/// Returns the ready endpoints for a named port of a Service, in random order, but with those of
/// the `preferred` family first.
pub async fn ready_endpoints(
    registry: &Registry,
    namespace: &str,
    service: &str,
    port: &str,
    preferred: Option<IpFamily>,
) -> Vec<ReadyEndpoint> {
    let mut ready = Vec::new();
    let Some(resource) = registry.resource("discovery.k8s.io", "v1", "endpointslices") else {
        return ready;
    };
    let slices = registry.cache(&resource).in_namespace(namespace).await.unwrap_or_default();
    let own =
        slices.iter().filter(|it| it.labels().get(SERVICE_LABEL).is_some_and(|it| it == service));
    for slice in own.filter_map(|it| serde_json::from_slice::<Value>(&it.json()).ok()) {
        let number = items(&slice, "ports").iter().find(|it| text(it, "name") == port);
        let number = number.and_then(|it| u16::try_from(it["port"].as_u64()?).ok());
        ready.extend(items(&slice, "endpoints").iter().filter_map(|it| {
            let host =
                it["addresses"][0].as_str().filter(|_| it["conditions"]["ready"] != false)?;
            Some(ReadyEndpoint {
                host: host.to_owned(),
                port: number?,
                target: it["targetRef"].clone(),
            })
        }));
    }
    ready.shuffle(&mut rand::rng());
    ready.sort_by_cached_key(|endpoint| IpFamily::of_text(&endpoint.host) != preferred);
    ready
}

/// A Service has no port with the requested number.
#[derive(Debug, thiserror::Error)]
#[error("no service port {number} found for service {}", quoted(.service))]
pub struct UnknownPort {
    service: String,
    number: i64,
}

/// Returns the name of the Service port with this number. *Errors*: the Service has no such port.
pub fn port_name(service: &Value, number: i64) -> Result<&str, UnknownPort> {
    let port = items(service, "spec.ports").iter().find(|it| it["port"] == number);
    port.map(|port| text(port, "name"))
        .ok_or_else(|| UnknownPort { service: text(service, "metadata.name").to_owned(), number })
}

/// Returns the error message for a Service without a ready endpoint.
pub fn no_endpoints(service: &str) -> String {
    format!("no endpoints available for service {}", quoted(service))
}
