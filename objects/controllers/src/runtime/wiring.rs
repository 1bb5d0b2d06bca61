//! Connects informers, a queue of object keys and a controller's reconciling function.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::runtime::context::Context;
use crate::runtime::error::ReconcileResult;
use crate::runtime::informer::{Change, Informer, InformerKind};
use crate::runtime::key::ObjectKey;
use crate::runtime::queue::Queue;
use crate::runtime::supervise;
use crate::runtime::worker::work;

/// Waits for the first state of several informers; false if shutdown came first.
macro_rules! all_synced {
    ($context:expr, $($informer:expr),+) => { $($context.synced(&$informer).await)&&+ };
}
pub(crate) use all_synced;

/// Calls a method of `controller` for each change.
pub(crate) fn on_change<K: InformerKind, C: Send + Sync + 'static>(
    informer: &Informer<K>,
    controller: &Arc<C>,
    handler: fn(&C, &Change<K>),
) {
    let controller = controller.clone();
    informer.subscribe(move |change| handler(&controller, change));
}

/// Queues the key of each object whose change `matters`.
pub(crate) fn queue_changes<K: InformerKind>(
    informer: &Informer<K>,
    queue: &Queue<ObjectKey>,
    matters: fn(&Change<K>) -> bool,
) {
    let queue = queue.clone();
    informer.subscribe(move |change| {
        if matters(change) {
            queue.add(ObjectKey::of(&**change.object()));
        }
    });
}

/// Queues the keys of these objects.
pub(crate) fn queue_all<K: InformerKind>(queue: &Queue<ObjectKey>, objects: Vec<Arc<K>>) {
    objects.iter().for_each(|object| queue.add(ObjectKey::of(&**object)));
}

/// Calls `tick` after each `period`, until shutdown.
pub(crate) async fn every(context: &Context, period: Duration, tick: impl Fn()) {
    while context.shutdown.run_until_cancelled(tokio::time::sleep(period)).await.is_some() {
        supervise::current().guard(&"a periodic task", &tick);
    }
}

/// Reconciles the keys of `queue` until shutdown. `name` is the controller's name in the log.
pub(crate) async fn reconcile_keys<C: Send + Sync + 'static>(
    context: &Context,
    name: &'static str,
    workers: usize,
    queue: &Queue<ObjectKey>,
    controller: &Arc<C>,
    reconcile: for<'a> fn(&'a C, &'a ObjectKey) -> BoxFuture<'a, ReconcileResult>,
) {
    let controller = controller.clone();
    work(name, workers, queue.clone(), context.shutdown.clone(), move |key: ObjectKey| {
        let controller = controller.clone();
        async move { reconcile(&controller, &key).await }
    })
    .await;
}
