//! Tests of CRDs on in-memory storage: serving, name conflicts, cleanup on deletion, and restarts.

mod conversion;
mod depth;
mod lifetime;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use api_base::status::Status;
use api_base::tables::read::is_condition_true;
use api_storage::storage::{MemoryStorage, Storage};
use registry::{
    CreateOptions, DeleteOptions, GetOptions, Input, PatchKind, PatchOptions, Registry,
    RegistryOptions, Target, object,
};
use resources::KINDS;
use schema::{Value, typed};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{definitions_resource, run_controller, system_context};

const TIMEOUT: Duration = Duration::from_secs(60);

/// An API server without its HTTP listener.
struct Server {
    registry: Arc<Registry>,
    controller: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.controller.abort();
    }
}

impl Server {
    async fn start(storage: &Arc<dyn Storage>) -> Self {
        let registry = Registry::new(KINDS, Arc::clone(storage), RegistryOptions::default());
        let registry = registry.expect("a valid registry");
        let (ready, served) = oneshot::channel();
        let controller = tokio::spawn(run_controller(Arc::clone(&registry), ready));
        served.await.expect("the controller starts");
        Self { registry, controller }
    }

    /// Parses `group/version/plural name subresource` into a target in the namespace `default`.
    fn target(&self, path: &str) -> Target {
        let mut segments = path.split(' ');
        let mut parts = segments.next().unwrap_or_default().split('/');
        let mut part = || parts.next().unwrap_or_default();
        let resource = self.registry.resource(part(), part(), part()).expect("it is served");
        let namespace = if resource.namespaced() { "default" } else { "" };
        Target {
            resource,
            namespace: namespace.to_owned(),
            name: segments.next().unwrap_or_default().to_owned(),
            subresource: segments.next().map(str::to_owned),
        }
    }

    async fn create(&self, path: &str, mut value: Value) -> Result<Value, Status> {
        let target = self.target(path);
        let resource = &target.resource;
        let body = resource.body_type(None).expect("it has a type");
        value["apiVersion"] = resource.facts.api_version().into();
        value["kind"] = resource.kind().into();
        let mut value =
            typed::normalize(&resource.schema, body.type_id, value).expect("right types");
        let mut findings = Vec::new();
        if let Some(rules) = resource.rules_of(&body) {
            findings = rules.read(&mut value).expect("readable metadata");
        }
        let input = Input { value, findings, ..Input::default() };
        let options = CreateOptions::default();
        response_json(&self.registry.create(&system_context(), &target, input, &options).await?)
    }

    async fn get(&self, path: &str) -> Result<Value, Status> {
        let options = GetOptions::default();
        response_json(&self.registry.get(&system_context(), &self.target(path), &options).await?)
    }

    async fn merge(&self, path: &str, patch: Value) -> Result<Value, Status> {
        self.patch(path, PatchKind::Merge, patch).await
    }

    async fn patch(&self, path: &str, kind: PatchKind, patch: Value) -> Result<Value, Status> {
        let (bytes, options) = (patch.to_string(), PatchOptions::default());
        let (context, target) = (system_context(), self.target(path));
        let patched = self.registry.patch(&context, &target, kind, bytes.as_bytes(), &options);
        response_json(&patched.await?)
    }

    async fn delete(&self, path: &str) -> Result<Value, Status> {
        let options = DeleteOptions::default();
        response_json(&self.registry.delete(&system_context(), &self.target(path), &options).await?)
    }

    /// Waits until a CRD satisfies the predicate, which receives `None` if the CRD does not exist.
    async fn wait_for(
        &self,
        name: &str,
        predicate: impl Fn(Option<&Value>) -> bool,
    ) -> Option<Value> {
        let resource = definitions_resource(&self.registry).expect("it is built in");
        let changed = tokio::sync::Notify::new();
        let follow = self.registry.cache(&resource).follow(|_| changed.notify_one());
        let poll = async {
            loop {
                let found = self.get(&format!("{DEFINITIONS} {name}")).await.ok();
                if predicate(found.as_ref()) {
                    return found;
                }
                changed.notified().await;
            }
        };
        let result = async {
            tokio::select! { found = poll => found, () = follow => None }
        };
        tokio::time::timeout(TIMEOUT, result).await.expect("the condition is met")
    }
}

const DEFINITIONS: &str = "apiextensions.k8s.io/v1/customresourcedefinitions";

fn response_json(response: &registry::VerbResponse) -> Result<Value, Status> {
    Ok(serde_json::from_slice(response.body.bytes()).expect("JSON"))
}

fn definition(plural: &str, kind: &str) -> Value {
    json!({"metadata": {"name": format!("{plural}.example.com")}, "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {
            "type": "object", "properties": {
                "size": {"type": "integer", "maximum": 5, "default": 1},
            },
        }}}],
    }})
}

/// Returns a CRD whose objects may have any value in `spec`.
fn open_definition(plural: &str, kind: &str) -> Value {
    let mut definition = definition(plural, kind);
    definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"] =
        json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    definition
}

/// Returns `depth` nested objects, each with the one member `a`.
fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(0), |inner, _| json!({"a": inner}))
}

fn is_established(definition: Option<&Value>) -> bool {
    definition.is_some_and(|definition| is_condition_true(definition, "Established"))
}

async fn start_with_default_namespace() -> (Arc<dyn Storage>, Server) {
    let storage: Arc<dyn Storage> = Arc::new(MemoryStorage::new());
    let server = Server::start(&storage).await;
    let namespace = json!({"metadata": {"name": "default"}});
    server.create("/v1/namespaces", namespace).await.expect("created");
    (storage, server)
}

#[tokio::test]
async fn custom_resource_is_served_by_every_server_and_after_a_restart() {
    let (storage, server) = start_with_default_namespace().await;
    let other = Server::start(&storage).await;
    server.create(DEFINITIONS, definition("tabs", "Tab")).await.expect("valid");
    server.wait_for("tabs.example.com", is_established).await;
    let tab = json!({"metadata": {"name": "a"}, "odd": 1});
    let created = server.create("example.com/v1/tabs", tab).await.expect("valid");
    assert_eq!((created.get("odd"), &created["size"]), (None, &json!(1)));
    let rejection = server.merge("example.com/v1/tabs a", json!({"size": 9})).await;
    let rejection = rejection.expect_err("more than allowed").message;
    let expected = "Tab.example.com \"a\" is invalid: size: Invalid value: 9: size in body should be \
                  less than or equal to 5";
    assert_eq!(rejection, expected);
    other.wait_for("tabs.example.com", is_established).await;
    for server in [other, Server::start(&storage).await] {
        let found = server.get("example.com/v1/tabs a").await.expect("there");
        assert_eq!(found["size"], 1);
    }
}

#[tokio::test]
async fn conflicting_crd_gets_its_names_when_the_first_crd_is_deleted() {
    let (_storage, server) = start_with_default_namespace().await;
    server.create(DEFINITIONS, definition("ones", "Same")).await.expect("valid");
    server.wait_for("ones.example.com", is_established).await;
    server.create(DEFINITIONS, definition("twos", "Same")).await.expect("valid");
    let has_conflict = |it: Option<&Value>| {
        let conditions = it.map(|it| it["status"]["conditions"].to_string());
        conditions.is_some_and(|text| text.contains("SameList\\\" is already in use"))
    };
    let twos = server.wait_for("twos.example.com", has_conflict).await.expect("there");
    assert!(!is_condition_true(&twos, "Established"));
    assert!(server.registry.resource("example.com", "v1", "twos").is_none());
    server.delete(&format!("{DEFINITIONS} ones.example.com")).await.expect("deleted");
    server.wait_for("twos.example.com", is_established).await;
    assert!(server.registry.resource("example.com", "v1", "ones").is_none());
}

#[tokio::test]
async fn deleted_crd_is_removed_only_after_its_last_custom_object() {
    let (_storage, server) = start_with_default_namespace().await;
    server.create(DEFINITIONS, definition("tabs", "Tab")).await.expect("valid");
    server.wait_for("tabs.example.com", is_established).await;
    let held = json!({"metadata": {"name": "held", "finalizers": ["example.com/x"]}});
    for tab in [held, json!({"metadata": {"name": "free"}})] {
        server.create("example.com/v1/tabs", tab).await.expect("valid");
    }
    let marked = server.delete(&format!("{DEFINITIONS} tabs.example.com")).await.expect("marked");
    assert!(object::is_deleting(&marked));
    let is_cleaning_up = |it: Option<&Value>| {
        it.is_some_and(|it| it["status"].to_string().contains("InstanceDeletionInProgress"))
    };
    server.wait_for("tabs.example.com", is_cleaning_up).await;
    let late = server.create("example.com/v1/tabs", json!({"metadata": {"name": "late"}})).await;
    let late = late.expect_err("creates are rejected").message;
    let expected = "create not allowed while custom resource definition is terminating";
    assert!(late.ends_with(expected), "{late}");
    let released = json!({"metadata": {"finalizers": null}});
    server.merge("example.com/v1/tabs held", released).await.expect("released");
    server.wait_for("tabs.example.com", |it| it.is_none()).await;
}

#[tokio::test]
async fn stored_objects_are_pruned_and_defaulted_by_the_current_schema() {
    let (_storage, server) = start_with_default_namespace().await;
    server.create(DEFINITIONS, definition("tabs", "Tab")).await.expect("valid");
    server.wait_for("tabs.example.com", is_established).await;
    let tab = json!({"metadata": {"name": "a"}, "size": 2});
    server.create("example.com/v1/tabs", tab).await.expect("valid");
    let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": {
        "openAPIV3Schema": {"type": "object", "properties": {
            "color": {"type": "string", "default": "red"},
        }},
    }}]);
    let resource = || server.target("example.com/v1/tabs").resource;
    let before = resource();
    let patch = json!({"spec": {"versions": versions}});
    let name = format!("{DEFINITIONS} tabs.example.com");
    server.merge(&name, patch).await.expect("valid");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while Arc::ptr_eq(&before, &resource()) && tokio::time::Instant::now() < deadline {
        tokio::task::yield_now().await;
    }
    let found = server.get("example.com/v1/tabs a").await.expect("there");
    assert_eq!((found.get("size"), &found["color"]), (None, &json!("red")));
}

#[tokio::test]
async fn cel_validation_rules_of_a_crd_apply_to_its_objects() {
    let (_storage, server) = start_with_default_namespace().await;
    let with_rule = |rule: &str| {
        let mut definition = definition("tabs", "Tab");
        let rules = json!([{"rule": rule, "message": "may not shrink", "fieldPath": ".size"}]);
        let schema = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        schema["x-kubernetes-validations"] = rules;
        definition
    };
    let rejection = server.create(DEFINITIONS, with_rule("self.length > 1")).await;
    let rejection = rejection.expect_err("there is no such field").message;
    assert!(rejection.contains("ERROR: <input>:1:5: undefined field 'length'"), "{rejection}");
    let definition = with_rule("self.size >= oldSelf.size || self.metadata.name != 'a'");
    server.create(DEFINITIONS, definition).await.expect("valid");
    server.wait_for("tabs.example.com", is_established).await;
    for name in ["a", "b"] {
        let tab = json!({"metadata": {"name": name}, "size": 3});
        server.create("example.com/v1/tabs", tab).await.expect("no old object exists");
    }
    server.merge("example.com/v1/tabs b", json!({"size": 2})).await.expect("b is exempt");
    let rejection = server.merge("example.com/v1/tabs a", json!({"size": 2})).await;
    let rejection = rejection.expect_err("it breaks the rule").message;
    let expected = "Tab.example.com \"a\" is invalid: size: Invalid value: may not shrink";
    assert_eq!(rejection, expected);
}

/// Each server processes CRDs that arrive together as one batch, so the catalogue is not rebuilt
/// for every CRD.
#[tokio::test]
async fn a_thousand_crds_are_served() {
    let (storage, server) = start_with_default_namespace().await;
    for number in 0..1000 {
        let (plural, kind) = (format!("tabs{number}"), format!("Tab{number}"));
        server.create(DEFINITIONS, definition(&plural, &kind)).await.expect("valid");
    }
    server.wait_for("tabs999.example.com", is_established).await;
    let restarted = Server::start(&storage).await;
    let count = |server: &Server| {
        let catalogue = server.registry.catalogue();
        catalogue.resources().iter().filter(|resource| resource.custom.is_some()).count()
    };
    assert_eq!(count(&restarted), 1000);
}
