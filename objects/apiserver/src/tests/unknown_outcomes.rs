//! Tests of writes whose outcome is unknown because the store's response was lost.

use api_storage::storage::testing::LostWrite;

use super::*;

/// Loses the response to the request's first write under `prefix`. Checks that the request fails
/// without a retry delay, and writes nothing afterwards.
pub(super) async fn assert_ends_request<T: std::fmt::Debug>(
    storage: &Breakable,
    prefix: &str,
    lost: LostWrite,
    request: impl Future<Output = Result<T, Status>>,
) {
    let mut expected = 0;
    let lose = async {
        let before = storage.current_revision().await.expect("a revision").0;
        expected = before + u64::from(!matches!(lost, LostWrite::NotDone));
        storage.lose_next_response(lost);
    };
    let failure = storage.interrupt(prefix, request, lose).await.expect_err("it is unknown");
    assert_eq!((failure.code, failure.details), (500, None), "{prefix}: {}", failure.message);
    assert_eq!(storage.current_revision().await.expect("a revision").0, expected, "{prefix}");
}

#[tokio::test]
async fn unknown_outcome_ends_a_request_of_every_verb() {
    for lost in [LostWrite::Done, LostWrite::NotDone, LostWrite::DoneOverQuota] {
        let (storage, api, _) = Api::pair().await;
        for name in ["a", "b", "c", "d", "e", "f"] {
            api.create("pods", pod(name)).await.expect("created");
        }
        api.sync("pods").await;
        let mut labelled = api.get("pods a").await.expect("it exists");
        labelled["metadata"]["labels"] = json!({"a": "b"});
        let patch = json!({"metadata": {"labels": {"a": "b"}}});
        let binding = json!({"metadata": {"name": "c"}, "target": {"name": "n"}});
        let requests: [futures::future::LocalBoxFuture<'_, _>; 8] = [
            Box::pin(api.create("configmaps", json!({"metadata": {"generateName": "a-"}}))),
            Box::pin(api.apply_config_map("default")),
            Box::pin(api.update("pods a", labelled)),
            Box::pin(api.merge("pods b", patch)),
            Box::pin(api.create("pods c binding", binding)),
            Box::pin(api.create("pods d eviction", named("d"))),
            Box::pin(api.delete("pods e", DeleteOptions::default())),
            Box::pin(api.delete_all("pods")),
        ];
        for request in requests {
            assert_ends_request(&storage, "/", lost, request).await;
        }
    }
}

#[tokio::test]
async fn patch_that_the_store_applied_despite_an_error_is_not_repeated() {
    let (storage, api, _) = Api::pair().await;
    let object = json!({"metadata": {"name": "a", "finalizers": ["a.b/c", "a.b/d", "a.b/e"]}});
    api.create("configmaps", object).await.expect("created");
    api.sync("configmaps").await;
    let patch = json!([{"op": "remove", "path": "/metadata/finalizers/0"}]);
    let patch = api.patch("configmaps a", PatchKind::Json, patch);
    assert_ends_request(&storage, "/", LostWrite::DoneOverQuota, patch).await;
}

#[tokio::test]
async fn equal_update_through_another_server_does_not_count_as_success() {
    let (storage, api, other) = Api::pair().await;
    let mut counter = api.create("configmaps", named("a")).await.expect("created");
    counter["data"] = json!({"n": "1"});
    let compete = async {
        other.update("configmaps a", counter.clone()).await.expect("the first update wins");
        storage.lose_next_response(LostWrite::NotDone);
    };
    let second = storage.interrupt("/", api.update("configmaps a", counter.clone()), compete).await;
    assert_eq!(code_and_message(second).0, 500);
}

#[tokio::test]
async fn service_with_an_unknown_outcome_keeps_its_allocations() {
    for lost in [LostWrite::DoneOverQuota, LostWrite::Done, LostWrite::NotDone] {
        let (storage, api, _) = Api::pair().await;
        let create = api.create("services", service("a", "NodePort"));
        assert_ends_request(&storage, "/services/", lost, create).await;
    }
}

#[tokio::test]
async fn allocation_with_an_unknown_outcome_invites_no_retry() {
    let (storage, api, _) = Api::pair().await;
    let create = api.create("services", service("a", "ClusterIP"));
    assert_ends_request(&storage, "/ipaddresses/", LostWrite::Done, create).await;
    let create = api.create("services", service("a", "NodePort"));
    assert_ends_request(&storage, "/ranges/", LostWrite::Done, create).await;
}

#[tokio::test]
async fn kubernetes_service_reuses_the_address_of_a_failed_attempt() {
    for (prefix, lost) in [("/ipaddresses/", LostWrite::Done), ("/services/", LostWrite::NotDone)] {
        let (storage, api, other) = Api::pair().await;
        let mut wanted = service("kubernetes", "ClusterIP");
        wanted["spec"]["clusterIP"] = "10.0.0.1".into();
        let lose = async { storage.lose_next_response(lost) };
        let first = storage.interrupt(prefix, api.create("services", wanted.clone()), lose);
        first.await.expect_err("the outcome is unknown");
        let win = async { drop(other.create("services", wanted.clone()).await.expect("created")) };
        let second = storage.interrupt("/services/", api.create("services", wanted.clone()), win);
        assert_eq!(code_and_message(second.await).0, 409);
        assert_eq!(api.sync("networking.k8s.io/ipaddresses").await, ["10.0.0.1"]);
    }
}
