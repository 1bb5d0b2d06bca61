//! Scenarios for PodDisruptionBudgets and the evictions that they limit.

use controller_runtime::objects::pods::is_active;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, EvictParams, PostParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Error, ResourceExt};
use serde_json::{Value, json};

use super::world::{World, serving};

async fn budget(world: &World, spec: Value) {
    let mut budget = json!({"metadata": {"name": "guard"}, "spec": spec});
    budget["spec"]["selector"] = json!({"matchLabels": {"app": "web"}});
    world.create_object::<PodDisruptionBudget>(budget).await;
}

async fn status(world: &World) -> PodDisruptionBudgetStatus {
    world.get::<PodDisruptionBudget>("guard").await.status.unwrap_or_default()
}

/// Returns the budget's counts of expected pods, desired healthy pods, current healthy pods and
/// allowed disruptions.
async fn counts(world: &World) -> [i32; 4] {
    let status = status(world).await;
    [
        status.expected_pods,
        status.desired_healthy,
        status.current_healthy,
        status.disruptions_allowed,
    ]
    .map(Option::unwrap_or_default)
}

async fn reason(world: &World) -> String {
    let conditions = status(world).await.conditions.unwrap_or_default();
    let allowed = conditions.into_iter().find(|c| c.type_ == "DisruptionAllowed");
    allowed.map(|c| c.reason).unwrap_or_default()
}

pub(crate) async fn a_budget_lets_all_pods_be_evicted_a_few_at_a_time(world: World) {
    world.deploy(4, Value::Null).await;
    world.rolled_out().await;
    budget(&world, json!({"maxUnavailable": "25%"})).await;
    world.until("one eviction is allowed", || async { counts(&world).await == [4, 3, 4, 1] }).await;
    assert_eq!(reason(&world).await, "SufficientPods");
    let watch = world.watch_pods(|pods| {
        let serving = serving(pods);
        (serving < 3).then(|| format!("{serving} serve"))
    });
    let old: Vec<_> = world.active_pods().await.iter().map(ResourceExt::name_any).collect();
    let pods = world.api::<Pod>();
    let mut rejections = 0;
    for name in &old {
        let mut ticks = tokio::time::interval(super::world::POLL_INTERVAL);
        loop {
            match pods.evict(name, &EvictParams::default()).await {
                Ok(_) => break,
                Err(Error::Api(status)) if status.code == 429 => rejections += 1,
                Err(error) => panic!("{name}: {error}"),
            }
            ticks.tick().await;
        }
    }
    watch.assert_no_violations().await;
    assert!(rejections > 0, "the second eviction came before the first pod was replaced");
    world.until("all are replaced", || async { counts(&world).await == [4, 3, 4, 1] }).await;
    let new = world.active_pods().await;
    assert!(new.iter().all(|pod| !old.contains(&pod.name_any())));
}

pub(crate) async fn a_budget_follows_the_scale_of_its_deployment(world: World) {
    budget(&world, json!({"minAvailable": "50%"})).await;
    world.until("it has no pods", || async { reason(&world).await == "InsufficientPods" }).await;
    assert_eq!(counts(&world).await, [0, 0, 0, 0]);
    world.deploy(2, Value::Null).await;
    world.until("two are counted", || async { counts(&world).await == [2, 1, 2, 1] }).await;
    world
        .patch::<k8s_openapi::api::apps::v1::Deployment>("web", json!({"spec": {"replicas": 5}}))
        .await;
    world.until("five are counted", || async { counts(&world).await == [5, 3, 5, 2] }).await;
}

pub(crate) async fn a_budget_over_pods_without_a_scale_allows_nothing(world: World) {
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {
        "restartPolicy": "Never", "containers": [{"name": "c", "image": "demo"}]}});
    let job = json!({"metadata": {"name": "web"}, "spec": {"template": template}});
    world.create_object::<Job>(job).await;
    world.until("a pod", || async { world.list::<Pod>().await.iter().any(is_active) }).await;
    budget(&world, json!({"maxUnavailable": 1})).await;
    world.until("it failed", || async { reason(&world).await == "SyncFailed" }).await;
    let status = status(&world).await;
    let conditions = status.conditions.expect("a condition");
    assert_eq!(conditions[0].message, "jobs.batch does not implement the scale subresource");
    assert_eq!(status.disruptions_allowed, Some(0));
}

pub(crate) async fn a_budget_reads_the_scale_of_a_custom_owner(world: World) {
    let group = format!("{}.example.com", world.namespace);
    let definition = json!({
        "metadata": {"name": format!("fleets.{group}")},
        "spec": {"group": group, "scope": "Namespaced",
            "names": {"plural": "fleets", "singular": "fleet", "kind": "Fleet"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object",
                    "x-kubernetes-preserve-unknown-fields": true}},
                "subresources": {"scale": {"specReplicasPath": ".spec.size",
                    "statusReplicasPath": ".status.size"}}}]},
    });
    let definitions = Api::<CustomResourceDefinition>::all(world.client.clone());
    let definition = serde_json::from_value(definition).expect("a definition");
    definitions.create(&PostParams::default(), &definition).await.expect("it is accepted");
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(&group, "v1", "Fleet"));
    let fleets =
        Api::<DynamicObject>::namespaced_with(world.client.clone(), &world.namespace, &resource);
    let fleet = DynamicObject::new("web", &resource).data(json!({"spec": {"size": 7}}));
    world
        .until("the new kind is served", || async {
            fleets.create(&PostParams::default(), &fleet).await.is_ok()
        })
        .await;
    let uid = fleets.get("web").await.expect("it was created").uid();
    let owner = json!({"apiVersion": format!("{group}/v1"), "kind": "Fleet", "name": "web",
        "uid": uid, "controller": true});
    let pod = json!({
        "metadata": {"name": "p", "labels": {"app": "web"}, "ownerReferences": [owner]},
        "spec": {"containers": [{"name": "c", "image": "demo"}]},
    });
    world.create_object::<Pod>(pod).await;
    budget(&world, json!({"maxUnavailable": 2})).await;
    world.until("seven are expected", || async { counts(&world).await == [7, 5, 1, 0] }).await;
}
