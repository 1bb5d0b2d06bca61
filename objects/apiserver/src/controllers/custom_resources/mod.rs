//! The controller that serves the custom resources defined by CRDs.
//!
//! Every API server watches and checks the CRDs, serves each CRD whose names are accepted, and
//! writes the CRD's status. Order: a server starts serving a kind before it reports the kind as
//! established. Invariant: CRDs that arrive while a batch is processed form the next batch, and the
//! catalogue changes once per batch, so the cost is linear in the number of CRDs.

mod conversion;
mod finalizer;
mod reading;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api_base::access::user::{MASTERS, User};
use api_base::metrics::work_queue::QueueMetrics;
use api_base::status::{Reason, Status};
use api_base::tables::read::{is_condition_true, text};
use api_storage::cache::{FollowEvent, ListQuery, Object};
use futures::StreamExt as _;
use parking_lot::Mutex;
use registry::{
    CustomResource, Input, Registry, RequestContext, ServedResource, Target, UpdateOptions, object,
};
use resources::apiextensions::conditions;
use resources::apiextensions::names::TakenNames;
use schema::Value;
use schema::types::Schema;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

/// The maximum number of concurrent CRD status writes.
const CONCURRENT_WRITES_MAX: usize = 16;
/// The delay before a failed CRD status write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs the CRD controller forever. Signals `ready` once all existing CRDs are served.
pub(crate) async fn run_controller(registry: Arc<Registry>, ready: oneshot::Sender<()>) {
    let Some(resource) = definitions_resource(&registry) else { return };
    let (events, changed) = (Mutex::new(Vec::new()), Notify::new());
    let queue = QueueMetrics::named("crdEstablishing");
    let follow = registry.cache(&resource).follow(|it| {
        events.lock().push((it, queue.record_add()));
        changed.notify_one();
    });
    let serve = async {
        let mut served = DefinitionController::new(Arc::clone(&registry), Arc::clone(&resource));
        let mut ready = Some(ready);
        loop {
            let retry = tokio::time::sleep(RETRY_DELAY);
            tokio::select! {
                () = changed.notified() => {}
                () = retry, if !served.failed_writes.is_empty() => {}
            }
            let events = std::mem::take(&mut *events.lock());
            let (events, _running): (_, Vec<_>) =
                events.into_iter().map(|(event, item)| (event, item.start())).unzip();
            let status_updates = served.apply_events(events);
            if let Some(ready) = ready.take() {
                // If the server is already stopping, the receiver is gone.
                ready.send(()).ok();
            }
            served.write_statuses(status_updates).await;
        }
    };
    tokio::join!(follow, serve);
}

/// Serves the established CRDs of a registry that never changes. Their conversion webhooks are
/// found through the Services of `live`.
pub(crate) async fn serve_stored_definitions(
    frozen: &Registry,
    live: &Arc<Registry>,
) -> Result<(), Status> {
    // A past state cannot be repaired, so a damaged definition must not hide the other resources.
    let resource_version = Some("0".to_owned());
    let query = ListQuery { resource_version, skips_unreadable: true, ..ListQuery::default() };
    let all = frozen
        .list_values(("apiextensions.k8s.io", "v1", "customresourcedefinitions"), query)
        .await?;
    let established = all.iter().filter(|it| is_condition_true(it, "Established"));
    let served = established.filter_map(|it| reading::build_custom_resource(live, it).ok());
    frozen.replace_custom(&[], &Vec::from_iter(served));
    Ok(())
}

/// Returns the served resource for CustomResourceDefinitions.
fn definitions_resource(registry: &Registry) -> Option<Arc<ServedResource>> {
    registry.resource("apiextensions.k8s.io", "v1", "customresourcedefinitions")
}

/// Writes the status of a CRD, on condition that the CRD still has the resourceVersion from which
/// the status was computed.
async fn write_status(
    registry: &Registry,
    resource: &Arc<ServedResource>,
    definition: Value,
) -> Result<(), Status> {
    let target = Target {
        resource: Arc::clone(resource),
        namespace: String::new(),
        name: object::text(&definition, "name").to_owned(),
        subresource: Some("status".to_owned()),
    };
    let input = Input { value: definition, ..Input::default() };
    registry.update(&system_context(), &target, input, &UpdateOptions::default()).await.map(drop)
}

/// Returns the context for requests that the API server itself makes.
fn system_context() -> RequestContext {
    RequestContext {
        user: Arc::new(User::named("system:apiserver", MASTERS)),
        user_agent: "kube-apiserver".to_owned(),
        ..RequestContext::default()
    }
}

/// The state of the CRD controller: the known CRDs and the resources served for them.
struct DefinitionController {
    registry: Arc<Registry>,
    resource: Arc<ServedResource>,
    known: HashMap<String, KnownDefinition>,
    names: TakenNames,
    /// The names of the CRDs whose status could not be written.
    failed_writes: Vec<String>,
    cleanup_tasks: JoinSet<()>,
}

struct KnownDefinition {
    object: Arc<Object>,
    group: String,
    /// Whether another CRD uses a name that this CRD requests.
    has_conflict: bool,
    /// The schema served for the CRD, and a digest of the CRD fields from which it was built.
    served: Option<(Arc<Schema>, [u8; 32])>,
    is_cleanup_started: bool,
}

impl DefinitionController {
    fn new(registry: Arc<Registry>, resource: Arc<ServedResource>) -> Self {
        let (known, names, failed_writes) = (HashMap::new(), TakenNames::default(), Vec::new());
        Self { registry, resource, known, names, failed_writes, cleanup_tasks: JoinSet::new() }
    }

    /// Applies a batch of CRD events, updates the served resources, and returns the CRDs whose
    /// status must be written.
    fn apply_events(&mut self, events: Vec<FollowEvent>) -> Vec<Value> {
        let mut changed: BTreeMap<String, Option<Arc<Object>>> = BTreeMap::new();
        for name in std::mem::take(&mut self.failed_writes) {
            let known = self.known.get(&name).map(|known| Arc::clone(&known.object));
            changed.insert(name, known);
        }
        for events in events {
            match events {
                FollowEvent::All(objects) => {
                    changed = self.known.keys().map(|name| (name.clone(), None)).collect();
                    changed.extend(objects.into_iter().map(keyed_by_name));
                }
                FollowEvent::Put(object) => changed.extend([keyed_by_name(object)]),
                FollowEvent::Gone(object) => changed.extend([(object.name().to_owned(), None)]),
                // The known custom resources stay served.
                FollowEvent::Stale => {}
            }
        }
        let mut exchange = CatalogueChange::default();
        let (present, deleted): (Vec<_>, Vec<_>) =
            changed.into_iter().partition(|(_, object)| object.is_some());
        let mut freed: Vec<String> =
            deleted.iter().filter_map(|(name, _)| self.remove(name, &mut exchange)).collect();
        let mut status_updates: Vec<Value> = Vec::new();
        let mut objects: Vec<Arc<Object>> =
            present.into_iter().filter_map(|(_, object)| object).collect();
        // Order: older CRDs get their names first.
        objects.sort_by_key(|object| object.revision());
        loop {
            for object in objects {
                status_updates.extend(self.put(&object, &mut exchange, &mut freed));
            }
            if freed.is_empty() {
                break;
            }
            let is_waiting =
                |known: &&KnownDefinition| known.has_conflict && freed.contains(&known.group);
            objects =
                self.known.values().filter(is_waiting).map(|it| Arc::clone(&it.object)).collect();
            freed.clear();
        }
        if !exchange.old.is_empty() || !exchange.new.is_empty() {
            self.registry.replace_custom(&exchange.old, &exchange.new);
        }
        status_updates
    }

    /// Forgets a CRD and returns its group, in which other CRDs may claim the released names.
    fn remove(&mut self, name: &str, exchange: &mut CatalogueChange) -> Option<String> {
        let known = self.known.remove(name)?;
        self.names.remove(name, &known.group);
        exchange.old.extend(known.served.map(|(schema, _)| schema));
        Some(known.group)
    }

    /// Computes a CRD's status and updates its served resource. Returns the updated CRD if its
    /// stored status is out of date.
    fn put(
        &mut self,
        object: &Arc<Object>,
        exchange: &mut CatalogueChange,
        freed: &mut Vec<String>,
    ) -> Option<Value> {
        let before: Value = serde_json::from_slice(&object.json()).ok()?;
        let (name, group) = (object.name().to_owned(), text(&before, "spec.group").to_owned());
        let is_same = self.known.get(&name).is_some_and(|known| known.object.uid() == object.uid());
        if !is_same {
            freed.extend(self.remove(&name, exchange));
        }
        let mut after = before.clone();
        conditions::compute_status(&mut after, &self.names, &self.registry.seams().now_text());
        let accepted = &after["status"]["acceptedNames"];
        if is_same && before["status"]["acceptedNames"] != *accepted {
            freed.push(group.clone());
        }
        self.names.put(&name, &group, accepted);
        let known = self.known.entry(name.clone()).or_insert_with(|| KnownDefinition {
            object: Arc::clone(object),
            group,
            has_conflict: false,
            served: None,
            is_cleanup_started: false,
        });
        known.object = Arc::clone(object);
        known.has_conflict = !is_condition_true(&after, "NamesAccepted");
        serve(&self.registry, known, &after, exchange);
        let has_finalizer = object::finalizers(&after).contains(&conditions::FINALIZER);
        // Restoring the store from a backup may undo a deletion.
        known.is_cleanup_started &= object::is_deleting(&after);
        if object::is_deleting(&after) && has_finalizer && !known.is_cleanup_started {
            known.is_cleanup_started = true;
            let registry = Arc::clone(&self.registry);
            self.cleanup_tasks.spawn(finalizer::finalize_definition(
                registry,
                name,
                object.uid().to_owned(),
            ));
        }
        (!conditions::is_status_current(&before, &after)).then_some(after)
    }

    async fn write_statuses(&mut self, status_updates: Vec<Value>) {
        let (registry, resource) = (&self.registry, &self.resource);
        let write = |definition: Value| async move {
            let name = object::text(&definition, "name").to_owned();
            let written = write_status(registry, resource, definition).await;
            // Conflict and NotFound need no retry: the change that caused them arrives as another
            // event.
            let needs_retry =
                |status: &Status| !matches!(status.reason, Reason::Conflict | Reason::NotFound);
            written.err().filter(needs_retry).map(|status| {
                tracing::warn!(
                    name,
                    error = status.message,
                    "failed to update a definition's status"
                );
                name
            })
        };
        let writes = futures::stream::iter(status_updates)
            .map(write)
            .buffer_unordered(CONCURRENT_WRITES_MAX);
        self.failed_writes = writes.filter_map(|lost| async { lost }).collect().await;
        while self.cleanup_tasks.try_join_next().is_some() {}
    }
}

/// Pairs a CRD with its name. An unreadable CRD is not served.
fn keyed_by_name(object: Arc<Object>) -> (String, Option<Arc<Object>>) {
    (object.name().to_owned(), Some(object).filter(|it| !it.is_placeholder()))
}

/// A pending change to the catalogue: the schemas to stop serving, and the resources to serve
/// instead.
#[derive(Default)]
struct CatalogueChange {
    old: Vec<Arc<Schema>>,
    new: Vec<CustomResource>,
}

/// Adds the changes needed to serve a CRD to `replace_custom`, unless the CRD is already served in
/// its current form.
fn serve(
    registry: &Arc<Registry>,
    known: &mut KnownDefinition,
    definition: &Value,
    exchange: &mut CatalogueChange,
) {
    let mut digest = Sha256::new();
    for part in [&definition["spec"], &definition["status"]["acceptedNames"]] {
        digest.update(part.to_string());
    }
    digest.update([u8::from(conditions::is_terminating(definition))]);
    let source_digest: [u8; 32] = digest.finalize().into();
    let is_served = is_condition_true(definition, "Established");
    if is_served && known.served.as_ref().is_some_and(|(_, before)| *before == source_digest) {
        return;
    }
    exchange.old.extend(known.served.take().map(|(schema, _)| schema));
    if !is_served {
        return;
    }
    match reading::build_custom_resource(registry, definition) {
        Ok(resource) => {
            known.served = Some((Arc::clone(&resource.schema), source_digest));
            exchange.new.push(resource);
        }
        Err(error) => {
            let name = object::text(definition, "name");
            tracing::warn!(name, why = error.to_string(), "a definition cannot be served");
        }
    }
}
