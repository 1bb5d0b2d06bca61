//! Shared informers: one watch per kind, one copy of its objects, for all controllers.
//!
//! Invariants: handlers of one informer are called one at a time, in the order of the watch, each
//! after the copy shows the change; a handler that comes late first gets all existing objects.
//! Objects are kept without `managedFields`, which no controller reads and which are often half of
//! an object's size. An object that cannot be read appears as its last readable version, or not at
//! all; a controller that acts on an object's absence uses [`Informer::try_get`].
//!
//! Must not know: any controller. Handlers must not block: they put keys on queues.

pub mod cache;
mod kinds;
pub mod lookup;
mod pauses;
pub mod reflector;

use std::any::Any;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;

use cache::{AnyObject, IndexTerm, ObjectCache, SharedObject, UnreadableObject, readable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::WatchParams;
use kube::{Client, Resource};
use parking_lot::Mutex;
use reflector::{ObjectReader, Update, follow_with};
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::{Api, ResourceEndpoint, parse};
use crate::error::Error;
use crate::health::Health;
use crate::key::ObjectKey;
use crate::objects::selector::Labels;

/// A kind that an informer can hold.
pub trait InformerKind:
    Resource<DynamicType = ()> + Clone + DeserializeOwned + Send + Sync + 'static
{
    /// Drops what no controller reads, to save memory. `managedFields` are dropped anyway.
    fn trim(&mut self) {}

    /// One more value to look objects up by, see [`Informer::indexed`]. Pods give their node.
    fn index(&self) -> Option<&str> {
        None
    }

    /// For an object with a selector, the labels that it requires; see [`Informer::may_select`].
    fn required_labels(&self) -> Option<&Labels> {
        None
    }
}

impl<K: InformerKind> AnyObject for K {
    fn metadata(&self) -> &ObjectMeta {
        self.meta()
    }

    fn index_values(&self) -> (Option<&str>, Option<&Labels>) {
        (self.index(), self.required_labels())
    }
}

/// What happened to an object.
#[derive(Debug, Clone)]
pub enum Change<K: ?Sized> {
    /// It is new to this process.
    Added(Arc<K>),
    /// It changed. After a broken watch several changes may have become one, and `new` may even be
    /// another object of the same name: compare the uids where that matters.
    Updated {
        /// As it was.
        old: Arc<K>,
        /// As it is.
        new: Arc<K>,
    },
    /// It is gone; this is how it was last seen.
    Deleted(Arc<K>),
}

impl<K: ?Sized> Change<K> {
    /// The object as it is now, or was last.
    pub fn object(&self) -> &Arc<K> {
        match self {
            Self::Added(object) | Self::Deleted(object) | Self::Updated { new: object, .. } => {
                object
            }
        }
    }
}

type Handler<K> = Box<dyn Fn(&Change<K>) + Send + Sync>;

/// A live copy of all objects of one kind. Cheap to clone; all clones are the same copy.
/// Lists are ordered by namespace and name.
#[derive(Clone)]
pub struct Informer<K> {
    pub(crate) cache: Arc<ObjectCache>,
    kind: PhantomData<fn() -> K>,
}

impl<K: InformerKind> Informer<K> {
    /// The object of this name.
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        typed(&self.cache.get(key)?)
    }

    /// The object of this name, or `None` if it is known not to exist.
    ///
    /// # Errors
    /// The object exists, but cannot be read.
    pub fn try_get(&self, key: &ObjectKey) -> Result<Option<Arc<K>>, Error> {
        self.cache.get(key).as_ref().map(try_typed).transpose()
    }

    /// All objects.
    pub fn list(&self) -> Vec<Arc<K>> {
        all_typed(self.cache.list())
    }

    /// How many objects there are.
    pub fn count(&self) -> usize {
        self.cache.count()
    }

    /// Whether a namespace has any object.
    pub fn has_any_in(&self, namespace: &str) -> bool {
        !self.cache.in_namespace(namespace, 1).is_empty()
    }

    /// All objects of one namespace.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        all_typed(self.cache.in_namespace(namespace, usize::MAX))
    }

    /// All objects whose managing owner (`controller: true`) has this uid.
    pub fn controlled_by(&self, uid: &str) -> Vec<Arc<K>> {
        all_typed(self.cache.find(&IndexTerm::Controller(uid.to_owned())))
    }

    /// The objects that `owner` manages, then those of its namespace that have no managing owner:
    /// all with these labels, and maybe others.
    pub fn claimable(&self, owner: &ObjectMeta, labels: Option<&Labels>) -> Vec<Arc<K>> {
        all_typed(self.cache.claimable(owner, labels))
    }

    /// Checks that all objects of this managing owner can be read, so that none seems missing.
    pub fn check_controlled_by(&self, uid: &str) -> Result<(), Error> {
        let objects = self.cache.find(&IndexTerm::Controller(uid.to_owned()));
        objects.iter().try_for_each(|object| try_typed::<K>(object).map(drop))
    }

    /// All objects whose selector selects this one, and maybe others of its namespace, in no order.
    pub fn may_select(&self, object: &ObjectMeta) -> Vec<Arc<K>> {
        all_typed(self.cache.selectors_for(object))
    }

    /// All objects with this [`InformerKind::index`].
    pub fn indexed(&self, value: &str) -> Vec<Arc<K>> {
        all_typed(self.cache.find(&IndexTerm::Custom(value.to_owned())))
    }

    /// Calls `handler` for every object that is there, and then for every change.
    pub fn subscribe(&self, handler: impl Fn(&Change<K>) + Send + Sync + 'static) {
        self.subscribe_boxed(Box::new(handler));
    }

    fn subscribe_boxed(&self, handler: Handler<K>) {
        self.cache.subscribe(Box::new(move |change| {
            let (old, new) = match change {
                Change::Added(new) => (None, typed(new)),
                Change::Deleted(old) => (typed(old), None),
                Change::Updated { old, new } => (typed(old), typed(new)),
            };
            match (old, new) {
                (Some(old), Some(new)) => handler(&Change::Updated { old, new }),
                (None, Some(new)) => handler(&Change::Added(new)),
                (Some(old), None) => handler(&Change::Deleted(old)),
                (None, None) => {}
            }
        }));
    }

    /// Waits until the first whole state is here. For ever, if no server is reached.
    pub fn synced(&self) -> impl Future<Output = ()> + Send {
        self.cache.synced()
    }

    /// Whether the first whole state is here.
    pub fn is_synced(&self) -> bool {
        self.cache.is_synced()
    }
}

fn typed<K: InformerKind>(object: &SharedObject) -> Option<Arc<K>> {
    let object: Arc<dyn Any + Send + Sync> = readable(object)?;
    Some(object.downcast().expect("a resource is watched as one type"))
}

fn try_typed<K: InformerKind>(object: &SharedObject) -> Result<Arc<K>, Error> {
    let typed = typed(object).filter(|_| UnreadableObject::of(object).is_none());
    typed.ok_or_else(|| Error::Unreadable(ObjectKey::of_meta(object.metadata())))
}

fn all_typed<K: InformerKind>(objects: Vec<SharedObject>) -> Vec<Arc<K>> {
    objects.iter().filter_map(typed).collect()
}

fn stand_in(metadata: ObjectMeta) -> Option<SharedObject> {
    Some(Arc::new(UnreadableObject { metadata, last_read: None }))
}

fn read<K: InformerKind>(text: &str) -> kube::Result<SharedObject> {
    let mut object: K = parse(text)?;
    object.meta_mut().managed_fields = None;
    object.trim();
    Ok(Arc::new(object))
}

/// All informers of a process. A kind's watch starts when a controller first asks for it.
#[derive(Clone)]
pub struct Informers {
    client: Client,
    shutdown: CancellationToken,
    tasks: TaskTracker,
    health: Health,
    /// By `plural.group`.
    caches: Arc<Mutex<HashMap<String, Arc<ObjectCache>>>>,
}

impl Informers {
    /// No informers yet. Their tasks are tracked by `tasks` and end with `shutdown`.
    pub fn new(
        client: Client,
        shutdown: CancellationToken,
        tasks: TaskTracker,
        health: Health,
    ) -> Self {
        Self { client, shutdown, tasks, health, caches: Arc::default() }
    }

    /// The objects of a resource, if a controller has asked for its informer.
    pub fn running(&self, group: &str, plural: &str) -> Option<Arc<ObjectCache>> {
        self.caches.lock().get(&format!("{plural}.{group}")).cloned()
    }

    /// The one informer of a kind, over all namespaces.
    pub fn of<K: InformerKind>(&self) -> Informer<K> {
        let endpoint = Api::<K>::all(self.client.clone()).endpoint;
        let cache = self.cache_of(&K::group(&()), &K::plural(&()), endpoint, read::<K>);
        Informer { cache, kind: PhantomData }
    }

    fn cache_of(
        &self,
        group: &str,
        plural: &str,
        endpoint: ResourceEndpoint,
        parse: fn(&str) -> kube::Result<SharedObject>,
    ) -> Arc<ObjectCache> {
        let start = || {
            let cache = ObjectCache::new();
            let (target, shutdown) = (cache.clone(), self.shutdown.clone());
            let reader = ObjectReader { parse, stand_in, metadata: |it| it.metadata() };
            let apply = Box::new(move |update: Update<SharedObject>| target.apply(update));
            let watch = follow_with(reader, endpoint, WatchParams::default(), shutdown, apply);
            let health = self.health.watch(format!("{plural}.{group}").trim_end_matches('.'));
            let (watch, closing) = (health.supervise(watch), cache.clone());
            self.tasks.spawn(async move {
                watch.await;
                closing.close();
            });
            cache
        };
        self.caches.lock().entry(format!("{plural}.{group}")).or_insert_with(start).clone()
    }
}

/// For tests of controllers, which feed an informer themselves.
impl<K: InformerKind> Informer<K> {
    /// An informer without a watch.
    pub fn detached() -> Self {
        Self { cache: ObjectCache::new(), kind: PhantomData }
    }

    /// Applies an update as if the watch had sent it.
    pub fn take(&self, update: Update<K>) {
        let share = |object: K| -> SharedObject { Arc::new(object) };
        self.cache.apply(match update {
            Update::Applied(object) => Update::Applied(share(object)),
            Update::Deleted(object) => Update::Deleted(share(object)),
            Update::Restarted(all) => Update::Restarted(all.into_iter().map(share).collect()),
        });
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use k8s_openapi::api::core::v1::ConfigMap;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

    use super::*;

    fn config_map(name: &str, owner: Option<&str>) -> ConfigMap {
        let owners = owner.map(|uid| {
            vec![OwnerReference {
                uid: uid.into(),
                controller: Some(true),
                ..OwnerReference::default()
            }]
        });
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(name.into()),
                namespace: Some("n".into()),
                owner_references: owners,
                ..ObjectMeta::default()
            },
            ..ConfigMap::default()
        }
    }

    fn owner() -> ObjectMeta {
        config_map("owner", None).metadata
    }

    fn seen(informer: &Informer<ConfigMap>) -> Arc<Mutex<Vec<String>>> {
        let log = Arc::new(Mutex::new(Vec::new()));
        let to = log.clone();
        informer.subscribe(move |change| {
            let word = match change {
                Change::Added(_) => "added",
                Change::Updated { .. } => "updated",
                Change::Deleted(_) => "deleted",
            };
            let name = change.object().metadata.name.clone().unwrap_or_default();
            to.lock().push(format!("{word} {name}"));
        });
        log
    }

    #[test]
    fn a_restart_tells_of_what_went_missing() {
        let informer = Informer::detached();
        informer.take(Update::Restarted(vec![config_map("a", None), config_map("b", None)]));
        informer.take(Update::Deleted(config_map("a", None)));
        let log = seen(&informer);
        informer.take(Update::Restarted(vec![config_map("c", None)]));
        assert_eq!(*log.lock(), ["added b", "deleted b", "added c"]);
        assert!(informer.is_synced());
    }

    #[test]
    fn an_unreadable_object_is_not_taken_for_deleted() {
        let informer = Informer::detached();
        informer.take(Update::Applied(config_map("a", Some("x"))));
        let log = seen(&informer);
        let unreadable = |name| stand_in(config_map(name, Some("x")).metadata).unwrap();
        informer.cache.apply(Update::Restarted(vec![unreadable("a"), unreadable("b")]));
        assert_eq!(informer.list().len(), 1, "the last readable version stays");
        for name in ["a", "b"] {
            assert!(informer.try_get(&ObjectKey::new("n", name)).is_err());
        }
        assert!(informer.check_controlled_by("x").is_err());
        informer.cache.apply(Update::Deleted(unreadable("a")));
        informer.take(Update::Applied(config_map("b", Some("x"))));
        assert!(informer.check_controlled_by("x").is_ok());
        assert_eq!(*log.lock(), ["added a", "updated a", "deleted a", "added b"]);
    }

    #[test]
    fn a_search_by_labels_reads_only_the_objects_that_may_match() {
        let informer = Informer::detached();
        let set = |name: String, labels: Option<Labels>| {
            let mut set =
                ReplicaSet { metadata: config_map(&name, None).metadata, ..ReplicaSet::default() };
            (set.metadata.labels, set.spec.selector.match_labels) = (labels.clone(), labels);
            set
        };
        let labels = |app: u32| {
            Labels::from([("app".into(), app.to_string()), ("tier".into(), "web".into())])
        };
        (0..100).for_each(|app| {
            informer.take(Update::Applied(set(app.to_string(), Some(labels(app)))))
        });
        informer.take(Update::Applied(set("by-expression".into(), None)));
        informer.take(Update::Applied(set("8".into(), Some(labels(7)))));
        let names = |sets: Vec<Arc<ReplicaSet>>| {
            Vec::from_iter(sets.iter().map(|it| ObjectKey::of(&**it).name))
        };
        assert_eq!(names(informer.claimable(&owner(), Some(&labels(7)))), ["7", "8"]);
        assert!(informer.claimable(&owner(), Some(&labels(8))).is_empty());
        let pod = set("pod".into(), Some(labels(7))).metadata;
        assert_eq!(names(informer.may_select(&pod)), ["7", "8", "by-expression"]);
    }

    #[test]
    fn an_object_is_found_by_its_present_controller_only() {
        let informer = Informer::detached();
        informer.take(Update::Applied(config_map("a", Some("x"))));
        assert_eq!(informer.controlled_by("x").len(), 1);
        informer.take(Update::Applied(config_map("a", Some("y"))));
        assert_eq!(informer.controlled_by("x").len(), 0);
        assert_eq!(informer.controlled_by("y").len(), 1);
        assert_eq!(informer.claimable(&owner(), None).len(), 0);
        informer.take(Update::Applied(config_map("a", None)));
        assert_eq!(informer.claimable(&owner(), None).len(), 1);
        informer.take(Update::Deleted(config_map("a", Some("y"))));
        assert_eq!(informer.controlled_by("y").len(), 0);
        assert_eq!(informer.in_namespace("n").len(), 0);
    }
}
