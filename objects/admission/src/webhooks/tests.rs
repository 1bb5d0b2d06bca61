//! Tests of admission webhooks, in which an in-memory registry calls a test webhook server.

mod with_other_stages;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api_base::access::user::{MASTERS, User};
use api_base::audit::Annotations;
use api_base::calls::testing::{HttpsServer, Reply};
use api_base::status::Status;
use api_storage::storage::MemoryStorage;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use registry::{
    Body, CreateOptions, DeleteOptions, Input, PatchKind, PatchOptions, Registry, RegistryOptions,
    RequestContext, Target,
};
use resources::KINDS;
use schema::{Value, typed};
use serde_json::json;

use crate::{AdmissionOptions, install};

const MUTATING: &str = "mutatingwebhookconfigurations";
const VALIDATING: &str = "validatingwebhookconfigurations";

/// A test fixture: a registry, a webhook server, and the path and request of each review that the
/// server received.
struct WebhookApi {
    registry: Arc<Registry>,
    context: RequestContext,
    server: HttpsServer,
    requests: Arc<Mutex<Vec<(String, Value)>>>,
}

/// Returns a webhook response that allows the request.
fn allowed() -> Value {
    json!({"allowed": true})
}

/// Returns a webhook response that patches the object with `operations`.
fn patch(operations: &Value) -> Value {
    let patch = STANDARD.encode(operations.to_string());
    json!({"allowed": true, "patch": patch, "patchType": "JSONPatch"})
}

impl WebhookApi {
    /// Starts the fixture. `handler` receives the URL path and the admission request, and returns
    /// the server's reply.
    async fn new(handler: impl Fn(&str, &Value) -> Reply + Send + Sync + 'static) -> Self {
        let requests = Arc::<Mutex<Vec<(String, Value)>>>::default();
        let recorded = Arc::clone(&requests);
        let server = HttpsServer::start("hooks", move |head, body: Bytes| {
            let path = head.split([' ', '?']).nth(1).unwrap_or_default().to_owned();
            let review: Value = serde_json::from_slice(&body).expect("the request is JSON");
            let reply = handler(&path, &review["request"]);
            recorded.lock().push((path, review["request"].clone()));
            reply
        })
        .await;
        let storage = Arc::new(MemoryStorage::new());
        let registry =
            Registry::new(KINDS, storage, RegistryOptions::default()).expect("a valid registry");
        let disabled = vec!["ServiceAccount".to_owned()];
        install(&registry, &AdmissionOptions { disabled, ..Default::default() });
        let user = Arc::new(User::named("tester", MASTERS));
        let context = RequestContext { user, ..RequestContext::default() };
        let api = Self { registry, context, server, requests };
        let namespace = json!({"metadata": {"name": "default", "labels": {"team": "a"}}});
        api.create("namespaces", namespace).await.expect("created");
        api
    }

    /// Starts the fixture with a handler that returns only the `response` field of the
    /// AdmissionReview.
    async fn with_responses(
        handler: impl Fn(&str, &Value) -> Value + Send + Sync + 'static,
    ) -> Self {
        Self::new(move |path, request| Reply::Json(review(request, handler(path, request)))).await
    }

    fn target(&self, path: &str) -> Target {
        let (path, name) = path.split_once(' ').unwrap_or((path, ""));
        let (name, subresource) = name.split_once(' ').unwrap_or((name, ""));
        let (group, plural) = path.split_once('/').unwrap_or(("", path));
        let resource = self.registry.resource(group, "v1", plural).expect("served");
        let namespace = if resource.namespaced() { "default" } else { "" }.to_owned();
        let subresource = Some(subresource.to_owned()).filter(|name| !name.is_empty());
        Target { resource, namespace, name: name.to_owned(), subresource }
    }

    fn input(target: &Target, mut value: Value) -> Input {
        let body = target.resource.body_type(target.subresource.as_deref()).expect("a body");
        let version = if body.group.is_empty() {
            body.version.to_owned()
        } else {
            format!("{}/{}", body.group, body.version)
        };
        value["apiVersion"] = version.into();
        value["kind"] = body.kind.into();
        let schema = &target.resource.schema;
        let value = typed::normalize(schema, body.type_id, value).expect("an object of the kind");
        Input { value, ..Input::default() }
    }

    async fn create(&self, path: &str, value: Value) -> Result<Value, Status> {
        self.create_with(path, value, &CreateOptions::default()).await
    }

    async fn create_with(
        &self,
        path: &str,
        value: Value,
        options: &CreateOptions,
    ) -> Result<Value, Status> {
        let target = self.target(path);
        let input = Self::input(&target, value);
        let response = self.registry.create(&self.context, &target, input, options).await?;
        let (Body::Object(bytes) | Body::Status(bytes)) = response.body;
        Ok(serde_json::from_slice(&bytes).expect("JSON"))
    }

    /// Waits until the cache contains all earlier writes. Otherwise a write might be retried and
    /// call the webhooks again.
    async fn wait_for_cache(&self, target: &Target) {
        let all = Target { name: String::new(), subresource: None, ..target.clone() };
        self.registry.list(&self.context, &all, &Default::default()).await.expect("a list");
    }

    async fn merge(&self, path: &str, patch: &Value) -> Result<Value, Status> {
        let (target, patch) = (self.target(path), patch.to_string());
        self.wait_for_cache(&target).await;
        let options = PatchOptions::default();
        let (registry, kind) = (&self.registry, PatchKind::Merge);
        let response =
            registry.patch(&self.context, &target, kind, patch.as_bytes(), &options).await?;
        Ok(serde_json::from_slice(response.body.bytes()).expect("JSON"))
    }

    async fn delete(&self, path: &str) -> Result<(), Status> {
        let (target, options) = (self.target(path), DeleteOptions::default());
        self.wait_for_cache(&target).await;
        self.registry.delete(&self.context, &target, &options).await.map(drop)
    }

    /// Configures one webhook, with `overrides` overriding the default fields, and waits until the
    /// configuration is cached.
    async fn configure(&self, plural: &str, name: &str, overrides: Value) {
        let mut webhook = json!({
            "name": format!("{name}.example.com"),
            "clientConfig": {
                "url": self.server.url(&format!("/{name}")),
                "caBundle": STANDARD.encode(&self.server.ca),
            },
            "rules": [{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"],
                "resources": ["configmaps", "deployments/*"]}],
            "admissionReviewVersions": ["v1"], "sideEffects": "None",
        });
        for (field, value) in overrides.as_object().into_iter().flatten() {
            webhook[field] = value.clone();
        }
        let path = format!("admissionregistration.k8s.io/{plural}");
        let configuration = json!({"metadata": {"name": name}, "webhooks": [webhook]});
        let created = self.create(&path, configuration).await.expect("a valid configuration");
        let revision = created["metadata"]["resourceVersion"].as_str().map(str::parse);
        let revision =
            revision.expect("stored").map(api_storage::storage::Revision).expect("a number");
        let resource = self.target(&path).resource;
        self.registry.cache(&resource).wait_for_revision(revision).await.expect("cached");
    }

    /// Returns the webhook paths that were called since the last call of this method.
    fn take_called_paths(&self) -> Vec<String> {
        self.requests.lock().drain(..).map(|(path, _)| path).collect()
    }
}

fn review(request: &Value, mut response: Value) -> String {
    if response["uid"].is_null() {
        response["uid"] = request["uid"].clone();
    }
    let kind = "AdmissionReview";
    json!({"kind": kind, "apiVersion": "admission.k8s.io/v1", "response": response}).to_string()
}

fn config_map(name: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {"a": "1"}})
}

fn code_and_message(result: Result<Value, Status>) -> (u16, String) {
    let status = result.expect_err("rejected");
    (status.code, status.message)
}

#[tokio::test]
async fn a_patch_whose_base64_is_wrapped_into_lines_is_applied() {
    let api = WebhookApi::with_responses(|_, _| {
        let mut response = patch(&json!([{"op": "add", "path": "/data/b", "value": "2"}]));
        let (first, second) = response["patch"].as_str().expect("a patch").split_at(30);
        response["patch"] = format!("{first}\n{second}\n").into();
        response
    })
    .await;
    api.configure(MUTATING, "m", json!({})).await;
    let created = api.create("configmaps", config_map("a")).await.expect("created");
    assert_eq!(created["data"], json!({"a": "1", "b": "2"}));
}

#[tokio::test]
async fn webhook_receives_all_attributes_of_a_request() {
    let api = WebhookApi::with_responses(|_, _| allowed()).await;
    api.configure(VALIDATING, "v", json!({})).await;
    api.create("configmaps", config_map("a")).await.expect("created");
    api.merge("configmaps a", &json!({"data": {"a": "2"}})).await.expect("changed");
    api.delete("configmaps a").await.expect("deleted");
    let requests: Vec<Value> = api.requests.lock().iter().map(|(_, it)| it.clone()).collect();
    let operations: Vec<_> = requests.iter().map(|it| it["operation"].clone()).collect();
    assert_eq!(operations, ["CREATE", "UPDATE", "DELETE"]);
    let kind = json!({"group": "", "version": "v1", "kind": "ConfigMap"});
    let resource = json!({"group": "", "version": "v1", "resource": "configmaps"});
    for request in &requests {
        assert_eq!((&request["kind"], &request["requestKind"]), (&kind, &kind));
        assert_eq!((&request["resource"], &request["requestResource"]), (&resource, &resource));
        assert_eq!((&request["name"], &request["namespace"]), (&json!("a"), &json!("default")));
        assert_eq!(request["userInfo"], json!({"username": "tester", "groups": [MASTERS]}));
        assert_eq!(request["dryRun"], false);
    }
    let [created, changed, deleted] = requests.as_slice() else { panic!("three requests") };
    assert_eq!(created["oldObject"], Value::Null);
    assert!(created["object"]["metadata"]["uid"].is_string(), "the complete object is sent");
    assert_eq!(
        (&changed["object"]["data"], &changed["oldObject"]["data"]),
        (&json!({"a": "2"}), &json!({"a": "1"}))
    );
    assert_eq!(
        (&deleted["object"], &deleted["oldObject"]["data"]),
        (&Value::Null, &json!({"a": "2"}))
    );
    assert!(deleted["oldObject"]["metadata"]["resourceVersion"].is_string());
    assert_eq!(deleted["options"]["kind"], "DeleteOptions");
}

#[tokio::test]
async fn webhooks_run_in_name_order_and_are_reinvoked_after_later_changes() {
    let api = WebhookApi::with_responses(|path, request| {
        let has_both = request["object"]["data"]["b"].is_string();
        match path {
            "/b" if !has_both => patch(&json!([{"op": "add", "path": "/data/b", "value": "2"}])),
            _ => allowed(),
        }
    })
    .await;
    api.configure(MUTATING, "c", json!({"reinvocationPolicy": "IfNeeded"})).await;
    api.configure(MUTATING, "a", json!({"reinvocationPolicy": "IfNeeded"})).await;
    api.configure(MUTATING, "b", json!({})).await;
    api.configure(MUTATING, "a0", json!({})).await;
    api.configure(VALIDATING, "v", json!({})).await;
    let created = api.create("configmaps", config_map("x")).await.expect("created");
    assert_eq!(created["data"], json!({"a": "1", "b": "2"}));
    // The second round calls the webhooks that ran before the change and requested reinvocation.
    assert_eq!(api.take_called_paths(), ["/a", "/a0", "/b", "/c", "/a", "/v"]);
    // If no webhook changes the object, there is no second round.
    let mut whole = config_map("y");
    whole["data"]["b"] = "2".into();
    api.create("configmaps", whole).await.expect("created");
    assert_eq!(api.take_called_paths(), ["/a", "/a0", "/b", "/c", "/v"]);
}

#[tokio::test]
async fn mutated_object_is_decoded_defaulted_and_validated_again() {
    let api = WebhookApi::with_responses(|_, request| match request["name"].as_str() {
        Some("grows") => patch(&json!([{"op": "add", "path": "/spec/template/spec/containers/1",
            "value": {"name": "added", "image": "i"}}])),
        Some("wrong") => patch(&json!([{"op": "replace", "path": "/spec/replicas", "value": -1}])),
        Some("other") => patch(&json!([{"op": "replace", "path": "/spec/replicas", "value": "x"}])),
        Some("moves") => {
            patch(&json!([{"op": "replace", "path": "/metadata/namespace", "value": "b"}]))
        }
        _ => patch(&json!([{"op": "remove", "path": "/spec/nothing"}])),
    })
    .await;
    let rules = json!([{"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"],
        "resources": ["deployments"]}]);
    api.configure(MUTATING, "m", json!({"rules": rules, "failurePolicy": "Ignore"})).await;
    let deployment = |name: &str| {
        json!({"metadata": {"name": name}, "spec": {"selector": {"matchLabels": {"a": "b"}},
            "template": {"metadata": {"labels": {"a": "b"}},
                "spec": {"containers": [{"name": "c", "image": "i"}]}}}})
    };
    let path = "apps/deployments";
    let created = api.create(path, deployment("grows")).await.expect("created");
    let added = &created["spec"]["template"]["spec"]["containers"][1];
    assert_eq!((&added["name"], &added["imagePullPolicy"]), (&json!("added"), &json!("Always")));
    let (code, text) = code_and_message(api.create(path, deployment("wrong")).await);
    assert_eq!(code, 422, "{text}");
    assert!(text.contains("spec.replicas: Invalid value: -1"), "{text}");
    assert_eq!(code_and_message(api.create(path, deployment("other")).await).0, 500);
    assert_eq!(code_and_message(api.create(path, deployment("moves")).await).0, 400);
    // A patch that cannot be applied is not a call failure, so `failurePolicy: Ignore` does not
    // apply.
    assert_eq!(code_and_message(api.create(path, deployment("unfit")).await).0, 500);
    let listed = api.registry.list(&api.context, &api.target(path), &Default::default()).await;
    assert_eq!(listed.expect("a list").items.len(), 1, "rejected creates stored nothing");
}

#[tokio::test]
async fn denial_message_names_the_webhook_and_its_reason() {
    let api = WebhookApi::with_responses(|_, request| match request["name"].as_str() {
        Some("silent") => json!({"allowed": false}),
        Some("code") => json!({"allowed": false, "status": {"code": 403, "message": "not you"}}),
        Some("reason") => json!({"allowed": false, "status": {"reason": "Mine", "code": 200}}),
        _ => json!({"allowed": false, "uid": "another"}),
    })
    .await;
    api.configure(VALIDATING, "v", json!({})).await;
    let by = "admission webhook \"v.example.com\" denied the request";
    for (name, code, text) in [
        ("silent", 400, format!("{by} without explanation")),
        ("code", 403, format!("{by}: not you")),
        ("reason", 400, format!("{by}: Mine")),
    ] {
        assert_eq!(
            code_and_message(api.create("configmaps", config_map(name)).await),
            (code, text)
        );
    }
    let (code, text) = code_and_message(api.create("configmaps", config_map("uid")).await);
    let prefix = "Internal error occurred: failed calling webhook \"v.example.com\": received \
                 invalid webhook response: expected response.uid=";
    assert!(code == 500 && text.starts_with(prefix), "{text}");
}

#[tokio::test]
async fn failure_policy_applies_when_a_webhook_returns_no_valid_response() {
    let value = "x".repeat(10 * 1024 * 1024);
    let operations = json!([{"op": "add", "path": "/data/x", "value": value}]);
    let large = review(&Value::Null, patch(&operations));
    let api = WebhookApi::new(move |path, request| match path {
        "/hangs" => Reply::Hang,
        "/endless" => Reply::Endless,
        "/text" => Reply::Json("rubbish".to_owned()),
        "/broken" => Reply::Code(500, "no\n".to_owned()),
        "/moved" => Reply::Redirect,
        "/large" => Reply::Json(large.clone()),
        _ => Reply::Json(review(request, allowed())),
    })
    .await;
    let table = [
        ("text", "Kind string \"json:\\\"kind,omitempty\\\"\" }"),
        ("broken", "an error on the server (\"no\") has prevented the request from succeeding"),
        (
            "moved",
            "the server responded with the status code 307 but did not return more \
                   information",
        ),
        ("endless", "the response is larger than 3145728 bytes"),
        ("large", "the response is larger than 3145728 bytes"),
        ("hangs", "context deadline exceeded"),
    ];
    for (name, expected) in table {
        // On a busy machine, a response of several megabytes can take longer than a second.
        let timeout_seconds = if name == "hangs" { 1 } else { 30 };
        let with_policy = |policy: &str| {
            let rules = json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"],
                "resources": ["configmaps"]}]);
            json!({"failurePolicy": policy, "timeoutSeconds": timeout_seconds, "rules": rules})
        };
        api.configure(MUTATING, name, with_policy("Fail")).await;
        let start = Instant::now();
        let (code, text) = code_and_message(api.create("configmaps", config_map(name)).await);
        let default_timeout = Duration::from_secs(10);
        assert!(name != "hangs" || start.elapsed() < default_timeout, "{:?}", start.elapsed());
        let prefix = format!(
            "Internal error occurred: failed calling webhook \"{name}.example.com\": failed to \
             call webhook: "
        );
        assert!(code == 500 && text.starts_with(&prefix) && text.ends_with(expected), "{text}");
        let path = format!("admissionregistration.k8s.io/{MUTATING}");
        api.delete(&format!("{path} {name}")).await.expect("no webhook blocks the deletion");
        let ignored = format!("{name}0");
        api.configure(MUTATING, &ignored, with_policy("Ignore")).await;
        let created =
            api.create("configmaps", config_map(name)).await.expect("the request is allowed");
        assert_eq!(created["data"], json!({"a": "1"}));
        api.delete(&format!("{path} {ignored}")).await.expect("deleted");
    }
}

#[tokio::test]
async fn only_webhooks_that_match_the_request_are_called() {
    let api = WebhookApi::with_responses(|_, _| allowed()).await;
    let selects = |value: &str| json!({"matchLabels": {"team": value}});
    let rule = |operation: &str, version: &str, resource: &str, scope: &str| {
        json!([{"operations": [operation], "apiGroups": ["*"], "apiVersions": [version],
            "resources": [resource], "scope": scope}])
    };
    let table = [
        ("all", json!({"rules": rule("*", "*", "*", "*")})),
        ("cluster", json!({"rules": rule("*", "*", "*", "Cluster")})),
        ("deletes", json!({"rules": rule("DELETE", "*", "*", "*")})),
        ("labelled", json!({"objectSelector": selects("a")})),
        ("namespace", json!({"namespaceSelector": selects("a")})),
        ("other", json!({"namespaceSelector": selects("b")})),
        ("parts", json!({"rules": rule("*", "*", "*/*", "*")})),
        ("version", json!({"rules": rule("*", "v9", "*", "*")})),
    ];
    for (name, overrides) in table {
        api.configure(VALIDATING, name, overrides).await;
    }
    let mut called = api.take_called_paths();
    called.clear();
    api.create("configmaps", config_map("a")).await.expect("created");
    called = api.take_called_paths();
    called.sort();
    assert_eq!(called, ["/all", "/namespace", "/parts"]);
}

#[tokio::test]
async fn a_namespace_with_a_generated_name_is_selected_by_its_labels() {
    let api = WebhookApi::with_responses(|_, _| allowed()).await;
    let rules = json!([{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"],
        "resources": ["namespaces"]}]);
    let overrides = json!({"rules": rules, "namespaceSelector": {"matchLabels": {"team": "a"}}});
    api.configure(MUTATING, "m", overrides).await;
    for (team, calls) in [("b", 0), ("a", 1)] {
        let namespace = json!({"metadata": {"generateName": "n-", "labels": {"team": team}}});
        api.create("namespaces", namespace).await.expect("created");
        assert_eq!(api.take_called_paths().len(), calls, "team {team}");
    }
}

#[tokio::test]
async fn webhook_receives_subresource_requests_with_their_own_kind() {
    let api = WebhookApi::with_responses(|_, request| match request["kind"]["kind"].as_str() {
        Some("Scale") => patch(&json!([{"op": "replace", "path": "/spec/replicas", "value": 7}])),
        _ => allowed(),
    })
    .await;
    let deployment = json!({"metadata": {"name": "d"}, "spec": {
        "selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}},
            "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
    api.create("apps/deployments", deployment).await.expect("created");
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    api.create("pods", pod).await.expect("created");
    let rules = json!([{"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"],
        "resources": ["*/*"]}]);
    api.configure(MUTATING, "m", json!({"rules": rules})).await;
    let scaled = api.merge("apps/deployments d scale", &json!({"spec": {"replicas": 3}})).await;
    assert_eq!(scaled.expect("scaled")["spec"]["replicas"], 7);
    let status = json!({"status": {"replicas": 1}});
    api.merge("apps/deployments d status", &status).await.expect("changed");
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
    api.create("pods p binding", binding).await.expect("bound");
    let eviction = json!({"metadata": {"name": "p"}});
    api.create("pods p eviction", eviction).await.expect("evicted");
    let reviews: Vec<String> = api
        .requests
        .lock()
        .iter()
        .map(|(_, question)| {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let [operation, part] = ["operation", "subResource"].map(|name| text(&question[name]));
            format!("{operation} {part} {}", text(&question["object"]["kind"]))
        })
        .collect();
    let expected = [
        "UPDATE scale Scale",
        "UPDATE status Deployment",
        "CREATE binding Binding",
        "CREATE eviction Eviction",
    ];
    assert_eq!(reviews, expected);
}

#[tokio::test]
async fn webhook_without_side_effects_is_called_for_dry_runs() {
    let api =
        WebhookApi::with_responses(|_, request| json!({"allowed": request["dryRun"] == true}))
            .await;
    api.configure(VALIDATING, "v", json!({"sideEffects": "NoneOnDryRun"})).await;
    let dry = CreateOptions { dry_run: true, ..CreateOptions::default() };
    api.create_with("configmaps", config_map("a"), &dry).await.expect("it would be created");
    assert_eq!(code_and_message(api.create("configmaps", config_map("a")).await).0, 400);
}

#[tokio::test]
async fn webhook_is_called_only_if_its_match_conditions_are_true() {
    let api = WebhookApi::with_responses(|_, _| allowed()).await;
    let conditions = json!([{"name": "a", "expression": "object.metadata.name == 'a'"}]);
    api.configure(VALIDATING, "v", json!({"matchConditions": conditions})).await;
    api.create("configmaps", config_map("b")).await.expect("created");
    assert!(api.take_called_paths().is_empty());
    api.create("configmaps", config_map("a")).await.expect("created");
    assert_eq!(api.take_called_paths(), ["/v"]);
    let page = api_base::metrics::encode(&api.registry.plugin_metrics());
    assert_eq!(page.matches("match_condition_exclusions_total{").count(), 1, "{page}");
}

#[tokio::test]
async fn requests_waiting_for_a_hung_webhook_do_not_block_other_requests() {
    let api = WebhookApi::new(|_, _| Reply::Hang).await;
    api.configure(VALIDATING, "v", json!({"timeoutSeconds": 30})).await;
    let waiting = (0..110).map(|at| api.create("configmaps", config_map(&format!("a{at}"))));
    let mut waiting = futures::stream::FuturesUnordered::from_iter(waiting);
    for _ in 0..10 {
        assert_eq!(code_and_message(waiting.next().await.expect("a request")).0, 429);
    }
    tokio::select! {
        biased;
        ended = waiting.next() => panic!("a waiting request ended first: {ended:?}"),
        created = api.create("secrets", json!({"metadata": {"name": "s"}})) => {
            created.expect("created");
        }
    }
}

#[tokio::test]
async fn webhook_calls_are_recorded_in_audit_annotations_and_metrics() {
    let mut api = WebhookApi::new(|path, request| match path {
        "/b" => Reply::Code(500, String::new()),
        "/v" => Reply::Json(review(request, json!({"allowed": false, "status": {"code": 409}}))),
        _ => {
            let mut response = patch(&json!([{"op": "add", "path": "/data/b", "value": "2"}]));
            response["auditAnnotations"] = json!({"why": "so"});
            Reply::Json(review(request, response))
        }
    })
    .await;
    api.configure(MUTATING, "a", json!({})).await;
    api.configure(MUTATING, "b", json!({"failurePolicy": "Ignore"})).await;
    api.configure(VALIDATING, "v", json!({})).await;
    let annotations = Annotations::new(true);
    api.context.annotations = Some(annotations.clone());
    assert_eq!(code_and_message(api.create("configmaps", config_map("x")).await).0, 409);
    let recorded = annotations.to_json();
    let annotation = |key: &str| recorded[key].as_str().unwrap_or_default().to_owned();
    let identity = "\"configuration\":\"a\",\"webhook\":\"a.example.com\"";
    let mutation = "mutation.webhook.admission.k8s.io/round_0_index";
    assert_eq!(annotation(&format!("{mutation}_0")), format!("{{{identity},\"mutated\":true}}"));
    assert_eq!(annotation(&format!("failed-open.{mutation}_1")), "b.example.com");
    let operations = "[{\"op\":\"add\",\"path\":\"/data/b\",\"value\":\"2\"}]";
    assert_eq!(
        annotation("patch.webhook.admission.k8s.io/round_0_index_0"),
        format!("{{{identity},\"patch\":{operations},\"patchType\":\"JSONPatch\"}}")
    );
    assert_eq!(annotation("a.example.com/why"), "so");
    let page = api_base::metrics::encode(&api.registry.plugin_metrics());
    let prefix = "apiserver_admission_webhook";
    for line in [
        format!("{prefix}_fail_open_count{{name=\"b.example.com\",type=\"admit\"}} 1"),
        format!(
            "{prefix}_rejection_count{{error_type=\"no_error\",name=\"v.example.com\",\
             operation=\"CREATE\",rejection_code=\"409\",type=\"validating\"}} 1"
        ),
        format!(
            "{prefix}_request_total{{code=\"200\",name=\"a.example.com\",operation=\"CREATE\",\
             rejected=\"false\",type=\"admit\"}} 1"
        ),
        format!("# TYPE {prefix}_admission_duration_seconds histogram"),
    ] {
        assert!(page.lines().any(|printed| printed == line), "{line} is not in\n{page}");
    }
}
