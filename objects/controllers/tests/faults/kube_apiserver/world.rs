//! The test environment of a scenario: its namespace, and helpers that wait for conditions.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::informer::reflector::{Update, follow};
use controller_runtime::objects::pods::{is_active, is_ready};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams, WatchParams};
use kube::{Client, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

/// A namespaced Kubernetes kind that scenarios can use.
pub(crate) trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
}

impl<K> Kind for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
        + Send
        + Sync
        + 'static
{
}

/// A client and the namespace that belongs to one scenario.
#[derive(Clone)]
pub(crate) struct World {
    pub(crate) client: Client,
    pub(crate) namespace: String,
}

/// The time within which a condition must become true, or else its scenario fails.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which a condition is polled.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl World {
    pub(crate) async fn create(client: Client, scenario: &str) -> Self {
        let namespace = scenario.replace('_', "-");
        let world = Self { client, namespace };
        world.create_namespace(&world.namespace).await;
        world
    }

    pub(crate) async fn create_namespace(&self, name: &str) {
        let object = serde_json::from_value(json!({"metadata": {"name": name}})).expect("one");
        let api = Api::<Namespace>::all(self.client.clone());
        api.create(&PostParams::default(), &object).await.expect("the namespace is new");
    }

    pub(crate) fn api<K: Kind>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    pub(crate) async fn create_object<K: Kind>(&self, object: Value) -> K {
        let object = serde_json::from_value(object).expect("an object of the kind");
        self.api::<K>().create(&PostParams::default(), &object).await.expect("it is accepted")
    }

    pub(crate) async fn patch<K: Kind>(&self, name: &str, patch: Value) -> K {
        let patch = Patch::Strategic(patch);
        let patched = self.api::<K>().patch(name, &PatchParams::default(), &patch).await;
        patched.expect("the patch is accepted")
    }

    pub(crate) async fn get<K: Kind>(&self, name: &str) -> K {
        self.api::<K>().get(name).await.expect("the object exists")
    }

    pub(crate) async fn list<K: Kind>(&self) -> Vec<K> {
        self.api::<K>().list(&ListParams::default()).await.expect("the server lists").items
    }

    pub(crate) async fn active_pods(&self) -> Vec<Pod> {
        self.list::<Pod>().await.into_iter().filter(is_active).collect()
    }

    pub(crate) async fn replica_sets(&self) -> Vec<ReplicaSet> {
        self.list().await
    }

    /// Waits until `holds` returns true. On timeout, panics with `description` in the message.
    pub(crate) async fn until<F, R>(&self, description: &str, holds: F)
    where
        F: Fn() -> R,
        R: Future<Output = bool>,
    {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        let wait = async {
            while !holds().await {
                ticks.tick().await;
            }
        };
        let namespace = &self.namespace;
        let done = tokio::time::timeout(TIMEOUT, wait).await;
        assert!(done.is_ok(), "{namespace}: {description} did not come true");
    }

    pub(crate) async fn deploy(&self, replicas: i32, strategy: Value) -> Deployment {
        let template = json!({
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "demo", "image": "demo:1"}]},
        });
        self.create_object(json!({
            "metadata": {"name": "web"},
            "spec": {
                "replicas": replicas, "strategy": strategy, "template": template,
                "selector": {"matchLabels": {"app": "web"}},
            },
        }))
        .await
    }

    pub(crate) async fn set_image(&self, image: &str) {
        let containers = json!([{"name": "demo", "image": image}]);
        let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
        self.patch::<Deployment>("web", patch).await;
    }

    /// Waits until all replicas have the current template and are available, as `kubectl rollout
    /// status` does.
    pub(crate) async fn rolled_out(&self) {
        self.until("the rollout's end", || async {
            let deployment: Deployment = self.get("web").await;
            let status = deployment.status.clone().unwrap_or_default();
            let wanted = deployment.spec.replicas.unwrap_or(1);
            let all = |count: Option<i32>| count.unwrap_or_default() == wanted;
            status.observed_generation >= deployment.metadata.generation
                && all(status.updated_replicas)
                && all(status.replicas)
                && all(status.available_replicas)
        })
        .await;
    }

    /// Watches the namespace's pods, calls `check` on each state, and collects the violations that
    /// it returns until the watch is stopped.
    pub(crate) fn watch_pods<F>(&self, check: F) -> PodWatch
    where
        F: Fn(&[Pod]) -> Option<String> + Send + 'static,
    {
        let stop = CancellationToken::new();
        let violations = Arc::new(Mutex::new(Vec::new()));
        let to = violations.clone();
        let api =
            controller_runtime::api::Api::<Pod>::namespaced(self.client.clone(), &self.namespace);
        let mut pods: Vec<Pod> = Vec::new();
        let following = follow(api, WatchParams::default(), stop.clone(), move |update| {
            match update {
                Update::Restarted(state) => pods = state,
                Update::Applied(pod) => {
                    pods.retain(|p| p.uid() != pod.uid());
                    pods.push(pod);
                }
                Update::Deleted(pod) => pods.retain(|p| p.uid() != pod.uid()),
            }
            to.lock().extend(check(&pods));
        });
        PodWatch { stop, violations, task: tokio::spawn(following) }
    }
}

/// A running watch of pods.
pub(crate) struct PodWatch {
    stop: CancellationToken,
    violations: Arc<Mutex<Vec<String>>>,
    task: tokio::task::JoinHandle<()>,
}

impl PodWatch {
    /// Stops the watch, and panics if it found any violation.
    pub(crate) async fn assert_no_violations(self) {
        self.stop.cancel();
        self.task.await.expect("the watch ends");
        let violations = self.violations.lock();
        assert!(violations.is_empty(), "{}", violations.join("; "));
    }
}

/// Returns the number of pods that are ready and not terminating.
pub(crate) fn serving(pods: &[Pod]) -> usize {
    pods.iter().filter(|pod| is_ready(pod) && is_active(pod)).count()
}

/// Returns the image of the pod's first container.
pub(crate) fn image(pod: &Pod) -> String {
    let containers = pod.spec.as_ref().map(|s| s.containers.clone()).unwrap_or_default();
    containers.first().and_then(|c| c.image.clone()).unwrap_or_default()
}
