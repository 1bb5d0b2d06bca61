//! The cache behind an informer: its objects, indexes and handlers.
//!
//! Must not know: the kind. This keeps a single copy of the code in the binary and lets the garbage
//! collector share the informers of other controllers.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::health::supervise;
use crate::informer::Change;
use crate::informer::reflector::{Update, WatchStatus};
use crate::key::ObjectKey;
use crate::objects::ownership::controller_of;
use crate::objects::selector::Labels;

/// An object of any kind.
pub trait AnyObject: Any + Send + Sync {
    /// Returns the object's metadata.
    fn metadata(&self) -> &ObjectMeta;

    /// Returns the results of `InformerKind::index` and `InformerKind::required_labels`.
    fn index_values(&self) -> (Option<&str>, Option<&Labels>);
}

/// An object that exists, but whose newest version could not be parsed.
pub(super) struct UnreadableObject {
    pub(super) metadata: ObjectMeta,
    /// The last version that was parsed, if there was one.
    pub(super) last_read: Option<SharedObject>,
}

impl UnreadableObject {
    pub(super) fn of(object: &SharedObject) -> Option<&Self> {
        (&**object as &dyn Any).downcast_ref()
    }
}

impl AnyObject for UnreadableObject {
    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn index_values(&self) -> (Option<&str>, Option<&Labels>) {
        self.last_read.as_ref().map_or((None, None), |object| object.index_values())
    }
}

/// Returns the object, or its last readable version.
pub(super) fn readable(object: &SharedObject) -> Option<SharedObject> {
    UnreadableObject::of(object).map_or_else(|| Some(object.clone()), |it| it.last_read.clone())
}

pub(super) type SharedObject = Arc<dyn AnyObject>;
type ChangeHandler = Box<dyn Fn(&Change<dyn AnyObject>) + Send + Sync>;

/// A key in the cache's index.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum IndexTerm {
    /// Indexes objects by their namespace and the UID of their controlling owner. Anyone can copy
    /// an owner reference into another namespace, where it does not name that owner.
    Controller(String),
    /// Indexes objects without a controlling owner under each of their [`label_terms`].
    Orphan(String),
    /// Indexes objects that have a selector under one of the [`label_terms`] that the selector
    /// requires.
    Selector(String),
    Custom(String),
}

impl IndexTerm {
    fn controller(namespace: Option<&str>, uid: &str) -> Self {
        Self::Controller(format!("{}/{uid}", namespace.unwrap_or_default()))
    }

    pub(super) fn controlled_by(owner: &ObjectMeta) -> Self {
        Self::controller(owner.namespace.as_deref(), owner.uid.as_deref().unwrap_or_default())
    }
}

/// The objects of one informer, without their type.
pub struct ObjectCache {
    contents: RwLock<CacheContents>,
    /// The change handlers, or `None` after the watch has ended. The lock is held while a change is
    /// stored and handled, so that a handler that subscribes late neither misses nor repeats a
    /// change. Order: lock `handlers` before `contents`.
    handlers: Mutex<Option<Vec<ChangeHandler>>>,
    synced: watch::Sender<bool>,
    /// The status of the watch that feeds this cache.
    pub status: WatchStatus,
}

#[derive(Default)]
struct CacheContents {
    objects: BTreeMap<Arc<ObjectKey>, SharedObject>,
    index: HashMap<IndexTerm, BTreeSet<Arc<ObjectKey>>>,
}

impl ObjectCache {
    pub(super) fn new() -> Arc<Self> {
        let synced = watch::Sender::new(false);
        Arc::new(Self {
            contents: RwLock::default(),
            handlers: Mutex::new(Some(Vec::new())),
            synced,
            status: WatchStatus::default(),
        })
    }

    /// Drops the handlers to break a reference cycle: they hold their controllers, which hold this
    /// cache.
    pub(super) fn close(&self) {
        self.handlers.lock().take();
    }

    pub(super) fn get(&self, key: &ObjectKey) -> Option<SharedObject> {
        self.contents.read().objects.get(key).cloned()
    }

    /// Returns the cached object if it is the same version as `listed`, and otherwise `listed`.
    pub(super) fn share(&self, listed: SharedObject) -> SharedObject {
        let cached = self.get(&key_of(&listed)).filter(|it| UnreadableObject::of(it).is_none());
        cached.filter(|cached| cached.metadata() == listed.metadata()).unwrap_or(listed)
    }

    pub(super) fn list(&self) -> Vec<SharedObject> {
        self.contents.read().objects.values().cloned().collect()
    }

    pub(super) fn count(&self) -> usize {
        self.contents.read().objects.len()
    }

    pub(super) fn in_namespace(&self, namespace: &str, limit: usize) -> Vec<SharedObject> {
        let contents = self.contents.read();
        let from = contents.objects.range::<ObjectKey, _>(ObjectKey::new(namespace, "")..);
        let inside = from.take_while(|(key, _)| key.namespace == namespace);
        inside.take(limit).map(|(_, object)| object.clone()).collect()
    }

    pub(super) fn find(&self, term: &IndexTerm) -> Vec<SharedObject> {
        self.contents.read().find(term)
    }

    /// Returns the objects that the owner controls and the orphans that it might adopt. Both are
    /// read under one lock, because an object adopted between two reads would be missing from both.
    pub(super) fn claimable(
        &self,
        owner: &ObjectMeta,
        labels: Option<&Labels>,
    ) -> Vec<SharedObject> {
        let contents = self.contents.read();
        let terms = label_terms(owner.namespace.as_deref().unwrap_or_default(), labels);
        let count = |term: &IndexTerm| contents.index.get(term).map(BTreeSet::len);
        let rarest = terms.map(IndexTerm::Orphan).min_by_key(count);
        let own = [IndexTerm::controlled_by(owner)];
        own.iter().chain(&rarest).flat_map(|term| contents.find(term)).collect()
    }

    pub(super) fn selectors_for(&self, object: &ObjectMeta) -> Vec<SharedObject> {
        let namespace = object.namespace.as_deref().unwrap_or_default();
        let terms = label_terms(namespace, object.labels.as_ref());
        terms.flat_map(|term| self.find(&IndexTerm::Selector(term))).collect()
    }

    /// Calls `handler` for every existing object, and then for every change.
    pub fn subscribe(&self, handler: ChangeHandler) {
        let health = supervise::current();
        let handler: ChangeHandler = Box::new(move |change| {
            health.guard(&ObjectName(change.object().metadata()), || handler(change));
        });
        let mut handlers = self.handlers.lock();
        let Some(handlers) = &mut *handlers else { return };
        for object in self.list() {
            handler(&Change::Added(object));
        }
        handlers.push(handler);
    }

    /// Waits for the first list.
    pub async fn synced(&self) {
        let mut synced = self.synced.subscribe();
        // The sender lives in `self`, so the wait cannot fail.
        let _ = synced.wait_for(|done| *done).await;
    }

    pub(super) fn is_synced(&self) -> bool {
        *self.synced.borrow()
    }

    pub(super) fn apply(&self, update: Update<SharedObject>) {
        let handlers = self.handlers.lock();
        let changes = match update {
            Update::Applied(object) => vec![self.contents.write().insert(object)],
            Update::Deleted(object) => {
                // Report the object from the deletion event, because it is newer than the cached
                // one.
                let mut contents = self.contents.write();
                let object = contents.with_last_read(object);
                contents.remove(&key_of(&object));
                vec![Change::Deleted(object)]
            }
            Update::Restarted(state) => self.contents.write().replace(state),
        };
        for change in &changes {
            handlers.iter().flatten().for_each(|handler| handler(change));
        }
        if !self.is_synced() {
            self.synced.send_replace(true);
        }
    }
}

impl CacheContents {
    fn find(&self, term: &IndexTerm) -> Vec<SharedObject> {
        let keys = self.index.get(term).into_iter().flatten();
        keys.filter_map(|key| self.objects.get(key).cloned()).collect()
    }

    /// Attaches the last readable version to an unreadable object. Other objects are returned
    /// unchanged.
    fn with_last_read(&self, object: SharedObject) -> SharedObject {
        let Some(UnreadableObject { metadata, .. }) = UnreadableObject::of(&object) else {
            return object;
        };
        let old = self.objects.get(&key_of(&object));
        let last_read = old.filter(|old| old.metadata().uid == metadata.uid).and_then(readable);
        Arc::new(UnreadableObject { metadata: metadata.clone(), last_read })
    }

    fn insert(&mut self, new: SharedObject) -> Change<dyn AnyObject> {
        let new = self.with_last_read(new);
        let key = Arc::new(key_of(&new));
        if let Some(slot) = self.objects.get_mut(&key)
            && slot.index_values() == new.index_values()
            && slot.metadata().owner_references == new.metadata().owner_references
            && slot.metadata().labels == new.metadata().labels
        {
            return Change::Updated { old: std::mem::replace(slot, new.clone()), new };
        }
        let old = self.remove(&key);
        for term in terms_of(&new) {
            self.index.entry(term).or_default().insert(key.clone());
        }
        self.objects.insert(key, new.clone());
        match old {
            Some(old) => Change::Updated { old, new },
            None => Change::Added(new),
        }
    }

    fn remove(&mut self, key: &ObjectKey) -> Option<SharedObject> {
        let old = self.objects.remove(key)?;
        for term in terms_of(&old) {
            if self.index.get_mut(&term).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.index.remove(&term);
            }
        }
        Some(old)
    }

    fn replace(&mut self, state: Vec<SharedObject>) -> Vec<Change<dyn AnyObject>> {
        let kept: HashSet<ObjectKey> = state.iter().map(key_of).collect();
        let gone: Vec<_> = self.objects.keys().filter(|k| !kept.contains(&***k)).cloned().collect();
        let mut changes: Vec<_> =
            gone.iter().filter_map(|key| self.remove(key)).map(Change::Deleted).collect();
        changes.extend(state.into_iter().map(|object| self.insert(object)));
        changes
    }
}

/// A wrapper that formats an object's key lazily, only when a log line needs it.
struct ObjectName<'a>(&'a ObjectMeta);

impl fmt::Display for ObjectName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ObjectKey::from_meta(self.0).fmt(f)
    }
}

fn key_of(object: &SharedObject) -> ObjectKey {
    ObjectKey::from_meta(object.metadata())
}

fn terms_of(object: &SharedObject) -> Vec<IndexTerm> {
    let (meta, (custom, required)) = (object.metadata(), object.index_values());
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    let mut terms = match controller_of(meta) {
        Some(owner) => vec![IndexTerm::controller(Some(namespace), &owner.uid)],
        // Owners adopt only within their namespace.
        None if namespace.is_empty() => Vec::new(),
        None => label_terms(namespace, meta.labels.as_ref()).map(IndexTerm::Orphan).collect(),
    };
    terms.extend(custom.map(|value| IndexTerm::Custom(value.to_owned())));
    if required.is_some() {
        terms.extend(label_terms(namespace, required).next().map(IndexTerm::Selector));
    }
    terms
}

/// Returns one index term per label, followed by a term for the whole namespace.
fn label_terms(namespace: &str, labels: Option<&Labels>) -> impl Iterator<Item = String> {
    let labels = labels.into_iter().flatten();
    labels
        .map(move |(key, value)| format!("{namespace}/{key}={value}"))
        .chain([namespace.to_owned()])
}
