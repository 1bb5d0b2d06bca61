//! Serves `metrics.k8s.io` for simulated nodes and their pods, for `kubectl top` and autoscalers.
//!
//! Invariants: nothing is stored and no other server is queried, so the group is available whenever
//! the API server is. Real nodes, stopped nodes and their pods have no metrics.

mod usage;

use std::collections::HashMap;
use std::sync::Arc;

use api_base::status::Status;
use api_base::tables::columns::{Column, NAME, Printer};
use api_base::tables::read::{items, text};
use api_storage::cache::{ListPage, Object, ObjectShape};
use api_storage::storage::StoredValue;
use async_trait::async_trait;
use registry::{Behaviour, GetOptions, Kind, ListOptions, Registry, Target, VerbResponse};
use resources::core::simulated::{is_simulated, is_stopped};
use schema::Value;
use serde_json::json;

use usage::ResourceUsage;

const GROUP: &str = "metrics.k8s.io";

/// The kinds of the API group.
pub(crate) const KINDS: &[Kind] = &[NODE, POD];

/// The request handling and table columns of NodeMetrics.
const NODE: Kind = Kind { name: "NodeMetrics", ..POD };
/// The request handling and table columns of PodMetrics.
const POD: Kind =
    Kind { printer: COLUMNS, behaviour: &SimulatedMetrics, ..Kind::of(GROUP, "PodMetrics") };

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("cpu", "The CPU in use.", |object, _| total(object)["cpu"].take()),
    Column::string("memory", "The memory in use.", |object, _| total(object)["memory"].take()),
    Column::string("Window", "The time that was measured.", |object, _| object["window"].clone()),
]);

fn total(metrics: &Value) -> Value {
    let parts = items(metrics, "containers").iter().chain([metrics]);
    parts.map(|it| ResourceUsage::read(&it["usage"])).sum::<ResourceUsage>().to_json()
}

/// Registers the metrics API group with a new registry.
pub(crate) fn serve(registry: &Registry) {
    let facts = ["v1", "v1beta1"].map(|it| include_str!("facts.txt").replace("VERSION", it));
    let schema =
        schema::facts::parse_with_shared_types(&facts.concat()).expect("the facts are valid");
    registry.add(&Arc::new(schema)).expect("no built-in resource is in this group");
}

struct SimulatedMetrics;

#[async_trait]
#[outline::bodies]
impl Behaviour for SimulatedMetrics {
    async fn get(
        &self,
        registry: &Registry,
        target: &Target,
        _: &GetOptions,
    ) -> Result<VerbResponse, Status> {
        let resource = &target.resource;
        let found = self.list(registry, target, &ListOptions::default()).await?.items.pop();
        let found =
            found.ok_or_else(|| Status::not_found(GROUP, resource.plural(), &target.name))?;
        Ok(VerbResponse::object(found.json()))
    }

    async fn list(
        &self,
        registry: &Registry,
        target: &Target,
        options: &ListOptions,
    ) -> Result<ListPage, Status> {
        let resource = &target.resource;
        let core = |plural| registry.resource("", "v1", plural).ok_or_else(Status::no_such_path);
        let measured = Target { resource: core(resource.plural())?, ..target.clone() };
        let mut listed = registry.list_objects(&measured, options).await?;
        let mut by_node: HashMap<String, Vec<Arc<Object>>> = HashMap::new();
        if !resource.namespaced() {
            let all = Target { resource: core("pods")?, name: String::new(), ..target.clone() };
            for pod in registry.list_objects(&all, &ListOptions::default()).await?.items {
                by_node.entry(node_of(&pod).to_owned()).or_default().push(pod);
            }
        }
        let nodes = core("nodes")?;
        let mut reporting: HashMap<String, bool> = HashMap::new();
        for object in std::mem::take(&mut listed.items) {
            tokio::task::coop::consume_budget().await;
            let node = if resource.namespaced() { node_of(&object) } else { object.name() };
            let reports = || registry.cache(&nodes).peek(None, node).is_some_and(|it| reports(&it));
            if !*reporting.entry(node.to_owned()).or_insert_with(reports) {
                continue;
            }
            let pods = by_node.get(node).map_or(&[][..], Vec::as_slice);
            let metrics =
                if resource.namespaced() { pod_metrics(&object) } else { Some(node_metrics(pods)) };
            listed
                .items
                .extend(metrics.map(|it| complete(registry, target, &object, it)).transpose()?);
        }
        Ok(ListPage { remaining: None, ..listed })
    }
}

fn node_of(pod: &Object) -> &str {
    pod.field("spec.nodeName").unwrap_or_default()
}

fn parsed(object: &Object) -> Value {
    serde_json::from_slice(&object.json()).unwrap_or_default()
}

fn reports(node: &Object) -> bool {
    let node = parsed(node);
    is_simulated(&node) && !is_stopped(&node)
}

fn pod_metrics(pod: &Object) -> Option<Value> {
    let pod = parsed(pod);
    let containers: Vec<_> = usage::container_usage(&pod)
        .map(
            |(container, usage)| json!({"name": text(container, "name"), "usage": usage.to_json()}),
        )
        .collect();
    (!containers.is_empty()).then(|| json!({"containers": containers}))
}

fn node_metrics(pods: &[Arc<Object>]) -> Value {
    let of_pod = |pod: &Arc<Object>| usage::container_usage(&parsed(pod)).map(|(_, it)| it).sum();
    json!({"usage": pods.iter().map(of_pod).sum::<ResourceUsage>().to_json()})
}

/// Builds a complete API object from the metrics of a pod or node.
fn complete(
    registry: &Registry,
    target: &Target,
    measured: &Object,
    mut metrics: Value,
) -> Result<Arc<Object>, Status> {
    let (resource, now) = (&target.resource, registry.seams().now_text());
    metrics["kind"] = json!(resource.kind());
    metrics["apiVersion"] = json!(resource.facts.api_version());
    metrics["metadata"] =
        json!({"name": measured.name(), "labels": measured.labels(), "creationTimestamp": now});
    if let Some(namespace) = measured.namespace() {
        metrics["metadata"]["namespace"] = json!(namespace);
    }
    metrics["timestamp"] = json!(now);
    // Keep the window short, because the autoscaler ignores a new pod's metrics for one window.
    metrics["window"] = json!("1s");
    let (shape, revision) = (registry.cache(resource).shape(), measured.revision());
    let key = shape.key(measured.namespace(), measured.name());
    let stored =
        StoredValue { key, value: metrics.to_string().into(), revision, create_revision: revision };
    Object::read(&ObjectShape { reader: None, ..shape.clone() }, &stored).map_err(Status::internal)
}
