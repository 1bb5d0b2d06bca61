//! The writes with which the server maintains its own system objects.
//!
//! Invariant: an update or deletion carries the `resourceVersion` that was read, so several servers
//! can safely maintain the same objects. Webhooks are not called.

use std::sync::Arc;

use api_base::access::user::{MASTERS, User};
use api_base::status::Status;
use api_storage::cache::Cache;
use schema::{Value, typed};

use super::names::time_text;
use super::{
    DeleteOptions, Input, PatchKind, PatchOptions, Registry, RequestContext, ServedResource,
    Target, WriteOptions,
};

/// One write to a system object.
#[derive(Debug, PartialEq)]
pub enum SystemWrite {
    /// The creation of an object.
    Create(Value),
    /// An update of an object.
    Update(Value),
    /// An update of an object's status.
    UpdateStatus(Value),
    /// A forced server-side apply of the status.
    ApplyStatus(Value),
    /// The deletion of an object.
    Delete(Value),
}

/// An internal client with which the server reads and writes the objects of one resource.
#[derive(Debug)]
pub struct SystemObjects<'a> {
    registry: &'a Registry,
    resource: Arc<ServedResource>,
    /// The field manager name in `managedFields`.
    manager: &'static str,
}

impl<'a> SystemObjects<'a> {
    /// Creates a client for the `v1` version of a resource. Returns `None` if that version is not
    /// served.
    pub fn for_resource(registry: &'a Registry, group: &str, plural: &str) -> Option<Self> {
        let resource = registry.resource(group, "v1", plural)?;
        Some(Self { registry, resource, manager: "kube-apiserver" })
    }

    /// Sets the field manager name for `managedFields`.
    pub fn with_manager(self, manager: &'static str) -> Self {
        Self { manager, ..self }
    }

    /// Returns the watch cache of the resource.
    pub fn cache(&self) -> &Cache {
        self.registry.cache(&self.resource)
    }

    /// Returns the cached state of an object.
    pub fn cached(&self, namespace: Option<&str>, name: &str) -> Option<Value> {
        serde_json::from_slice(&self.cache().peek(namespace, name)?.json()).ok()
    }

    /// Returns an object from the cache, or from the store if the cache is not filled.
    pub async fn get(&self, namespace: Option<&str>, name: &str) -> Result<Option<Value>, Status> {
        let found = self.cache().get(namespace, name, Some("0")).await;
        let found =
            found.map_err(|error| crate::errors::from_cache_error(&self.resource, "get", error))?;
        found.map(|it| serde_json::from_slice(&it.json()).map_err(Status::internal)).transpose()
    }

    /// Performs all writes concurrently. Returns whether all of them succeeded.
    pub async fn write_all(&self, writes: Vec<SystemWrite>) -> bool {
        let results = futures::future::join_all(writes.into_iter().map(|it| self.write(it))).await;
        let Some(status) = results.into_iter().find_map(Result::err) else { return true };
        tracing::debug!(error = status.message, "failed to write a system object");
        false
    }

    /// Performs one write. *Errors*: any error of the verb, including a conflict if another writer
    /// got there first.
    pub async fn write(&self, write: SystemWrite) -> Result<(), Status> {
        let context = &RequestContext {
            user: Arc::new(User::named("system:apiserver", MASTERS)),
            user_agent: self.manager.to_owned(),
            is_admitted: true,
            ..RequestContext::default()
        };
        let (registry, options) = (self.registry, &WriteOptions::default());
        let part = matches!(write, SystemWrite::UpdateStatus(_)).then_some("status");
        let response = match write {
            SystemWrite::Create(object) => {
                let target = Target { name: String::new(), ..self.target(&object, None) };
                Box::pin(registry.create(context, &target, self.input(object)?, options)).await
            }
            SystemWrite::Update(object) | SystemWrite::UpdateStatus(object) => {
                let target = self.target(&object, part);
                Box::pin(registry.update(context, &target, self.input(object)?, options)).await
            }
            SystemWrite::ApplyStatus(object) => {
                let query = [("fieldManager", self.manager), ("force", "true")];
                let query = query.map(|(name, value)| (name.to_owned(), value.to_owned()));
                let options = PatchOptions::from_query(&query, true)?;
                let target = self.target(&object, Some("status"));
                let (kind, patch) = (PatchKind::ApplyYaml, self.with_type(object).to_string());
                Box::pin(registry.patch(context, &target, kind, patch.as_bytes(), &options)).await
            }
            SystemWrite::Delete(object) => {
                let mut options = DeleteOptions::default();
                // An object without a version fails the precondition.
                let version = super::object::text(&object, "resourceVersion");
                options.preconditions.resource_version = Some(version.to_owned());
                Box::pin(registry.delete(context, &self.target(&object, None), &options)).await
            }
        };
        response.map(drop)
    }

    /// Returns a copy of the object in which `condition` replaces the condition of the same type,
    /// or `None` if the object already has that condition. The transition time changes only if the
    /// condition's status changes.
    pub fn with_condition(&self, object: &Value, mut condition: Value) -> Option<Value> {
        let mut all = object["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let old = all.iter_mut().find(|old| old["type"] == condition["type"]);
        condition["lastTransitionTime"] = match &old {
            Some(old) if old["status"] == condition["status"] => old["lastTransitionTime"].clone(),
            _ => time_text(self.registry.seams().clock.now()).into(),
        };
        match old {
            Some(old) if *old == condition => return None,
            Some(old) => *old = condition,
            None => all.push(condition),
        }
        let mut object = object.clone();
        object["status"]["conditions"] = all.into();
        Some(object)
    }

    fn target(&self, object: &Value, subresource: Option<&str>) -> Target {
        let text = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
        Target {
            resource: Arc::clone(&self.resource),
            namespace: text("namespace"),
            name: text("name"),
            subresource: subresource.map(str::to_owned),
        }
    }

    fn with_type(&self, mut object: Value) -> Value {
        object["apiVersion"] = self.resource.facts.api_version().into();
        object["kind"] = self.resource.kind().into();
        object
    }

    fn input(&self, object: Value) -> Result<Input, Status> {
        let value =
            typed::normalize(&self.resource.schema, self.resource.type_id, self.with_type(object));
        Ok(Input { value: value.map_err(Status::internal)?, ..Input::default() })
    }
}
