//! In-process tests of the registry together with the built-in kinds and the admission plugins, on
//! in-memory storage. The expected messages are those that kube-apiserver 1.37.0 returned for the
//! same requests.

mod admission_order;
mod availability;
mod built_in_plugins;
mod deletes;
mod endpoints;
mod escalation;
mod golden;
mod invalid_values;
mod late_deletions;
mod limits;
mod malformed_objects;
mod new_kind;
mod owners;
mod parents;
mod pod_standards;
mod priorities;
mod quotas;
mod served_resources;
mod shared_storage;
mod signing;
mod stored;
mod subresources;
mod unknown_outcomes;
mod unloaded_caches;
mod unreadable;
mod warnings;
mod writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use ::admission::{AdmissionOptions, install};
use api_base::access::user::{MASTERS, User};
use api_base::status::Status;
use api_storage::storage::testing::Breakable;
use api_storage::storage::{MemoryStorage, Storage};
use jiff::Timestamp;
use registry::*;
use resources::KINDS;
use schema::types::Schema;
use schema::{Value, typed};
use serde_json::json;

/// A clock that moves only when the test advances it.
struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.0.load(Ordering::SeqCst)).expect("within the calendar")
    }
}

/// A source of pseudo-random numbers that yields the same sequence in every run.
struct RepeatableEntropy(AtomicU64);

impl Entropy for RepeatableEntropy {
    fn next(&self) -> u64 {
        let mut x = self.0.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::SeqCst);
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }
}

/// A test client: a registry, its clock, and the context of the requesting user.
struct Api {
    registry: Arc<Registry>,
    clock: Arc<ManualClock>,
    context: RequestContext,
}

const START: i64 = 1_800_000_000;

impl Api {
    fn with_storage(storage: Arc<dyn Storage>, seed: u64) -> Self {
        Self::with_schema(Schema::builtin(), storage, seed)
    }

    fn with_schema(schema: &Arc<Schema>, storage: Arc<dyn Storage>, seed: u64) -> Self {
        // No controller creates service accounts in these tests.
        let disabled = vec!["ServiceAccount".to_owned()];
        let enabled = vec!["NodeRestriction".to_owned()];
        let admission = AdmissionOptions { enabled, disabled, ..AdmissionOptions::default() };
        let clock = Arc::new(ManualClock(AtomicI64::new(START)));
        let entropy = Arc::new(RepeatableEntropy(AtomicU64::new(seed)));
        let seams = Seams { clock: clock.clone(), entropy };
        let options = RegistryOptions {
            service_cidr: "10.0.0.0/24".to_owned(),
            seams,
            ..RegistryOptions::default()
        };
        let registry =
            Registry::from_schema(schema, KINDS, storage, options).expect("the CIDR is valid");
        install(&registry, &admission);
        let mut api = Self { registry, clock, context: RequestContext::default() };
        api.set_user(User::named("tester", MASTERS));
        api
    }

    /// Creates an API on in-memory storage, with the namespace `default`.
    async fn new() -> Self {
        let api = Self::with_storage(Arc::new(MemoryStorage::new()), 1);
        api.create("namespaces", named("default")).await.expect("the namespace is created");
        api
    }

    /// Creates two APIs on one storage that can inject faults, with the namespace `default`.
    async fn pair() -> (Arc<Breakable>, Self, Self) {
        let storage = Breakable::new();
        let [api, other] = [1, 2].map(|seed| Self::with_storage(storage.clone(), seed));
        api.create("namespaces", named("default")).await.expect("the namespace is created");
        (storage, api, other)
    }

    /// Waits until the cache of a resource is current, and returns the names of its objects.
    async fn sync(&self, path: &str) -> Vec<String> {
        self.registry.cache(&self.resource(path)).ready().await.expect("the cache is filled");
        self.list_names(path, ListOptions::default()).await.expect("a list")
    }

    /// Sends all later requests as `user`.
    fn set_user(&mut self, user: User) {
        self.context.user = Arc::new(user);
    }

    /// Returns a context for one request of the current user, which has no warnings yet.
    fn new_context(&self) -> RequestContext {
        RequestContext { warnings: Default::default(), ..self.context.clone() }
    }

    fn advance_clock(&self, seconds: i64) {
        self.clock.0.fetch_add(seconds, Ordering::SeqCst);
    }

    /// Returns the served resource for `plural`, `group/plural` or `group/version/plural`.
    fn resource(&self, path: &str) -> Arc<ServedResource> {
        let parts: Vec<&str> = path.split('/').collect();
        let (group, version, plural) = match parts.as_slice() {
            [plural] => ("", "v1", *plural),
            [group, plural] => (*group, "v1", *plural),
            [group, version, plural] => (*group, *version, *plural),
            _ => panic!("{path} is not a resource path"),
        };
        self.registry.resource(group, version, plural).expect("the resource is served").clone()
    }

    /// Parses `resource name` or `resource name subresource` into a target in the namespace
    /// `default`.
    fn target(&self, path: &str) -> Target {
        let parts: Vec<&str> = path.split(' ').collect();
        let resource = self.resource(parts[0]);
        let namespace = if resource.namespaced() { "default" } else { "" };
        Target {
            resource,
            namespace: namespace.to_owned(),
            name: parts.get(1).copied().unwrap_or_default().to_owned(),
            subresource: parts.get(2).map(|sub| (*sub).to_owned()),
        }
    }

    fn input(&self, target: &Target, mut value: Value) -> Input {
        let body =
            target.resource.body_type(target.subresource.as_deref()).expect("the body has a type");
        let group = if body.group.is_empty() { String::new() } else { format!("{}/", body.group) };
        value["apiVersion"] = json!(format!("{group}{}", body.version));
        value["kind"] = json!(body.kind);
        let value = typed::normalize(&target.resource.schema, body.type_id, value)
            .expect("the test's object has the right types");
        Input { value, ..Input::default() }
    }

    async fn create(&self, path: &str, value: Value) -> Result<Value, Status> {
        self.create_with(path, value, CreateOptions::default()).await
    }

    async fn create_with(
        &self,
        path: &str,
        value: Value,
        options: CreateOptions,
    ) -> Result<Value, Status> {
        let target = self.target(path);
        let input = self.input(&target, value);
        let response = self.registry.create(&self.context, &target, input, &options).await?;
        assert_eq!(response.code, 201);
        Ok(response_json(&response))
    }

    async fn get(&self, path: &str) -> Result<Value, Status> {
        let target = self.target(path);
        let options = GetOptions::default();
        Ok(response_json(&self.registry.get(&self.context, &target, &options).await?))
    }

    async fn update(&self, path: &str, value: Value) -> Result<Value, Status> {
        let target = self.target(path);
        let input = self.input(&target, value);
        let options = UpdateOptions::default();
        Ok(response_json(&self.registry.update(&self.context, &target, input, &options).await?))
    }

    async fn merge(&self, path: &str, patch: Value) -> Result<Value, Status> {
        self.patch(path, PatchKind::Merge, patch).await
    }

    async fn patch(&self, path: &str, kind: PatchKind, patch: Value) -> Result<Value, Status> {
        let target = self.target(path);
        let bytes = patch.to_string();
        let options = PatchOptions::default();
        let registry = &self.registry;
        let response =
            registry.patch(&self.context, &target, kind, bytes.as_bytes(), &options).await?;
        Ok(response_json(&response))
    }

    async fn delete(&self, path: &str, options: DeleteOptions) -> Result<Value, Status> {
        let target = self.target(path);
        Ok(response_json(&self.registry.delete(&self.context, &target, &options).await?))
    }

    async fn delete_all(&self, path: &str) -> Result<Value, Status> {
        let (options, list) = Default::default();
        self.registry.delete_collection(&self.context, &self.target(path), &options, &list).await?;
        Ok(Value::Null)
    }

    /// Applies an empty ConfigMap that is named `applied`.
    async fn apply_config_map(&self, namespace: &str) -> Result<Value, Status> {
        let target =
            Target { namespace: namespace.to_owned(), ..self.target("configmaps applied") };
        let options = PatchOptions::from_query(&[("fieldManager".into(), "test".into())], true)?;
        let body = br#"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "applied"}}"#;
        let applied =
            self.registry.patch(&self.context, &target, PatchKind::ApplyYaml, body, &options);
        Ok(response_json(&applied.await?))
    }

    async fn list_names(&self, path: &str, options: ListOptions) -> Result<Vec<String>, Status> {
        let listed = self.registry.list(&self.context, &self.target(path), &options).await?;
        Ok(listed.items.iter().map(|item| item.name().to_owned()).collect())
    }
}

fn response_json(response: &VerbResponse) -> Value {
    serde_json::from_slice(response.body.bytes()).expect("the response is JSON")
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

fn deployment(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}},
            "spec": {"containers": [{"name": "c", "image": "i"}]}}}})
}

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

fn service(name: &str, kind: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"type": kind,
        "selector": {"app": name}, "ports": [{"port": 80, "name": "a"}]}})
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().expect("a string").parse().expect("a number")
}

fn code_and_message(result: Result<Value, Status>) -> (u16, String) {
    let status = result.expect_err("the request is rejected");
    (status.code, status.message)
}
