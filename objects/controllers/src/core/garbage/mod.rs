//! The garbage collector. It deletes objects that have lost their last owner, and completes the
//! deletion of owners according to their propagation policy.
//!
//! Invariants: an owner counts as absent only if the server confirmed that it or its definition is
//! gone; neither the cached graph nor discovery ever causes a deletion. Every deletion has
//! preconditions on the UID and resourceVersion on which it was decided.
//!
//! There is one metadata watch per resource that supports list, watch and delete. Watches that
//! other controllers already run are shared.

mod decision;
mod dependents;
mod graph;
mod monitors;
mod requests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::discovery::ResourceType;
use controller_runtime::context::Context;
use controller_runtime::controller::reconcile_keys;
use controller_runtime::health::supervise;
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt as _;
use kube::Client;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use graph::{Graph, ObservedObject};

/// The interval at which discovery is repeated to find new resources. Compat: the same as in
/// kube-controller-manager.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout after which collection starts even if some resources could not be listed.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the garbage collector until shutdown.
pub async fn run(context: Context) {
    let collector = Arc::new(Collector {
        client: context.client.clone(),
        recorder: context.recorder("garbage-collector-controller"),
        resources: RwLock::default(),
        monitors: Mutex::default(),
        graph: Mutex::default(),
        orphaning_since: Mutex::default(),
        queue: Queue::new(),
    });
    let monitors = monitors::Monitors::new(context.clone(), collector.clone());
    tokio::select! {
        () = context.shutdown.cancelled() => return,
        () = monitors.start(INITIAL_SYNC_TIMEOUT) => {}
    }
    let discover = rediscover(monitors, context.shutdown.clone());

    let workers = context.workers;
    let work = reconcile_keys(
        &context,
        "garbage-collector",
        workers,
        &collector.queue,
        &collector,
        |it, key| it.examine(&key.name).boxed(),
    );
    tokio::join!(discover, work);
}

async fn rediscover(monitors: monitors::Monitors, shutdown: CancellationToken) {
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(DISCOVERY_INTERVAL) => {}
        }
        let result = supervise::current().guard_async(&"discovery", monitors.discover()).await;
        if let Some(Err(error)) = result {
            tracing::debug!(%error, "resources were not discovered");
        }
    }
}

/// The API group and kind that identify the resource of an object or owner. The version is omitted,
/// because all versions show the same objects.
type GroupKind = (String, String);

struct Collector {
    client: Client,
    recorder: Recorder,
    resources: RwLock<HashMap<GroupKind, Arc<ResourceType>>>,
    /// The running watches, keyed by `plural.group`.
    monitors: Mutex<HashMap<String, monitors::Monitor>>,
    graph: Mutex<Graph>,
    /// When the collector began to orphan the dependents of each owner, keyed by UID.
    orphaning_since: Mutex<HashMap<String, Instant>>,
    /// The queue of objects to examine. The name in each key is the object's UID.
    queue: Queue<ObjectKey>,
}

impl Collector {
    fn observe(&self, object: ObservedObject) {
        let work = self.graph.lock().observe(object);
        work.into_iter().for_each(|uid| self.enqueue(uid));
    }

    fn removed(&self, uid: &str) {
        let work = self.graph.lock().remove(uid);
        self.orphaning_since.lock().remove(uid);
        work.into_iter().for_each(|uid| self.enqueue(uid));
    }

    fn enqueue(&self, uid: String) {
        let object = self.graph.lock().get(&uid);
        if let Some(object) = object {
            self.queue.add(ObjectKey::new(&object.namespace, uid));
        }
    }

    fn resource(&self, api_version: &str, kind: &str) -> Option<Arc<ResourceType>> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let resources = self.resources.read();
        // Compat: Kubernetes also resolves a kind that is written in lower case.
        let in_lower_case = || {
            resources
                .values()
                .find(|it| it.api.group == group && it.api.kind.to_lowercase() == kind)
        };
        resources.get(&(group.to_owned(), kind.to_owned())).or_else(in_lower_case).cloned()
    }
}
