//! Tests of creates and updates in a namespace that has ResourceQuotas.

use futures::future::join_all;

use super::*;
use crate::storage::testing::Breakable;

const QUOTAS: &str = "resourcequotas";

fn servers<const N: usize>() -> [Api; N] {
    let storage = Arc::new(MemoryStorage::new());
    std::array::from_fn(|at| {
        let seed = u64::try_from(at).expect("a few servers") + 1;
        Api::on(storage.clone(), seed)
    })
}

/// Returns a single API server with a quota whose usage has been initialized.
async fn limited(hard: Value) -> Api {
    let [api] = servers();
    api.create("namespaces", named("default")).await.expect("the namespace is created");
    quota(&api, "q", hard).await;
    api
}

/// Creates a quota, initializes its status as the quota controller would, and waits until the cache
/// contains it.
async fn quota(api: &Api, name: &str, hard: Value) {
    let quota = json!({"metadata": {"name": name}, "spec": {"hard": hard}});
    api.create(QUOTAS, quota).await.expect("it is created");
    let names = hard.as_object().expect("an object").keys();
    let used: Value = names.map(|name| (name.clone(), json!("0"))).collect();
    let status = json!({"status": {"hard": hard, "used": used}});
    api.merge(&format!("{QUOTAS} {name} status"), status).await.expect("it is changed");
    api.names(QUOTAS, ListOptions::default()).await.expect("a list");
}

async fn used(api: &Api, name: &str) -> Value {
    api.get(&format!("{QUOTAS} {name}")).await.expect("the quota exists")["status"]["used"].take()
}

fn with_cpu(name: &str, cpu: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": cpu}});
    pod
}

#[tokio::test]
async fn a_quota_refuses_what_passes_it_in_the_words_of_kubernetes() {
    let api = limited(json!({"pods": "5", "requests.cpu": "1"})).await;
    let refused = message(api.create("pods", pod("silent")).await);
    let words = "pods \"silent\" is forbidden: failed quota: q: must specify requests.cpu for: c";
    assert_eq!(refused, (403, words.to_owned()));
    api.create("pods", with_cpu("one", "600m")).await.expect("it is created");
    assert_eq!(used(&api, "q").await, json!({"pods": "1", "requests.cpu": "600m"}));
    let refused = message(api.create("pods", with_cpu("two", "500m")).await);
    let words = "pods \"two\" is forbidden: exceeded quota: q, requested: requests.cpu=500m, \
                 used: requests.cpu=600m, limited: requests.cpu=1";
    assert_eq!(refused, (403, words.to_owned()));
    assert_eq!(used(&api, "q").await, json!({"pods": "1", "requests.cpu": "600m"}));
}

#[tokio::test]
async fn writes_at_once_never_pass_a_quota_together() {
    let apis: [Api; 2] = servers();
    apis[0].create("namespaces", named("default")).await.expect("the namespace is created");
    quota(&apis[0], "q", json!({"configmaps": "5"})).await;
    apis[1].names(QUOTAS, ListOptions::default()).await.expect("a list");
    let writes = (0..24).map(|at| {
        let api = &apis[at % 2];
        async move { api.create("configmaps", named(&format!("c{at}"))).await.is_ok() }
    });
    let stored = join_all(writes).await.into_iter().filter(|is_stored| *is_stored).count();
    assert_eq!(stored, 5);
    assert_eq!(used(&apis[1], "q").await, json!({"configmaps": "5"}));
}

#[tokio::test]
async fn writes_that_wait_together_are_charged_by_one_write_of_the_quota() {
    let storage = Breakable::new();
    let api = Api::on(storage.clone(), 1);
    api.create("namespaces", named("default")).await.expect("the namespace is created");
    quota(&api, "q", json!({"configmaps": "20"})).await;
    let before = storage.current_revision().await.expect("a revision").0;
    let writes = (0..24).map(|at| {
        let api = &api;
        async move { api.create("configmaps", named(&format!("c{at}"))).await.is_ok() }
    });
    let stored = join_all(writes).await.into_iter().filter(|is_stored| *is_stored).count();
    assert_eq!(stored, 20);
    assert_eq!(used(&api, "q").await, json!({"configmaps": "20"}));
    let written = storage.current_revision().await.expect("a revision").0 - before;
    assert_eq!(written, 22, "the first is charged alone, all others together");
}

#[tokio::test]
async fn what_a_failed_write_was_charged_is_given_back() {
    let api = limited(json!({"count/configmaps": "5"})).await;
    api.create("configmaps", named("a")).await.expect("it is created");
    api.create("configmaps", named("a")).await.expect_err("it already exists");
    assert_eq!(used(&api, "q").await, json!({"count/configmaps": "1"}));
    // A write that one quota allows and another rejects is charged to neither.
    quota(&api, "a-wide-one", json!({"configmaps": "5"})).await;
    quota(&api, "z-full-one", json!({"configmaps": "0"})).await;
    let (_, words) = message(api.create("configmaps", named("b")).await);
    assert!(words.contains("exceeded quota: z-full-one, requested: configmaps=1"), "{words}");
    assert_eq!(used(&api, "a-wide-one").await, json!({"configmaps": "0"}));
    let options = WriteOptions { dry_run: true, ..WriteOptions::default() };
    api.delete(&format!("{QUOTAS} z-full-one"), DeleteOptions::default()).await.expect("it is deleted");
    api.names(QUOTAS, ListOptions::default()).await.expect("a list");
    api.create_with("configmaps", named("b"), options).await.expect("it could be created");
    assert_eq!(used(&api, "a-wide-one").await, json!({"configmaps": "0"}));
}

#[tokio::test]
async fn an_update_is_charged_for_what_it_adds() {
    let api = limited(json!({"services": "1", "services.loadbalancers": "0"})).await;
    api.create("services", service("web", "ClusterIP")).await.expect("it is created");
    api.merge("services web", json!({"metadata": {"labels": {"a": "b"}}})).await.expect("no added usage");
    let balanced = json!({"spec": {"type": "LoadBalancer"}});
    let (code, words) = message(api.merge("services web", balanced).await);
    assert_eq!(code, 403, "{words}");
    assert!(words.ends_with("used: services.loadbalancers=0, limited: services.loadbalancers=0"));
}
