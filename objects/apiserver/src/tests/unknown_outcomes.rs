//! Tests of writes whose outcome is unknown because the storage response was lost. Such a write is
//! reported as successful if it was applied, and is never applied twice.

use api_storage::storage::testing::{Breakable, LostWrite};

use super::*;

#[tokio::test]
async fn write_with_a_lost_storage_response_reports_its_actual_outcome() {
    let storage = Breakable::new();
    let api = Api::with_storage(storage.clone(), 1);
    api.create("namespaces", named("default")).await.expect("it is created");
    let lose_next = |lost| storage.lose_next_response(lost);

    lose_next(LostWrite::Done);
    let created = api.create("configmaps", named("a")).await.expect("it was created");
    assert_eq!(api.get("configmaps a").await.expect("the object exists"), created);
    lose_next(LostWrite::NotDone);
    let failure = api.create("configmaps", named("b")).await.expect_err("it was not created");
    assert_eq!((failure.code, failure.details), (500, None), "no retry delay is given");

    let list = json!([{"op": "add", "path": "/metadata/finalizers", "value": ["a.b/c"]}]);
    lose_next(LostWrite::Done);
    let patched = api.patch("configmaps a", PatchKind::Json, list).await.expect("it was patched");
    assert_eq!(revision(&patched), revision(&created) + 1);
    let more = json!([{"op": "add", "path": "/metadata/finalizers/-", "value": "d.e/f"}]);
    lose_next(LostWrite::NotDone);
    assert_eq!(code_and_message(api.patch("configmaps a", PatchKind::Json, more).await).0, 500);
    let stored = api.get("configmaps a").await.expect("the object exists");
    assert_eq!(stored["metadata"]["finalizers"], json!(["a.b/c"]));

    let freed = json!({"metadata": {"finalizers": null}});
    api.merge("configmaps a", freed).await.expect("it is patched");
    lose_next(LostWrite::NotDone);
    assert_eq!(code_and_message(api.delete("configmaps a", DeleteOptions::default()).await).0, 500);
    lose_next(LostWrite::Done);
    let deleted =
        api.delete("configmaps a", DeleteOptions::default()).await.expect("it was deleted");
    assert_eq!(deleted["details"]["uid"], created["metadata"]["uid"]);
}

#[tokio::test]
async fn a_write_that_may_still_be_applied_does_not_count_as_failed() {
    let storage = Breakable::new();
    let api = Api::with_storage(storage.clone(), 1);
    api.create("namespaces", named("default")).await.expect("the namespace is created");
    api.create("configmaps", named("a")).await.expect("the ConfigMap is created");

    // A write that counts as failed releases its cluster IP and its quota.
    storage.lose_next_response(LostWrite::NotDone);
    assert_eq!(errors::is_stored(&api.create("configmaps", named("b")).await), None);
    storage.lose_next_response(LostWrite::NotDone);
    let patched = api.merge("configmaps a", json!({"data": {"k": "v"}})).await;
    assert_eq!(errors::is_stored(&patched), None);
    assert_eq!(errors::is_stored(&api.create("configmaps", named("a")).await), Some(false));
}
