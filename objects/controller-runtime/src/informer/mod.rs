//! Shared informers: one watch and one cache per kind, shared by all controllers.
//!
//! Invariants: the handlers of an informer are called one at a time, in watch order, and only after
//! the cache shows the change. A handler that subscribes late first receives all existing objects.
//! Objects are cached without `managedFields`, which no controller reads and which often make up
//! half of an object's size. An object that cannot be parsed appears as its last readable version,
//! or not at all, so a controller that acts on an object's absence uses [`Informer::try_get`].
//!
//! Must not know: any controller. Handlers must not block; they only add keys to queues.

mod backoff;
pub mod cache;
mod kinds;
pub mod lookup;
pub mod pod_details;
pub mod reflector;

use std::any::Any;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;

use cache::{AnyObject, IndexTerm, ObjectCache, SharedObject, UnreadableObject, readable};
use instrumentation::count_busy_time;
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
    /// Drops the fields that no controller reads, to save memory. `managedFields` are always
    /// dropped.
    fn trim(&mut self) {}

    /// Drops the fields that only a scheduler extender may read. See
    /// [`Informers::keep_details`].
    fn drop_details(&mut self) {}

    /// Returns an additional value by which the object can be looked up with [`Informer::indexed`].
    /// Pods return their node name.
    fn index(&self) -> Option<&str> {
        None
    }

    /// Returns the labels that the object's selector requires, if it has a selector. See
    /// [`Informer::may_select`].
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

/// A change to a cached object.
#[derive(Debug, Clone)]
pub enum Change<K: ?Sized> {
    /// The object is new to this process.
    Added(Arc<K>),
    /// The object changed. After a watch is interrupted, several changes may be merged into one,
    /// and `new` may even be a different object with the same name. Compare the UIDs where that
    /// matters.
    Updated {
        /// The object before the change.
        old: Arc<K>,
        /// The object after the change.
        new: Arc<K>,
    },
    /// The object was deleted. The value is its last known state.
    Deleted(Arc<K>),
}

impl<K: ?Sized> Change<K> {
    /// Returns the object's current state, or its last state if it was deleted.
    pub fn object(&self) -> &Arc<K> {
        match self {
            Self::Added(object) | Self::Deleted(object) | Self::Updated { new: object, .. } => {
                object
            }
        }
    }
}

type Handler<K> = Box<dyn Fn(&Change<K>) + Send + Sync>;

/// A continuously updated cache of all objects of one kind. It is cheap to clone, and all clones
/// share the same cache. Lists are ordered by namespace and name.
#[derive(Clone)]
pub struct Informer<K> {
    pub(crate) cache: Arc<ObjectCache>,
    kind: PhantomData<fn() -> K>,
}

impl<K: InformerKind> Informer<K> {
    /// Returns the object with this key.
    pub fn get(&self, key: &ObjectKey) -> Option<Arc<K>> {
        typed(&self.cache.get(key)?)
    }

    /// Returns the object with this key, or `None` if it is known not to exist.
    ///
    /// *Errors*: fails if the object exists but cannot be parsed.
    pub fn try_get(&self, key: &ObjectKey) -> Result<Option<Arc<K>>, Error> {
        self.cache.get(key).as_ref().map(try_typed).transpose()
    }

    /// Returns all objects.
    pub fn list(&self) -> Vec<Arc<K>> {
        all_typed(self.cache.list())
    }

    /// Returns the number of objects.
    pub fn count(&self) -> usize {
        self.cache.count()
    }

    /// Returns whether the namespace has any object of this kind.
    pub fn has_any_in(&self, namespace: &str) -> bool {
        !self.cache.in_namespace(namespace, 1).is_empty()
    }

    /// Returns all objects in one namespace.
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        all_typed(self.cache.in_namespace(namespace, usize::MAX))
    }

    /// Returns the objects in the owner's namespace that it controls (`controller: true`).
    pub fn controlled_by(&self, owner: &ObjectMeta) -> Vec<Arc<K>> {
        all_typed(self.cache.find(&IndexTerm::controlled_by(owner)))
    }

    /// Returns the objects that `owner` controls, followed by candidates for adoption. The
    /// candidates include all objects in the owner's namespace that have these labels and no
    /// controller, and possibly others without a controller.
    pub fn claimable(&self, owner: &ObjectMeta, labels: Option<&Labels>) -> Vec<Arc<K>> {
        all_typed(self.cache.claimable(owner, labels))
    }

    /// Checks that all objects of this controlling owner can be parsed, so that none wrongly
    /// appears to be missing.
    pub fn check_controlled_by(&self, owner: &ObjectMeta) -> Result<(), Error> {
        let objects = self.cache.find(&IndexTerm::controlled_by(owner));
        objects.iter().try_for_each(|object| try_typed::<K>(object).map(drop))
    }

    /// Returns all objects whose selector matches `object`, and possibly others in its namespace,
    /// in no particular order.
    pub fn may_select(&self, object: &ObjectMeta) -> Vec<Arc<K>> {
        all_typed(self.cache.selectors_for(object))
    }

    /// Returns all objects whose [`InformerKind::index`] equals `value`.
    pub fn indexed(&self, value: &str) -> Vec<Arc<K>> {
        all_typed(self.cache.find(&IndexTerm::Custom(value.to_owned())))
    }

    /// Calls `handler` for every existing object, and then for every change.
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

    /// Waits until the initial list has been received. Waits forever if the server is unreachable.
    pub fn synced(&self) -> impl Future<Output = ()> + Send {
        self.cache.synced()
    }

    /// Returns whether the initial list has been received.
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
    typed.ok_or_else(|| Error::Unreadable(ObjectKey::from_meta(object.metadata())))
}

fn all_typed<K: InformerKind>(objects: Vec<SharedObject>) -> Vec<Arc<K>> {
    objects.iter().filter_map(typed).collect()
}

fn stand_in(metadata: ObjectMeta) -> Option<SharedObject> {
    Some(Arc::new(UnreadableObject { metadata, last_read: None }))
}

fn read<K: InformerKind, const KEEPS_DETAILS: bool>(text: &str) -> kube::Result<SharedObject> {
    let mut object: K = parse(text)?;
    object.meta_mut().managed_fields = None;
    object.trim();
    if !KEEPS_DETAILS {
        object.drop_details();
    }
    // A copy has no unused capacity. A parsed list has space for at least four items, and a
    // container or a volume takes kilobytes.
    Ok(Arc::new(object.clone()))
}

/// All informers of a process. A kind's watch starts when a controller first requests its informer.
#[derive(Clone)]
pub struct Informers {
    client: Client,
    shutdown: CancellationToken,
    tasks: TaskTracker,
    health: Health,
    keeps_details: bool,
    /// The cache of each resource, keyed by `plural.group`.
    caches: Arc<Mutex<HashMap<String, Arc<ObjectCache>>>>,
}

impl Informers {
    /// Creates an empty set of informers. Their tasks are tracked by `tasks` and stop on
    /// `shutdown`.
    pub fn new(
        client: Client,
        shutdown: CancellationToken,
        tasks: TaskTracker,
        health: Health,
    ) -> Self {
        Self { client, shutdown, tasks, health, keeps_details: false, caches: Arc::default() }
    }

    /// Makes the informers that start from now on cache whole pods, as scheduler extenders get
    /// them.
    pub fn keep_details(&mut self) {
        self.keeps_details = true;
    }

    /// Returns the cache of a resource if a controller has already requested its informer.
    pub fn running(&self, group: &str, plural: &str) -> Option<Arc<ObjectCache>> {
        self.caches.lock().get(&format!("{plural}.{group}")).cloned()
    }

    /// Returns the shared informer of a kind, which covers all namespaces.
    pub fn of<K: InformerKind>(&self) -> Informer<K> {
        let endpoint = Api::<K>::all(self.client.clone()).endpoint;
        let read = if self.keeps_details { read::<K, true> } else { read::<K, false> };
        let cache = self.cache_of(&K::group(&()), &K::plural(&()), endpoint, read);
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
            let known = cache.clone();
            let share = Box::new(move |listed| known.share(listed));
            let reader = ObjectReader { parse, stand_in, metadata: |it| it.metadata(), share };
            let apply = Box::new(move |update: Update<SharedObject>| target.apply(update));
            let (all, status) = (WatchParams::default(), cache.status.clone());
            let watch = follow_with(reader, endpoint, all, shutdown, status, apply);
            let watch = count_busy_time("informer", plural, watch);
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

/// Methods for controller tests, which feed an informer themselves.
impl<K: InformerKind> Informer<K> {
    /// Creates an informer without a watch, for tests.
    pub fn detached() -> Self {
        Self { cache: ObjectCache::new(), kind: PhantomData }
    }

    /// Applies an update as if the watch had sent it.
    pub fn apply(&self, update: Update<K>) {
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

    fn owner(uid: &str) -> ObjectMeta {
        ObjectMeta { uid: Some(uid.into()), ..config_map("owner", None).metadata }
    }

    fn seen(informer: &Informer<ConfigMap>) -> Arc<Mutex<Vec<String>>> {
        let log = Arc::new(Mutex::new(Vec::new()));
        let to = log.clone();
        informer.subscribe(move |change| {
            let action = match change {
                Change::Added(_) => "added",
                Change::Updated { .. } => "updated",
                Change::Deleted(_) => "deleted",
            };
            let name = change.object().metadata.name.clone().unwrap_or_default();
            to.lock().push(format!("{action} {name}"));
        });
        log
    }

    #[test]
    fn relist_reports_missing_objects_as_deleted() {
        let informer = Informer::detached();
        informer.apply(Update::Restarted(vec![config_map("a", None), config_map("b", None)]));
        informer.apply(Update::Deleted(config_map("a", None)));
        let log = seen(&informer);
        informer.apply(Update::Restarted(vec![config_map("c", None)]));
        assert_eq!(*log.lock(), ["added b", "deleted b", "added c"]);
        assert!(informer.is_synced());
    }

    #[test]
    fn relist_shares_only_the_objects_that_have_not_changed() {
        let informer = Informer::detached();
        informer.apply(Update::Applied(config_map("a", Some("x"))));
        for (owner, is_shared) in [("x", true), ("y", false)] {
            let listed = informer.cache.share(Arc::new(config_map("a", Some(owner))));
            assert_eq!(Arc::ptr_eq(&listed, &informer.cache.list()[0]), is_shared);
        }
    }

    #[test]
    fn unparsable_object_is_not_treated_as_deleted() {
        let informer = Informer::detached();
        informer.apply(Update::Applied(config_map("a", Some("x"))));
        let log = seen(&informer);
        let unreadable = |name| stand_in(config_map(name, Some("x")).metadata).unwrap();
        informer.cache.apply(Update::Restarted(vec![unreadable("a"), unreadable("b")]));
        assert_eq!(informer.list().len(), 1, "the last readable version stays");
        for name in ["a", "b"] {
            assert!(informer.try_get(&ObjectKey::new("n", name)).is_err());
        }
        assert!(informer.check_controlled_by(&owner("x")).is_err());
        informer.cache.apply(Update::Deleted(unreadable("a")));
        informer.apply(Update::Applied(config_map("b", Some("x"))));
        assert!(informer.check_controlled_by(&owner("x")).is_ok());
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
            informer.apply(Update::Applied(set(app.to_string(), Some(labels(app)))))
        });
        informer.apply(Update::Applied(set("by-expression".into(), None)));
        informer.apply(Update::Applied(set("8".into(), Some(labels(7)))));
        let names = |sets: Vec<Arc<ReplicaSet>>| {
            Vec::from_iter(sets.iter().map(|it| ObjectKey::of(&**it).name))
        };
        assert_eq!(names(informer.claimable(&owner("z"), Some(&labels(7)))), ["7", "8"]);
        assert!(informer.claimable(&owner("z"), Some(&labels(8))).is_empty());
        let pod = set("pod".into(), Some(labels(7))).metadata;
        assert_eq!(names(informer.may_select(&pod)), ["7", "8", "by-expression"]);
    }

    #[test]
    fn object_is_indexed_only_under_its_current_controller() {
        let informer = Informer::detached();
        informer.apply(Update::Applied(config_map("a", Some("x"))));
        assert_eq!(informer.controlled_by(&owner("x")).len(), 1);
        informer.apply(Update::Applied(config_map("a", Some("y"))));
        assert_eq!(informer.controlled_by(&owner("x")).len(), 0);
        assert_eq!(informer.controlled_by(&owner("y")).len(), 1);
        assert_eq!(informer.claimable(&owner("z"), None).len(), 0);
        informer.apply(Update::Applied(config_map("a", None)));
        assert_eq!(informer.claimable(&owner("z"), None).len(), 1);
        informer.apply(Update::Deleted(config_map("a", Some("y"))));
        assert_eq!(informer.controlled_by(&owner("y")).len(), 0);
        assert_eq!(informer.in_namespace("n").len(), 0);
    }
}
