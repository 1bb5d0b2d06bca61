//! Tests of the served resources: their storage keys, their versions, and the request options that
//! are rejected.

use super::*;

#[tokio::test]
async fn objects_are_stored_under_the_same_keys_as_in_kube_apiserver() {
    let api = Api::with_storage(Arc::new(MemoryStorage::new()), 1);
    let cases = [
        ("pods", "/pods/ns/n"),
        ("nodes", "/minions/n"),
        ("services", "/services/specs/ns/n"),
        ("endpoints", "/services/endpoints/ns/n"),
        ("replicationcontrollers", "/controllers/ns/n"),
        ("events.k8s.io/events", "/events/ns/n"),
        ("networking.k8s.io/ingresses", "/ingress/ns/n"),
        ("autoscaling/v1/horizontalpodautoscalers", "/horizontalpodautoscalers/ns/n"),
        ("batch/v1beta1/cronjobs", "/cronjobs/ns/n"),
        ("rbac.authorization.k8s.io/clusterroles", "/clusterroles/n"),
        ("apiregistration.k8s.io/apiservices", "/apiregistration.k8s.io/apiservices/n"),
        (
            "apiextensions.k8s.io/customresourcedefinitions",
            "/apiextensions.k8s.io/customresourcedefinitions/n",
        ),
    ];
    for (path, key) in cases {
        assert_eq!(api.resource(path).key("ns", "n"), key, "{path}");
    }
}

#[tokio::test]
async fn every_stored_resource_in_discovery_is_served() {
    let api = Api::with_storage(Arc::new(MemoryStorage::new()), 1);
    for facts in Schema::builtin().resources().iter().filter(|facts| facts.has_verb("list")) {
        let served = api.registry.resource(&facts.group, &facts.version, &facts.plural);
        assert!(served.is_some(), "{} {}", facts.api_version(), facts.plural);
    }
    let versions = |path: &str| {
        let served = api.resource(path);
        (served.stored_api_version(), served.is_stored_version())
    };
    assert_eq!(versions("batch/v1beta1/cronjobs"), ("batch/v1".to_owned(), false));
    assert_eq!(versions("events.k8s.io/events"), ("v1".to_owned(), false));
    assert_eq!(versions("apps/deployments"), ("apps/v1".to_owned(), true));
}

#[test]
fn invalid_options_are_rejected_with_kube_apiserver_messages() {
    let query = |text: &str| -> Vec<(String, String)> {
        text.split('&')
            .filter_map(|pair| pair.split_once('='))
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect()
    };
    let create = |text: &str| CreateOptions::for_create(&query(text)).map(|_| ());
    let list = |text: &str| ListOptions::from_query(&query(text)).map(|_| ());
    let delete = |text: &str| DeleteOptions::from_query(&query(text)).map(|_| ());
    let cases = [
        (
            create("dryRun=foo"),
            "CreateOptions.meta.k8s.io \"\" is invalid: dryRun: Unsupported value: [\"foo\"]: \
             supported values: \"All\"",
        ),
        (
            create("fieldValidation=foo"),
            "CreateOptions.meta.k8s.io \"\" is invalid: fieldValidation: Unsupported value: \
             \"foo\": supported values: \"\", \"Ignore\", \"Strict\", \"Warn\"",
        ),
        (
            create("fieldManager=a\u{1}"),
            "CreateOptions.meta.k8s.io \"\" is invalid: fieldManager: Invalid value: \"a\\x01\": \
             invalid character U+0001 (at position 1)",
        ),
        (list("limit=abc"), "strconv.ParseInt: parsing \"abc\": invalid syntax"),
        (
            list("resourceVersionMatch=Exact"),
            "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: \
             resourceVersionMatch is forbidden unless resourceVersion is provided",
        ),
        (
            list("sendInitialEvents=true"),
            "ListOptions.meta.k8s.io \"\" is invalid: sendInitialEvents: Forbidden: \
             sendInitialEvents is forbidden for list",
        ),
        (
            list("watch=1&sendInitialEvents=abc"),
            "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: Forbidden: \
             sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        ),
        (
            delete("propagationPolicy=abc"),
            "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Unsupported value: \
             \"abc\": supported values: \"Foreground\", \"Background\", \"Orphan\", \"nil\"",
        ),
        (
            delete("orphanDependents=true&propagationPolicy=Foreground"),
            "DeleteOptions.meta.k8s.io \"\" is invalid: propagationPolicy: Invalid value: \
             \"Foreground\": orphanDependents and deletionPropagation cannot be both set",
        ),
    ];
    for (outcome, message) in cases {
        assert_eq!(outcome.expect_err("it is rejected").message, message);
    }
    assert!(create("dryRun=All&unknown=1").is_ok());
    assert!(list("limit=-1&watch=0").is_ok());
}

#[tokio::test]
async fn protobuf_object_stored_by_kube_apiserver_can_be_read_and_patched() {
    let storage = Arc::new(MemoryStorage::new());
    let api = Api::with_storage(storage.clone(), 1);
    let object = json!({"apiVersion": "v1", "kind": "Namespace",
        "metadata": {"name": "default", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}});
    let served = api.resource("namespaces");
    let bytes =
        schema::protobuf::encode(&served.schema, served.type_id, &object).expect("it is encoded");
    storage.create("/namespaces/default", bytes, None).await.expect("it is stored");
    let read = api.get("namespaces default").await.expect("it is read");
    assert_eq!((&read["metadata"]["uid"], &read["status"]), (&json!("u"), &object["status"]));
    let patch = json!({"metadata": {"labels": {"a": "b"}}});
    let patched = api.merge("namespaces default", patch).await.expect("it is changed");
    assert_eq!(patched["metadata"]["labels"]["a"], "b");
    assert_eq!(patched["spec"], object["spec"]);
}
