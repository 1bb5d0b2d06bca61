//! Tests that three registries on one storage behave as a single API.

use std::collections::BTreeSet;

use super::*;

async fn three_registries() -> Vec<Arc<Api>> {
    let storage = Arc::new(MemoryStorage::new());
    let apis: Vec<Arc<Api>> =
        (1..=3).map(|seed| Arc::new(Api::with_storage(storage.clone(), seed))).collect();
    apis[0].create("namespaces", named("default")).await.expect("the namespace is created");
    apis
}

/// Runs `f` concurrently on every registry, `times` times on each.
async fn run_on_all<F, Fut>(apis: &[Arc<Api>], times: usize, f: F) -> Vec<Value>
where
    F: Fn(Arc<Api>, usize) -> Fut,
    Fut: Future<Output = Result<Value, Status>> + Send + 'static,
{
    let mut tasks = Vec::new();
    for n in 0..times {
        for api in apis {
            tasks.push(tokio::spawn(f(Arc::clone(api), n)));
        }
    }
    let mut responses = Vec::new();
    for task in tasks {
        responses.push(task.await.expect("the task ends").expect("the request succeeds"));
    }
    responses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_registries_allocate_distinct_ips_ports_and_names() {
    let apis = three_registries().await;
    let created = run_on_all(&apis, 20, |api, _| async move {
        let mut object = service("x", "NodePort");
        object["metadata"] = json!({"generateName": "s-"});
        api.create("services", object).await
    })
    .await;
    let distinct = |path: &[&str]| {
        let at = |object: &Value| path.iter().fold(object.clone(), |at, key| at[*key].clone());
        created.iter().map(|object| at(object).to_string()).collect::<BTreeSet<_>>().len()
    };
    assert_eq!(created.len(), 60);
    assert_eq!(distinct(&["spec", "clusterIP"]), 60);
    assert_eq!(distinct(&["metadata", "name"]), 60);
    assert_eq!(distinct(&["metadata", "uid"]), 60);
    assert_eq!(distinct(&["metadata", "resourceVersion"]), 60);
    let ports: BTreeSet<String> =
        created.iter().map(|object| object["spec"]["ports"][0]["nodePort"].to_string()).collect();
    assert_eq!(ports.len(), 60);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_patches_through_several_registries_are_all_applied() {
    let apis = three_registries().await;
    apis[0].create("configmaps", named("a")).await.expect("it is created");
    let apis_by_index: Vec<usize> = (0..apis.len()).collect();
    assert_eq!(apis_by_index.len(), 3);
    let mut tasks = Vec::new();
    for (index, api) in apis.iter().enumerate() {
        for n in 0..20 {
            let api = Arc::clone(api);
            tasks.push(tokio::spawn(async move {
                let key = format!("k{index}-{n}");
                api.merge("configmaps a", json!({"data": {key: "v"}})).await
            }));
        }
    }
    for task in tasks {
        task.await.expect("the task ends").expect("the patch is done");
    }
    for api in &apis {
        let object = api.get("configmaps a").await.expect("the object exists");
        assert_eq!(object["data"].as_object().expect("a map").len(), 60);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_concurrent_update_from_the_same_revision_succeeds() {
    let apis = three_registries().await;
    let created = apis[0].create("configmaps", named("a")).await.expect("it is created");
    let mut tasks = Vec::new();
    for (index, api) in apis.iter().enumerate() {
        let (api, mut object) = (Arc::clone(api), created.clone());
        object["data"] = json!({"by": index.to_string()});
        tasks.push(tokio::spawn(async move { api.update("configmaps a", object).await }));
    }
    let mut won = 0;
    for task in tasks {
        match task.await.expect("the task ends") {
            Ok(_) => won += 1,
            Err(status) => assert_eq!(status.code, 409, "{status}"),
        }
    }
    assert_eq!(won, 1);
}

#[tokio::test]
async fn write_through_one_registry_can_be_read_and_updated_through_another() {
    let apis = three_registries().await;
    for round in 0..10 {
        let name = format!("c{round}");
        let path = format!("configmaps {name}");
        let created = apis[0].create("configmaps", named(&name)).await.expect("it is created");
        assert_eq!(apis[1].get(&path).await.expect("it is read elsewhere"), created);
        let patch = json!({"data": {"x": "y"}});
        let patched = apis[2].merge(&path, patch).await.expect("it is patched elsewhere");
        // A PUT with the latest revision must not be rejected because of a stale cache.
        let mut object = patched.clone();
        object["data"] = json!({"x": "z"});
        let put = apis[0].update(&path, object).await.expect("the revision is the newest");
        assert!(revision(&put) > revision(&patched));
        apis[1].delete(&path, DeleteOptions::default()).await.expect("it is deleted");
        assert_eq!(code_and_message(apis[2].get(&path).await).0, 404);
        assert_eq!(code_and_message(apis[0].merge(&path, json!({})).await).0, 404);
    }
}
