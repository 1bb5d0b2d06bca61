//! The controllers work on the kinds that users define.

use serde_json::json;

use crate::kubernetes::Kubectl;
use crate::support::{Process, free_ports};

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_namespace_takes_along_a_kind_that_the_preferred_version_of_its_group_lacks() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, _) = Process::dev(folder.path(), free_ports(), &[]).await;
    let kubectl = Kubectl::find(&folder.path().join("kubeconfig"));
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
    let (_, said) = kubectl.apply(&cap.to_string()).await;
    let key = "/registry/shop.test/caps/shop/red";
    assert!(dev.get(key).await.is_some(), "{said}");

    kubectl.ok("delete namespace shop --wait=false").await;
    kubectl.until("get namespace shop", "NotFound").await;
    assert_eq!(dev.get(key).await, None);
}
