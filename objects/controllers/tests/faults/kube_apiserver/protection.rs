//! Objects that are deleted while they are in use.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::world::World;

const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";

async fn claim(world: &World, name: &str, class: Option<&str>) {
    let claim = json!({"metadata": {"name": name}, "spec": {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "none",
        "volumeAttributesClassName": class,
        "resources": {"requests": {"storage": "1Gi"}},
    }});
    world.create_object::<PersistentVolumeClaim>(claim).await;
}

/// Creates the claim `data` and a volume, waits for the binder, and returns the volume's name.
async fn bound_claim(world: &World) -> String {
    let name = format!("{}-volume", world.namespace);
    let volume = json!({"metadata": {"name": name}, "spec": {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "hostPath": {"path": "/tmp"},
        "claimRef": {"namespace": world.namespace, "name": "data"},
    }});
    let volumes = Api::<PersistentVolume>::all(world.client.clone());
    let volume = serde_json::from_value(volume).expect("a volume");
    volumes.create(&PostParams::default(), &volume).await.expect("it is accepted");
    claim(world, "data", None).await;
    world
        .until("the claim is bound", || async {
            let data: PersistentVolumeClaim = world.get("data").await;
            data.status.and_then(|status| status.phase).as_deref() == Some("Bound")
        })
        .await;
    name
}

async fn is_gone(world: &World, name: &str) -> bool {
    let claims = world.api::<PersistentVolumeClaim>();
    claims.get_opt(name).await.expect("the request succeeds").is_none()
}

pub(crate) async fn a_claim_stays_until_the_last_pod_that_uses_it_is_gone(world: World) {
    claim(&world, "data", None).await;
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
    for name in ["one", "two"] {
        // Set the node directly, because no volume will ever be bound to the claim.
        let spec = json!({"nodeName": "node-1", "volumes": [volume],
            "containers": [{"name": "c", "image": "demo"}]});
        world.create_object::<Pod>(json!({"metadata": {"name": name}, "spec": spec})).await;
    }
    let (claims, pods) = (world.api::<PersistentVolumeClaim>(), world.api::<Pod>());
    let params = DeleteParams::default();
    claims.delete("data", &params).await.expect("the object exists");
    pods.delete("one", &params).await.expect("the object exists");
    world.until("one pod is deleted", || async { world.list::<Pod>().await.len() == 1 }).await;
    // Once the controller has restored the finalizer of a later claim, it has also processed the
    // pod deletion.
    claim(&world, "later", None).await;
    claims.patch("later", &PatchParams::default(), &no_finalizers()).await.expect("patched");
    world
        .until("an unprotected claim is protected", || async {
            let later: PersistentVolumeClaim = world.get("later").await;
            later.finalizers() == [CLAIM_FINALIZER]
        })
        .await;
    assert!(!is_gone(&world, "data").await, "the other pod uses it");
    pods.delete("two", &params).await.expect("the object exists");
    world.until("the claim is deleted", || is_gone(&world, "data")).await;
}

fn no_finalizers() -> Patch<Value> {
    Patch::Merge(json!({"metadata": {"finalizers": null}}))
}

pub(crate) async fn a_bound_claim_shows_whether_a_pod_uses_it(world: World) {
    bound_claim(&world).await;
    let unused = || async {
        let claim: PersistentVolumeClaim = world.get("data").await;
        let conditions = claim.status.and_then(|status| status.conditions).unwrap_or_default();
        conditions.into_iter().find(|c| c.type_ == "Unused").map(|c| c.status)
    };
    world.until("no pod uses it", || async { unused().await.as_deref() == Some("True") }).await;
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
    let spec = json!({"nodeName": "node-1", "volumes": [volume],
        "containers": [{"name": "c", "image": "demo"}]});
    world.create_object::<Pod>(json!({"metadata": {"name": "p"}, "spec": spec})).await;
    world.until("a pod uses it", || async { unused().await.as_deref() == Some("False") }).await;
}

pub(crate) async fn a_volume_stays_while_it_is_bound(world: World) {
    let name = bound_claim(&world).await;
    let volumes = Api::<PersistentVolume>::all(world.client.clone());
    volumes.delete(&name, &DeleteParams::default()).await.expect("the object exists");
    let held = volumes.get(&name).await.expect("it is bound");
    assert_eq!(held.finalizers(), ["kubernetes.io/pv-protection"]);
    let claims = world.api::<PersistentVolumeClaim>();
    claims.delete("data", &DeleteParams::default()).await.expect("the object exists");
    world
        .until("the volume is deleted", || async {
            volumes.get_opt(&name).await.expect("the request succeeds").is_none()
        })
        .await;
}

pub(crate) async fn an_attributes_class_stays_while_a_claim_names_it(world: World) {
    let name = format!("{}-class", world.namespace);
    let class = json!({"metadata": {"name": name}, "driverName": "example.com",
        "parameters": {"speed": "high"}});
    let classes = Api::<VolumeAttributesClass>::all(world.client.clone());
    let class = serde_json::from_value(class).expect("a class");
    classes.create(&PostParams::default(), &class).await.expect("it is accepted");
    claim(&world, "data", Some(&name)).await;
    // The controller's informer is known to have the claim once the controller has restored its
    // finalizer.
    let claims = world.api::<PersistentVolumeClaim>();
    claims.patch("data", &PatchParams::default(), &no_finalizers()).await.expect("patched");
    world
        .until("the claim is known", || async {
            let data: PersistentVolumeClaim = world.get("data").await;
            data.finalizers() == [CLAIM_FINALIZER]
        })
        .await;
    classes.delete(&name, &DeleteParams::default()).await.expect("the object exists");
    let held = classes.get(&name).await.expect("a claim names it");
    assert_eq!(held.finalizers(), ["kubernetes.io/vac-protection"]);
    claims.delete("data", &DeleteParams::default()).await.expect("the object exists");
    world
        .until("the class is deleted", || async {
            classes.get_opt(&name).await.expect("the request succeeds").is_none()
        })
        .await;
}
