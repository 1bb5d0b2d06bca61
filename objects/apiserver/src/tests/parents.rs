//! Tests of creations that race with a change of their namespace on another server.

use futures::future::LocalBoxFuture;

use super::*;

async fn create_in_team(api: &Api, path: &str) -> Result<Value, Status> {
    let target = Target { namespace: "team".to_owned(), ..api.target(path) };
    let input = api.input(&target, named("a"));
    let options = WriteOptions::default();
    let response = match target.name.is_empty() {
        true => api.registry.create(&api.context, &target, input, &options).await?,
        false => api.registry.update(&api.context, &target, input, &options).await?,
    };
    Ok(response_json(&response))
}

/// Creates an object by POST, by PUT and by apply, each time with `change` between its admission
/// and its write. Checks the code of the response, and that only a success stores an object.
async fn assert_late_creation(code: u16, change: impl AsyncFn(&Api)) {
    for verb in ["create", "update", "apply"] {
        let (storage, api, other) = Api::pair().await;
        api.create("namespaces", named("team")).await.expect("created");
        api.sync("namespaces").await;
        let (key, request): (_, LocalBoxFuture<'_, _>) = match verb {
            "create" => ("/secrets/team/a", Box::pin(create_in_team(&api, "secrets"))),
            "update" => ("/limitranges/team/a", Box::pin(create_in_team(&api, "limitranges a"))),
            _ => ("/configmaps/team/applied", Box::pin(api.apply_config_map("team"))),
        };
        let failure = storage.interrupt(key, request, change(&other)).await.err();
        assert_eq!(failure.as_ref().map_or(201, |it| it.code), code, "{verb}: {failure:?}");
        assert_eq!(failure.is_some_and(|it| it.has_cause("NamespaceTerminating")), code == 403);
        assert_eq!(storage.get(key).await.expect("read").stored.is_some(), code == 201);
    }
}

async fn terminate_team(api: &Api) {
    api.delete("namespaces team", DeleteOptions::default()).await.expect("terminating");
}

async fn remove_team(api: &Api) {
    terminate_team(api).await;
    let mut namespace = api.get("namespaces team").await.expect("it exists");
    namespace["spec"] = json!({});
    api.update("namespaces team finalize", namespace).await.expect("removed");
}

pub(super) async fn replace_team(api: &Api) {
    remove_team(api).await;
    api.create("namespaces", named("team")).await.expect("created again");
}

#[tokio::test]
async fn admitted_object_is_not_created_once_its_namespace_is_deleted() {
    assert_late_creation(403, terminate_team).await;
    assert_late_creation(404, remove_team).await;
    assert_late_creation(409, replace_team).await;
}

#[tokio::test]
async fn update_of_a_namespace_does_not_fail_a_creation() {
    assert_late_creation(201, async |api: &Api| {
        let labels = json!({"metadata": {"labels": {"a": "b"}}});
        api.merge("namespaces team", labels).await.expect("labelled");
    })
    .await;
}

#[tokio::test]
async fn creation_in_a_separate_store_reads_its_namespace() {
    let (storage, mut api, other) = Api::pair().await;
    let separate: Arc<dyn Storage> = Arc::new(MemoryStorage::new());
    let other_stores = vec![(vec!["/secrets/".to_owned(), "/configmaps/".to_owned()], separate)];
    let options = RegistryOptions { other_stores, ..RegistryOptions::default() };
    api.registry = Registry::new(KINDS, storage.clone(), options).expect("a registry");
    install(&api.registry, &AdmissionOptions::default());
    other.create("namespaces", named("team")).await.expect("created");
    api.sync("namespaces").await;
    create_in_team(&api, "secrets").await.expect("the namespace is active");
    storage.hold(true);
    terminate_team(&other).await;
    assert_eq!(code_and_message(create_in_team(&api, "configmaps").await).0, 403);
}

#[tokio::test(start_paused = true)]
async fn slow_creation_is_not_retried_when_its_quota_charge_may_expire() {
    let (storage, api, other) = Api::pair().await;
    let delay = async {
        let patch = json!({"metadata": {"labels": {"a": "b"}}});
        other.merge("namespaces default", patch).await.expect("labelled");
        tokio::time::advance(std::time::Duration::from_secs(30)).await;
    };
    let slow = storage.interrupt("/configmaps/", api.create("configmaps", named("a")), delay).await;
    assert_eq!(code_and_message(slow).0, 429);
}
