//! Tests of CRDs on in-memory storage: serving, name conflicts, cleanup on deletion, and restarts.

mod conversion;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use schema::Value;
use schema::typed;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::serving::{self, context};
use crate::registry::{
    CreateOptions, DeleteOptions, GetOptions, Input, PatchKind, PatchOptions, Registry,
    RegistryOptions, Target, object,
};
use crate::resources::KINDS;
use crate::status::Status;
use crate::storage::{MemoryStorage, Storage};
use crate::tables::read::holds;

const PATIENCE: Duration = Duration::from_secs(60);

/// An API server without its HTTP listener.
struct Server {
    registry: Arc<Registry>,
    keeping: JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.keeping.abort();
    }
}

impl Server {
    async fn on(storage: &Arc<dyn Storage>) -> Self {
        let registry = Registry::new(KINDS, Arc::clone(storage), RegistryOptions::default());
        let registry = registry.expect("a valid registry");
        let (ready, served) = oneshot::channel();
        let keeping = tokio::spawn(serving::keep(Arc::clone(&registry), ready));
        served.await.expect("the controller starts");
        Self { registry, keeping }
    }

    /// Parses `group/version/plural name subresource` into a target in the namespace `default`.
    fn target(&self, path: &str) -> Target {
        let mut words = path.split(' ');
        let mut parts = words.next().unwrap_or_default().split('/');
        let mut part = || parts.next().unwrap_or_default();
        let resource = self.registry.resource(part(), part(), part()).expect("it is served");
        let namespace = if resource.namespaced() { "default" } else { "" };
        Target {
            resource,
            namespace: namespace.to_owned(),
            name: words.next().unwrap_or_default().to_owned(),
            subresource: words.next().map(str::to_owned),
        }
    }

    async fn create(&self, path: &str, mut value: Value) -> Result<Value, Status> {
        let target = self.target(path);
        let row = &target.resource;
        let body = row.body_type(None).expect("it has a type");
        value["apiVersion"] = row.facts.api_version().into();
        value["kind"] = row.kind().into();
        let mut value = typed::normalize(&row.schema, body.type_id, value).expect("right types");
        let mut findings = Vec::new();
        if let Some(rules) = row.rules_of(&body) {
            findings = rules.read(&mut value).expect("readable metadata");
        }
        let input = Input { value, findings, ..Input::default() };
        let options = CreateOptions::default();
        read(&self.registry.create(&context(), &target, input, &options).await?)
    }

    async fn get(&self, path: &str) -> Result<Value, Status> {
        let options = GetOptions::default();
        read(&self.registry.get(&context(), &self.target(path), &options).await?)
    }

    async fn merge(&self, path: &str, patch: Value) -> Result<Value, Status> {
        let (bytes, options) = (patch.to_string(), PatchOptions::default());
        let (context, target, kind) = (context(), self.target(path), PatchKind::Merge);
        let patched = self.registry.patch(&context, &target, kind, bytes.as_bytes(), &options);
        read(&patched.await?)
    }

    async fn delete(&self, path: &str) -> Result<Value, Status> {
        let options = DeleteOptions::default();
        read(&self.registry.delete(&context(), &self.target(path), &options).await?)
    }

    /// Waits until a CRD satisfies the predicate, which receives `None` if the CRD does not exist.
    async fn wait(&self, name: &str, is_so: impl Fn(Option<&Value>) -> bool) -> Option<Value> {
        let row = serving::definitions(&self.registry).expect("it is built in");
        let changed = tokio::sync::Notify::new();
        let follow = self.registry.cache(&row).follow(|_| changed.notify_one());
        let look = async {
            loop {
                let found = self.get(&format!("{DEFINITIONS} {name}")).await.ok();
                if is_so(found.as_ref()) {
                    return found;
                }
                changed.notified().await;
            }
        };
        let looked = async {
            tokio::select! { found = look => found, () = follow => None }
        };
        tokio::time::timeout(PATIENCE, looked).await.expect("the condition is met")
    }
}

const DEFINITIONS: &str = "apiextensions.k8s.io/v1/customresourcedefinitions";

fn read(answer: &crate::registry::VerbAnswer) -> Result<Value, Status> {
    Ok(serde_json::from_slice(answer.body.bytes()).expect("JSON"))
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

fn is_established(definition: Option<&Value>) -> bool {
    definition.is_some_and(|definition| holds(definition, "Established"))
}

async fn with_default() -> (Arc<dyn Storage>, Server) {
    let storage: Arc<dyn Storage> = Arc::new(MemoryStorage::new());
    let server = Server::on(&storage).await;
    let namespace = json!({"metadata": {"name": "default"}});
    server.create("/v1/namespaces", namespace).await.expect("created");
    (storage, server)
}

#[tokio::test]
async fn what_is_defined_is_served_by_every_server_also_after_a_restart() {
    let (storage, server) = with_default().await;
    let other = Server::on(&storage).await;
    server.create(DEFINITIONS, definition("tabs", "Tab")).await.expect("valid");
    server.wait("tabs.example.com", is_established).await;
    let tab = json!({"metadata": {"name": "a"}, "odd": 1});
    let created = server.create("example.com/v1/tabs", tab).await.expect("valid");
    assert_eq!((created.get("odd"), &created["size"]), (None, &json!(1)));
    let refusal = server.merge("example.com/v1/tabs a", json!({"size": 9})).await;
    let refusal = refusal.expect_err("more than allowed").message;
    let wanted = "Tab.example.com \"a\" is invalid: size: Invalid value: 9: size in body should be \
                  less than or equal to 5";
    assert_eq!(refusal, wanted);
    other.wait("tabs.example.com", is_established).await;
    for server in [other, Server::on(&storage).await] {
        let found = server.get("example.com/v1/tabs a").await.expect("there");
        assert_eq!(found["size"], 1);
    }
}

#[tokio::test]
async fn a_name_is_free_for_the_next_when_its_definition_is_gone() {
    let (_storage, server) = with_default().await;
    server.create(DEFINITIONS, definition("ones", "Same")).await.expect("valid");
    server.wait("ones.example.com", is_established).await;
    server.create(DEFINITIONS, definition("twos", "Same")).await.expect("valid");
    let has_conflict = |it: Option<&Value>| {
        let conditions = it.map(|it| it["status"]["conditions"].to_string());
        conditions.is_some_and(|text| text.contains("SameList\\\" is already in use"))
    };
    let twos = server.wait("twos.example.com", has_conflict).await.expect("there");
    assert!(!holds(&twos, "Established"));
    assert!(server.registry.resource("example.com", "v1", "twos").is_none());
    server.delete(&format!("{DEFINITIONS} ones.example.com")).await.expect("deleted");
    server.wait("twos.example.com", is_established).await;
    assert!(server.registry.resource("example.com", "v1", "ones").is_none());
}

#[tokio::test]
async fn a_definition_ends_after_its_last_object() {
    let (_storage, server) = with_default().await;
    server.create(DEFINITIONS, definition("tabs", "Tab")).await.expect("valid");
    server.wait("tabs.example.com", is_established).await;
    let held = json!({"metadata": {"name": "held", "finalizers": ["example.com/x"]}});
    for tab in [held, json!({"metadata": {"name": "free"}})] {
        server.create("example.com/v1/tabs", tab).await.expect("valid");
    }
    let marked = server.delete(&format!("{DEFINITIONS} tabs.example.com")).await.expect("marked");
    assert!(object::is_deleting(&marked));
    let is_emptied = |it: Option<&Value>| {
        it.is_some_and(|it| it["status"].to_string().contains("InstanceDeletionInProgress"))
    };
    server.wait("tabs.example.com", is_emptied).await;
    let late = server.create("example.com/v1/tabs", json!({"metadata": {"name": "late"}})).await;
    let late = late.expect_err("creates are rejected").message;
    let wanted = "create not allowed while custom resource definition is terminating";
    assert!(late.ends_with(wanted), "{late}");
    let released = json!({"metadata": {"finalizers": null}});
    server.merge("example.com/v1/tabs held", released).await.expect("released");
    server.wait("tabs.example.com", |it| it.is_none()).await;
}

#[tokio::test]
async fn objects_are_read_by_the_schema_as_it_is_now() {
    let (_storage, server) = with_default().await;
    server.create(DEFINITIONS, definition("tabs", "Tab")).await.expect("valid");
    server.wait("tabs.example.com", is_established).await;
    let tab = json!({"metadata": {"name": "a"}, "size": 2});
    server.create("example.com/v1/tabs", tab).await.expect("valid");
    let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": {
        "openAPIV3Schema": {"type": "object", "properties": {
            "color": {"type": "string", "default": "red"},
        }},
    }}]);
    let row = || server.target("example.com/v1/tabs").resource;
    let before = row();
    let patch = json!({"spec": {"versions": versions}});
    let name = format!("{DEFINITIONS} tabs.example.com");
    server.merge(&name, patch).await.expect("valid");
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while Arc::ptr_eq(&before, &row()) && tokio::time::Instant::now() < deadline {
        tokio::task::yield_now().await;
    }
    let found = server.get("example.com/v1/tabs a").await.expect("there");
    assert_eq!((found.get("size"), &found["color"]), (None, &json!("red")));
}

#[tokio::test]
async fn rules_of_a_definition_hold_for_its_objects() {
    let (_storage, server) = with_default().await;
    let with_rule = |rule: &str| {
        let mut definition = definition("tabs", "Tab");
        let rules = json!([{"rule": rule, "message": "may not shrink", "fieldPath": ".size"}]);
        let schema = &mut definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        schema["x-kubernetes-validations"] = rules;
        definition
    };
    let refusal = server.create(DEFINITIONS, with_rule("self.length > 1")).await;
    let refusal = refusal.expect_err("there is no such field").message;
    assert!(refusal.contains("ERROR: <input>:1:5: undefined field 'length'"), "{refusal}");
    let definition = with_rule("self.size >= oldSelf.size || self.metadata.name != 'a'");
    server.create(DEFINITIONS, definition).await.expect("valid");
    server.wait("tabs.example.com", is_established).await;
    for name in ["a", "b"] {
        let tab = json!({"metadata": {"name": name}, "size": 3});
        server.create("example.com/v1/tabs", tab).await.expect("no old object exists");
    }
    server.merge("example.com/v1/tabs b", json!({"size": 2})).await.expect("b is exempt");
    let refusal = server.merge("example.com/v1/tabs a", json!({"size": 2})).await;
    let refusal = refusal.expect_err("it breaks the rule").message;
    let wanted = "Tab.example.com \"a\" is invalid: size: Invalid value: may not shrink";
    assert_eq!(refusal, wanted);
}

/// Each server processes CRDs that arrive together as one batch, so the catalogue is not rebuilt
/// for every CRD.
#[tokio::test]
async fn a_thousand_definitions_are_served() {
    let (storage, server) = with_default().await;
    for number in 0..1000 {
        let (plural, kind) = (format!("tabs{number}"), format!("Tab{number}"));
        server.create(DEFINITIONS, definition(&plural, &kind)).await.expect("valid");
    }
    server.wait("tabs999.example.com", is_established).await;
    let again = Server::on(&storage).await;
    let count = |server: &Server| {
        let catalogue = server.registry.catalogue();
        catalogue.resources().iter().filter(|row| row.custom.is_some()).count()
    };
    assert_eq!(count(&again), 1000);
}
