//! Tests of writes whose outcome is unknown because the storage response was lost. Such a write is
//! reported as successful if it was applied, and is never applied twice.

use super::*;
use crate::storage::testing::{Breakable, LostWrite};

#[tokio::test]
async fn a_write_whose_answer_was_lost_is_told_as_what_it_was() {
    let storage = Breakable::new();
    let api = Api::on(storage.clone(), 1);
    api.create("namespaces", named("default")).await.expect("it is created");
    let next = |lost| storage.lose_next_answer(lost);

    next(LostWrite::Done);
    let made = api.create("configmaps", named("a")).await.expect("it was created");
    assert_eq!(api.get("configmaps a").await.expect("the object exists"), made);
    next(LostWrite::NotDone);
    let refused = api.create("configmaps", named("b")).await.expect_err("it was not created");
    assert_eq!((refused.code, refused.details), (500, None), "no retry delay is given");

    let list = json!([{"op": "add", "path": "/metadata/finalizers", "value": ["a.b/c"]}]);
    next(LostWrite::Done);
    let patched = api.patch("configmaps a", PatchKind::Json, list).await.expect("it was patched");
    assert_eq!(revision(&patched), revision(&made) + 1);
    let more = json!([{"op": "add", "path": "/metadata/finalizers/-", "value": "d.e/f"}]);
    next(LostWrite::NotDone);
    assert_eq!(message(api.patch("configmaps a", PatchKind::Json, more).await).0, 500);
    let there = api.get("configmaps a").await.expect("the object exists");
    assert_eq!(there["metadata"]["finalizers"], json!(["a.b/c"]));

    let freed = json!({"metadata": {"finalizers": null}});
    api.merge("configmaps a", freed).await.expect("it is patched");
    next(LostWrite::NotDone);
    assert_eq!(message(api.delete("configmaps a", DeleteOptions::default()).await).0, 500);
    next(LostWrite::Done);
    let gone = api.delete("configmaps a", DeleteOptions::default()).await.expect("it was deleted");
    assert_eq!(gone["details"]["uid"], made["metadata"]["uid"]);
}

#[tokio::test]
async fn a_write_that_may_still_be_applied_does_not_count_as_failed() {
    let storage = Breakable::new();
    let api = Api::on(storage.clone(), 1);
    api.create("namespaces", named("default")).await.expect("the namespace is created");
    api.create("configmaps", named("a")).await.expect("the ConfigMap is created");

    // A write that counts as failed releases its cluster IP and its quota.
    storage.lose_next_answer(LostWrite::NotDone);
    assert_eq!(refusals::is_stored(&api.create("configmaps", named("b")).await), None);
    storage.lose_next_answer(LostWrite::NotDone);
    let patched = api.merge("configmaps a", json!({"data": {"k": "v"}})).await;
    assert_eq!(refusals::is_stored(&patched), None);
    assert_eq!(refusals::is_stored(&api.create("configmaps", named("a")).await), Some(false));
}
