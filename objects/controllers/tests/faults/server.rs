//! An API server with scripted responses. Its watches are silent, so a test feeds the caches.
//! A response for the method `WATCH` makes the watches of its path fail.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::context::{Context, ContextOptions};
use controller_runtime::informer::InformerKind;
use controller_runtime::informer::reflector::Update;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

pub(crate) const DEFINITIONS: &str = "GET /apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(crate) const PODS: &str = "/api/v1/namespaces/n/pods";
pub(crate) const LIST_PODS: &str = "GET /api/v1/namespaces/n/pods";
pub(crate) const NO_RESPONSE: Value = Value::Bool(false);
pub(crate) const LONG_AGO: &str = "2020-01-01T00:00:00Z";

pub(crate) struct ScriptedServer {
    pub(crate) context: Context,
    script: Arc<Mutex<Script>>,
}

#[derive(Default)]
struct Script {
    /// The responses for each method and path. The last response is repeated.
    responses: HashMap<String, Vec<Value>>,
    requests: Vec<(String, Value)>,
}

impl ScriptedServer {
    /// Creates a server that returns 404 for each read, and the body of each write.
    pub(crate) fn new() -> Self {
        let script = Arc::<Mutex<Script>>::default();
        let shared = script.clone();
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let script = shared.clone();
            async move {
                let watch = format!("WATCH {}", request.uri().path());
                let is_scripted = script.lock().responses.contains_key(&watch);
                if !is_scripted
                    && request.uri().query().is_some_and(|query| query.contains("watch=true"))
                {
                    std::future::pending::<()>().await;
                }
                let line = format!("{} {}", request.method(), request.uri().path());
                let line = if is_scripted { watch } else { line };
                let sent = request.into_body().collect_bytes().await?;
                let body = script.lock().respond(line, serde_json::from_slice(&sent).ok());
                if body == NO_RESPONSE {
                    std::future::pending::<()>().await;
                }
                let code = u16::try_from(body["code"].as_u64().unwrap_or(200))?;
                let body = Body::from(body.to_string().into_bytes());
                Ok::<_, tower::BoxError>(http::Response::builder().status(code).body(body)?)
            }
        });
        let client = kube::Client::new(service, "default");
        let context = Context::new(client, ContextOptions::default(), CancellationToken::new());
        Self { context, script }
    }

    pub(crate) fn on(&self, line: &str, responses: &[Value]) {
        self.script.lock().responses.insert(line.to_owned(), responses.to_vec());
    }

    /// Returns the bodies of the requests whose method and path start with `prefix`.
    pub(crate) fn sent(&self, prefix: &str) -> Vec<Value> {
        let script = self.script.lock();
        let found = script.requests.iter().filter(|(line, _)| line.starts_with(prefix));
        found.map(|(_, body)| body.clone()).collect()
    }

    /// Replaces the contents of a cache.
    pub(crate) fn cache<K: InformerKind>(&self, objects: Value) {
        let objects = serde_json::from_str(&objects.to_string()).expect("objects of that kind");
        self.context.informer::<K>().apply(Update::Restarted(objects));
    }

    /// Puts an object into its cache, and serves it in the collection at `path` and by its name.
    pub(crate) fn store<K: InformerKind>(&self, path: &str, object: &Value) {
        let name = object["metadata"]["name"].as_str().expect("a name");
        self.on(&format!("GET {path}/{name}"), std::slice::from_ref(object));
        self.on(&format!("GET {path}"), &[json!({"items": [object]})]);
        self.cache::<K>(json!([object]));
    }

    /// Returns whether the health checks report the watch of a resource as failing.
    pub(crate) fn reports_watch(&self, resource: &str) -> bool {
        let faults = self.context.health.watch_faults();
        faults.iter().any(|(name, fault)| name == resource && fault.is_some())
    }

    /// Lets the controllers run for some virtual time.
    pub(crate) async fn run_for(&self, seconds: impl Into<f64>) {
        let stopped = self.context.shutdown.cancelled();
        let time = Duration::from_secs_f64(seconds.into());
        assert!(tokio::time::timeout(time, stopped).await.is_err());
    }

    /// Serves Secrets and stores the definition of Hats, which discovery lists if it is loaded.
    pub(crate) fn define_hats(&self, is_loaded: bool) {
        let group = |name: &str, kinds: &[&str]| {
            let resources = kinds.iter().map(|kind| {
                json!({"resource": format!("{}s", kind.to_lowercase()), "scope": "Namespaced",
                    "responseKind": {"kind": kind},
                    "verbs": ["list", "watch", "delete", "deletecollection"]})
            });
            let version = json!({"version": "v1", "resources": Vec::from_iter(resources)});
            json!({"items": [{"metadata": {"name": name}, "versions": [version]}]})
        };
        self.on("GET /api", &[group("", &["Secret"])]);
        self.on("GET /apis", &[group("a.test", if is_loaded { &["Hat"] } else { &[] })]);
        let definition = json!({"metadata": {"name": "hats.a.test"},
            "spec": {"group": "a.test", "versions": [{"name": "v1", "served": true}]},
            "status": {"conditions": [{"type": "Established", "status": "True"}]}});
        self.on(DEFINITIONS, &[json!({"items": [definition]})]);
        self.on(&format!("{DEFINITIONS}/hats.a.test"), &[definition]);
    }
}

impl Script {
    fn respond(&mut self, line: String, sent: Option<Value>) -> Value {
        self.requests.push((line.clone(), sent.clone().unwrap_or_default()));
        match self.responses.get_mut(&line) {
            Some(responses) if responses.len() > 1 => responses.remove(0),
            Some(responses) => responses[0].clone(),
            None => sent.unwrap_or_else(|| failure(404)),
        }
    }
}

pub(crate) fn failure(code: u16) -> Value {
    json!({"status": "Failure", "code": code, "reason": if code == 404 { "NotFound" } else { "" }})
}

/// Returns an object in the namespace `n` whose UID is its name.
pub(crate) fn object(name: &str, mut fields: Value) -> Value {
    fields["metadata"] = json!({"namespace": "n", "name": name, "uid": name,
        "resourceVersion": "1", "labels": {"app": "a"}});
    fields
}

/// Returns the object with one field of its metadata set.
pub(crate) fn with_metadata(mut object: Value, field: &str, value: impl Into<Value>) -> Value {
    object["metadata"][field] = value.into();
    object
}

/// Returns an object that the object `owner` of this kind controls.
pub(crate) fn dependent(name: &str, api_version: &str, kind: &str) -> Value {
    let mut object = object(name, json!({}));
    object["metadata"]["ownerReferences"] = json!([{"apiVersion": api_version, "kind": kind,
        "name": "owner", "uid": "owner", "controller": true, "blockOwnerDeletion": true}]);
    object
}
