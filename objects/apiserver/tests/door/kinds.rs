//! Tests responses that are specific to one kind of object.

use super::*;

#[tokio::test]
async fn an_object_of_the_empty_namespace_is_told_that_its_namespace_is_missing() {
    let server = TestServer::new(|_| {}).await;
    let all = "/api/v1/namespaces//configmaps";
    let one = format!("{all}/a");
    let body = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"}}"#;
    let merge = ("content-type", "application/merge-patch+json");
    for (method, path, header, body) in [
        ("GET", one.as_str(), JSON, ""),
        ("PUT", &one, JSON, body),
        ("PATCH", &one, merge, "{}"),
        ("DELETE", &one, JSON, ""),
        ("DELETE", all, JSON, ""),
    ] {
        let answer = server.ask(method, path, &[header], body).await;
        assert_eq!(answer.code, 400, "{method} {path}: {}", answer.message());
        assert_eq!(answer.message(), "Namespace parameter required.", "{method} {path}");
        assert!(answer.json().get("details").is_none(), "{method} {path}");
    }
    let created = server.ask("POST", all, &[JSON], body).await;
    let why = "ConfigMap \"a\" is invalid: metadata.namespace: Required value";
    assert_eq!((created.code, created.message().as_str()), (422, why));
    assert_eq!(server.get(all).await.code, 200);
    assert_eq!(server.get("/api/v1/namespaces//nodes").await.code, 404);
}

#[tokio::test]
async fn a_deleted_collection_is_answered_in_the_version_that_was_asked_for() {
    let server = TestServer::new(|_| {}).await;
    let all = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
    let body = r#"{"apiVersion":"autoscaling/v1","kind":"HorizontalPodAutoscaler",
        "metadata":{"name":"a"},"spec":{"maxReplicas":3,"targetCPUUtilizationPercentage":70,
        "scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"a"}}}"#;
    assert_eq!(server.ask("POST", all, &[JSON], body).await.code, 201);
    let gone = server.ask("DELETE", all, &[], "").await.json();
    assert_eq!(gone["apiVersion"], "autoscaling/v1");
    assert_eq!(gone["items"][0]["spec"]["targetCPUUtilizationPercentage"], 70, "{gone}");
    assert!(gone["items"][0].get("kind").is_none(), "{gone}");
    assert_eq!(server.get(all).await.json()["items"], serde_json::json!([]));
}

#[tokio::test]
async fn the_status_of_a_flow_schema_takes_no_metadata_along() {
    let server = TestServer::new(|_| {}).await;
    let one = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/mine";
    let body = r#"{"apiVersion":"flowcontrol.apiserver.k8s.io/v1","kind":"FlowSchema",
        "metadata":{"name":"mine","labels":{"a":"b"}},
        "spec":{"priorityLevelConfiguration":{"name":"global-default"}}}"#;
    let all = one.trim_end_matches("/mine");
    assert_eq!(server.ask("POST", all, &[JSON], body).await.code, 201);
    let merge = ("content-type", "application/merge-patch+json");
    let patch = r#"{"metadata":{"labels":{"a":"c"},"annotations":{"x":"y"}}}"#;
    let patched = server.ask("PATCH", &format!("{one}/status"), &[merge], patch).await;
    assert_eq!((patched.code, &patched.json()["metadata"]["labels"]["a"]), (200, &"b".into()));
    assert!(patched.json()["metadata"].get("annotations").is_none());
}

#[tokio::test]
async fn a_refused_deletion_of_a_job_comes_with_its_warning() {
    let server = TestServer::new(|_| {}).await;
    let job = "/apis/batch/v1/namespaces/default/jobs/absent";
    let refused = server.ask("DELETE", job, &[], "").await;
    assert_eq!(refused.code, 404);
    assert!(
        refused.header("warning").contains("child pods are preserved"),
        "{:?}",
        refused.headers
    );
    let said = server.ask("DELETE", &format!("{job}?propagationPolicy=Orphan"), &[], "").await;
    assert_eq!((said.code, said.header("warning")), (404, ""));
    let all = "/apis/batch/v1/namespaces/default/jobs";
    assert!(server.ask("DELETE", all, &[], "").await.header("warning").contains("child pods"));
}

#[tokio::test]
async fn the_counter_of_a_daemon_sets_templates_stands_where_its_whole_object_does() {
    let server = TestServer::new(|_| {}).await;
    let all = "/apis/apps/v1/namespaces/default/daemonsets";
    let body = r#"{"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"name":"d"},"spec":{
        "selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},
        "spec":{"containers":[{"name":"c","image":"d"}]}}}}"#;
    assert_eq!(server.ask("POST", all, &[JSON], body).await.code, 201);
    const COUNTER: &str = "deprecated.daemonset.template.generation";
    let one = format!("{all}/d");
    let whole = server.get(&one).await.json();
    assert_eq!(whole["metadata"]["annotations"][COUNTER], "1");
    let shaped = |kind: &str| format!("application/json;as={kind};g=meta.k8s.io;v=v1");
    for (path, kind, at) in [
        (one.as_str(), "Table", "/rows/0/object/metadata"),
        (all, "Table", "/rows/0/object/metadata"),
        (&one, "PartialObjectMetadata", "/metadata"),
        (all, "PartialObjectMetadataList", "/items/0/metadata"),
    ] {
        let answer = server.ask("GET", path, &[("accept", &shaped(kind))], "").await.json();
        let metadata = answer.pointer(at).unwrap_or_else(|| panic!("{path} {kind}: {answer}"));
        assert_eq!(metadata["name"], "d", "{path} {kind}");
        assert!(metadata.get("annotations").is_none(), "{path} {kind}: {metadata}");
    }
    let initial = "watch=1&timeoutSeconds=1&sendInitialEvents=true&\
                   resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let watched = server.get(&format!("{all}?{initial}")).await;
    let text = String::from_utf8(watched.body.to_vec()).expect("text");
    let events = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let bookmark = events.into_iter().find(|event| event["type"] == "BOOKMARK").expect("the end");
    let annotations = &bookmark["object"]["metadata"]["annotations"];
    assert_eq!(annotations[COUNTER], "0");
    assert_eq!(annotations["k8s.io/initial-events-end"], "true");
}

#[tokio::test]
async fn a_service_without_a_name_is_told_of_the_address_that_it_cannot_have() {
    let server = TestServer::new(|_| {}).await;
    let all = "/api/v1/namespaces/default/services";
    let ask = async |path: &str, spec: &str| {
        let head = r#"{"apiVersion":"v1","kind":"Service","metadata":{},"spec":"#;
        let answer = server.ask("POST", path, &[JSON], format!("{head}{spec}}}")).await;
        assert_eq!(answer.code, 422, "{}", answer.message());
        answer.json()["details"]["causes"][0]["message"].as_str().unwrap_or_default().to_owned()
    };
    let cause = ask(all, r#"{"ports":[{"port":80}]}"#).await;
    assert!(cause.starts_with("Invalid value: [\"\"]: failed to allocate IP: "), "{cause}");
    assert!(cause.ends_with("is invalid: spec.parentRef.name: Required value"), "{cause}");
    let cause = ask(all, r#"{"clusterIP":"10.0.0.77","ports":[{"port":80}]}"#).await;
    let named = "Invalid value: [\"10.0.0.77\"]: failed to allocate IP 10.0.0.77: ";
    assert!(cause.starts_with(named), "{cause}");
    let nameless = "Required value: name or generateName is required";
    assert_eq!(ask(&format!("{all}?dryRun=All"), r#"{"ports":[{"port":80}]}"#).await, nameless);
    assert_eq!(ask(all, r#"{"clusterIP":"None","ports":[{"port":80}]}"#).await, nameless);
}

#[tokio::test]
async fn a_controller_revision_is_stored_with_gos_escapes() {
    const ALL: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let storage = Arc::new(MemoryStorage::default());
    let server = TestServer::over(Arc::clone(&storage), |_| {}).await;
    let one = format!("{ALL}/a");
    let merge = ("content-type", "application/merge-patch+json");
    let revision = r#"{"metadata":{"name":"a"},"revision":1,"data":{"run":"a<b && c>d"}}"#;
    for (method, path, header, body) in
        [("POST", ALL, JSON, revision), ("PATCH", &one, merge, r#"{"revision":2}"#)]
    {
        let response = server.ask(method, path, &[header], body).await;
        assert_eq!(response.json()["data"]["run"], "a<b && c>d", "{}", response.message());
        let state = storage.get("/controllerrevisions/default/a").await;
        let stored = state.expect("it is read").stored.expect("it exists").value;
        let stored = String::from_utf8_lossy(&stored);
        assert!(stored.contains(r#"{"run":"a\u003cb \u0026\u0026 c\u003ed"}"#), "{stored}");
    }
}
