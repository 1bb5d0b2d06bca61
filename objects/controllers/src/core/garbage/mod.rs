//! The garbage collector: deletes what lost its last owner, and lets owners go in the order that
//! their deletion asks for.
//!
//! Invariants: an owner counts as gone only when the server itself said so, or its deletion was
//! seen; the graph of the caches alone never condemns. Every deletion names the uid and the
//! resourceVersion it was decided on. Uids never come back, so that a gone owner stays gone.
//!
//! One watch of metadata per resource that can be listed, watched and deleted; resources that other
//! controllers watch are shared with them.

mod calls;
mod graph;
mod monitors;
mod verdict;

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
use tokio_util::sync::CancellationToken;

use graph::{Graph, ObservedObject};

/// How often it is looked for new resources. Compat: as kube-controller-manager does.
const REDISCOVERY: Duration = Duration::from_secs(30);
/// After this long work begins though some resource could not be listed.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs until shutdown.
pub async fn run(context: Context) {
    let collector = Arc::new(Collector {
        client: context.client.clone(),
        recorder: context.recorder("garbage-collector-controller"),
        resources: RwLock::default(),
        graph: Mutex::default(),
        queue: Queue::new(),
    });
    let monitors = monitors::Monitors::new(context.clone(), collector.clone());
    tokio::select! {
        () = context.shutdown.cancelled() => return,
        () = monitors.start(PATIENCE) => {}
    }
    let discover = rediscover(monitors, context.shutdown.clone());

    // As many as kube-controller-manager: most of the time is spent waiting for the server.
    let workers = context.workers * 4;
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
            () = tokio::time::sleep(REDISCOVERY) => {}
        }
        let result = supervise::current().guard_async(&"discovery", monitors.discover()).await;
        if let Some(Err(error)) = result {
            tracing::debug!(%error, "resources were not discovered");
        }
    }
}

/// The resource of an object or of an owner, by group and kind: a version is only a view.
type GroupKind = (String, String);

struct Collector {
    client: Client,
    recorder: Recorder,
    resources: RwLock<HashMap<GroupKind, Arc<ResourceType>>>,
    graph: Mutex<Graph>,
    /// The name in each key is the object's uid.
    queue: Queue<ObjectKey>,
}

impl Collector {
    fn observe(&self, object: ObservedObject) {
        let work = self.graph.lock().observe(object);
        work.into_iter().for_each(|uid| self.enqueue(uid));
    }

    fn removed(&self, uid: &str) {
        let work = self.graph.lock().remove(uid);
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
        self.resources.read().get(&(group.to_owned(), kind.to_owned())).cloned()
    }
}
