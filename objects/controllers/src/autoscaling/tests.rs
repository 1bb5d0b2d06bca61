//! Tests complete autoscaler evaluations against a fake API server that serves all three metrics
//! APIs.

use std::convert::Infallible;

use controller_runtime::context::ContextOptions;
use kube::client::Body;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::*;

/// Returns the fake server's response for a URI. The Deployment `web` has two ready pods, each of
/// which requests 200m of CPU and uses 300m.
fn fake_response(uri: &str, replicas: i32) -> Option<Value> {
    let of_pods = |item: &dyn Fn(&str) -> Value| json!({"items": [item("a"), item("b")]});
    let usage = |name: &str, cpu: &str| json!({"name": name, "usage": {"cpu": cpu}});
    let (api, resource) = uri.split_once("/namespaces/shop/").unwrap_or((uri, ""));
    Some(match (api.strip_prefix("/apis/")?, resource) {
        ("apps", "") => json!({"versions": [{"groupVersion": "apps/v1"}]}),
        ("apps/v1", "") => json!({"resources": [{"name": "deployments", "kind": "Deployment"}]}),
        ("apps/v1", "deployments/web/scale") => json!({"spec": {"replicas": replicas},
            "status": {"replicas": replicas, "selector": "app=web"}}),
        ("autoscaling/v2", "horizontalpodautoscalers/web/status?") => json!({}),
        ("metrics.k8s.io/v1beta1", "pods?labelSelector=app%3Dweb") => of_pods(&|name| {
            let containers = [usage("app", "250m"), usage("proxy", "50000000n")];
            json!({"metadata": {"name": name}, "containers": containers})
        }),
        ("custom.metrics.k8s.io", "") => json!({"versions": [{"groupVersion": "custom/v1beta2"}]}),
        ("custom/v1beta2", "pods/%2A/load?metricLabelSelector=&labelSelector=app%3Dweb") => {
            of_pods(&|name| json!({"describedObject": {"name": name}, "value": "20"}))
        }
        ("custom/v1beta2", "deployments.apps/web/load?metricLabelSelector=") => {
            json!({"items": [{"value": 15}]})
        }
        ("external.metrics.k8s.io/v1beta1", series) => {
            match series.strip_suffix("?labelSelector=q%3Dmail")? {
                "bus%7Cdepth" => json!({"items": [{"value": "12"}, {"value": "13"}]}),
                "idle" => json!({"items": [{"value": "0"}]}),
                "invalid" => json!({"items": [{"value": "many"}]}),
                "empty" => json!({"items": [{}]}),
                _ => return None,
            }
        }
        _ => return None,
    })
}

fn pod_events() -> String {
    let container = |name| json!({"name": name, "resources": {"requests": {"cpu": "100m"}}});
    let added = |name| {
        json!({"type": "ADDED", "object": {
            "metadata": {"name": name, "namespace": "shop", "labels": {"app": "web"}},
            "spec": {"containers": [container("app"), container("proxy")]},
            "status": {"phase": "Running", "startTime": "2020-01-01T00:00:00Z",
                "conditions": [{"type": "Ready", "status": "True"}]},
        }})
    };
    let end = json!({"type": "BOOKMARK", "object": {"apiVersion": "v1", "kind": "Pod", "metadata":
        {"resourceVersion": "1", "annotations": {"k8s.io/initial-events-end": "true"}}}});
    format!("{}\n{}\n{end}\n", added("a"), added("b"))
}

/// Runs one evaluation. Returns the replica count that was written, if any, and the new status.
async fn evaluate(replicas: i32, metrics: Value, status: &Value) -> (Option<i64>, Value) {
    let written = Arc::new(Mutex::new(None));
    let sink = written.clone();
    let server = tower::service_fn(move |request: http::Request<Body>| {
        let (uri, sink) = (request.uri().to_string(), sink.clone());
        async move {
            if request.method() == http::Method::PUT {
                let body = request.into_body().collect_bytes().await.unwrap();
                *sink.lock() =
                    serde_json::from_slice::<Value>(&body).unwrap()["spec"]["replicas"].as_i64();
            }
            let text = fake_response(&uri, replicas).map(|it| it.to_string());
            let text = text.or_else(|| uri.starts_with("/api/v1/pods").then(pod_events));
            let response = http::Response::builder().status(if text.is_some() { 200 } else { 404 });
            Ok::<_, Infallible>(
                response.body(Body::from(text.unwrap_or_default().into_bytes())).unwrap(),
            )
        }
    });
    let downscale_stabilization = std::time::Duration::ZERO;
    let settings = AutoscalerSettings { downscale_stabilization, ..AutoscalerSettings::default() };
    let context = Context::new(
        Client::new(server, "shop"),
        ContextOptions::default(),
        CancellationToken::new(),
    );
    let controller = Autoscalers::new(&context, settings);
    controller.pods.synced().await;
    let spec = json!({"scaleTargetRef": web(), "minReplicas": 0, "maxReplicas": 9,
        "metrics": metrics});
    let autoscaler = json!({"metadata": {"namespace": "shop", "name": "web"}, "spec": spec,
        "status": status});
    let autoscaler = serde_json::from_value(autoscaler).unwrap();
    let status = AutoscalerEvaluation::new(&controller, &autoscaler).run().await;
    context.shutdown.cancel();
    (*written.lock(), json!(status))
}

fn web() -> Value {
    json!({"apiVersion": "apps/v1beta2", "kind": "Deployment", "name": "web"})
}

fn external(name: &str) -> Value {
    let metric = json!({"name": name, "selector": {"matchLabels": {"q": "mail"}}});
    json!({"type": "External", "external": {"metric": metric, "target": {"averageValue": "10"}}})
}

#[tokio::test]
async fn every_metric_source_type_scales_the_target() {
    let (full, load) = (json!({"averageUtilization": 100}), json!({"name": "load"}));
    let object = json!({"describedObject": web(), "metric": load, "target": {"value": "10"}});
    for (metric, size) in [
        (json!({"resource": {"name": "cpu", "target": full}}), 3),
        (json!({"resource": {"name": "cpu", "target": {"averageValue": "150m"}}}), 4),
        (json!({"containerResource": {"name": "cpu", "container": "proxy", "target": full}}), 1),
        (json!({"pods": {"metric": load, "target": {"averageValue": "10"}}}), 4),
        (json!({"object": object}), 3),
        (external("bus|depth"), 3),
    ] {
        let (written, status) = evaluate(2, json!([metric]), &Value::Null).await;
        assert_eq!(written, Some(size), "{metric}: {status}");
    }
}

#[tokio::test]
async fn a_broken_metric_prevents_a_scale_down_but_not_a_scale_up() {
    for broken in ["missing", "invalid", "empty"].map(external) {
        let (written, status) = evaluate(2, json!([external("idle"), broken]), &Value::Null).await;
        assert_eq!(written, None, "{broken}");
        assert_eq!(status["conditions"][1]["reason"], "FailedGetExternalMetric");
        assert_eq!(evaluate(2, json!([broken, external("bus|depth")]), &status).await.0, Some(3));
    }
}

#[tokio::test]
async fn the_condition_of_a_broken_metric_names_the_metric_and_the_cause() {
    let fetch = "unable to fetch metrics from external metrics API";
    let missing = "could not find the requested resource (get missing.external.metrics.k8s.io)";
    for (name, cause) in
        [("missing", &*format!("the server {missing}")), ("invalid", "a value is not a quantity")]
    {
        let (_, status) = evaluate(2, json!([external(name)]), &Value::Null).await;
        let message = status["conditions"][1]["message"].as_str().unwrap();
        assert!(message.contains(&format!(": unable to get external metric shop/{name}/")));
        assert!(message.ends_with(&format!(": {fetch}: {cause}")), "{message}");
    }
}

#[tokio::test]
async fn target_scales_up_from_zero_only_if_the_autoscaler_scaled_it_to_zero() {
    let (written, status) = evaluate(2, json!([external("idle")]), &Value::Null).await;
    assert_eq!(written, Some(0));
    let (written, status) = evaluate(0, json!([external("bus|depth")]), &status).await;
    assert_eq!(written, Some(3));
    let (written, status) = evaluate(0, json!([external("bus|depth")]), &status).await;
    assert_eq!(
        (written, status["conditions"][1]["reason"].as_str()),
        (None, Some("ScalingDisabled"))
    );
}
