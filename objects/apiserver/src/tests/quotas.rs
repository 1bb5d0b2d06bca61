//! Tests of creates and updates in a namespace that has ResourceQuotas.

use api_storage::storage::testing::LostWrite;
use futures::future::join_all;

use super::unknown_outcomes::assert_ends_request;
use super::*;

const QUOTAS: &str = "resourcequotas";

fn servers<const N: usize>() -> [Api; N] {
    let storage = Arc::new(MemoryStorage::new());
    std::array::from_fn(|index| {
        let seed = u64::try_from(index).expect("a few servers") + 1;
        Api::with_storage(storage.clone(), seed)
    })
}

/// Returns a single API server with a quota whose usage has been initialized.
async fn api_with_quota(hard: Value) -> Api {
    let [api] = servers();
    api.create("namespaces", named("default")).await.expect("the namespace is created");
    create_quota(&api, "q", hard).await;
    api
}

/// Creates a quota, initializes its status as the quota controller would, and waits until the cache
/// contains it.
async fn create_quota(api: &Api, name: &str, hard: Value) {
    let quota = json!({"metadata": {"name": name}, "spec": {"hard": hard}});
    api.create(QUOTAS, quota).await.expect("it is created");
    let names = hard.as_object().expect("an object").keys();
    let used: Value = names.map(|name| (name.clone(), json!("0"))).collect();
    let status = json!({"status": {"hard": hard, "used": used}});
    api.merge(&format!("{QUOTAS} {name} status"), status).await.expect("it is changed");
    api.list_names(QUOTAS, ListOptions::default()).await.expect("a list");
}

async fn quota_usage(api: &Api, name: &str) -> Value {
    api.get(&format!("{QUOTAS} {name}")).await.expect("the quota exists")["status"]["used"].take()
}

fn with_cpu(name: &str, cpu: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
    pod
}

#[tokio::test]
async fn exceeding_a_quota_is_rejected_with_the_kubernetes_message() {
    let api = api_with_quota(json!({"pods": "5", "requests.cpu": "1"})).await;
    let rejection = code_and_message(api.create("pods", pod("silent")).await);
    let message = "pods \"silent\" is forbidden: failed quota: q: must specify requests.cpu for: c";
    assert_eq!(rejection, (403, message.to_owned()));
    api.create("pods", with_cpu("one", "600m")).await.expect("it is created");
    assert_eq!(quota_usage(&api, "q").await, json!({"pods": "1", "requests.cpu": "600m"}));
    let rejection = code_and_message(api.create("pods", with_cpu("two", "500m")).await);
    let message = "pods \"two\" is forbidden: exceeded quota: q, requested: requests.cpu=500m, \
                 used: requests.cpu=600m, limited: requests.cpu=1";
    assert_eq!(rejection, (403, message.to_owned()));
    assert_eq!(quota_usage(&api, "q").await, json!({"pods": "1", "requests.cpu": "600m"}));
}

#[tokio::test]
async fn concurrent_writes_never_exceed_a_quota() {
    let apis: [Api; 2] = servers();
    apis[0].create("namespaces", named("default")).await.expect("the namespace is created");
    create_quota(&apis[0], "q", json!({"configmaps": "5"})).await;
    apis[1].list_names(QUOTAS, ListOptions::default()).await.expect("a list");
    let writes = (0..24).map(|index| {
        let api = &apis[index % 2];
        async move { api.create("configmaps", named(&format!("c{index}"))).await.is_ok() }
    });
    let stored = join_all(writes).await.into_iter().filter(|is_stored| *is_stored).count();
    assert_eq!(stored, 5);
    assert_eq!(quota_usage(&apis[1], "q").await, json!({"configmaps": "5"}));
}

#[tokio::test]
async fn concurrent_writes_are_charged_in_one_batched_quota_update() {
    let storage = Breakable::new();
    let api = Api::with_storage(storage.clone(), 1);
    api.create("namespaces", named("default")).await.expect("the namespace is created");
    create_quota(&api, "q", json!({"configmaps": "20"})).await;
    let before = storage.current_revision().await.expect("a revision").0;
    let writes = (0..24).map(|index| {
        let api = &api;
        async move { api.create("configmaps", named(&format!("c{index}"))).await.is_ok() }
    });
    let stored = join_all(writes).await.into_iter().filter(|is_stored| *is_stored).count();
    assert_eq!(stored, 20);
    assert_eq!(quota_usage(&api, "q").await, json!({"configmaps": "20"}));
    let written = storage.current_revision().await.expect("a revision").0 - before;
    assert_eq!(written, 22, "the first is charged alone, all others together");
}

#[tokio::test]
async fn quota_charged_for_a_failed_write_is_released() {
    let api = api_with_quota(json!({"count/configmaps": "5"})).await;
    api.create("configmaps", named("a")).await.expect("it is created");
    api.create("configmaps", named("a")).await.expect_err("it already exists");
    assert_eq!(quota_usage(&api, "q").await, json!({"count/configmaps": "1"}));
    // A write that one quota allows and another rejects is charged to neither.
    create_quota(&api, "a-wide-one", json!({"configmaps": "5"})).await;
    create_quota(&api, "z-full-one", json!({"configmaps": "0"})).await;
    let (_, message) = code_and_message(api.create("configmaps", named("b")).await);
    assert!(message.contains("exceeded quota: z-full-one, requested: configmaps=1"), "{message}");
    assert_eq!(quota_usage(&api, "a-wide-one").await, json!({"configmaps": "0"}));
    let options = WriteOptions { dry_run: true, ..WriteOptions::default() };
    api.delete(&format!("{QUOTAS} z-full-one"), DeleteOptions::default())
        .await
        .expect("it is deleted");
    api.list_names(QUOTAS, ListOptions::default()).await.expect("a list");
    api.create_with("configmaps", named("b"), options).await.expect("it could be created");
    assert_eq!(quota_usage(&api, "a-wide-one").await, json!({"configmaps": "0"}));
}

#[tokio::test]
async fn update_is_charged_only_for_the_quota_usage_it_adds() {
    let api = api_with_quota(json!({"services": "1", "services.loadbalancers": "0"})).await;
    api.create("services", service("web", "ClusterIP")).await.expect("it is created");
    api.merge("services web", json!({"metadata": {"labels": {"a": "b"}}}))
        .await
        .expect("no added usage");
    let balanced = json!({"spec": {"type": "LoadBalancer"}});
    let (code, message) = code_and_message(api.merge("services web", balanced).await);
    assert_eq!(code, 403, "{message}");
    assert!(message.ends_with("used: services.loadbalancers=0, limited: services.loadbalancers=0"));
}

#[tokio::test]
async fn refund_after_a_recount_does_not_erase_the_charge_of_another_object() {
    let (storage, api, other) = Api::pair().await;
    create_quota(&api, "q", json!({"configmaps": "5"})).await;
    api.create("configmaps", named("a")).await.expect("it is created");
    let recount = async {
        let status = json!({"status": {"used": {"configmaps": "1"}}});
        other.merge("resourcequotas q status", status).await.expect("recounted");
        api.sync(QUOTAS).await;
    };
    let again = storage.interrupt("/configmaps/", api.create("configmaps", named("a")), recount);
    assert_eq!(code_and_message(again.await).0, 409);
    assert_eq!(quota_usage(&api, "q").await, json!({"configmaps": "1"}));
}

#[tokio::test]
async fn concurrent_failed_writes_on_one_server_are_all_refunded() {
    let (_storage, api, _) = Api::pair().await;
    create_quota(&api, "q", json!({"configmaps": "20"})).await;
    join_all((0..10).map(|_| api.create("configmaps", named("a")))).await;
    assert_eq!(quota_usage(&api, "q").await, json!({"configmaps": "1"}));
}

#[tokio::test]
async fn unknown_outcome_keeps_the_charge_and_admits_nothing() {
    let (storage, api, _) = Api::pair().await;
    create_quota(&api, "q", json!({"configmaps": "5"})).await;
    let create = || api.create("configmaps", named("a"));
    assert_ends_request(&storage, "/resourcequotas/", LostWrite::Done, create()).await;
    assert_ends_request(&storage, "/configmaps/", LostWrite::NotDone, create()).await;
    assert_eq!(quota_usage(&api, "q").await, json!({"configmaps": "2"}));
}

#[tokio::test(start_paused = true)]
async fn no_write_starts_on_a_charge_that_a_recount_could_drop_before_it_ends() {
    let (storage, api, _) = Api::pair().await;
    create_quota(&api, "q", json!({"services": "5", "services.nodeports": "5"})).await;
    api.create("services", service("a", "ClusterIP")).await.expect("it is created");
    let delay = || tokio::time::advance(std::time::Duration::from_secs(26));
    let create = api.create("services", service("b", "ClusterIP"));
    let update = api.merge("services a", json!({"spec": {"type": "NodePort"}}));
    let created = storage.interrupt("/resourcequotas/", create, delay()).await;
    let updated = storage.interrupt("/resourcequotas/", update, delay()).await;
    assert_eq!([created, updated].map(|it| code_and_message(it).0), [429, 429]);
    assert_eq!(quota_usage(&api, "q").await, json!({"services": "1", "services.nodeports": "0"}));
}
