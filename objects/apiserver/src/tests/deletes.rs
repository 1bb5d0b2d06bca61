//! Tests of deletion: responses, preconditions, finalizers, propagation, grace periods, collections
//! and namespaces.

use api_storage::storage::testing::Breakable;
use futures::FutureExt as _;

use super::*;

fn delete_options(f: impl FnOnce(&mut DeleteOptions)) -> DeleteOptions {
    let mut options = DeleteOptions::default();
    f(&mut options);
    options
}

#[tokio::test]
async fn delete_returns_a_status_or_the_object_depending_on_the_resource() {
    let api = Api::new().await;
    let created = api.create("configmaps", named("a")).await.expect("it is created");
    let status = api.delete("configmaps a", DeleteOptions::default()).await.expect("deleted");
    let details = json!({"name": "a", "kind": "configmaps", "uid": created["metadata"]["uid"]});
    assert_eq!(
        status,
        json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
            "details": details})
    );
    assert_eq!(code_and_message(api.get("configmaps a").await).0, 404);
    api.create("serviceaccounts", named("s")).await.expect("it is created");
    let last = api.delete("serviceaccounts s", DeleteOptions::default()).await.expect("deleted");
    assert_eq!(last["kind"], "ServiceAccount");
    let rejected = api.delete("configmaps nope", DeleteOptions::default()).await;
    assert_eq!(code_and_message(rejected), (404, "configmaps \"nope\" not found".to_owned()));
}

#[tokio::test]
async fn delete_with_a_failed_precondition_is_rejected() {
    let api = Api::new().await;
    let created = api.create("configmaps", named("a")).await.expect("it is created");
    let uid = created["metadata"]["uid"].as_str().expect("a uid");
    let options = delete_options(|o| o.preconditions.uid = Some("abc".to_owned()));
    let text = format!(
        "Operation cannot be fulfilled on ConfigMap \"a\": the UID in the precondition (abc) does \
         not match the UID in record ({uid}). The object might have been deleted and then \
         recreated"
    );
    assert_eq!(code_and_message(api.delete("configmaps a", options).await), (409, text));
    let options = delete_options(|o| o.preconditions.resource_version = Some("1".to_owned()));
    let text = format!(
        "Operation cannot be fulfilled on ConfigMap \"a\": the ResourceVersion in the \
         precondition (1) does not match the ResourceVersion in record ({}). The object might \
         have been modified",
        revision(&created)
    );
    assert_eq!(code_and_message(api.delete("configmaps a", options).await), (409, text));
    let options = delete_options(|o| {
        o.preconditions.uid = Some(uid.to_owned());
        o.preconditions.resource_version = Some(revision(&created).to_string());
    });
    assert_eq!(api.delete("configmaps a", options).await.expect("deleted")["status"], "Success");
}

#[tokio::test]
async fn object_is_kept_until_its_last_finalizer_is_removed() {
    let api = Api::new().await;
    let object = json!({"metadata": {"name": "a", "finalizers": ["x.y/1", "x.y/2"]}});
    api.create("configmaps", object).await.expect("it is created");
    let marked = api.delete("configmaps a", DeleteOptions::default()).await.expect("it is marked");
    assert_eq!(marked["metadata"]["deletionTimestamp"], "2027-01-15T08:00:00Z");
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 0);
    api.advance_clock(10);
    let again = api.delete("configmaps a", DeleteOptions::default()).await.expect("still there");
    assert_eq!(again, marked);
    let rejected = api.create("configmaps", named("a")).await;
    let text = "object is being deleted: configmaps \"a\" already exists";
    assert_eq!(code_and_message(rejected), (409, text.to_owned()));

    let patch = json!({"metadata": {"finalizers": ["x.y/2"], "deletionTimestamp": null}});
    let patched = api.merge("configmaps a", patch).await.expect("patched");
    assert_eq!(patched["metadata"]["deletionTimestamp"], marked["metadata"]["deletionTimestamp"]);
    let rejected =
        api.merge("configmaps a", json!({"metadata": {"finalizers": ["x.y/2", "x.y/3"]}})).await;
    assert_eq!(code_and_message(rejected).0, 422);
    let patch = json!({"metadata": {"finalizers": null}});
    assert!(api.merge("configmaps a", patch).await.is_ok());
    assert_eq!(code_and_message(api.get("configmaps a").await).0, 404);
}

#[tokio::test]
async fn propagation_policy_sets_the_garbage_collector_finalizers() {
    let api = Api::new().await;
    let with_policy = |propagation| delete_options(|o| o.propagation = propagation);
    let with_orphan_flag = |orphan| delete_options(|o| o.orphan_dependents = orphan);
    let cases = [
        (with_policy(None), None),
        (with_policy(Some(Propagation::Background)), None),
        (with_policy(Some(Propagation::Foreground)), Some("foregroundDeletion")),
        (with_policy(Some(Propagation::Orphan)), Some("orphan")),
        (with_orphan_flag(Some(true)), Some("orphan")),
        (with_orphan_flag(Some(false)), None),
    ];
    for (options, expected) in cases {
        api.create("configmaps", named("a")).await.expect("it is created");
        let response = api.delete("configmaps a", options).await.expect("a response");
        match expected {
            None => assert_eq!(response["status"], "Success"),
            Some(finalizer) => {
                assert_eq!(response["metadata"]["finalizers"], json!([finalizer]));
                let patch = json!({"metadata": {"finalizers": null}});
                api.merge("configmaps a", patch).await.expect("deleted");
            }
        }
    }
    let rc = json!({"metadata": {"name": "rc"}, "spec": {"selector": {"a": "b"}, "template":
        {"metadata": {"labels": {"a": "b"}}, "spec": pod("x")["spec"]}}});
    api.create("replicationcontrollers", rc).await.expect("it is created");
    let response =
        api.delete("replicationcontrollers rc", with_policy(None)).await.expect("it is marked");
    assert_eq!(response["metadata"]["finalizers"], json!(["orphan"]));
    assert_eq!(response["metadata"]["generation"], 2);
}

async fn create_scheduled_pod(api: &Api, name: &str) -> Value {
    let mut object = pod(name);
    object["spec"]["nodeName"] = json!("n");
    api.create("pods", object).await.expect("it is created")
}

#[tokio::test]
async fn scheduled_pod_is_deleted_gracefully_and_its_grace_period_only_shrinks() {
    let api = Api::new().await;
    create_scheduled_pod(&api, "p").await;
    let marked = api.delete("pods p", DeleteOptions::default()).await.expect("it is marked");
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 30);
    assert_eq!(marked["metadata"]["deletionTimestamp"], "2027-01-15T08:00:30Z");
    assert_eq!(marked["metadata"]["generation"], 2);
    let longer = api.delete("pods p", delete_options(|o| o.grace_period_seconds = Some(60))).await;
    assert_eq!(longer.expect("nothing changes"), marked);
    let shorter = api.delete("pods p", delete_options(|o| o.grace_period_seconds = Some(5))).await;
    let shorter = shorter.expect("it is shortened");
    assert_eq!(shorter["metadata"]["deletionGracePeriodSeconds"], 5);
    assert_eq!(shorter["metadata"]["deletionTimestamp"], "2027-01-15T08:00:05Z");
    assert_eq!(shorter["metadata"]["generation"], 2);
    let last = api.delete("pods p", delete_options(|o| o.grace_period_seconds = Some(0))).await;
    assert_eq!(last.expect("deleted")["metadata"]["deletionGracePeriodSeconds"], 0);
    assert_eq!(code_and_message(api.get("pods p").await).0, 404);
}

#[tokio::test]
async fn a_forced_deletion_succeeds_if_the_kubelet_removes_the_marked_pod_first() {
    let force = || delete_options(|o| o.grace_period_seconds = Some(0));
    for is_replaced in [false, true] {
        let storage = Breakable::new();
        let (api, kubelet) = (Api::with_storage(storage.clone(), 1), Api::with_storage(storage, 2));
        api.create("namespaces", named("default")).await.unwrap();
        let first = create_scheduled_pod(&api, "p").await;
        // This storage yields before each write, so the deletion pauses between marking and
        // removing the pod.
        let mut deletion = Box::pin(api.delete("pods p", force()));
        while kubelet.get("pods p").await.unwrap()["metadata"]["deletionTimestamp"].is_null() {
            assert!(deletion.as_mut().now_or_never().is_none());
            tokio::task::yield_now().await;
        }
        kubelet.delete("pods p", force()).await.unwrap();
        if is_replaced {
            create_scheduled_pod(&kubelet, "p").await;
        }
        assert_eq!(deletion.await.unwrap()["metadata"]["uid"], first["metadata"]["uid"]);
        assert_eq!(kubelet.get("pods p").await.is_ok(), is_replaced);
    }
}

#[tokio::test]
async fn unscheduled_or_finished_pod_is_deleted_immediately() {
    let api = Api::new().await;
    api.create("pods", pod("free")).await.expect("it is created");
    let gone = api.delete("pods free", DeleteOptions::default()).await.expect("deleted");
    assert_eq!(gone["kind"], "Pod");
    assert_eq!(code_and_message(api.get("pods free").await).0, 404);
    create_scheduled_pod(&api, "done").await;
    let done = json!({"status": {"phase": "Succeeded"}});
    api.merge("pods done status", done).await.expect("it is done");
    api.delete("pods done", DeleteOptions::default()).await.expect("deleted");
    assert_eq!(code_and_message(api.get("pods done").await).0, 404);
    create_scheduled_pod(&api, "soon").await;
    let negative = delete_options(|o| o.grace_period_seconds = Some(-7));
    let marked = api.delete("pods soon", negative).await.expect("it is marked");
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 1);
}

#[tokio::test]
async fn delete_collection_removes_only_objects_that_match_the_selector() {
    let api = Api::new().await;
    for (name, label) in [("a", "1"), ("b", "2"), ("c", "1")] {
        let object = json!({"metadata": {"name": name, "labels": {"l": label}}});
        api.create("configmaps", object).await.expect("it is created");
    }
    let target = api.target("configmaps");
    let list = ListOptions { label_selector: "l=1".to_owned(), ..ListOptions::default() };
    let options = DeleteOptions::default();
    let response = api.registry.delete_collection(&api.context, &target, &options, &list).await;
    assert_eq!(response.expect("deleted").items.len(), 2);
    assert_eq!(api.list_names("configmaps", ListOptions::default()).await.expect("a list"), ["b"]);
}

#[tokio::test]
async fn namespace_terminates_first_and_is_removed_after_finalization() {
    let api = Api::new().await;
    let rejected = api.delete("namespaces default", DeleteOptions::default()).await;
    let text = "namespaces \"default\" is forbidden: this namespace may not be deleted";
    assert_eq!(code_and_message(rejected), (403, text.to_owned()));

    let created = api.create("namespaces", named("t")).await.expect("it is created");
    assert_eq!(created["spec"]["finalizers"], json!(["kubernetes"]));
    assert_eq!(created["status"]["phase"], "Active");
    let terminating =
        api.delete("namespaces t", DeleteOptions::default()).await.expect("terminating");
    assert_eq!(terminating["status"]["phase"], "Terminating");
    let again = api.delete("namespaces t", DeleteOptions::default()).await.expect("still there");
    assert_eq!(again, terminating);
    let mut object = named("t");
    object["spec"] = json!({"finalizers": []});
    let kept = api.update("namespaces t", object.clone()).await.expect("finalizers are kept");
    assert_eq!(kept["spec"]["finalizers"], json!(["kubernetes"]));
    api.update("namespaces t finalize", object).await.expect("it is finalized");
    assert_eq!(code_and_message(api.get("namespaces t").await).0, 404);
}
