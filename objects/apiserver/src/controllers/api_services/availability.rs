//! Periodically checks one extension API server and keeps the `Available` condition of its
//! APIService up to date.
//!
//! Order: requests are proxied and discovery lists the resources before the condition reports the
//! server as available. Compat: the reasons and messages are kube-aggregator's.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api_base::calls::ServicePort;
use api_base::metrics::{Family, IntCounter};
use api_base::status::quoted;
use api_base::tables::read::{is_condition_true, items, text};
use registry::Registry;
use registry::system_objects::{SystemObjects, SystemWrite};
use resources::core::service::resolver::ServiceResolver;
use schema::Value;
use serde_json::json;
use tokio::sync::Notify;

use crate::aggregation::priorities::REGISTRATION_GROUP;
use crate::aggregation::{Aggregator, Extension, ExtensionFindings, ExtensionServer};

pub(super) const SERVICE_LABEL: &str = "kubernetes.io/service-name";
/// The reason of the condition if the Service cannot be read.
const SERVICE_UNKNOWN: &str = "ServiceAccessError";
/// The interval between checks of a healthy extension server.
const INTERVAL: Duration = Duration::from_secs(30);
/// The first and the longest delay before a failed check is retried. The delay doubles after each
/// failure.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(50);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// The limit of the metric below, because the series of a deleted APIService remain.
const SERIES_MAX: usize = 1000;

static OUTAGES: LazyLock<&Family<IntCounter, 2>> = LazyLock::new(|| {
    let help = "Times that an available APIService became unavailable.";
    Family::counter("aggregator_unavailable_apiservice_total", help, ["name", "reason"])
        .limit(SERIES_MAX)
        .register()
});

/// The reason and message that explain why an extension server is unavailable.
type UnavailableReason = (&'static str, String);

/// Checks the extension server forever. A notification on `wake` triggers a check ahead of
/// schedule.
pub(super) async fn run_checks(
    registry: Arc<Registry>,
    aggregator: Arc<Aggregator>,
    extension: Extension,
    wake: Arc<Notify>,
) {
    let (registry, server) = (&*registry, &extension.server);
    let mut findings = ExtensionFindings::clone(&extension.findings);
    let mut retry = RETRY_DELAY_MIN;
    loop {
        let problem = check_availability(registry, server).await;
        findings.is_available = problem.is_none();
        findings.resources = match problem {
            None => server.fetch_resources(&ServiceResolver(registry)).await,
            Some(_) => None,
        };
        aggregator.report(server, &findings);
        let is_written = write_condition(registry, server, problem).await;
        if findings.is_available {
            findings.open_api = Arc::new(
                server.fetch_open_api(&ServiceResolver(registry), &findings.open_api).await,
            );
            aggregator.report(server, &findings);
        }
        let delay;
        (delay, retry) = match is_written && findings.resources.is_some() {
            true => (INTERVAL, RETRY_DELAY_MIN),
            false => (retry, RETRY_DELAY_MAX.min(2 * retry)),
        };
        if tokio::time::timeout(delay, wake.notified()).await.is_ok() {
            retry = RETRY_DELAY_MIN;
        }
    }
}

/// Writes the `Available` condition, and returns whether the APIService has that condition
/// afterwards.
async fn write_condition(
    registry: &Registry,
    server: &ExtensionServer,
    problem: Option<UnavailableReason>,
) -> bool {
    let Some(objects) = SystemObjects::for_resource(registry, REGISTRATION_GROUP, "apiservices")
    else {
        return false;
    };
    // Use a consistent read, because the cache may not yet contain the condition from the previous
    // check.
    let name = format!("{}.{}", server.version, server.group);
    let Ok(Some(object)) = objects.cache().get(None, &name, None).await else { return false };
    let Ok(object) = serde_json::from_slice(&object.json()) else { return false };
    let status = match problem {
        None => "True",
        Some((SERVICE_UNKNOWN, _)) => "Unknown",
        Some(_) => "False",
    };
    let (reason, message) = problem.unwrap_or(("Passed", "all checks passed".to_owned()));
    let condition =
        json!({"type": "Available", "status": status, "reason": reason, "message": message});
    let write = objects.with_condition(&object, condition).map(SystemWrite::UpdateStatus);
    let is_written = objects.write_all(Vec::from_iter(write)).await;
    if is_written && status == "False" && is_condition_true(&object, "Available") {
        OUTAGES.series([&name, reason]).inc();
    }
    is_written
}

async fn check_availability(
    registry: &Registry,
    server: &ExtensionServer,
) -> Option<UnavailableReason> {
    let ServicePort { namespace, name, port } = server.relay.service();
    let quoted_namespace = quoted(namespace);
    let found = registry.get_referenced(("", "v1", "services"), namespace, name).await;
    if let Err(status) = &found {
        let cause = &status.message;
        let message =
            format!("service/{name} in {quoted_namespace} cannot be checked due to: {cause}");
        return Some((SERVICE_UNKNOWN, message));
    }
    let Ok(Some(service)) = found else {
        return Some((
            "ServiceNotFound",
            format!("service/{name} in {quoted_namespace} is not present"),
        ));
    };
    if text(&service, "spec.type") == "ClusterIP" {
        let Some(port) = items(&service, "spec.ports").iter().find(|it| it["port"] == *port) else {
            let message =
                format!("service/{name} in {quoted_namespace} is not listening on port {port}");
            return Some(("ServicePortError", message));
        };
        if let Some(problem) = check_endpoints(registry, namespace, name, port).await {
            return Some(problem);
        }
    }
    server
        .check(&ServiceResolver(registry))
        .await
        .err()
        .map(|error| ("FailedDiscoveryCheck", error.to_string()))
}

async fn check_endpoints(
    registry: &Registry,
    namespace: &str,
    service: &str,
    port: &Value,
) -> Option<UnavailableReason> {
    let resource = registry.resource("discovery.k8s.io", "v1", "endpointslices")?;
    let slices = registry.cache(&resource).in_namespace(namespace).await.ok()?;
    let slices = slices.iter().filter_map(|it| serde_json::from_slice::<Value>(&it.json()).ok());
    let belongs_to_service = |slice: &Value| slice["metadata"]["labels"][SERVICE_LABEL] == service;
    let slices: Vec<Value> = slices.filter(belongs_to_service).collect();
    let quoted_namespace = quoted(namespace);
    if slices.is_empty() {
        let message =
            format!("cannot find endpointslices for service/{service} in {quoted_namespace}");
        return Some(("EndpointsNotFound", message));
    }
    let name = text(port, "name");
    let has_port = |slice: &&Value| items(slice, "ports").iter().any(|it| text(it, "name") == name);
    let is_ready = |endpoint: &Value| endpoint["conditions"]["ready"] != false;
    let any = slices.iter().filter(has_port).any(|it| items(it, "endpoints").iter().any(is_ready));
    (!any).then(|| {
        let message = format!(
            "endpointslices for service/{service} in {quoted_namespace} have no addresses with port name {}",
            quoted(name)
        );
        ("MissingEndpoints", message)
    })
}
