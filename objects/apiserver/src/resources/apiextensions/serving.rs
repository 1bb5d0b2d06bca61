//! The controller that serves the custom resources defined by CRDs.
//!
//! Every API server watches and checks the CRDs, serves each CRD whose names are accepted, and
//! writes the CRD's status. Order: a server starts serving a kind before it reports the kind as
//! established. Invariant: CRDs that arrive while a batch is processed form the next batch, and the
//! catalogue changes once per batch, so the cost is linear in the number of CRDs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::Mutex;
use schema::Value;
use schema::types::Schema;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use super::names::TakenNames;
use super::{emptying, judgement, reading};
use crate::access::user::{MASTERS, User};
use crate::cache::{FollowEvent, Object};
use crate::registry::{
    CustomResource, Input, Registry, RequestContext, ServedResource, Target, UpdateOptions, object,
};
use crate::status::{Reason, Status};
use crate::tables::read::{holds, text};

/// The maximum number of concurrent CRD status writes.
const WRITES: usize = 16;
/// The delay before a failed CRD status write is retried.
const AGAIN: Duration = Duration::from_secs(1);

/// Runs the CRD controller forever. Signals `ready` once all existing CRDs are served.
pub(crate) async fn keep(registry: Arc<Registry>, ready: oneshot::Sender<()>) {
    let Some(row) = definitions(&registry) else { return };
    let (news, changed) = (Mutex::new(Vec::new()), Notify::new());
    let follow = registry.cache(&row).follow(|it| {
        news.lock().push(it);
        changed.notify_one();
    });
    let serve = async {
        let mut served = Definitions::new(Arc::clone(&registry), Arc::clone(&row));
        let mut ready = Some(ready);
        loop {
            let again = tokio::time::sleep(AGAIN);
            tokio::select! {
                () = changed.notified() => {}
                () = again, if !served.unsaid.is_empty() => {}
            }
            let news = std::mem::take(&mut *news.lock());
            let judged = served.take_over(news);
            if let Some(ready) = ready.take() {
                // If the server is already stopping, the receiver is gone.
                ready.send(()).ok();
            }
            served.write_down(judged).await;
        }
    };
    tokio::join!(follow, serve);
}

/// Returns the served resource for CustomResourceDefinitions.
pub(super) fn definitions(registry: &Registry) -> Option<Arc<ServedResource>> {
    registry.resource("apiextensions.k8s.io", "v1", "customresourcedefinitions")
}

/// Writes the status of a CRD, on condition that the CRD still has the resourceVersion from which
/// the status was computed.
pub(super) async fn write_status(
    registry: &Registry,
    row: &Arc<ServedResource>,
    definition: Value,
) -> Result<(), Status> {
    let target = Target {
        resource: Arc::clone(row),
        namespace: String::new(),
        name: object::text(&definition, "name").to_owned(),
        subresource: Some("status".to_owned()),
    };
    let input = Input { value: definition, ..Input::default() };
    registry.update(&context(), &target, input, &UpdateOptions::default()).await.map(drop)
}

/// Returns the context for requests that the API server itself makes.
pub(super) fn context() -> RequestContext {
    RequestContext {
        user: Arc::new(User::named("system:apiserver", MASTERS)),
        user_agent: "kube-apiserver".to_owned(),
        ..RequestContext::default()
    }
}

/// The state of the CRD controller: the known CRDs and the resources served for them.
struct Definitions {
    registry: Arc<Registry>,
    row: Arc<ServedResource>,
    known: HashMap<String, KnownDefinition>,
    names: TakenNames,
    /// The names of the CRDs whose status could not be written.
    unsaid: Vec<String>,
    emptying: JoinSet<()>,
}

struct KnownDefinition {
    object: Arc<Object>,
    group: String,
    /// Whether another CRD uses a name that this CRD requests.
    has_conflict: bool,
    /// The schema served for the CRD, and a digest of the CRD fields from which it was built.
    served: Option<(Arc<Schema>, [u8; 32])>,
    is_emptied: bool,
}

impl Definitions {
    fn new(registry: Arc<Registry>, row: Arc<ServedResource>) -> Self {
        let (known, names, unsaid) = (HashMap::new(), TakenNames::default(), Vec::new());
        Self { registry, row, known, names, unsaid, emptying: JoinSet::new() }
    }

    /// Applies a batch of CRD events, updates the served resources, and returns the CRDs whose
    /// status must be written.
    fn take_over(&mut self, news: Vec<FollowEvent>) -> Vec<Value> {
        let mut changed: BTreeMap<String, Option<Arc<Object>>> = BTreeMap::new();
        for name in std::mem::take(&mut self.unsaid) {
            let known = self.known.get(&name).map(|known| Arc::clone(&known.object));
            changed.insert(name, known);
        }
        for news in news {
            match news {
                FollowEvent::All(objects) => {
                    changed = self.known.keys().map(|name| (name.clone(), None)).collect();
                    changed.extend(objects.into_iter().map(named));
                }
                FollowEvent::Put(object) => changed.extend([named(object)]),
                FollowEvent::Gone(object) => changed.extend([(object.name().to_owned(), None)]),
            }
        }
        let mut exchange = Exchange::default();
        let (there, gone): (Vec<_>, Vec<_>) =
            changed.into_iter().partition(|(_, object)| object.is_some());
        let mut freed: Vec<String> =
            gone.iter().filter_map(|(name, _)| self.remove(name, &mut exchange)).collect();
        let mut judged: Vec<Value> = Vec::new();
        let mut objects: Vec<Arc<Object>> =
            there.into_iter().filter_map(|(_, object)| object).collect();
        // Order: older CRDs get their names first.
        objects.sort_by_key(|object| object.revision());
        loop {
            for object in objects {
                judged.extend(self.put(&object, &mut exchange, &mut freed));
            }
            if freed.is_empty() {
                break;
            }
            let waits =
                |known: &&KnownDefinition| known.has_conflict && freed.contains(&known.group);
            objects = self.known.values().filter(waits).map(|it| Arc::clone(&it.object)).collect();
            freed.clear();
        }
        if !exchange.old.is_empty() || !exchange.new.is_empty() {
            self.registry.exchange(&exchange.old, &exchange.new);
        }
        judged
    }

    /// Forgets a CRD and returns its group, in which other CRDs may claim the released names.
    fn remove(&mut self, name: &str, exchange: &mut Exchange) -> Option<String> {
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
        exchange: &mut Exchange,
        freed: &mut Vec<String>,
    ) -> Option<Value> {
        let before: Value = serde_json::from_slice(&object.json()).ok()?;
        let (name, group) = (object.name().to_owned(), text(&before, "spec.group").to_owned());
        let is_same = self.known.get(&name).is_some_and(|known| known.object.uid() == object.uid());
        if !is_same {
            freed.extend(self.remove(&name, exchange));
        }
        let mut after = before.clone();
        judgement::judge(&mut after, &self.names, &self.registry.seams().now_text());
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
            is_emptied: false,
        });
        known.object = Arc::clone(object);
        known.has_conflict = !holds(&after, "NamesAccepted");
        serve(&self.registry, known, &after, exchange);
        let is_held = object::finalizers(&after).contains(&judgement::FINALIZER);
        // Restoring the store from a backup may undo a deletion.
        known.is_emptied &= object::is_deleting(&after);
        if object::is_deleting(&after) && is_held && !known.is_emptied {
            known.is_emptied = true;
            let registry = Arc::clone(&self.registry);
            self.emptying.spawn(emptying::empty(registry, name, object.uid().to_owned()));
        }
        (!judgement::is_judged(&before, &after)).then_some(after)
    }

    async fn write_down(&mut self, judged: Vec<Value>) {
        let (registry, row) = (&self.registry, &self.row);
        let write = |definition: Value| async move {
            let name = object::text(&definition, "name").to_owned();
            let written = write_status(registry, row, definition).await;
            // Conflict and NotFound need no retry: the change that caused them arrives as another
            // event.
            let is_lost =
                |status: &Status| !matches!(status.reason, Reason::Conflict | Reason::NotFound);
            written.err().filter(is_lost).map(|status| {
                tracing::warn!(
                    name,
                    error = status.message,
                    "failed to update a definition's status"
                );
                name
            })
        };
        let writes = futures::stream::iter(judged).map(write).buffer_unordered(WRITES);
        self.unsaid = writes.filter_map(|lost| async { lost }).collect().await;
        while self.emptying.try_join_next().is_some() {}
    }
}

fn named(object: Arc<Object>) -> (String, Option<Arc<Object>>) {
    (object.name().to_owned(), Some(object))
}

/// A pending change to the catalogue: the schemas to stop serving, and the resources to serve
/// instead.
#[derive(Default)]
struct Exchange {
    old: Vec<Arc<Schema>>,
    new: Vec<CustomResource>,
}

/// Adds the changes needed to serve a CRD to `exchange`, unless the CRD is already served in its
/// current form.
fn serve(
    registry: &Arc<Registry>,
    known: &mut KnownDefinition,
    definition: &Value,
    exchange: &mut Exchange,
) {
    let mut digest = Sha256::new();
    for part in [&definition["spec"], &definition["status"]["acceptedNames"]] {
        digest.update(part.to_string());
    }
    digest.update([u8::from(judgement::is_ending(definition))]);
    let made_of: [u8; 32] = digest.finalize().into();
    let is_served = holds(definition, "Established");
    if is_served && known.served.as_ref().is_some_and(|(_, before)| *before == made_of) {
        return;
    }
    exchange.old.extend(known.served.take().map(|(schema, _)| schema));
    if !is_served {
        return;
    }
    match reading::custom_resource(registry, definition) {
        Ok(resource) => {
            known.served = Some((Arc::clone(&resource.schema), made_of));
            exchange.new.push(resource);
        }
        Err(why) => {
            let name = object::text(definition, "name");
            tracing::warn!(name, why = why.to_string(), "a definition cannot be served");
        }
    }
}
