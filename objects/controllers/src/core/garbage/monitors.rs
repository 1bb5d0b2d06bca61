//! The watches that feed the graph: one per resource, shared where another controller has one.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::discovery::{Metadata, ResourceType, discover_all};
use controller_runtime::context::Context;
use controller_runtime::informer::Change;
use controller_runtime::informer::cache::ObjectCache;
use controller_runtime::informer::reflector::{self, Update, WatchStatus};
use kube::api::WatchParams;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Collector;
use super::graph::ObservedObject;

/// The verbs that a resource must support to be garbage collected.
const REQUIRED_VERBS: [&str; 3] = ["list", "watch", "delete"];

/// The UIDs that the watches of a resource have reported, in any of its versions.
type SeenUids = Arc<Mutex<HashSet<String>>>;

/// One watched resource.
pub(super) struct Monitor {
    resource: Arc<ResourceType>,
    status: WatchStatus,
    seen: SeenUids,
    stop: CancellationToken,
    synced: watch::Receiver<bool>,
}

impl Monitor {
    /// Returns the resource if its watch has not synced or is failing.
    pub(super) fn unwatched_resource(&self) -> Option<Arc<ResourceType>> {
        let is_synced = *self.synced.borrow();
        (!is_synced || self.status.is_failing()).then(|| self.resource.clone())
    }
}

pub(super) struct Monitors {
    context: Context,
    collector: Arc<Collector>,
}

impl Monitors {
    pub(super) fn new(context: Context, collector: Arc<Collector>) -> Self {
        Self { context, collector }
    }

    /// Retries discovery until it is complete, then waits for all watches to sync. Both waits have
    /// a timeout, so that one broken resource does not block all garbage collection.
    pub(super) async fn start(&self, sync_timeout: Duration) {
        let mut pause = Duration::from_millis(50);
        let began = Instant::now();
        loop {
            match self.discover().await {
                Ok(unloaded) if unloaded.is_empty() || began.elapsed() > sync_timeout => break,
                Ok(unloaded) => tracing::debug!(?unloaded, "discovery is incomplete"),
                Err(error) => tracing::debug!(%error, "resources were not discovered"),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(Duration::from_secs(5));
        }
        let waits: Vec<_> =
            self.collector.monitors.lock().values().map(|m| m.synced.clone()).collect();
        let all = async {
            for mut synced in waits {
                // Do not wait for a monitor that has stopped.
                let _ = synced.wait_for(|done| *done).await;
            }
        };
        if tokio::time::timeout(sync_timeout, all).await.is_err() {
            tracing::warn!("starting garbage collection although some resources are not listed");
        }
    }

    /// Starts watches for new resources and versions, and stops those that are known to be removed.
    /// Returns the registrations that the server has not loaded.
    pub(super) async fn discover(&self) -> Result<Vec<String>, kube::Error> {
        let found = discover_all(&self.context.client).await?;
        let mut known = HashMap::new();
        let mut wanted = HashSet::new();
        let mut has_replaced = false;
        let mut running = self.collector.monitors.lock();
        for resource in found.resources {
            let key = (resource.api.group.clone(), resource.api.kind.clone());
            known.entry(key).or_insert_with(|| resource.clone());
            if !resource.supports(&REQUIRED_VERBS) || resource.is_events() {
                continue;
            }
            let name = resource.dotted();
            wanted.insert(name.clone());
            let former = running.get(&name);
            if former.is_none_or(|it| it.resource.api.version != resource.api.version) {
                has_replaced |= former.is_some();
                former.inspect(|it| it.stop.cancel());
                let seen = former.map(|it| Arc::clone(&it.seen)).unwrap_or_default();
                running.insert(name, self.monitor(resource, seen));
            }
        }
        let may_be_missing = |group: &str| {
            !found.unloaded.is_empty()
                || found.stale.iter().any(|it| it.split('/').next() == Some(group))
        };
        let mut removed = HashSet::new();
        running.retain(|name, monitor| {
            let group = name.split_once('.').map_or("", |(_, group)| group);
            let stays = wanted.contains(name) || may_be_missing(group);
            if !stays {
                monitor.stop.cancel();
                removed.insert(name.clone());
                let seen = std::mem::take(&mut *monitor.seen.lock());
                seen.iter().for_each(|uid| self.collector.removed(uid));
            }
            stays
        });
        // An orphaning may be waiting for a resource or a version that has just been dropped.
        if has_replaced || !removed.is_empty() {
            let waiting = Vec::from_iter(self.collector.orphaning_since.lock().keys().cloned());
            waiting.into_iter().for_each(|uid| self.collector.enqueue(uid));
        }
        let mut resources = self.collector.resources.write();
        // A removed kind stays for one more round, in which its objects' dependents are examined.
        resources.retain(|(group, _), it| may_be_missing(group) || removed.contains(&it.dotted()));
        resources.extend(known);
        Ok(found.unloaded)
    }

    fn monitor(&self, resource: Arc<ResourceType>, seen: SeenUids) -> Monitor {
        let stop = self.context.shutdown.child_token();
        let (done, synced) = watch::channel(false);
        // Controllers request their informers at startup, long before discovery completes, so any
        // shared cache already exists.
        let status = match self.context.informers.running(&resource.api.group, &resource.api.plural)
        {
            Some(cache) => self.share(cache, resource.clone(), done),
            None => self.watch(resource.clone(), Arc::clone(&seen), stop.clone(), done),
        };
        Monitor { resource, status, seen, stop, synced }
    }

    fn share(
        &self,
        cache: Arc<ObjectCache>,
        resource: Arc<ResourceType>,
        done: watch::Sender<bool>,
    ) -> WatchStatus {
        let collector = self.collector.clone();
        cache.subscribe(Box::new(move |change| {
            let (old, new) = match change {
                Change::Added(new) => (None, Some(new.metadata())),
                Change::Updated { old, new } => (Some(old.metadata()), Some(new.metadata())),
                Change::Deleted(old) => (Some(old.metadata()), None),
            };
            let [old_uid, new_uid] = [old, new].map(|meta| meta?.uid.as_ref());
            if let Some(uid) = old_uid.filter(|_| old_uid != new_uid) {
                collector.removed(uid);
            }
            if let Some(object) = new.and_then(|meta| ObservedObject::new(&resource, meta)) {
                collector.observe(object);
            }
        }));
        let (context, status) = (self.context.clone(), cache.status.clone());
        self.context
            .tasks
            .spawn(async move { done.send_replace(context.cache_synced(&cache).await) });
        status
    }

    fn watch(
        &self,
        resource: Arc<ResourceType>,
        seen: SeenUids,
        stop: CancellationToken,
        done: watch::Sender<bool>,
    ) -> WatchStatus {
        let api = resource.objects(&self.context.client, "");
        let collector = self.collector.clone();
        let status = WatchStatus::register(&self.context.health, &resource.dotted());
        let apply = move |update: Update<Metadata>| {
            apply_update(&collector, &resource, &mut seen.lock(), update);
            done.send_replace(true);
        };
        let all = WatchParams::default();
        self.context.spawn(reflector::follow_with_status(api, all, stop, status.clone(), apply));
        status
    }
}

/// Applies an update from a watch that is not shared. `seen` holds the resource's known UIDs, so
/// that deleted objects can be detected when the watch restarts.
fn apply_update(
    collector: &Collector,
    resource: &Arc<ResourceType>,
    seen: &mut HashSet<String>,
    update: Update<Metadata>,
) {
    let observed = |object: &Metadata| ObservedObject::new(resource, &object.metadata);
    match update {
        Update::Applied(object) => {
            if let Some(object) = observed(&object) {
                seen.insert(object.uid.clone());
                collector.observe(object);
            }
        }
        Update::Deleted(object) => {
            if let Some(object) = observed(&object) {
                seen.remove(&object.uid);
                collector.removed(&object.uid);
            }
        }
        Update::Restarted(state) => {
            let state: Vec<_> = state.iter().filter_map(observed).collect();
            let now: HashSet<_> = state.iter().map(|object| object.uid.clone()).collect();
            seen.difference(&now).for_each(|uid| collector.removed(uid));
            *seen = now;
            state.into_iter().for_each(|object| collector.observe(object));
        }
    }
}
