//! Tests of stored values that cannot be decrypted or decoded.

use std::time::Duration;

use api_base::access::authz::{AlwaysDeny, Authorizers};
use api_storage::cache::{WatchEvent, Watcher};
use api_storage::encryption::{EncryptedStorage, EncryptionConfiguration};

use super::stored::store;
use super::*;

const BAD: &str = "/configmaps/default/bad";
/// Values that a server with another key, or of another release, may be able to read.
const FOREIGN: [&[u8]; 2] = [
    b"k8s:enc:aesgcm:v1:other:garbage",
    br#"{"apiVersion":"v2","kind":"ConfigMap","metadata":{"name":"bad"}}"#,
];
const DAMAGED: [&[u8]; 5] = [
    b"garbage",
    b"k8s\0garbage",
    br#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"bad"}}"#,
    br#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"bad"},"data":7}"#,
    br#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"bad"},"data":{]}"#,
];

fn ignoring_read_errors() -> DeleteOptions {
    DeleteOptions { ignore_read_errors: true, ..DeleteOptions::default() }
}

async fn names(api: &Api) -> Result<Vec<String>, Status> {
    api.list_names("configmaps", ListOptions::default()).await
}

/// Opens a watch on ConfigMaps that starts at the current revision.
async fn watch(api: &Api) -> Watcher {
    let options = ListOptions { send_initial_events: Some(false), ..ListOptions::default() };
    api.registry.watch(&api.context, &api.target("configmaps"), &options).await.expect("opened")
}

async fn next_event(watcher: &mut Watcher) -> String {
    match tokio::time::timeout(Duration::from_secs(60), watcher.next()).await.expect("an event") {
        Some(WatchEvent::Added(it)) => format!("added {}", it.object().name()),
        Some(WatchEvent::Modified(it)) => format!("modified {}", it.object().name()),
        Some(WatchEvent::Deleted(it)) => format!("deleted {}", it.object().name()),
        other => format!("{other:?}"),
    }
}

#[tokio::test]
async fn a_value_that_was_damaged_before_the_start_fails_lists_until_it_is_deleted() {
    for value in DAMAGED {
        let storage = Arc::new(MemoryStorage::new());
        storage.create(BAD, value.into(), None).await.expect("written");
        let api = Api::with_storage(storage, 1);
        api.create("namespaces", named("default")).await.expect("created");
        api.create("configmaps", named("good")).await.expect("created");
        assert_eq!(names(&api).await.expect_err("incomplete").code, 429);
        let all = api.target("configmaps");
        let watcher = api.registry.watch(&api.context, &all, &ListOptions::default()).await;
        assert_eq!(watcher.expect_err("incomplete").code, 429);
        for outcome in [
            api.get("configmaps bad").await,
            api.update("configmaps bad", named("bad")).await,
            api.merge("configmaps bad", json!({"data": {"a": "b"}})).await,
            api.list_names("configmaps bad", ListOptions::default()).await.map(Value::from),
        ] {
            let (code, message) = code_and_message(outcome);
            assert!(code == 500 && message.contains(BAD), "{message}");
        }
        api.delete("configmaps bad", DeleteOptions::default()).await.expect("deleted");
        assert_eq!(names(&api).await.expect("listed"), ["good"]);
    }
}

#[tokio::test]
async fn an_object_that_becomes_unreadable_is_reported_neither_as_deleted_nor_with_old_contents() {
    for value in FOREIGN.into_iter().chain(DAMAGED) {
        let api = Api::new().await;
        api.create("configmaps", named("bad")).await.expect("created");
        let mut watcher = watch(&api).await;
        store(&api, BAD, value).await;
        assert!(next_event(&mut watcher).await.contains("too old resource version"));
        assert_eq!(names(&api).await.expect_err("incomplete").code, 429);
        assert_eq!(code_and_message(api.merge("configmaps bad", json!({})).await).0, 500);
        api.delete("configmaps bad", ignoring_read_errors()).await.expect("deleted");
        assert!(names(&api).await.expect("listed").is_empty());
    }
}

#[tokio::test]
async fn an_unreadable_object_fails_only_the_lists_that_cover_it() {
    for value in FOREIGN.into_iter().chain(DAMAGED) {
        let api = Api::new().await;
        api.create("configmaps", named("good")).await.expect("created");
        store(&api, BAD, value).await;
        let by_label = ListOptions { label_selector: "a=b".to_owned(), ..ListOptions::default() };
        for options in [ListOptions::default(), by_label] {
            let failure = api.list_names("configmaps", options).await.expect_err("incomplete");
            assert!(failure.code == 429 && !failure.message.contains(BAD), "{failure:?}");
        }
        let page = ListOptions { limit: 500, ..ListOptions::default() };
        let failure = api.list_names("configmaps", page).await.expect_err("incomplete");
        assert!(failure.code == 500 && failure.message.contains(BAD), "{failure:?}");
        let other = api.list_names("configmaps good", ListOptions::default()).await;
        assert_eq!(other.expect("listed"), ["good"]);
    }
}

#[tokio::test]
async fn an_undecryptable_pod_fails_the_lists_and_idle_watches_of_every_node() {
    let api = Api::new().await;
    let on_node =
        || ListOptions { field_selector: "spec.nodeName=n".to_owned(), ..Default::default() };
    let open = async || api.registry.watch(&api.context, &api.target("pods"), &on_node()).await;
    let mut watcher = open().await.expect("opened");
    let (event, ()) =
        tokio::join!(next_event(&mut watcher), store(&api, "/pods/default/a", FOREIGN[0]));
    assert!(event.contains("too old resource version"), "{event}");
    assert_eq!(api.list_names("pods", on_node()).await.expect_err("incomplete").code, 429);
    assert_eq!(open().await.expect_err("incomplete").code, 429);
}

#[tokio::test]
async fn only_a_privileged_deletion_by_name_removes_an_unreadable_object() {
    let mut api = Api::new().await;
    store(&api, BAD, "garbage").await;
    api.create("configmaps", named("good")).await.expect("created");
    let (target, options) = (api.target("configmaps"), DeleteOptions::default());
    let list = ListOptions::default();
    let all = api.registry.delete_collection(&api.context, &target, &options, &list).await;
    assert_eq!(all.expect_err("incomplete").code, 429);
    let preconditions = Preconditions { uid: Some("u".to_owned()), ..Default::default() };
    let collected = DeleteOptions { preconditions, ..options.clone() };
    assert_eq!(code_and_message(api.delete("configmaps bad", collected).await).0, 500);
    let dry_run = DeleteOptions { dry_run: true, ..options.clone() };
    api.delete("configmaps bad", dry_run).await.expect("it would be deleted");
    api.set_user(User::named("ann", "staff"));
    api.context.authorizers = Some(Arc::new(Authorizers::new(vec![Arc::new(AlwaysDeny)])));
    assert_eq!(code_and_message(api.delete("configmaps bad", options).await).0, 403);
    assert_eq!(code_and_message(api.get("configmaps bad").await).0, 500);
}

fn encryption_config(names: &[&str]) -> EncryptionConfiguration {
    let keys = names.iter().map(|name| json!({"name": name, "secret": "MDEyMzQ1Njc4OWFiY2RlZg=="}));
    let providers = json!([{"aesgcm": {"keys": keys.collect::<Value>()}}]);
    let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["configmaps"], "providers": providers}]});
    EncryptionConfiguration::parse(&file.to_string()).expect("valid")
}

/// Returns a server that has only the encryption key `new`, on a store with `count` objects
/// encrypted with the key `old`.
async fn api_with_undecryptable_objects(count: usize) -> (Api, EncryptedStorage) {
    let memory: Arc<dyn Storage> = Arc::new(MemoryStorage::new());
    let with = |key| {
        EncryptedStorage::new(
            Arc::clone(&memory),
            "registry",
            Vec::new(),
            encryption_config(&[key]),
        )
    };
    let writer = Api::with_storage(Arc::new(with("old")), 1);
    writer.create("namespaces", named("default")).await.expect("created");
    for number in 0..count {
        writer.create("configmaps", named(&format!("old{number}"))).await.expect("created");
    }
    let storage = with("new");
    (Api::with_storage(Arc::new(storage.clone()), 2), storage)
}

#[tokio::test(start_paused = true)]
async fn undecryptable_objects_can_be_deleted_or_reappear_when_their_key_is_added() {
    let (api, storage) = api_with_undecryptable_objects(2).await;
    api.create("configmaps", named("new")).await.expect("created");
    assert_eq!(names(&api).await.expect_err("incomplete").code, 429);
    assert_eq!(
        code_and_message(api.delete("configmaps old0", DeleteOptions::default()).await).0,
        403
    );
    api.delete("configmaps old0", ignoring_read_errors()).await.expect("deleted");
    let (target, options) = (api.target("configmaps absent"), ListOptions::default());
    let mut watcher = api.registry.watch(&api.context, &target, &options).await.expect("opened");
    storage.set_configuration(encryption_config(&["new", "old"]));
    assert!(next_event(&mut watcher).await.contains("too old resource version"));
    assert_eq!(names(&api).await.expect("listed"), ["new", "old1"]);
}

#[tokio::test(start_paused = true)]
async fn undecryptable_objects_fail_lists_but_not_readiness() {
    let (api, _) = api_with_undecryptable_objects(11).await;
    let page = ListOptions { limit: 500, ..ListOptions::default() };
    let failure = api.list_names("configmaps", page).await.expect_err("no list");
    assert!(failure.message.contains("/registry/configmaps/default/old0"), "{failure:?}");
    api.create("configmaps", named("new")).await.expect("created");
    tokio::time::timeout(Duration::from_secs(60), api.registry.ready()).await.expect("ready");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_decrypts_no_object_of_a_resource_is_not_ready() {
    let (api, storage) = api_with_undecryptable_objects(1).await;
    let is_ready =
        async || tokio::time::timeout(Duration::from_secs(60), api.registry.ready()).await.is_ok();
    assert!(!is_ready().await);
    storage.set_configuration(encryption_config(&["new", "old"]));
    assert!(is_ready().await);
}
