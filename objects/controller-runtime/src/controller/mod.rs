//! The skeleton that every controller is built from.
//!
//! A controller keeps its state in an `Arc`, and its `run` function has three steps:
//!
//! 1. [`all_synced!`] waits until its informers have their first list.
//! 2. [`queue_changes`] and [`on_change`] turn the changes of objects into keys on a [`Queue`].
//! 3. [`reconcile_keys`] calls its reconcile function for each key, until shutdown.
//!
//! Periodic work runs beside the third step in [`every`].

mod worker;

use std::sync::Arc;
use std::time::Duration;

use crate::context::Context;
use crate::health::supervise;
use crate::informer::{Change, Informer, InformerKind};
use crate::key::ObjectKey;
use crate::queue::Queue;

pub use worker::reconcile_keys;

/// Waits until all the given informers have synced. Evaluates to false if shutdown comes first.
#[macro_export]
macro_rules! all_synced {
    ($context:expr, $($informer:expr),+) => { $($context.synced(&$informer).await)&&+ };
}
pub use all_synced;

/// Calls a method of `controller` for each change.
pub fn on_change<K: InformerKind, C: Send + Sync + 'static>(
    informer: &Informer<K>,
    controller: &Arc<C>,
    handler: impl Fn(&C, &Change<K>) + Send + Sync + 'static,
) {
    let controller = controller.clone();
    informer.subscribe(move |change| handler(&controller, change));
}

/// Queues the key of each changed object for which the predicate `matters` returns true.
pub fn queue_changes<K: InformerKind>(
    informer: &Informer<K>,
    queue: &Queue<ObjectKey>,
    matters: impl Fn(&Change<K>) -> bool + Send + Sync + 'static,
) {
    let queue = queue.clone();
    informer.subscribe(move |change| {
        if matters(change) {
            queue.add(ObjectKey::of(&**change.object()));
        }
    });
}

/// Queues the keys of these objects.
pub fn queue_all<K: InformerKind>(queue: &Queue<ObjectKey>, objects: Vec<Arc<K>>) {
    objects.iter().for_each(|object| queue.add(ObjectKey::of(&**object)));
}

/// Calls `tick` after each `period`, until shutdown.
pub async fn every(context: &Context, period: Duration, tick: impl Fn()) {
    while context.shutdown.run_until_cancelled(tokio::time::sleep(period)).await.is_some() {
        supervise::current().guard(&"a periodic task", &tick);
    }
}
