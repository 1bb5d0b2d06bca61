//! Tests of a CRD with a conversion webhook, which converts `size` in v1 to `count` in v2.

use std::sync::atomic::{AtomicUsize, Ordering};

use api_base::calls::testing::{HttpsServer, Reply};
use api_storage::cache::WatchEvent;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use registry::ListOptions;

use super::*;

const V1: &str = "example.com/v1/tabs";
const V2: &str = "example.com/v2/tabs";
/// The size that makes the test webhook rename an object.
const RENAMED: i64 = 4;
/// The size that makes the test webhook never respond.
const HANGS: i64 = 5;

fn handle_conversion(_target: &str, body: Bytes) -> Reply {
    let mut review: Value = serde_json::from_slice(&body).expect("JSON");
    let mut request = review["request"].take();
    let desired_version = request["desiredAPIVersion"].take();
    for object in request["objects"].as_array_mut().expect("a list") {
        let size = object["size"].as_i64().or(object["count"].as_i64());
        match size {
            Some(RENAMED) => object["metadata"]["name"] = "other".into(),
            Some(HANGS) => return Reply::Hang,
            _ => {}
        }
        // Set both fields. The server prunes the field that the target version does not have.
        (object["size"], object["count"]) = (size.into(), size.into());
        object["apiVersion"] = desired_version.clone();
    }
    review["response"] = json!({"uid": request["uid"], "result": {"status": "Success"},
        "convertedObjects": request["objects"]});
    Reply::Json(review.to_string())
}

async fn with_webhook() -> (Server, HttpsServer) {
    with_handler(handle_conversion).await
}

async fn with_handler(handler: fn(&str, Bytes) -> Reply) -> (Server, HttpsServer) {
    let (_, server) = start_with_default_namespace().await;
    let webhook = HttpsServer::start("localhost", handler).await;
    let mut tabs = open_definition("tabs", "Tab");
    let schema = json!({"type": "object", "properties": {"count": {"type": "integer"}}});
    let v2 = json!({"name": "v2", "served": true, "schema": {"openAPIV3Schema": schema}});
    tabs["spec"]["versions"].as_array_mut().expect("a list").push(v2);
    tabs["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": {
        "conversionReviewVersions": ["v1"],
        "clientConfig": {"url": webhook.url("/"), "caBundle": STANDARD.encode(&webhook.ca)},
    }});
    server.create(DEFINITIONS, tabs).await.expect("valid");
    server.wait_for("tabs.example.com", is_established).await;
    (server, webhook)
}

#[tokio::test]
async fn a_list_is_converted_in_batches() {
    let (server, webhook) = with_webhook().await;
    for number in 0..20 {
        let metadata =
            json!({"name": format!("t{number}"), "annotations": {"a": "x".repeat(60_000)}});
        server.create(V1, json!({"metadata": metadata, "size": 3})).await.expect("valid");
    }
    let (target, options) = (server.target(V2), ListOptions::default());
    let cache = server.registry.cache(&target.resource);
    let filled = async { while cache.ready().await.is_err() {} };
    tokio::time::timeout(TIMEOUT, filled).await.expect("the cache fills");
    assert_eq!(webhook.requests.load(Ordering::SeqCst), 2, "1.2 MB in batches of 1 MiB");
    let listed =
        server.registry.list(&system_context(), &target, &options).await.expect("converted");
    assert_eq!(listed.items.len(), 20);
    assert!(listed.items.iter().all(|item| item.json().ends_with(b"\"count\":3}")));
}

#[tokio::test]
async fn objects_within_the_limits_of_a_request_can_be_converted_together() {
    let (server, _webhook) = with_webhook().await;
    let wide = json!({"list": vec![json!({}); schema::size::OBJECTS_MAX / 2 + 1]});
    for (name, spec) in [("a", wide.clone()), ("b", wide), ("c", nested(99))] {
        server.create(V1, json!({"metadata": {"name": name}, "spec": spec})).await.expect("valid");
    }
    let (target, options) = (server.target(V2), ListOptions::default());
    let cache = server.registry.cache(&target.resource);
    let filled = async { while cache.ready().await.is_err() {} };
    tokio::time::timeout(TIMEOUT, filled).await.expect("the cache fills");
    let listed = server.registry.list(&system_context(), &target, &options).await;
    assert_eq!(listed.expect("converted").items.len(), 3);
}

#[tokio::test]
async fn create_fails_if_the_conversion_webhook_changes_the_name() {
    let (server, _webhook) = with_webhook().await;
    let rejection = server.create(V2, json!({"metadata": {"name": "a"}, "count": RENAMED})).await;
    let expected = "conversion webhook for example.com/v2, Kind=Tab returned invalid object: must \
                  have the same name: a != other";
    assert_eq!(rejection.expect_err("renamed").message, expected);
    assert_eq!(server.get(&format!("{V1} a")).await.expect_err("not stored").code, 404);
}

#[tokio::test]
async fn stored_patch_is_not_repeated_if_converting_the_response_fails() {
    // The patched object is converted to v1 once for the store, and once more for the response.
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let (server, _webhook) = with_handler(|target, body| {
        let review: Value = serde_json::from_slice(&body).expect("JSON");
        let is_patched = review["request"]["objects"][0]["count"].as_i64() == Some(7);
        if is_patched && CALLS.fetch_add(1, Ordering::SeqCst) == 1 {
            return Reply::Json("{}".to_owned());
        }
        handle_conversion(target, body)
    })
    .await;
    server.create(V2, json!({"metadata": {"name": "a"}, "count": 2})).await.expect("valid");
    // Only a write that starts from the cache is repeated after an error.
    let target = server.target(V2);
    let cache = server.registry.cache(&target.resource);
    let cached = async {
        while cache.peek(Some("default"), "a").is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, cached).await.expect("the cache fills");
    let patched = server.merge(&format!("{V2} a"), json!({"count": 7})).await;
    assert_eq!(patched.expect_err("the patch ran once").code, 500);
    let stored = server.get(&format!("{V1} a")).await.expect("stored");
    assert_eq!(stored["size"].as_i64(), Some(7));
}

#[tokio::test]
async fn hung_conversion_webhook_times_out() {
    let (server, _webhook) = with_webhook().await;
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    let rejection = server.create(V2, json!({"metadata": {"name": "a"}, "count": HANGS})).await;
    let rejection = rejection.expect_err("no response").message;
    assert!(rejection.ends_with("?timeout=30s\": context deadline exceeded"), "{rejection}");
    assert_eq!(start.elapsed().as_secs(), 30);
}

#[tokio::test]
async fn version_cache_recovers_when_the_unconvertible_object_is_fixed() {
    let (server, _webhook) = with_webhook().await;
    let target = server.target(V2);
    let cache = server.registry.cache(&target.resource);
    while cache.ready().await.is_err() {}
    let options = ListOptions::default();
    let mut watcher =
        server.registry.watch(&system_context(), &target, &options).await.expect("open");
    server.create(V1, json!({"metadata": {"name": "a"}, "size": RENAMED})).await.expect("valid");
    server.merge(&format!("{V1} a"), json!({"size": 2})).await.expect("needs no conversion");
    let event = tokio::time::timeout(TIMEOUT, watcher.next()).await.expect("it is not stuck");
    assert!(matches!(event, None | Some(WatchEvent::Error(_))), "a watch ends at a gap");
    while cache.ready().await.is_err() {}
    assert!(cache.peek(Some("default"), "a").expect("cached").json().ends_with(b"\"count\":2}"));
}

#[tokio::test]
async fn version_cache_serves_no_old_state_while_an_object_cannot_be_converted() {
    let (server, _webhook) = with_webhook().await;
    let (target, context) = (server.target(V2), system_context());
    while server.registry.cache(&target.resource).ready().await.is_err() {}
    let cached = ListOptions { resource_version: "0".to_owned(), ..ListOptions::default() };
    let mut watcher = server.registry.watch(&context, &target, &cached).await.expect("open");
    server.create(V1, json!({"metadata": {"name": "a"}, "size": RENAMED})).await.expect("valid");
    let event = tokio::time::timeout(TIMEOUT, watcher.next()).await.expect("the watch ends");
    assert!(matches!(event, Some(WatchEvent::Error(_))), "{event:?}");
    let listed = server.registry.list(&context, &target, &cached).await;
    assert_eq!(listed.expect_err("the cache has missed a change").code, 429);
}

#[tokio::test]
async fn deleting_a_crd_removes_its_objects_while_its_webhook_is_down() {
    let (server, webhook) = with_webhook().await;
    server.create(V2, json!({"metadata": {"name": "a"}, "count": 2})).await.expect("valid");
    let key = server.target(V1).resource.key("default", "a");
    webhook.stop().await;
    server.delete(&format!("{DEFINITIONS} tabs.example.com")).await.expect("marked");
    server.wait_for("tabs.example.com", |it| it.is_none()).await;
    assert_eq!(server.registry.storage().get(&key).await.expect("memory").stored, None);
}
