//! Creates the system objects that clients expect to exist, if they are missing.
//!
//! Invariants: existing objects are not changed, except the endpoints of `kubernetes`, the second
//! range of the default ServiceCIDR and the data that extension servers read, so any number of
//! servers may do this concurrently and repeatedly. A deleted object is soon recreated.

mod authentication;
pub(crate) mod endpoints;
pub(super) mod roles;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api_base::access::client_certificate::ClientCaFiles;
use api_base::access::front_proxy::RequestHeaders;
use api_base::access::user::{MASTERS, User};
use api_base::status::{Reason, Status};
use registry::{
    CreateOptions, GetOptions, Input, Registry, RequestContext, ServiceRanges, Target,
    UpdateOptions,
};
use schema::{Value, typed};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::rest::StartupStep;

/// The interval between checks of the system objects: `AGAIN` after a success, `SOON` after a
/// failure.
///
/// *Source*: `DefaultEndpointReconcilerInterval`, the shortest of kube-apiserver's intervals for
/// these objects.
const AGAIN: Duration = Duration::from_secs(10);
pub(super) const SOON: Duration = Duration::from_millis(100);
/// How long a stopping server tries to remove its address from the endpoints.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// The network and certificate settings from which the system objects are built.
#[derive(Debug, Clone)]
pub(crate) struct ClusterAssumptions {
    pub(crate) service_ranges: ServiceRanges,
    /// The port of this server.
    pub(crate) port: u16,
    /// The address at which other machines reach this server; `None` if they cannot.
    pub(crate) published: Option<IpAddr>,
    pub(crate) heartbeat: Option<Duration>,
    pub(crate) client_cas: ClientCaFiles,
    pub(crate) request_headers: Option<RequestHeaders>,
}

/// Maintains the system objects until shutdown. Marks `step` as done once all of them have existed.
pub(crate) async fn maintain(
    registry: Arc<Registry>,
    assumed: ClusterAssumptions,
    step: Arc<StartupStep>,
    shutdown: CancellationToken,
) {
    let ensure = async {
        registry.ready().await;
        let mut assumed = assumed.clone();
        loop {
            let pause = match ensure(&registry, &assumed).await {
                Ok(()) => {
                    step.done();
                    if assumed.heartbeat.is_some() {
                        // From now on, the heartbeats announce this server.
                        assumed.published = None;
                    }
                    AGAIN
                }
                Err(status) => {
                    tracing::info!(
                        error = status.message,
                        "not all system objects are created yet"
                    );
                    SOON
                }
            };
            tokio::time::sleep(pause).await;
        }
    };
    let heartbeats = async {
        if let Some((ip, interval)) = assumed.published.zip(assumed.heartbeat) {
            step.wait_done().await;
            endpoints::send_heartbeats(&registry, ip, assumed.port, interval).await;
        }
    };
    let _: Option<((), ())> =
        shutdown.run_until_cancelled(futures::future::join(ensure, heartbeats)).await;
    let Some(ip) = assumed.published else { return };
    let withdraw = endpoints::withdraw(&registry, ip, assumed.port);
    match tokio::time::timeout(WITHDRAW_TIMEOUT, withdraw).await {
        Ok(Ok(())) => {}
        Ok(Err(status)) => {
            tracing::warn!(error = status.message, "failed to remove this server's endpoint")
        }
        Err(_) => {
            tracing::warn!("failed to remove this server's endpoint: the store is not responding")
        }
    }
}

async fn ensure(registry: &Registry, assumed: &ClusterAssumptions) -> Result<(), Status> {
    // Order: create the namespaces first, because other objects are created in them.
    let namespaces = namespaces().into_iter().map(|object| create_if_missing(registry, object));
    futures::future::try_join_all(namespaces).await?;
    let others = objects(assumed).into_iter().chain([token_tracking(registry)]);
    let others = others.map(|object| create_if_missing(registry, object));
    // A failure must not cancel the other writes, whose outcomes would then be unknown.
    let others = futures::future::join_all(others);
    let (others, published) = tokio::join!(others, authentication::publish(registry, assumed));
    others.into_iter().chain([published]).collect::<Result<(), _>>()?;
    // Services get addresses from the ranges of the flag in any case, so a failure is not fatal.
    if let Err(status) = add_secondary_range(registry, assumed.service_ranges).await {
        tracing::warn!(error = status.message, "failed to add a range to the default ServiceCIDR");
    }
    match assumed.published {
        Some(ip) => endpoints::announce(registry, ip, assumed.port).await,
        None => Ok(()),
    }
}

fn cidrs(ranges: ServiceRanges) -> Value {
    ranges.iter().map(|range| range.to_string()).collect()
}

/// Adds the second range to the default ServiceCIDR of a cluster that has become dual-stack.
async fn add_secondary_range(registry: &Registry, ranges: ServiceRanges) -> Result<(), Status> {
    let resource = registry.resource("networking.k8s.io", "v1", "servicecidrs");
    let Some(resource) = resource.filter(|_| ranges.secondary.is_some()) else { return Ok(()) };
    let name = "kubernetes".to_owned();
    let target = Target { resource, namespace: String::new(), name, subresource: None };
    let found = registry.get(&context(), &target, &GetOptions::default()).await?;
    let mut value: Value = serde_json::from_slice(found.body.bytes()).map_err(Status::internal)?;
    if value["spec"]["cidrs"] != json!([ranges.primary.to_string()]) {
        return Ok(());
    }
    value["spec"]["cidrs"] = cidrs(ranges);
    let input = Input { value, ..Input::default() };
    registry.update(&context(), &target, input, &UpdateOptions::default()).await.map(drop)
}

struct BootstrapObject {
    group: &'static str,
    plural: &'static str,
    object: Value,
}

async fn create_if_missing(registry: &Registry, wanted: BootstrapObject) -> Result<(), Status> {
    let BootstrapObject { group, plural, object } = wanted;
    let resource = registry.resource(group, "v1", plural);
    let Some(resource) = resource else { return Ok(()) };
    let text = |name: &str| {
        object["metadata"].get(name).and_then(Value::as_str).unwrap_or_default().to_owned()
    };
    let context = context();
    // The cache may miss an object that another server just created; the create then fails with
    // `AlreadyExists`.
    let cached = GetOptions { resource_version: "0".to_owned() };
    let mut target = Target {
        namespace: text("namespace"),
        name: text("name"),
        subresource: None,
        resource: Arc::clone(&resource),
    };
    match registry.get(&context, &target, &cached).await {
        Ok(_) => return Ok(()),
        Err(status) if status.reason == Reason::NotFound => {}
        Err(status) => return Err(status),
    }
    let value =
        typed::normalize(&resource.schema, resource.type_id, object).map_err(Status::internal)?;
    target.name.clear();
    let input = Input { value, ..Input::default() };
    match registry.create(&context, &target, input, &CreateOptions::default()).await {
        Ok(_) => Ok(()),
        // Another server created the object first.
        Err(status) if status.reason == Reason::AlreadyExists => Ok(()),
        Err(status) => Err(status),
    }
}

fn context() -> RequestContext {
    RequestContext {
        user: Arc::new(User::named("system:apiserver", MASTERS)),
        user_agent: "kube-apiserver".to_owned(),
        is_admitted: true,
        ..RequestContext::default()
    }
}

fn namespaces() -> Vec<BootstrapObject> {
    let names = ["kube-system", "kube-public", "kube-node-lease", "default"];
    let namespace = |name: &str| BootstrapObject {
        group: "",
        plural: "namespaces",
        object: json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": name},
        }),
    };
    names.into_iter().map(namespace).collect()
}

/// Builds the ConfigMap that records the day since which the use of token Secrets is tracked. Their
/// cleaner waits a full period from that day.
fn token_tracking(registry: &Registry) -> BootstrapObject {
    let name = "kube-apiserver-legacy-service-account-token-tracking";
    let object = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "kube-system"},
        "data": {"since": registry.seams().now_text().split('T').next()},
    });
    BootstrapObject { group: "", plural: "configmaps", object }
}

fn objects(assumed: &ClusterAssumptions) -> Vec<BootstrapObject> {
    vec![
        BootstrapObject {
            group: "networking.k8s.io",
            plural: "servicecidrs",
            object: json!({
                "apiVersion": "networking.k8s.io/v1",
                "kind": "ServiceCIDR",
                "metadata": {"name": "kubernetes"},
                "spec": {"cidrs": cidrs(assumed.service_ranges)},
            }),
        },
        BootstrapObject { group: "", plural: "services", object: service(assumed) },
        priority_class(
            "system-node-critical",
            2_000_001_000,
            "Used for system critical pods that must not be moved from their current node.",
        ),
        priority_class(
            "system-cluster-critical",
            2_000_000_000,
            "Used for system critical pods that must run in the cluster, but can be moved to \
             another node if necessary.",
        ),
    ]
}

fn service(assumed: &ClusterAssumptions) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": "kubernetes",
            "namespace": "default",
            "labels": {"component": "apiserver", "provider": "kubernetes"},
        },
        "spec": {
            "clusterIP": assumed.service_ranges.primary.first(),
            "ipFamilyPolicy": "SingleStack",
            "ports": [{
                "name": "https", "port": 443, "protocol": "TCP", "targetPort": assumed.port,
            }],
            "sessionAffinity": "None",
            "type": "ClusterIP",
        },
    })
}

fn priority_class(name: &str, value: u32, description: &str) -> BootstrapObject {
    BootstrapObject {
        group: "scheduling.k8s.io",
        plural: "priorityclasses",
        object: json!({
            "apiVersion": "scheduling.k8s.io/v1",
            "kind": "PriorityClass",
            "metadata": {"name": name},
            "value": value,
            "description": description,
        }),
    }
}
