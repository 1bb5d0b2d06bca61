//! Counts objects per namespace, for resources that quotas limit only by object count.
//!
//! Invariant: a resource is not watched until a quota counts it, and then only its metadata is
//! watched.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::discovery::{Metadata, ResourceType, discover};
use controller_runtime::context::Context;
use controller_runtime::error::Error;
use controller_runtime::informer::reflector::{self, Update, WatchStatus};
use controller_runtime::key::ObjectKey;
use kube::api::{ListParams, WatchParams};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;
use values::quantity::Quantity;
use values::usage::{Amounts, QuotaMeasure};

use super::QuotaWaker;

/// How long to wait before repeating discovery for a resource that is missing, or whose versions
/// can change.
const REDISCOVERY: Duration = Duration::from_secs(30);
/// The timeout after which a quota's status is written without a resource that cannot be listed.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The server's resources, keyed by `plural.group`.
pub(super) type ServedResources = HashMap<String, Arc<ResourceType>>;

/// The object counts of the resources that quotas limit by count.
pub(super) struct ObjectCounts {
    context: Context,
    wake: QuotaWaker,
    /// The state of each counted resource, keyed by `plural.group`.
    resources: Mutex<HashMap<String, CountedResource>>,
}

enum CountedResource {
    /// The server did not have the resource at this time.
    Missing(Instant),
    Watched(CountingWatch),
}

struct CountingWatch {
    resource: Arc<ResourceType>,
    began: Instant,
    /// When discovery last confirmed the version.
    confirmed: Instant,
    names: Arc<Mutex<ObjectNames>>,
    _stop: DropGuard,
}

impl ObjectCounts {
    pub(super) fn new(context: Context, wake: QuotaWaker) -> Self {
        Self { context, wake, resources: Mutex::default() }
    }

    /// Returns the number of objects of a resource in a namespace, or `None` if it cannot be
    /// determined. `served` caches the discovery result for the other resources of the same quota.
    ///
    /// *Errors*: fails if the server is unreachable or the objects have not been listed yet.
    pub(super) async fn count_objects(
        &self,
        group: &str,
        resource: &str,
        namespace: &str,
        served: &mut Option<ServedResources>,
    ) -> Result<Option<u32>, Error> {
        let dotted = format!("{resource}.{group}");
        let count = |watch: &CountingWatch| {
            let count = watch.names.lock().count(namespace);
            if count.is_none() && watch.began.elapsed() < LIST_TIMEOUT {
                return Err(Error::Behind(format!("{dotted} is being listed")));
            }
            Ok(count)
        };
        let known = self.resources.lock().get(&dotted).and_then(|known| match known {
            CountedResource::Watched(watch) => (!group.contains('.')
                || watch.confirmed.elapsed() < REDISCOVERY)
                .then(|| count(watch)),
            CountedResource::Missing(at) => (at.elapsed() < REDISCOVERY).then_some(Ok(None)),
        });
        if let Some(known) = known {
            return known;
        }
        if served.is_none() {
            let all = discover(&self.context.client).await?;
            *served = Some(all.into_iter().map(|it| (it.dotted(), it)).collect());
            self.resources.lock().retain(|_, known| {
                !matches!(known, CountedResource::Missing(at) if at.elapsed() >= REDISCOVERY)
            });
        }
        let found = served.as_ref().and_then(|served| served.get(&dotted));
        let found = found.filter(|it| it.namespaced && it.supports(&["list", "watch"]));
        let (mut resources, now) = (self.resources.lock(), Instant::now());
        match (resources.get_mut(&dotted), found) {
            (Some(CountedResource::Watched(watch)), _)
                if found.is_none_or(|it| it.api.version == watch.resource.api.version) =>
            {
                watch.confirmed = now;
                count(watch)
            }
            (_, Some(resource)) => {
                let watch = self.watch(resource);
                let counted = count(&watch);
                resources.insert(dotted, CountedResource::Watched(watch));
                counted
            }
            (_, None) => {
                resources.insert(dotted, CountedResource::Missing(now));
                Ok(None)
            }
        }
    }

    /// Returns whether the server may have objects that the count for this name in a quota lacks.
    pub(super) async fn may_lag(&self, name: &str, namespace: &str) -> bool {
        let Some((group, plural)) = QuotaMeasure::counted_resource(name) else { return false };
        let dotted = format!("{plural}.{group}");
        let watched = self.resources.lock().get(&dotted).and_then(|known| match known {
            CountedResource::Watched(watch) => Some((watch.resource.clone(), watch.names.clone())),
            CountedResource::Missing(_) => None,
        });
        let Some((resource, names)) = watched else { return false };
        let api = resource.objects(&self.context.client, namespace);
        let Ok(stored) = api.list_metadata(&ListParams::default()).await else { return true };
        let names = names.lock();
        let known = names.by_namespace.get(namespace);
        stored.iter().flat_map(|it| &it.name).any(|name| known.is_none_or(|it| !it.contains(name)))
    }

    fn watch(&self, resource: &Arc<ResourceType>) -> CountingWatch {
        let measure = QuotaMeasure::for_resource(&resource.api.group, &resource.api.plural);
        let names = Arc::<Mutex<ObjectNames>>::default();
        let (to, wake) = (names.clone(), self.wake.clone());
        let api = resource.objects(&self.context.client, "");
        let stop = self.context.shutdown.child_token();
        let status = WatchStatus::register(&self.context.health, &resource.dotted());
        let all = WatchParams::default();
        let follow = reflector::follow_with_status(api, all, stop.clone(), status, move |update| {
            let to_wake = to.lock().apply(update);
            match to_wake {
                QuotasToWake::None => {}
                QuotasToWake::Added(namespace) => wake.object_added(&namespace),
                QuotasToWake::Deleted(namespace) => wake.release(&namespace, |spec| {
                    let hard = Amounts::from_json(&spec["hard"]);
                    let own =
                        hard.names().filter(|name| measure.iter().any(|it| it.matches_name(name)));
                    own.map(|name| (name.to_owned(), Quantity::from(1))).collect()
                }),
                QuotasToWake::All => wake.all(),
            }
        });
        self.context.spawn(follow);
        let began = Instant::now();
        CountingWatch {
            resource: resource.clone(),
            began,
            confirmed: began,
            names,
            _stop: stop.drop_guard(),
        }
    }
}

/// The quotas to recount after a change. Two variants name the namespace of the object.
#[derive(Debug, PartialEq, Eq)]
enum QuotasToWake {
    None,
    Added(String),
    Deleted(String),
    All,
}

/// The names of a resource's objects, grouped by namespace.
#[derive(Debug, Default)]
struct ObjectNames {
    is_synced: bool,
    by_namespace: HashMap<String, HashSet<String>>,
}

impl ObjectNames {
    fn count(&self, namespace: &str) -> Option<u32> {
        let count = self.by_namespace.get(namespace).map_or(0, HashSet::len);
        self.is_synced.then(|| u32::try_from(count).unwrap_or(u32::MAX))
    }

    fn apply(&mut self, update: Update<Metadata>) -> QuotasToWake {
        match update {
            Update::Applied(object) if self.insert(&object) => {
                QuotasToWake::Added(key(&object).namespace)
            }
            Update::Applied(_) => QuotasToWake::None,
            Update::Deleted(object) => {
                let ObjectKey { namespace, name } = key(&object);
                if let Some(names) = self.by_namespace.get_mut(&namespace) {
                    names.remove(&name);
                    if names.is_empty() {
                        self.by_namespace.remove(&namespace);
                    }
                }
                QuotasToWake::Deleted(namespace)
            }
            Update::Restarted(state) => {
                self.by_namespace.clear();
                for object in &state {
                    self.insert(object);
                }
                self.is_synced = true;
                QuotasToWake::All
            }
        }
    }

    /// Returns whether the object is new.
    fn insert(&mut self, object: &Metadata) -> bool {
        let ObjectKey { namespace, name } = key(object);
        self.by_namespace.entry(namespace).or_default().insert(name)
    }
}

fn key(object: &Metadata) -> ObjectKey {
    let meta = &object.metadata;
    ObjectKey::new(
        meta.namespace.clone().unwrap_or_default(),
        meta.name.clone().unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(namespace: &str, name: &str) -> Metadata {
        let metadata = json!({"namespace": namespace, "name": name});
        serde_json::from_value(json!({"metadata": metadata})).expect("metadata")
    }

    #[test]
    fn object_counts_are_available_only_after_the_initial_list() {
        let mut names = ObjectNames::default();
        assert_eq!(names.count("a"), None);
        let state = vec![object("a", "x"), object("a", "y"), object("b", "x")];
        assert_eq!(names.apply(Update::Restarted(state)), QuotasToWake::All);
        assert_eq!(names.apply(Update::Applied(object("a", "y"))), QuotasToWake::None);
        assert_eq!(
            (names.count("a"), names.count("b"), names.count("c")),
            (Some(2), Some(1), Some(0))
        );
        assert_eq!(
            names.apply(Update::Deleted(object("a", "x"))),
            QuotasToWake::Deleted("a".to_owned())
        );
        assert_eq!(names.count("a"), Some(1));
    }
}
