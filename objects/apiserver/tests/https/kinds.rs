//! Tests responses that are specific to one kind of object.

use super::*;

#[tokio::test]
async fn requests_with_an_empty_namespace_report_the_missing_namespace() {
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
        let response = server.request(method, path, &[header], body).await;
        assert_eq!(response.code, 400, "{method} {path}: {}", response.message());
        assert_eq!(response.message(), "Namespace parameter required.", "{method} {path}");
        assert!(response.json().get("details").is_none(), "{method} {path}");
    }
    let created = server.request("POST", all, &[JSON], body).await;
    let expected = "ConfigMap \"a\" is invalid: metadata.namespace: Required value";
    assert_eq!((created.code, created.message().as_str()), (422, expected));
    assert_eq!(server.get(all).await.code, 200);
    assert_eq!(server.get("/api/v1/namespaces//nodes").await.code, 404);
}

#[tokio::test]
async fn delete_collection_responds_in_the_requested_api_version() {
    let server = TestServer::new(|_| {}).await;
    let all = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers";
    let body = r#"{"apiVersion":"autoscaling/v1","kind":"HorizontalPodAutoscaler",
        "metadata":{"name":"a"},"spec":{"maxReplicas":3,"targetCPUUtilizationPercentage":70,
        "scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"a"}}}"#;
    assert_eq!(server.request("POST", all, &[JSON], body).await.code, 201);
    let gone = server.request("DELETE", all, &[], "").await.json();
    assert_eq!(gone["apiVersion"], "autoscaling/v1");
    assert_eq!(gone["items"][0]["spec"]["targetCPUUtilizationPercentage"], 70, "{gone}");
    assert!(gone["items"][0].get("kind").is_none(), "{gone}");
    assert_eq!(server.get(all).await.json()["items"], serde_json::json!([]));
}

#[tokio::test]
async fn flow_schema_status_update_ignores_metadata_changes() {
    let server = TestServer::new(|_| {}).await;
    let one = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/mine";
    let body = r#"{"apiVersion":"flowcontrol.apiserver.k8s.io/v1","kind":"FlowSchema",
        "metadata":{"name":"mine","labels":{"a":"b"}},
        "spec":{"priorityLevelConfiguration":{"name":"global-default"}}}"#;
    let all = one.trim_end_matches("/mine");
    assert_eq!(server.request("POST", all, &[JSON], body).await.code, 201);
    let merge = ("content-type", "application/merge-patch+json");
    let patch = r#"{"metadata":{"labels":{"a":"c"},"annotations":{"x":"y"}}}"#;
    let patched = server.request("PATCH", &format!("{one}/status"), &[merge], patch).await;
    assert_eq!((patched.code, &patched.json()["metadata"]["labels"]["a"]), (200, &"b".into()));
    assert!(patched.json()["metadata"].get("annotations").is_none());
}

#[tokio::test]
async fn failed_job_deletion_still_warns_that_child_pods_are_preserved() {
    let server = TestServer::new(|_| {}).await;
    let job = "/apis/batch/v1/namespaces/default/jobs/absent";
    let rejected = server.request("DELETE", job, &[], "").await;
    assert_eq!(rejected.code, 404);
    assert!(
        rejected.header("warning").contains("child pods are preserved"),
        "{:?}",
        rejected.headers
    );
    let orphaned =
        server.request("DELETE", &format!("{job}?propagationPolicy=Orphan"), &[], "").await;
    assert_eq!((orphaned.code, orphaned.header("warning")), (404, ""));
    let all = "/apis/batch/v1/namespaces/default/jobs";
    assert!(server.request("DELETE", all, &[], "").await.header("warning").contains("child pods"));
}

#[tokio::test]
async fn daemon_set_template_generation_annotation_appears_only_on_full_objects() {
    let server = TestServer::new(|_| {}).await;
    let all = "/apis/apps/v1/namespaces/default/daemonsets";
    let body = r#"{"apiVersion":"apps/v1","kind":"DaemonSet","metadata":{"name":"d"},"spec":{
        "selector":{"matchLabels":{"a":"b"}},"template":{"metadata":{"labels":{"a":"b"}},
        "spec":{"containers":[{"name":"c","image":"d"}]}}}}"#;
    assert_eq!(server.request("POST", all, &[JSON], body).await.code, 201);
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
        let response = server.request("GET", path, &[("accept", &shaped(kind))], "").await.json();
        let metadata = response.pointer(at).unwrap_or_else(|| panic!("{path} {kind}: {response}"));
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
async fn creating_a_nameless_service_reports_an_ip_allocation_failure() {
    let server = TestServer::new(|_| {}).await;
    let all = "/api/v1/namespaces/default/services";
    let first_cause = async |path: &str, spec: &str| {
        let head = r#"{"apiVersion":"v1","kind":"Service","metadata":{},"spec":"#;
        let response = server.request("POST", path, &[JSON], format!("{head}{spec}}}")).await;
        assert_eq!(response.code, 422, "{}", response.message());
        response.json()["details"]["causes"][0]["message"].as_str().unwrap_or_default().to_owned()
    };
    let cause = first_cause(all, r#"{"ports":[{"port":80}]}"#).await;
    assert!(cause.starts_with("Invalid value: [\"\"]: failed to allocate IP: "), "{cause}");
    assert!(cause.ends_with("is invalid: spec.parentRef.name: Required value"), "{cause}");
    let cause = first_cause(all, r#"{"clusterIP":"10.0.0.77","ports":[{"port":80}]}"#).await;
    let named = "Invalid value: [\"10.0.0.77\"]: failed to allocate IP 10.0.0.77: ";
    assert!(cause.starts_with(named), "{cause}");
    let nameless = "Required value: name or generateName is required";
    assert_eq!(
        first_cause(&format!("{all}?dryRun=All"), r#"{"ports":[{"port":80}]}"#).await,
        nameless
    );
    assert_eq!(first_cause(all, r#"{"clusterIP":"None","ports":[{"port":80}]}"#).await, nameless);
}

#[tokio::test]
async fn controller_revision_is_stored_with_go_html_escapes() {
    const ALL: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let storage = Arc::new(MemoryStorage::default());
    let server = TestServer::with_storage(Arc::clone(&storage), |_| {}).await;
    let one = format!("{ALL}/a");
    let merge = ("content-type", "application/merge-patch+json");
    let revision = r#"{"metadata":{"name":"a"},"revision":1,"data":{"run":"a<b && c>d"}}"#;
    for (method, path, header, body) in
        [("POST", ALL, JSON, revision), ("PATCH", &one, merge, r#"{"revision":2}"#)]
    {
        let response = server.request(method, path, &[header], body).await;
        assert_eq!(response.json()["data"]["run"], "a<b && c>d", "{}", response.message());
        let state = storage.get("/controllerrevisions/default/a").await;
        let stored = state.expect("it is read").stored.expect("it exists").value;
        let stored = String::from_utf8_lossy(&stored);
        assert!(stored.contains(r#"{"run":"a\u003cb \u0026\u0026 c\u003ed"}"#), "{stored}");
    }
}

#[tokio::test]
async fn watch_of_a_table_marks_the_end_of_the_initial_events_in_a_row() {
    let server = TestServer::new(|_| {}).await;
    let path = "/api/v1/pods?watch=1&timeoutSeconds=1&sendInitialEvents=true&includeObject=None&\
                resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let table = ("accept", "application/json;as=Table;g=meta.k8s.io;v=v1");
    let watched = server.request("GET", path, &[table], "").await;
    let mut events = serde_json::Deserializer::from_slice(&watched.body).into_iter::<Value>();
    let bookmark = events.next().expect("an event").expect("JSON");
    let annotations = &bookmark["object"]["rows"][0]["object"]["metadata"]["annotations"];
    assert_eq!(annotations["k8s.io/initial-events-end"], "true", "{bookmark}");
}
