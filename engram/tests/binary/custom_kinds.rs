//! Tests that the controllers work with custom resources.

use serde_json::{Value, json};

use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn namespace_deletion_removes_kinds_absent_from_the_preferred_group_version() {
    let (_folder, dev, kubectl) = dev_cluster(&[]).await;
    for (kind, plural, version) in [("Hat", "hats", "v1"), ("Cap", "caps", "v1alpha1")] {
        let version = json!({"name": version, "served": true, "storage": true,
            "schema": {"openAPIV3Schema": {"type": "object"}}});
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition", "metadata": {"name": format!("{plural}.shop.test")},
            "spec": {"group": "shop.test", "scope": "Namespaced", "versions": [version],
                "names": {"plural": plural, "kind": kind}}});
        kubectl.apply(&definition.to_string()).await;
        kubectl.until(&format!("get {plural}"), "No resources found").await;
    }
    kubectl.ok("create namespace shop").await;
    let cap = json!({"apiVersion": "shop.test/v1alpha1", "kind": "Cap",
        "metadata": {"name": "red", "namespace": "shop"}});
    let (_, output) = kubectl.apply(&cap.to_string()).await;
    let key = "/registry/shop.test/caps/shop/red";
    assert!(dev.get(key).await.is_some(), "{output}");

    kubectl.ok("delete namespace shop --wait=false").await;
    kubectl.until("get namespace shop", "NotFound").await;
    assert_eq!(dev.get(key).await, None);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn floating_point_numbers_of_a_custom_object_keep_their_last_digit() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("").await;
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": schema}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition", "metadata": {"name": "models.shop.test"},
        "spec": {"group": "shop.test", "scope": "Cluster", "versions": [version],
            "names": {"plural": "models", "kind": "Model"}}});
    kubectl.apply(&definition.to_string()).await;
    kubectl.until("get models", "No resources found").await;

    let weights: Value = (1..200).map(|n| (f64::from(n) + 0.5).ln() * 171.3).collect();
    let model = json!({"apiVersion": "shop.test/v1", "kind": "Model",
        "metadata": {"name": "a"}, "weights": weights});
    kubectl.apply(&model.to_string()).await;
    kubectl.ok("label model a changed=yes").await;
    let stored = kubectl.ok("get --raw /apis/shop.test/v1/models/a").await;
    assert!(stored.contains(&format!("\"weights\":{weights}")), "{stored}");
}
