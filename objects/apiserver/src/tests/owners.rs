//! Tests of managed fields: which field manager owns which fields after a write, and how
//! server-side apply uses that. The comparison suite checks the same requests against
//! kube-apiserver. The tests here need a controllable clock or an object stored by an earlier
//! release.

use bytes::Bytes;

use super::*;

fn config_map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": data})
}

impl Api {
    async fn apply(
        &self,
        path: &str,
        manager: &str,
        force: bool,
        object: Value,
    ) -> Result<Value, Status> {
        let target = self.target(path);
        let write = WriteOptions { field_manager: manager.to_owned(), ..Default::default() };
        let options = PatchOptions { write, force };
        let bytes = object.to_string();
        let (registry, kind) = (&self.registry, PatchKind::ApplyYaml);
        let response =
            registry.patch(&self.context, &target, kind, bytes.as_bytes(), &options).await?;
        Ok(response_json(&response))
    }
}

/// Returns the manager, operation and fields of each `managedFields` entry.
fn owners(object: &Value) -> Vec<(String, String, Value)> {
    let list = object["metadata"]["managedFields"].as_array();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let owner = |it: &Value| (text(&it["manager"]), text(&it["operation"]), it["fieldsV1"].clone());
    list.into_iter().flatten().map(owner).collect()
}

#[tokio::test]
async fn write_without_changes_is_a_no_op_even_after_time_has_passed() {
    let api = Api::new().await;
    let created = api.apply("configmaps a", "one", false, config_map(json!({"a": "1"}))).await;
    let created = created.expect("apply creates the object");
    api.advance_clock(5);
    let again = api.apply("configmaps a", "one", false, config_map(json!({"a": "1"}))).await;
    assert_eq!(again.expect("nothing conflicts"), created);
    let updated =
        api.update("configmaps a", config_map(json!({"a": "1"}))).await.expect("it is valid");
    assert_eq!(updated, created);
    let changed = api.merge("configmaps a", json!({"data": {"b": "1"}})).await.expect("valid");
    assert!(revision(&changed) > revision(&created));
    let time = |object: &Value, at: usize| object["metadata"]["managedFields"][at]["time"].clone();
    assert_eq!(time(&changed, 0), time(&created, 0), "nothing of the first owner changed");
    assert_ne!(time(&changed, 1), time(&created, 0));
}

#[tokio::test]
async fn object_without_managed_fields_gets_them_only_on_first_apply() {
    let storage = Arc::new(MemoryStorage::new());
    let stored = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "1"},
        "metadata": {"name": "a", "namespace": "default", "uid": "u",
            "creationTimestamp": "2026-01-01T00:00:00Z"}});
    let bytes = Bytes::from(stored.to_string());
    storage.create("/configmaps/default/a", bytes, None).await.expect("the key is free");
    let api = Api::with_storage(storage, 1);
    api.create("namespaces", named("default")).await.expect("the namespace is created");
    let read = api.get("configmaps a").await.expect("it is readable");
    assert_eq!(read["data"], json!({"a": "1"}));
    let updated = api.merge("configmaps a", json!({"data": {"b": "1"}})).await.expect("valid");
    assert_eq!(owners(&updated), []);
    let applied = api.apply("configmaps a", "one", false, config_map(json!({"c": "1"}))).await;
    let before = json!({"f:data": {".": {}, "f:a": {}, "f:b": {}}});
    let expected = [
        ("one".to_owned(), "Apply".to_owned(), json!({"f:data": {"f:c": {}}})),
        ("before-first-apply".to_owned(), "Update".to_owned(), before),
    ];
    assert_eq!(owners(&applied.expect("nothing conflicts")), expected);
}

#[tokio::test]
async fn apply_conflict_changes_nothing_and_force_takes_ownership() {
    let api = Api::new().await;
    let one =
        api.apply("configmaps a", "one", false, config_map(json!({"a": "1", "b": "1"}))).await;
    let one = one.expect("apply creates the object");
    let rejection = api.apply("configmaps a", "two", false, config_map(json!({"a": "2"}))).await;
    let rejection = rejection.expect_err("the field is owned");
    assert_eq!((rejection.code, rejection.has_cause("FieldManagerConflict")), (409, true));
    assert_eq!(rejection.message, "Apply failed with 1 conflict: conflict with \"one\": .data.a");
    assert_eq!(api.get("configmaps a").await.expect("the object exists"), one);
    let taken = api.apply("configmaps a", "two", true, config_map(json!({"a": "2"}))).await;
    let taken = taken.expect("it is forced");
    assert_eq!(taken["data"], json!({"a": "2", "b": "1"}));
    // A manager that omits a field from an apply gives up ownership. This field has no other owner,
    // so it is removed.
    let left =
        api.apply("configmaps a", "one", false, config_map(json!({}))).await.expect("no conflict");
    assert_eq!(left["data"], json!({"a": "2"}));
}

#[tokio::test]
async fn oldest_update_managers_are_merged_when_there_are_more_than_ten() {
    let api = Api::new().await;
    let mut object = api.create("configmaps", config_map(json!({"k": "1"}))).await.expect("valid");
    for number in 0..12 {
        api.advance_clock(1);
        let target = api.target("configmaps a");
        let field_manager = format!("m{number}");
        let write = WriteOptions { field_manager, ..Default::default() };
        let options = PatchOptions { write, force: false };
        let patch = json!({"data": {format!("k{number}"): "1"}}).to_string();
        let (registry, kind) = (&api.registry, PatchKind::Merge);
        let response =
            registry.patch(&api.context, &target, kind, patch.as_bytes(), &options).await;
        object = response_json(&response.expect("valid"));
    }
    let owners = owners(&object);
    assert_eq!(owners.len(), 10);
    assert_eq!(owners[0].0, "ancient-changes");
    let first = json!({"f:data": {".": {}, "f:k": {}, "f:k0": {}, "f:k1": {}, "f:k2": {}}});
    assert_eq!(owners[0].2, first);
}

#[tokio::test]
async fn writes_to_resource_and_status_own_only_the_fields_they_can_change() {
    let api = Api::new().await;
    let mut object = deployment("a");
    object["status"] = json!({"replicas": 5});
    api.create("apps/deployments", object).await.expect("valid");
    let patch = json!({"spec": {"replicas": 7}, "status": {"replicas": 2}});
    let object = api.merge("apps/deployments a status", patch).await.expect("valid");
    let owners = object["metadata"]["managedFields"].as_array().expect("there are owners");
    let status_owner = owners.iter().find(|it| it["subresource"] == "status").expect("it wrote");
    assert_eq!(status_owner["fieldsV1"], json!({"f:status": {"f:replicas": {}}}));
    let spec_owner = owners.iter().find(|it| it["subresource"].is_null()).expect("it wrote");
    assert!(spec_owner["fieldsV1"]["f:status"].is_null());
    assert!(spec_owner["fieldsV1"]["f:spec"]["f:replicas"].is_object());
}
