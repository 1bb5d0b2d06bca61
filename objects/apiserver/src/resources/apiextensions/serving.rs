//! Serves what definitions describe.
//!
//! Every API server watches and checks the definitions, serves those whose names are accepted, and
//! writes their status. Order: a server serves a kind before it reports that.
//! Invariant: definitions that arrive during a round form the next batch, and the catalogue changes
//! once per batch, so the cost is linear in their number.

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

/// How many judgements are written down at once.
const WRITES: usize = 16;
/// When a judgement is written down again that could not be.
const AGAIN: Duration = Duration::from_secs(1);

/// Serves definitions for ever; says when those that are there are served.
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

/// The row of the definitions.
pub(super) fn definitions(registry: &Registry) -> Option<Arc<ServedResource>> {
    registry.resource("apiextensions.k8s.io", "v1", "customresourcedefinitions")
}

/// Writes the status of a definition over the version that it was made from.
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

/// The server itself asks.
pub(super) fn context() -> RequestContext {
    RequestContext {
        user: Arc::new(User::named("system:apiserver", MASTERS)),
        user_agent: "kube-apiserver".to_owned(),
        ..RequestContext::default()
    }
}

/// The definitions that there are, and what is served for them.
struct Definitions {
    registry: Arc<Registry>,
    row: Arc<ServedResource>,
    known: HashMap<String, KnownDefinition>,
    names: TakenNames,
    /// Definitions whose status could not be written.
    unsaid: Vec<String>,
    emptying: JoinSet<()>,
}

struct KnownDefinition {
    object: Arc<Object>,
    group: String,
    /// Whether a name that it asks for was taken.
    has_conflict: bool,
    /// What is served for it, and of what that was made.
    served: Option<(Arc<Schema>, [u8; 32])>,
    is_emptied: bool,
}

impl Definitions {
    fn new(registry: Arc<Registry>, row: Arc<ServedResource>) -> Self {
        let (known, names, unsaid) = (HashMap::new(), TakenNames::default(), Vec::new());
        Self { registry, row, known, names, unsaid, emptying: JoinSet::new() }
    }

    /// Takes over what changed, serves it, and returns what is to be written down.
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
        // Order: older definitions get their names first.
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

    /// Forgets a definition; its group, whose names others may take now.
    fn remove(&mut self, name: &str, exchange: &mut Exchange) -> Option<String> {
        let known = self.known.remove(name)?;
        self.names.remove(name, &known.group);
        exchange.old.extend(known.served.map(|(schema, _)| schema));
        Some(known.group)
    }

    /// Judges a definition; what is to be written down, if it does not say so already.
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
        // A restore of the store may undo a deletion.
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
            // A conflict or a deletion arrives as another change, which is handled then.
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

/// What is no longer served, and what is in its place.
#[derive(Default)]
struct Exchange {
    old: Vec<Arc<Schema>>,
    new: Vec<CustomResource>,
}

/// Serves a definition, unless it is served as it is.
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
