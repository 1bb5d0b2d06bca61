//! Tests of objects that were stored by an older Kubernetes version.

use super::*;

pub(super) async fn store(api: &Api, key: &str, value: impl Into<bytes::Bytes>) {
    let storage = api.registry.storage();
    let before = storage.get(key).await.expect("read").stored.map(|stored| stored.revision);
    let written = storage.replace(key, before.unwrap_or_default(), value.into(), None).await;
    written.expect("written");
}

fn with_type_meta(mut object: Value, api_version: &str, kind: &str) -> Value {
    (object["apiVersion"], object["kind"]) = (api_version.into(), kind.into());
    object["metadata"]["uid"] = "u".into();
    object
}

#[tokio::test]
async fn a_pod_that_lacks_newer_defaults_can_be_labelled() {
    let api = Api::new().await;
    let mut old = with_type_meta(pod("a"), "v1", "Pod");
    old["metadata"]["namespace"] = "default".into();
    store(&api, "/pods/default/a", old.to_string()).await;
    assert_eq!(api.get("pods a").await.expect("found")["spec"]["enableServiceLinks"], true);
    api.merge("pods a", json!({"metadata": {"labels": {"a": "b"}}})).await.expect("patched");
}

#[tokio::test]
async fn no_op_update_rewrites_an_object_in_an_outdated_version_once() {
    let api = Api::new().await;
    let mut old = with_type_meta(deployment("a"), "extensions/v1beta1", "Deployment");
    old["metadata"]["namespace"] = "default".into();
    old["metadata"]["generation"] = 4.into();
    old["metadata"]["managedFields"] = json!([{"manager": "old", "operation": "Update",
        "apiVersion": "extensions/v1beta1", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {}}}]);
    store(&api, "/deployments/default/a", old.to_string()).await;
    let path = "apps/deployments a";
    let before = api.get(path).await.expect("found");
    let first = api.update(path, before.clone()).await.expect("updated");
    assert!(revision(&first) > revision(&before));
    assert_eq!((&first["spec"], &first["metadata"]["generation"]), (&before["spec"], &json!(4)));
    assert_eq!(api.update(path, first.clone()).await.expect("updated"), first);
}

#[tokio::test]
async fn no_op_update_keeps_an_object_in_the_current_kube_apiserver_format() {
    let api = Api::new().await;
    let map = json!({"metadata": {"name": "a", "namespace": "default"}, "data": {"a": "b"}});
    let served = api.resource("configmaps");
    let map = schema::protobuf::encode(
        &served.schema,
        served.type_id,
        &with_type_meta(map, "v1", "ConfigMap"),
    );
    store(&api, "/configmaps/default/a", map.expect("encoded")).await;
    let mut migration = named("a");
    migration["spec"] = json!({"resource": {"group": "", "resource": "secrets"}});
    let migration =
        with_type_meta(migration, "storagemigration.k8s.io/v1beta1", "StorageVersionMigration");
    store(&api, "/storageversionmigrations/a", migration.to_string()).await;
    for path in ["configmaps a", "storagemigration.k8s.io/storageversionmigrations a"] {
        let before = api.get(path).await.expect("found");
        assert_eq!(api.update(path, before.clone()).await.expect("updated"), before);
    }
}
